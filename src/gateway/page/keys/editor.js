// The selected key: its facts and its value. Every change but an increment names the version that the user saw.
//
// No button comes or goes with the state of the key, because its neighbours would move under the pointer. It is disabled instead.

/**
 * `key`: null for none, and for a new one. `entry`: as the store has it; null if it is absent, undefined until that is known.
 * `conflict`: the version that the conflict notice shows, or null.
 */
const editor = { key: null, isNew: false, entry: undefined, conflict: null, loadsBegun: 0, loadShown: 0 };

/**
 * @typedef {object} Draft
 * @property {Writing} writing
 * @property {number} version the one from which the draft began; 0 for an absent key
 * @property {string | null} base the string in that version
 * @property {boolean} hadTtl whether the key had a TTL or a lease when it was last seen
 * @property {boolean} [isRefused] whether its save was refused as broken JSON
 * @property {boolean} [wasSent] whether the user has tried to save it
 */

/**
 * Unsaved values by key, or under null for a new key. They outlast the selection.
 * @type {Map<string | null, Draft>}
 */
const drafts = new Map();
/** The keys that are being saved or deleted, with null for a new key. */
const busyKeys = new Set();

/** Shows the part of the inspector that has this id. */
function showInspector(part) {
  for (const element of byId("inspector").children) element.hidden = element.id !== part;
  hideChanges();
  if (part !== "editor") Object.assign(editor, { key: null, isNew: false });
  if (part !== "lease") holders.inspected = null;
  showAddress();
  showTree();
}

async function inspectKey(key) {
  Object.assign(editor, { key, isNew: key === null, entry: key === null ? null : undefined, conflict: null });
  Object.assign(collection, { starts: [0], page: null });
  byId("ttl").value = "";
  report("outcome", "");
  showInspector("editor");
  forgetEdits();
  showValue();
  showElements();
  if (key === null) return byId("key-input").focus();
  await guarded(loadKey);
  byId("inspector").scrollIntoView({ block: "nearest" });
}

/** A value may have a megabyte, so it is read only if the version has changed. */
async function loadKey() {
  const { key, entry: known } = editor;
  if (key === null) return;
  const load = (editor.loadsBegun += 1);
  try {
    const now = await peekKey(key);
    const isSame = known !== undefined && now?.version === known?.version;
    const entry = now && (isSame ? { ...known, expiresAt: now.expiresAt } : await getKey(key));
    // A later read that is still under way does not void this one: the next change needs the version that it has found.
    if (editor.key !== key || load < editor.loadShown) return;
    const isShown = editor.entry !== undefined && editor.entry?.version === entry?.version;
    Object.assign(editor, { entry, loadShown: load });
    if (entry && drafts.has(key)) drafts.get(key).hadTtl = entry.expiresAt !== null;
    if (!isShown) dropStoredDraft();
    if (isShown || drafts.has(key)) showEditor();
    else showValue();
    await loadElements();
  } catch (error) {
    if (!isLasting(error)) throw error;
    if (editor.key === key) reportUnread("outcome", "read", error);
  }
}

/** @type {() => boolean} */
const hasConflict = () => drafts.has(editor.key) && editor.entry !== undefined && drafts.get(editor.key).version !== versionOf(editor.entry);

/** A key that has got the value of its draft has no conflict. That happens after a save whose answer was lost. */
function dropStoredDraft() {
  const { key, entry } = editor;
  if (!hasConflict() || !drafts.get(key).wasSent || busyKeys.has(key) || entry?.value !== validBytesIn(drafts.get(key).writing)) return;
  drafts.delete(key);
  report("outcome", storedText(entry), "done");
  showValue();
}

/** @type {(entry: { version: number }) => string} */
const storedText = ({ version }) => `Saved: version ${version} has your value.`;

/** The text area gets the draft, or else the stored value. */
function showValue() {
  if (!drafts.has(editor.key)) forgetEdits();
  showWriting(drafts.get(editor.key)?.writing ?? writingOf(editor.entry?.value ?? "", { isIndented: valueArea.prefersJson }));
  showEditor();
}

const linkTo = (bytes, onclick) => make("button", { type: "button", class: "link-button", onclick }, shorten(escaped(bytes), 200));

function factsOf({ type, value, version, created, expiresAt, lease, time, user }) {
  return [
    ["type", value === undefined ? type : `${type}, ${counted(value.length, "byte")}`],
    ["version", `${version}, created at ${created}`],
    ["changed", `${timeText(time)}${user === undefined ? "" : ` by ${user}`}`],
    ["TTL", expiresAt === null ? (hasFieldTtls() ? "none for the key, but fields expire" : "none") : `${timeLeft(expiresAt - performance.now())} left`],
    ...(lease === undefined ? [] : [["lease", linkTo(lease, () => inspectLease(lease))]]),
  ];
}

