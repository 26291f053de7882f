// The selected key: its facts and its value. Every change is a compare-and-set on the version that the user saw.

/** `key`: null for none, and for a new one. `entry`: as the store has it; null if it is absent, undefined until that is known. */
const editor = { key: null, isNew: false, entry: undefined, isSaving: false };
/** Unsaved values by key, or under null for a new key: `{ text, hasEscapes, version }`. They outlast the selection. */
const drafts = new Map();

const COLLECTION_READS = { hash: "HGETALL", list: "LRANGE", set: "SMEMBERS", zset: "ZRANGE", stream: "XRANGE" };

function report(text, tone = "") {
  Object.assign(byId("outcome"), { className: tone, textContent: text });
}

/** Shows one of `nothing`, `editor` and `lease`. */
function showInspector(part) {
  for (const id of ["nothing", "editor", "lease"]) byId(id).hidden = id !== part;
  if (part !== "editor") Object.assign(editor, { key: null, isNew: false });
  if (part !== "lease") holders.inspected = null;
  showTree();
}

async function inspectKey(key) {
  Object.assign(editor, { key, isNew: key === null, entry: key === null ? null : undefined });
  report("");
  showInspector("editor");
  showValue();
  if (key === null) return byId("key-input").focus();
  await guarded(loadKey);
  byId("inspector").scrollIntoView({ block: "nearest" });
}

/** A value may have a megabyte, so it is read only if the version has changed. */
async function loadKey() {
  const { key, entry: known } = editor;
  if (key === null) return;
  const loading = (editor.loading = {});
  try {
    const now = await peekKey(key);
    const isSame = known !== undefined && now?.version === known?.version;
    const entry = now && (isSame ? { ...known, expiresAt: now.expiresAt } : await getKey(key));
    if (editor.key !== key || editor.loading !== loading) return;
    editor.entry = entry;
    if (isSame || drafts.has(key)) showEditor();
    else showValue();
  } catch (error) {
    if (error.code !== "forbidden") throw error;
    report(error.message, "failed");
  }
}

/** Puts the draft into the text area, or else the stored value. */
function showValue() {
  const bytes = editor.entry?.value ?? "";
  const hasEscapes = !isPlain(bytes);
  const shown = drafts.get(editor.key) ?? { text: hasEscapes ? escaped(bytes, true) : toText(bytes), hasEscapes };
  if (byId("value").value !== shown.text) byId("value").value = shown.text;
  byId("escapes").checked = shown.hasEscapes;
  showEditor();
}

const linkTo = (bytes, onclick) => make("button", { type: "button", class: "link-button", onclick }, shorten(escaped(bytes), 200));

function factsOf({ type, value, version, created, expiresAt, lease }) {
  return [
    ["type", value === undefined ? type : `${type}, ${plural(value.length, "byte")}`],
    ["version", `${version}, created at ${created}`],
    ["TTL", expiresAt === null ? "none" : `${timeLeft(expiresAt - performance.now())} left`],
    ...(lease === undefined ? [] : [["lease", linkTo(lease, () => inspectLease(lease))]]),
  ];
}

function showEditor() {
  const { key, entry, isNew, isSaving } = editor;
  const draft = drafts.get(key);
  const isCollection = Boolean(entry) && entry.type !== "string";
  say(byId("key-name"), isNew ? "New key" : escaped(key));
  byId("key-field").hidden = !isNew;
  const absent = make("p", { class: "about" }, entry === null && !isNew ? "This key does not exist. Saving creates it." : "");
  update(byId("key-facts"), [entry ? fieldList(factsOf(entry)) : absent]);
  const hint = isCollection && `A Redis client shows and changes the elements of a ${entry.type}, with ${COLLECTION_READS[entry.type] ?? "its commands"}.`;
  say(byId("collection"), hint || "");
  for (const id of ["value", "save", "discard", "escapes-field"]) byId(id).hidden = isCollection && !draft;
  byId("value").readOnly = entry === undefined || isSaving;
  byId("discard").disabled = !draft;
  byId("delete").hidden = !entry;
  const hasConflict = Boolean(draft) && entry !== undefined && !isSaving && draft.version !== (entry?.version ?? null);
  byId("save").disabled = hasConflict || (!draft && entry !== null);
  byId("conflict").hidden = !hasConflict;
  if (!hasConflict) return;
  say(byId("conflict-text"), entry ? `The key was changed while you edited it. Version ${entry.version} is:` : "The key was deleted while you edited it.");
  say(byId("conflict-value"), entry?.value === undefined ? `a ${entry?.type}` : shorten(escaped(entry.value.slice(0, 8_000), true), 2_000));
  byId("conflict-value").hidden = !entry;
  say(byId("overwrite"), entry ? `Overwrite version ${entry.version} with my value` : "Create it with my value");
}

