// The selected key: its facts and its value. Every change but an increment is a compare-and-set on the version that the user saw.

/**
 * `key`: null for none, and for a new one. `entry`: as the store has it; null if it is absent, undefined until that is known.
 * `conflict`: the entry whose difference the conflict notice shows.
 */
const editor = { key: null, isNew: false, entry: undefined, conflict: null, loadsBegun: 0, loadShown: 0 };

/**
 * @typedef {object} Draft
 * @property {Writing} writing
 * @property {number} version the one from which the draft began; 0 for an absent key
 * @property {string | null} base the string in that version
 * @property {boolean} hadTtl whether the key had a TTL or a lease when it was last seen
 * @property {number} [refusedFor] the version that it was to replace when its save was refused as broken JSON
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
    if (isShown || drafts.has(key)) showEditor();
    else showValue();
    await loadElements();
  } catch (error) {
    if (!isLasting(error)) throw error;
    if (editor.key === key) report("outcome", error.message, "failed");
  }
}

/** The text area gets the draft, or else the stored value. */
function showValue() {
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
  byId("show-changes").hidden = isNew;
  offerNewerChanges();
  const absent = make("p", { class: "about" }, entry === null && !isNew ? "This key does not exist. Saving creates it, without a TTL." : "");
  update(byId("key-facts"), [entry ? make("dl", {}, ...factsOf(entry).map(factItem)) : absent]);
  byId("ttl-actions").hidden = !entry;
  byId("persist").hidden = !entry?.expiresAt;
  byId("increment").hidden = Boolean(draft) || !/^-?\d{1,19}$/.test(entry?.value);
  byId("collection").hidden = !isCollection;
  for (const id of ["value", "save", "discard", "forms"]) byId(id).hidden = isCollection && !draft;
  byId("value").readOnly = entry === undefined || isBusy;
  byId("discard").disabled = !draft || isBusy;
  byId("delete").hidden = !entry;
  byId("delete").disabled = isBusy;

  const hasConflict = Boolean(draft) && entry !== undefined && !isBusy && draft.version !== (entry?.version ?? 0);
  byId("save").disabled = hasConflict || isBusy || (!draft && entry !== null);
  byId("save-anyway").hidden = !entry || draft?.refusedFor !== entry.version || isBusy;
  byId("conflict").hidden = !hasConflict;
  if (hasConflict) showConflict(draft, entry);
  else editor.conflict = null;
}

/**
 * What has happened to the key since the draft began.
 * @param {Draft} draft
 * @param {{ type: string, version: number, value?: string } | null} entry
 * @returns {string}
 */
function conflictText({ base, hadTtl }, entry) {
  if (entry === null && hadTtl) return "The key expired or was deleted while you edited it. It had a TTL or a lease, which a new key will not have.";
  if (entry === null) return "The key was deleted while you edited it.";

  const lead = `The key was changed while you edited it. Version ${entry.version}`;
  if (entry.value === undefined) return `${lead} is a ${entry.type}.`;
  return entry.value === base ? `${lead} has the same value as before.` : `${lead} has these changes, which yours would replace:`;
}

/** @type {(draft: Draft, entry: object | null) => void} */
function showConflict(draft, entry) {
  say(byId("conflict-text"), conflictText(draft, entry));
  const creation = `Create it with my value${draft.hadTtl ? ", without a TTL" : ""}`;
  say(byId("overwrite"), entry ? `Overwrite version ${entry.version} with my value` : creation);

  // Comparing large values takes too long to repeat it at each keystroke.
  const hasDifference = entry?.value !== undefined && entry.value !== draft.base;
  byId("conflict-value").hidden = !hasDifference;
  if (hasDifference && editor.conflict?.version !== entry.version) byId("conflict-value").replaceChildren(differenceView(draft.base, entry.value));
  editor.conflict = entry;
}

/** @type {(writing: Writing) => void} */
function keepDraft(writing) {
  const { key, entry } = editor;
  const origin = drafts.get(key) ?? { version: entry?.version ?? 0, base: entry?.value ?? null, hadTtl: Boolean(entry?.expiresAt) };
  drafts.set(key, { ...origin, writing, refusedFor: undefined });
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
  if (!byId("editor").hidden) showEditor();
  // A button loses the focus while it is disabled.
  if (editor.key === key && !byId("keys").contains(document.activeElement)) focused.focus();
}

/**
 * Saves the text area if the key has this version. It keeps its TTL or lease. Whatever goes wrong, the draft stays.
 * @param {number} version
 * @param {{ mayBreakJson?: boolean }} options
 * @returns {Promise<void>}
 */
