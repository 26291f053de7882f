// Requests to the node, and who makes them. A user's secret exists only here.
//
// `page-has-one-user`: The node names the user in its responses, with a checksum of their rights. If either differs from the
// earlier ones, no view gets the response, and the page is loaded again. So no view has to know how to forget its data.

/** The name under which the tab's storage carries a secret from the end of one page to the start of the next. */
const HANDED_SECRET = "synod-secret";

/**
 * `user`: whose data the page holds. It is empty in a cluster without users, and null before the first response.
 * `rights`: the checksum of that user's rights. `refusal`: why the node no longer accepts the page's requests.
 * `isAccepted`: the node knows the sender of the page's requests. `isReplaced`: the page is about to go, for another user.
 * `tab`: the view that is open, with `element`, `open` and `close`. `clusterName`: empty for the default name.
 */
const session = { secret: null, user: null, rights: null, refusal: "", isAccepted: false, isReplaced: false, tab: null, clusterName: "" };

/** The node wants a user, or another one. */
class Refusal extends Error {}

/** Cookies and client certificates are sent, so that login proxies and users without a secret work. */
async function request(path, options = {}) {
  const { secret } = session;
  const headers = { ...options.headers, ...(secret && { Authorization: `Bearer ${secret}` }) };
  const response = await fetch(path, { ...options, headers, cache: "no-store", credentials: "same-origin", redirect: "manual" });

  // The response to an earlier secret says nothing about the current one.
  if (secret !== session.secret) throw new Error("the user has changed");
  if (response.status === 401 && /^Bearer/.test(response.headers.get("WWW-Authenticate"))) {
    // Later requests go without the secret, so only this one can tell the reason.
    if (session.isAccepted && session.user !== "") session.refusal = `The user ${session.user} was removed, or its credentials have changed.`;
    else if (secret) session.refusal = "No user has this secret.";
    session.secret = null;
    setAccepted(false);
    throw new Refusal(session.refusal);
  }
  if (response.status === 401 || response.type === "opaqueredirect") throw new Error("a proxy wants a login: reload this page");

  // A response without the header, such as a proxy's own error, says nothing about the user.
  const user = response.headers.get("Synod-User");
  if (user === null) return response;
  const rights = response.headers.get("Synod-Rights") ?? session.rights;
  session.user ??= user;
  session.rights ??= rights;
  if (user !== session.user || rights !== session.rights) return replacePage();
  session.refusal = "";
  setAccepted(true);
  return response;
}

/** @type {(isAccepted: boolean) => void} */
function setAccepted(isAccepted) {
  session.isAccepted = isAccepted;
  byId("sign-out").hidden = !isAccepted || session.secret === null;
}

/** Loads the page again at the same view. The rest of the address goes, because it names a key. */
function reloadView() {
  history.replaceState(null, "", location.hash.split("/")[0] || location.pathname);
  location.reload();
}

/**
 * Starts afresh with the current secret.
 * @returns {Promise<never>} it never settles, so that the caller does nothing more
 */
function replacePage() {
  if (!session.isReplaced) {
    session.isReplaced = true;
    closeTab();
    addEventListener("pagehide", () => session.secret && sessionStorage.setItem(HANDED_SECRET, session.secret));
    reloadView();
  }
  return new Promise(() => {});
}

/** @type {() => string | null} */
function takeHandedSecret() {
  try {
    const secret = sessionStorage.getItem(HANDED_SECRET);
    sessionStorage.removeItem(HANDED_SECRET);
    return secret;
  } catch {
    // A browser that blocks cookies has no storage either. The user then enters the secret again.
    return null;
  }
}

const setClusterName = (name) => (session.clusterName = name === "synod" ? "" : (name ?? ""));

/** Replaces the open view by the form for a secret. */
function askForSecret(reason) {
  // A user without the right to the cluster view gets the keys, unless the address asks for that view.
  if (session.isAccepted && location.hash === "") return location.replace("#keys");

  closeTab();
  byId("quota").hidden = true;
  showState(session.clusterName, "Needs a user", "locked");
  say(byId("door-problem"), reason);
  byId("door").hidden = false;
  byId("secret").focus();
}

function closeTab() {
  if (session.tab === null) return;
  session.tab.close();
  session.tab.element.hidden = true;
  byId("gone").hidden = true;
}

function openTab(tab) {
  closeTab();
  session.tab = tab;
  byId("door").hidden = true;
  tab.open();
}

function startSession() {
  session.secret = takeHandedSecret();
  byId("secure-page").href = `https://${location.host}${location.pathname}`;
  byId("sign-out").addEventListener("click", reloadView);
  byId("door").addEventListener("submit", (event) => {
    event.preventDefault();
    const secret = byId("secret").value.trim();
    byId("secret").value = "";
    // Anything else cannot be sent in a header.
    if (!/^[!-~]+$/.test(secret)) return say(byId("door-problem"), "This is not a secret. A secret is syn_ and 32 more characters.");
    session.secret = secret;
    setAccepted(false);
    openTab(session.tab);
  });
}
