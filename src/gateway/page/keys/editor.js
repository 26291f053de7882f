// The selected key: its facts and its value. Every change but an increment is a compare-and-set on the version that the user saw.

/**
 * `key`: null for none, and for a new one. `entry`: as the store has it; null if it is absent, undefined until that is known.
 * `form`: how the text area shows the bytes: `plain`, with `escapes`, or as indented `json`.
 */
const editor = { key: null, isNew: false, entry: undefined, isSaving: false, form: "plain", prefersJson: true, loadsBegun: 0, loadShown: 0 };
/** Unsaved values by key, or under null for a new key: `{ text, form, version }`. They outlast the selection. */
const drafts = new Map();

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
  Object.assign(editor, { key, isNew: key === null, entry: key === null ? null : undefined });
  Object.assign(collection, { starts: [0], page: null, loss: "" });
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
    const loss = entry && drafts.has(key) ? await lossOfKey(entry) : "";
    // A later read that is still under way does not void this one: the next change needs the version that it has found.
    if (editor.key !== key || load < editor.loadShown) return;
    const isShown = editor.entry !== undefined && editor.entry?.version === entry?.version;
    Object.assign(editor, { entry, loadShown: load });
    collection.loss = loss;
    if (isShown || drafts.has(key)) showEditor();
    else showValue();
    await loadElements();
  } catch (error) {
    if (!isLasting(error)) throw error;
    if (editor.key === key) report("outcome", error.message, "failed");
  }
}

function textOf(bytes) {
  if (!isPlain(bytes)) return { text: escaped(bytes, true), form: "escapes" };
  const json = editor.prefersJson ? indentedJson(toText(bytes)) : null;
  return json === null ? { text: toText(bytes), form: "plain" } : { text: json, form: "json" };
}

/** By default, the text area gets the draft, or else the stored value. */
function showValue({ text, form } = drafts.get(editor.key) ?? textOf(editor.entry?.value ?? "")) {
  if (byId("value").value !== text) byId("value").value = text;
  editor.form = form;
  byId("escapes").checked = form === "escapes";
  byId("json").checked = form === "json";
  showForms();
  showEditor();
}

function showForms() {
  const { form } = editor;
  byId("escapes-field").hidden = form === "json";
  byId("json-field").hidden = form === "escapes" || (form === "plain" && indentedJson(byId("value").value) === null);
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
  const { key, entry, isNew, isSaving } = editor;
  const draft = drafts.get(key);
  const isCollection = Boolean(entry) && entry.type !== "string";
  say(byId("key-name"), isNew ? "New key" : escaped(key));
  byId("new-fields").hidden = !isNew;
  byId("show-changes").hidden = isNew;
  offerNewerChanges();
  const absent = make("p", { class: "about" }, entry === null && !isNew ? "This key does not exist. Saving creates it." : "");
  update(byId("key-facts"), [entry ? make("dl", {}, ...factsOf(entry).map(factItem)) : absent]);
  byId("ttl-actions").hidden = !entry;
  byId("persist").hidden = !entry?.expiresAt;
  byId("increment").hidden = Boolean(draft) || !/^-?\d{1,19}$/.test(entry?.value);
  byId("collection").hidden = !isCollection;
  for (const id of ["value", "save", "discard", "forms"]) byId(id).hidden = isCollection && !draft;
  byId("value").readOnly = entry === undefined || isSaving;
  byId("discard").disabled = !draft;
  byId("delete").hidden = !entry;
  const hasConflict = Boolean(draft) && entry !== undefined && !isSaving && draft.version !== (entry?.version ?? 0);
  byId("save").disabled = hasConflict || (!draft && entry !== null);
  byId("conflict").hidden = !hasConflict;
  if (!hasConflict) return;
  say(byId("conflict-text"), entry ? `The key was changed while you edited it. Version ${entry.version} is:` : "The key was deleted while you edited it.");
  say(byId("conflict-value"), entry?.value === undefined ? `a ${entry?.type}.${collection.loss}` : excerpt(entry.value));
  byId("conflict-value").hidden = !entry;
  say(byId("overwrite"), entry ? `Overwrite version ${entry.version} with my value` : "Create it with my value");
}

/** The draft remembers the version from which it began, which is 0 for an absent key. */
function keepDraft() {
  const version = (drafts.get(editor.key) ?? editor.entry)?.version ?? 0;
  drafts.set(editor.key, { text: byId("value").value, form: editor.form, version });
  report("outcome", "");
  showForms();
  showEditor();
}

function typedBytes() {
  const text = byId("value").value;
  const end = editor.entry?.value?.endsWith("\n") ? "\n" : "";
  try {
    return editor.form === "escapes" ? unescaped(text) : fromText(editor.form === "json" ? compactJson(text) + end : text);
  } catch (error) {
    throw error instanceof SyntaxError ? new Error(`${error.message}. Turn off Format JSON to save the text as it is.`) : error;
  }
}

function toggleEscapes() {
  const hasEscapes = byId("escapes").checked;
  try {
    const bytes = typedBytes();
    if (!hasEscapes && !isPlain(bytes)) throw new Error("This value is not plain text, so it needs escapes.");
    showValue(hasEscapes ? { text: escaped(bytes, true), form: "escapes" } : { text: toText(bytes), form: "plain" });
    if (drafts.has(editor.key)) keepDraft();
  } catch (error) {
    byId("escapes").checked = !hasEscapes;
    report("outcome", error.message, "failed");
  }
}