/** @type {(fact: [string, string | HTMLElement]) => HTMLElement} */
const factItem = ([name, value]) => make("div", {}, make("dt", {}, name), make("dd", {}, value));

function showEditor() {
  const { key, entry, isNew } = editor;
  const isBusy = busyKeys.has(key);
  const draft = drafts.get(key);
  const isCollection = Boolean(entry) && entry.type !== "string";
  say(byId("key-name"), isNew ? "New key" : escaped(key));
  byId("new-fields").hidden = !isNew;
  offerNewerChanges();
  const absent = make("p", { class: "about" }, entry === null && !isNew ? "This key does not exist. Saving creates it, without a TTL." : "");
  update(byId("key-facts"), [entry ? make("dl", {}, ...factsOf(entry).map(factItem)) : absent]);
  byId("collection").hidden = !isCollection;
  for (const id of ["value", "forms"]) byId(id).hidden = isCollection && !draft;
  byId("value").readOnly = entry === undefined || isBusy;

  const isOffered = {
    "show-changes": !isNew && entry !== undefined,
    delete: entry && !isBusy,
    save: entry !== undefined && (draft || entry === null) && !hasConflict() && !isBusy,
    discard: draft && !isBusy,
    ttl: entry,
    expire: entry,
    persist: entry?.expiresAt,
    increment: !draft && /^-?\d{1,19}$/.test(entry?.value),
    overwrite: !isBusy,
  };
  for (const [id, is] of Object.entries(isOffered)) byId(id).disabled = !is;
  // It is the last of its row.
  byId("save-anyway").hidden = !entry || !draft?.isRefused;

  // During a save, the newer version may be the user's own.
  if (!isBusy || !hasConflict()) byId("conflict").hidden = !hasConflict();
  if (!hasConflict()) editor.conflict = null;
  else if (!isBusy && editor.conflict !== versionOf(entry)) showConflict(draft, entry);
}

/**
 * What has happened to the key since the draft began. Comparing large values takes too long to repeat it at each keystroke.
 * @type {(draft: Draft, entry: object | null) => void}
 */
function showConflict({ base, hadTtl }, entry) {
  const { text, difference } = changeSince(base, entry);
  const ttlNote = entry === null && hadTtl ? " It had a TTL or a lease, which a new key will not have." : "";
  say(byId("conflict-text"), `The key was changed while you edited it. ${text}${ttlNote}`);
  say(byId("overwrite"), entry ? "Overwrite it with my value" : `Create it with my value${hadTtl ? ", without a TTL" : ""}`);

  byId("conflict-value").hidden = difference === null;
  byId("conflict-value").replaceChildren(difference ?? "");
  editor.conflict = versionOf(entry);
}

/** @type {(writing: Writing) => void} */
function keepDraft(writing) {
  const { key, entry } = editor;
  const origin = drafts.get(key) ?? { version: versionOf(entry), base: entry?.value ?? null, hadTtl: Boolean(entry?.expiresAt) };
  drafts.set(key, { ...origin, writing, isRefused: false });
  report("outcome", "");
  showValue();
}

/**
 * Runs `work` unless the selected key is already being saved or deleted, and keeps its value from being edited meanwhile.
 * @type {(work: () => Promise<void>) => Promise<void>}
 */
async function whileBusy(work) {
  const { key } = editor;
  if (busyKeys.has(key)) return;
  const focused = document.activeElement;
  busyKeys.add(key);
  showEditor();

  await work();
  busyKeys.delete(key);
  if (editor.key === key) dropStoredDraft();
  if (!byId("editor").hidden) showEditor();
  // A button loses the focus while it is disabled.
  if (editor.key === key && !byId("keys").contains(document.activeElement)) focused.focus();
}

/**
 * Saves the text area in place of the version that is shown. The key keeps its TTL or lease. Whatever goes wrong, the draft stays.
 * @param {{ mayBreakJson?: boolean }} options
 * @returns {Promise<void>}
 */
