// Starts the parts, and opens the view that the address names.

const TABS = { "#cluster": clusterTab, "#keys": keysTab };

function openNamedTab() {
  const name = location.hash in TABS ? location.hash : "#cluster";
  for (const link of byId("tabs").children) link.ariaCurrent = link.hash === name ? "page" : null;
  if (TABS[name] !== session.tab) openTab(TABS[name]);
}

startSession();
startPolling();
startLog();
startTour();
startKeys();
addEventListener("hashchange", openNamedTab);
openNamedTab();
