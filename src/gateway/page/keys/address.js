// The URL of the selected key is `#keys/KEY`, percent-encoded, so that links, bookmarks and the Back button work.

const KEY_ADDRESS = "#keys/";

function keyInAddress() {
  const encoded = location.hash.startsWith(KEY_ADDRESS) ? location.hash.slice(KEY_ADDRESS.length) : "";
  return fromText(encoded).replace(/%([\da-f]{2})/gi, (_, hex) => String.fromCharCode(parseInt(hex, 16))) || null;
}

/** The link of the tab follows, so that the key is still selected after a visit to the other view. */
function showAddress() {
  const { key } = editor;
  const hash = key === null ? "#keys" : KEY_ADDRESS + percentEncoded(key).replace(/%(2f|3a)/g, decodeURIComponent);
  byId("keys-tab").hash = hash;
  if (session.tab === keysTab && keyInAddress() !== key) history.pushState({ user: session.user }, "", hash);
}

/**
 * `page-has-one-user`: The tab's history outlasts the page, so each entry names its user. That of another user loses its key,
 * also while nobody is signed in.
 */
function claimAddress() {
  if (keyInAddress() === null) return;
  const { user } = session;
  const isOwn = (history.state?.user ?? user) === user;
  history.replaceState({ user }, "", isOwn ? location.href : "#keys");
}

function followAddress() {
  if (browser.about === null) return;
  claimAddress();

  const key = keyInAddress();
  if (key === editor.key) return;
  if (key === null) return showInspector("nothing");
  revealKey(key);
  inspectKey(key);
  wake();
}