/** The draft remembers the version from which it began. */
function keepDraft() {
  const version = drafts.has(editor.key) ? drafts.get(editor.key).version : (editor.entry?.version ?? null);
  drafts.set(editor.key, { text: byId("value").value, hasEscapes: byId("escapes").checked, version });
  report("");
  showEditor();
}

const typedBytes = (hasEscapes) => (hasEscapes ? unescaped : fromText)(byId("value").value);

function toggleEscapes() {
  const hasEscapes = byId("escapes").checked;
  try {
    const bytes = typedBytes(!hasEscapes);
    if (!hasEscapes && !isPlain(bytes)) throw new Error("This value is not plain text, so it needs escapes.");
    byId("value").value = hasEscapes ? escaped(bytes, true) : toText(bytes);
    if (drafts.has(editor.key)) keepDraft();
  } catch (error) {
    byId("escapes").checked = !hasEscapes;
    report(error.message, "failed");
  }
}

function reportFailure(error, done) {
  if (error instanceof Refusal) return askForSecret(error.message);
  const text = error.isUnknown ? `It is unknown whether the key was ${done}: ${error.message}` : `Not ${done}: ${error.message}`;
  report(error instanceof ApiError ? text : error.message, "failed");
}

/** Saves the text area if the key has this version. Whatever goes wrong, the draft stays. */
async function save(version) {
  const { key: selected, isNew, isSaving } = editor;
  if (isSaving) return;
  editor.isSaving = true;
  showEditor();
  try {
    const key = isNew ? unescaped(byId("key-input").value) : selected;
    if (key === "") throw new Error("Enter a name for the key.");
    const revision = await putKey(key, version, typedBytes(byId("escapes").checked));
    if (revision === null) throw new Error(isNew ? "Not saved: this key exists already." : "Not saved: the key has changed.");
    drafts.delete(selected);
    if (editor.key === selected && editor.isNew === isNew) Object.assign(editor, { key, isNew: false });
    report(`Saved as version ${revision}.`, "done");
  } catch (error) {
    reportFailure(error, "saved");
  }
  await guarded(loadKey);
  editor.isSaving = false;
  if (!byId("editor").hidden) showEditor();
  wake();
}

/** Deletes only the version that the dialog names. */
function confirmDeletion() {
  const { key, version } = editor.entry;
  const warning = key.startsWith(LOCKS) ? " This breaks the lock: its holder may still be working when the next one starts." : "";
  say(byId("confirm-key"), escaped(key));
  say(byId("confirm-text"), `Version ${version} is removed from every node. This cannot be undone.${warning}`);
  byId("confirm-yes").onclick = async () => {
    byId("confirm").close();
    try {
      if ((await deleteKey(key, version)) === null) throw new Error("Not deleted: the key has changed since you were asked.");
      drafts.delete(key);
      if (listing.search) listing.search.matches = listing.search.matches.filter((entry) => entry.key !== key);
      report("Deleted.", "done");
      byId("tree").focus({ preventScroll: true });
    } catch (error) {
      reportFailure(error, "deleted");
    }
    await guarded(loadKey);
    wake();
  };
  byId("confirm").showModal();
  byId("confirm-no").focus();
}

function startEditor() {
  byId("editor").addEventListener("submit", (event) => {
    event.preventDefault();
    if (!byId("save").disabled) save(drafts.get(editor.key)?.version ?? null);
  });
  byId("value").addEventListener("keydown", (event) => event.key === "Enter" && (event.ctrlKey || event.metaKey) && byId("editor").requestSubmit());
  byId("value").addEventListener("input", keepDraft);
  byId("escapes").addEventListener("change", toggleEscapes);
  byId("overwrite").addEventListener("click", () => save(editor.entry?.version ?? null));
  byId("discard").addEventListener("click", () => {
    drafts.delete(editor.key);
    report("");
    showValue();
    byId("value").focus();
  });
  byId("delete").addEventListener("click", confirmDeletion);
  byId("confirm-no").addEventListener("click", () => byId("confirm").close());
  byId("new-key").addEventListener("click", () => {
    if (!drafts.has(null)) byId("key-input").value = escaped(listing.prefix);
    inspectKey(null);
  });
  addEventListener("beforeunload", (event) => drafts.size > 0 && event.preventDefault());
}