/** A draft keeps its text when the format is turned off, because it may not be JSON any more. */
function toggleJson() {
  editor.prefersJson = byId("json").checked;
  if (!drafts.has(editor.key)) return showValue();
  const text = byId("value").value;
  showValue(editor.prefersJson ? { text: indentedJson(text), form: "json" } : { text, form: "plain" });
  keepDraft();
}

/** Saves the text area if the key has this version. It keeps its TTL or lease. Whatever goes wrong, the draft stays. */
async function save(version, isConfirmed = false) {
  const { key: selected, isNew, isSaving } = editor;
  if (isSaving) return;
  editor.isSaving = true;
  showEditor();
  await attempt("outcome", "saved", async () => {
    const [key, lease] = isNew ? [unescaped(byId("key-input").value), unescaped(byId("lease-input").value)] : [selected, ""];
    if (key === "") throw new Error("enter a name for the key.");
    const bytes = typedBytes();
    const damage = isConfirmed ? null : jsonDamage(editor.entry?.value ?? "", bytes);
    if (damage !== null) {
      const effect = `The stored value is JSON, but yours is not: ${damage}`;
      confirmThen({ verb: "Save", what: "invalid JSON", subject: key, effect }, () => editor.key === key && save(version, true));
      throw new Error(damage);
    }
    const action = { op: "put", value_base64: btoa(bytes), ...(lease === "" ? { keep_ttl: true } : { lease_base64: btoa(lease) }) };
    const saved = await changeKey(key, { version }, action, isNew ? "this key exists already." : undefined);
    drafts.delete(selected);
    if (editor.key === selected && editor.isNew === isNew) Object.assign(editor, { key, isNew: false });
    showAddress();
    return `Saved as version ${saved}.`;
  });
  editor.isSaving = false;
  if (!byId("editor").hidden) showEditor();
}

/** `text`: null removes the TTL. Either way the key leaves its lease. Its value stays, so a draft is still up to date. */
const setTtl = (text) =>
  attempt("outcome", "changed", async () => {
    const { key, version, lease } = editor.entry;
    const ttl_ms = text === null ? undefined : parseDuration(text);
    const changed = await changeKey(key, { version }, { op: "expire", ttl_ms });
    if (drafts.get(key)?.version === version) drafts.get(key).version = changed;
    return `The key ${lease === undefined ? "" : "has left its lease, and "}${text === null ? (hasFieldTtls() ? "has no TTL, but its fields keep theirs" : "does not expire") : `expires in ${timeLeft(ttl_ms)}`}.`;
  });

/** A lock that leaves its lease ends too early, or never. */
function changeTtl(text) {
  const { key, lease } = editor.entry;
  if (lease === undefined || ![LOCKS, WAITERS].some((prefix) => key.startsWith(prefix))) return setTtl(text);
  confirmThen({ verb: "Change", what: "this TTL", subject: key, effect: `The key leaves its lease.${BREAKS_LOCK}` }, () => setTtl(text));
}

const increment = () =>
  attempt("outcome", "incremented", async () => `Incremented in version ${await changeKey(editor.key, { exists: true }, { op: "incr" })}.`);

/** Deletes only the version that the dialog names. */
async function confirmDeletion() {
  const { key, version } = editor.entry;
  const loss = await lossOfKey(editor.entry);
  if (session.tab !== keysTab || editor.key !== key) return;
  const effect = `Version ${version} is removed from every node.${loss}${key.startsWith(LOCKS) ? BREAKS_LOCK : ""}`;
  const remove = async () => {
    await changeKey(key, { version }, { op: "delete" }, "the key has changed since you were asked.");
    drafts.delete(key);
    if (listing.search) listing.search.matches = listing.search.matches.filter((entry) => entry.key !== key);
    byId("tree").focus({ preventScroll: true });
    return "Deleted.";
  };
  confirmThen({ verb: "Delete", what: "this key", subject: key, effect }, () => attempt("outcome", "deleted", remove));
}

function startEditor() {
  byId("editor").addEventListener("submit", (event) => {
    event.preventDefault();
    if (!byId("save").disabled) save(drafts.get(editor.key)?.version ?? 0);
  });
  byId("value").addEventListener("keydown", (event) => event.key === "Enter" && (event.ctrlKey || event.metaKey) && byId("editor").requestSubmit());
  byId("value").addEventListener("input", keepDraft);
  byId("escapes").addEventListener("change", toggleEscapes);
  byId("json").addEventListener("change", toggleJson);
  byId("overwrite").addEventListener("click", () => save(editor.entry?.version ?? 0));
  onButtonOrEnter("expire", "ttl", () => changeTtl(byId("ttl").value));
  byId("persist").addEventListener("click", () => changeTtl(null));
  byId("increment").addEventListener("click", increment);
  byId("discard").addEventListener("click", () => {
    drafts.delete(editor.key);
    report("outcome", "");
    showValue();
    byId("value").focus();
  });
  byId("delete").addEventListener("click", confirmDeletion);
  byId("new-key").addEventListener("click", () => {
    if (!drafts.has(null)) [byId("key-input").value, byId("lease-input").value] = [escaped(listing.prefix), ""];
    inspectKey(null);
  });
  addEventListener("beforeunload", (event) => drafts.size > 0 && event.preventDefault());
}
