// The URL of the selected key is `#keys/KEY`, percent-encoded, so that links, bookmarks and the Back button work.

const KEY_ADDRESS = "#keys/";
/** A link opens at most this many folders above its key. Each open folder costs a read after every change. */
const REVEALED_FOLDERS_MAX = 8;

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

/** `page-has-one-user`: The tab's history outlasts the page, so each entry names its user. That of another user loses its key. */
function claimAddress() {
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
  const { prefix, delimiter, folders } = listing;
  const names = delimiter !== "" && key.startsWith(prefix) ? key.slice(prefix.length).split(delimiter).slice(0, -1) : [];
  let folder = prefix;
  for (const name of names.slice(0, REVEALED_FOLDERS_MAX)) {
    folder += name + delimiter;
    if (!folders.has(folder)) folders.set(folder, newFolder(folder));
  }
  inspectKey(key);
  wake();
}
