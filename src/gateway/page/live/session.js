// Requests to the node, and who makes them. A user's secret exists only here.

/** `tab`: the view that is open, with `element`, `open` and `close`. `clusterName`: empty for the default name. */
const session = { secret: null, tab: null, clusterName: "" };

/** The node wants a user, or another one. */
class Refusal extends Error {}

/** Cookies and client certificates are sent, so that login proxies and users without a secret work. */
async function request(path, options = {}) {
  const headers = { ...options.headers, ...(session.secret && { Authorization: `Bearer ${session.secret}` }) };
  const response = await fetch(path, { ...options, headers, cache: "no-store", credentials: "same-origin", redirect: "manual" });
  if (response.status === 401 && /^Bearer/.test(response.headers.get("WWW-Authenticate"))) {
    throw new Refusal(session.secret ? "No user has this secret." : "");
  }
  if (response.status === 401 || response.type === "opaqueredirect") throw new Error("a proxy wants a login: reload this page");
  return response;
}

const setClusterName = (name) => (session.clusterName = name === "synod" ? "" : (name ?? ""));

/** Replaces the open view by the form for a secret. */
function askForSecret(reason) {
  session.tab.close();
  session.tab.element.hidden = true;
  byId("gone").hidden = true;
  showState(session.clusterName, "Needs a user", "locked");
  say(byId("door-problem"), reason);
  byId("door").hidden = false;
  byId("secret").focus();
}

function openTab(tab) {
  if (session.tab) {
    session.tab.close();
    session.tab.element.hidden = true;
  }
  session.tab = tab;
  byId("door").hidden = true;
  byId("gone").hidden = true;
  byId("sign-out").hidden = session.secret === null;
  tab.open();
}

function startSession() {
  byId("secure-page").href = `https://${location.host}${location.pathname}`;
  byId("sign-out").addEventListener("click", () => location.reload());
  byId("door").addEventListener("submit", (event) => {
    event.preventDefault();
    const secret = byId("secret").value.trim();
    byId("secret").value = "";
    // Anything else cannot be sent in a header.
    if (!/^[!-~]+$/.test(secret)) return say(byId("door-problem"), "This is not a secret. A secret is syn_ and 32 more characters.");
    session.secret = secret;
    openTab(session.tab);
  });
}