function save({ mayBreakJson = false } = {}) {
  const { key: selected, isNew, entry } = editor;
  // The first conflict appears beside the draft. A user who overwrites it is asked about further ones.
  const showsConflict = !hasConflict();
  const work = async () => {
    const key = isNew ? unescaped(byId("key-input").value) : selected;
    const lease = isNew ? unescaped(byId("lease-input").value) : "";
    if (key === "") throw new Error("enter a name for the key.");

    const bytes = bytesIn(valueArea.writing);
    const damage = mayBreakJson ? null : jsonDamage(entry?.value ?? "", bytes);
    if (damage !== null) {
      drafts.get(selected).isRefused = true;
      throw new Error(`the stored value is JSON, but yours is not: ${damage}`);
    }

    const change = { op: "put", subject: key, seen: entry, showsConflict, hasLease: lease !== "", verb: "Save", what: "this value" };
    const action = { op: "put", value_base64: btoa(bytes), ...(lease === "" ? { keep_ttl: true } : { lease_base64: btoa(lease) }) };
    if (drafts.has(selected)) drafts.get(selected).wasSent = true;
    const text = await changeKey(change, () => action).then(({ revision }) => `Saved as version ${revision}.`, (error) => {
      if (!(error instanceof Outdated)) throw error;
      if (error.entry?.value === bytes && (!isNew || (error.entry.lease ?? "") === lease)) return storedText(error.entry);
      throw isNew ? new Error("this key exists already. Choose another name, or open that key.") : error;
    });

    drafts.delete(selected);
    if (isNew && editor.isNew) {
      Object.assign(editor, { key, isNew: false });
      revealKey(key);
      showAddress();
    }
    return text;
  };
  return whileBusy(() => attempt("outcome", selected ?? fromText(byId("key-input").value), "saved", work));
}

/** `text`: null removes the TTL. Either way the key leaves its lease. Its value stays, so a draft is still up to date. */
const changeTtl = (text) =>
  attempt("outcome", editor.key, "changed", async () => {
    const { key, entry } = editor;
    const ttl_ms = text === null ? undefined : parseDuration(text);
    const lasting = hasFieldTtls() ? "has no TTL, but its fields keep theirs" : "does not expire";

    const change = { op: "expire", subject: key, seen: entry, verb: "Change", what: "this TTL" };
    const { revision, replaced } = await changeKey(change, () => ({ op: "expire", ttl_ms }));
    if (replaced && drafts.get(key)?.version === replaced.version) drafts.get(key).version = revision;
    const hadLease = (replaced ?? entry).lease !== undefined;
    return `The key ${hadLease ? "has left its lease, and " : ""}${text === null ? lasting : `expires in ${timeLeft(ttl_ms)}`}.`;
  });

const increment = () =>
  attempt("outcome", editor.key, "incremented", async () => {
    const { revision } = await changeKey({ op: "incr", subject: editor.key, verb: "Increment", what: "this key" }, () => ({ op: "incr" }));
    return `Incremented in version ${revision}.`;
  });

/** A draft stays, because no history has it. */
const deleteKey = () =>
  attempt("outcome", editor.key, "deleted", async () => {
    const { key, entry } = editor;
    const change = { op: "delete", subject: key, seen: entry, verb: "Delete", what: "this key" };
    const { revision, warnings } = await changeKey(change, () => ({ op: "delete" }));

    if (listing.search) listing.search.matches = listing.search.matches.filter((match) => match.key !== key);
    if (editor.key === key) byId("tree").focus({ preventScroll: true });
    return `Deleted in revision ${revision}.${warnings.length === 0 ? ` ${undoAdvice(revision, "--key", key)}` : ""}`;
  });

function startEditor() {
  // `whileBusy` guards these actions key by key, so their buttons do not wait.
  for (const id of ["save", "overwrite"]) onPress(byId(id), () => void save());
  onPress(byId("save-anyway"), () => void save({ mayBreakJson: true }));
  byId("value").addEventListener("keydown", (event) => event.key === "Enter" && (event.ctrlKey || event.metaKey) && byId("save").click());
  for (const id of ["key-input", "lease-input"]) onEnter(id, () => byId("value").focus());

  onPress(byId("expire"), () => changeTtl(byId("ttl").value));
  onEnter("ttl", () => byId("expire").click());
  onPress(byId("persist"), () => changeTtl(null));
  onPress(byId("increment"), increment);
  onPress(byId("delete"), () => void whileBusy(deleteKey));

  onPress(byId("discard"), () => {
    drafts.delete(editor.key);
    report("outcome", "");
    showValue();
    byId("value").focus();
  });
  onPress(byId("new-key"), () => {
    if (!drafts.has(null)) [byId("key-input").value, byId("lease-input").value] = [escaped(listing.prefix), ""];
    return inspectKey(null);
  });

  // The next user must not be able to keep the drafts of the last one.
  addEventListener("beforeunload", (event) => drafts.size > 0 && !session.isReplaced && event.preventDefault());
}
