// Starts the parts, and opens the view that the address names.

const TABS = { "#cluster": clusterTab, "#keys": keysTab };

function openNamedTab() {
  const tabAt = (hash) => TABS[hash.split("/")[0]] ?? clusterTab;
  const tab = tabAt(location.hash);
  for (const link of byId("tabs").children) link.ariaCurrent = tabAt(link.hash) === tab ? "page" : null;
  if (tab !== session.tab) openTab(tab);
  else if (tab === keysTab) followAddress();
}

startSession();
startPolling();
startLog();
startTour();
startKeys();
addEventListener("hashchange", openNamedTab);
openNamedTab();