function save(version, { mayBreakJson = false } = {}) {
  const { key: selected, isNew, entry } = editor;
  const work = async () => {
    const key = isNew ? unescaped(byId("key-input").value) : selected;
    const lease = isNew ? unescaped(byId("lease-input").value) : "";
    if (key === "") throw new Error("enter a name for the key.");

    const bytes = bytesIn(valueArea.writing);
    const damage = mayBreakJson ? null : jsonDamage(entry?.value ?? "", bytes);
    if (damage !== null) {
      drafts.get(selected).refusedFor = version;
      throw new Error(`the stored value is JSON, but yours is not: ${damage}`);
    }

    const unmet = isNew ? "this key exists already." : undefined;
    await approve({ op: "put", subject: key, version, unmet, hasLease: lease !== "", verb: "Save", what: "this value" });
    const action = { op: "put", value_base64: btoa(bytes), ...(lease === "" ? { keep_ttl: true } : { lease_base64: btoa(lease) }) };
    const saved = await changeKey(key, { version }, action, unmet);

    drafts.delete(selected);
    if (editor.key === selected && editor.isNew === isNew) Object.assign(editor, { key, isNew: false });
    showAddress();
    return `Saved as version ${saved}.`;
  };
  return whileBusy(() => attempt("outcome", selected ?? fromText(byId("key-input").value), "saved", work));
}

/** `text`: null removes the TTL. Either way the key leaves its lease. Its value stays, so a draft is still up to date. */
const changeTtl = (text) =>
  attempt("outcome", editor.key, "changed", async () => {
    const { key, version, lease } = editor.entry;
    const ttl_ms = text === null ? undefined : parseDuration(text);
    const lasting = hasFieldTtls() ? "has no TTL, but its fields keep theirs" : "does not expire";

    await approve({ op: "expire", subject: key, version, verb: "Change", what: "this TTL" });
    const changed = await changeKey(key, { version }, { op: "expire", ttl_ms });
    if (drafts.get(key)?.version === version) drafts.get(key).version = changed;
    return `The key ${lease === undefined ? "" : "has left its lease, and "}${text === null ? lasting : `expires in ${timeLeft(ttl_ms)}`}.`;
  });

const increment = () =>
  attempt("outcome", editor.key, "incremented", async () => {
    const { key } = editor;
    await approve({ op: "incr", subject: key, verb: "Increment", what: "this key" });
    return `Incremented in version ${await changeKey(key, { exists: true }, { op: "incr" })}.`;
  });

/** Deletes only the version that is shown. A draft stays, because no history has it. */
const deleteKey = () =>
  attempt("outcome", editor.key, "deleted", async () => {
    const { key, version } = editor.entry;
    const isReversible = await approve({ op: "delete", subject: key, version, verb: "Delete", what: `version ${version} of this key` });
    const revision = await changeKey(key, { version }, { op: "delete" });

    if (listing.search) listing.search.matches = listing.search.matches.filter((entry) => entry.key !== key);
    if (editor.key === key) byId("tree").focus({ preventScroll: true });
    return `Deleted in revision ${revision}.${isReversible ? ` To take that back, run synod undo ${revision}` : ""}`;
  });

function startEditor() {
  byId("editor").addEventListener("submit", (event) => {
    event.preventDefault();
    if (!byId("save").disabled) save(drafts.get(editor.key)?.version ?? 0);
  });
  byId("value").addEventListener("keydown", (event) => event.key === "Enter" && (event.ctrlKey || event.metaKey) && byId("editor").requestSubmit());
  byId("overwrite").addEventListener("click", () => save(editor.entry?.version ?? 0));
  byId("save-anyway").addEventListener("click", () => save(drafts.get(editor.key).refusedFor, { mayBreakJson: true }));
  onButtonOrEnter("expire", "ttl", () => changeTtl(byId("ttl").value));
  byId("persist").addEventListener("click", () => changeTtl(null));
  byId("increment").addEventListener("click", increment);
  byId("discard").addEventListener("click", () => {
    drafts.delete(editor.key);
    report("outcome", "");
    showValue();
    byId("value").focus();
  });
  byId("delete").addEventListener("click", () => whileBusy(deleteKey));
  byId("new-key").addEventListener("click", () => {
    if (!drafts.has(null)) [byId("key-input").value, byId("lease-input").value] = [escaped(listing.prefix), ""];
    inspectKey(null);
  });
  // The next user must not be able to keep the drafts of the last one.
  addEventListener("beforeunload", (event) => drafts.size > 0 && !session.isReplaced && event.preventDefault());
}
