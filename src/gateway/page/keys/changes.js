// The recent changes of the selected key, read on request: a watch with previous values, up to the current revision.

const CHANGES_SHOWN = 100;
/** The page gets to handle input at this interval while it compares values. */
const COMPARING_MS = 30;

/**
 * `reading`: identifies the last request. `read`: null until it has ended, and then the revision at its `end`, and whether the
 * key `existed` there.
 */
const keyHistory = { reading: null, read: null };

/**
 * @param {string | undefined} time in RFC 3339
 * @returns {string}
 */
const timeText = (time) => (time === undefined ? "unknown: before protocol version 5" : time.replace("T", " ").replace("Z", " UTC"));

/**
 * @param {{ user?: string, cause?: string }} change
 * @returns {string}
 */
const authorText = ({ user, cause }) => [user, { expiry: "(expiry)", lease_end: "(end of lease)" }[cause]].filter(Boolean).join(" ");

/**
 * The entry that a change has replaced, with the time that would be left of its TTL or lease.
 * @param {string} key
 * @param {{ revision: number, previous: { version: number } }} change
 * @param {number} after the revision at which the history that was read begins
 * @returns {Promise<object>}
 */
async function replacedEntry(key, { revision, previous }, after) {
  const entryAt = async (at) => (await listKeys({ ...rangeOfKey(key), at })).entries.find((it) => it.version === previous.version);
  // A flush or a large write takes effect some revisions before this change.
  const entry = (await entryAt(revision - 1)) ?? (await entryAt(Math.max(previous.version, after)));
  if (entry === undefined) throw new Error("the history no longer has that version.");
  return entry;
}

/**
 * Writes the value that a change has replaced, with its original expiry or lease, if the key is still as it is shown.
 * @param {string} key
 * @param {{ revision: number, previous: { version: number } }} change
 * @param {number} after as in `replacedEntry`
 * @returns {Promise<void>}
 */
const restoreVersion = (key, change, after) =>
  attempt("outcome", key, "restored", async () => {
    const version = editor.entry?.version ?? 0;
    const old = await replacedEntry(key, change, after).catch(asNotWritten);
    const ttlLeft = () => {
      const ms = old.expiresAt === null ? undefined : Math.floor(old.expiresAt - performance.now());
      if (ms <= 0) throw new Error(old.lease === undefined ? "that version would have expired by now." : "the lease of that version has ended.");
      return ms;
    };

    // An expired version is refused before any question, and also if it expires during one.
    ttlLeft();
    await approve({ op: "restore", subject: key, version, expiresAt: old.expiresAt, verb: "Restore", what: `version ${old.version}` });
    const ttl_ms = ttlLeft();

    const action = { op: "put", value_base64: btoa(old.value), ...(old.lease === undefined ? { ttl_ms } : { lease_base64: btoa(old.lease) }) };
    return `Restored as version ${await changeKey(key, { version }, action)}.`;
  });

/**
 * The button that brings back what a change has replaced. A collection has none, because only `synod undo` restores it.
 * @param {string} key
 * @param {{ revision: number, previous?: { type: string, version: number } }} change
 * @param {number} after as in `replacedEntry`
 * @returns {HTMLElement | string}
 */
function restoreButton(key, change, after) {
  if (change.previous?.type !== "string") return "";
  const onclick = () => restoreVersion(key, change, after);
  return make("button", { type: "button", class: "small", onclick }, `Restore version ${change.previous.version}`);
}

/**
 * What a change did, in a few words and as a difference. A change lists no elements, so a collection has only its type.
 * @param {{ change: string, type?: string, previous?: object }} change
 * @returns {{ words: string, difference: HTMLElement | null }}
 */
function effectOf(change) {
  const states = [change.previous, change.change === "delete" ? undefined : change];
  const [oldType, newType] = states.map((state) => state && (state.type ?? "string"));
  const [before, after] = states.map((state) => (state && (state.type ?? "string") === "string" ? bytesOf(state, "value") : null));
  const difference = before === after ? null : differenceView(before, after);
  const noun = (type) => (type === "string" ? "" : ` the ${type}`);
  if (!newType) return { words: `deleted${noun(oldType ?? "string")}`, difference };
  if (!oldType) return { words: `created${noun(newType)}`, difference };
  if (oldType !== newType) return { words: `replaced the ${oldType} with a ${newType}`, difference };
  return { words: newType === "string" && before === after ? "kept the value" : `changed${noun(newType)}`, difference };
}

/** @type {(key: string, change: object, after: number) => HTMLElement} */
function changeItem(key, change, after) {
  const { words, difference } = effectOf(change);
  const title = make("h4", {}, `Revision ${change.revision}: ${words}`);
  const origin = make("p", { class: "about" }, [timeText(change.time), authorText(change)].filter(Boolean).join(", "));
  return make("li", {}, make("header", {}, make("div", {}, title, origin), restoreButton(key, change, after)), difference);
}

/** The last changes in these revisions, newest first. */
async function readChanges(key, after, end) {
  const rows = [];
  for await (const change of changesUpTo(end, { key, after, prev: true })) {
    rows.unshift(change);
    rows.splice(CHANGES_SHOWN);
  }
  return rows;
}

async function showChanges() {
  const { key } = editor;
  hideChanges();
  const reading = (keyHistory.reading = {});
  byId("history").hidden = false;
  report("changes-note", "Reading…");
  try {
    const { after, end, rows } = await readRecent(key, (from, to) => readChanges(key, from, to));
    let restedAt = performance.now();
    for (const change of rows) {
      if (keyHistory.reading !== reading) return;
      byId("changes").append(changeItem(key, change, after));
      if (performance.now() - restedAt < COMPARING_MS) continue;
      await new Promise((resolve) => setTimeout(resolve));
      restedAt = performance.now();
    }
    if (keyHistory.reading !== reading) return;
    keyHistory.read = { end, existed: rows.length > 0 ? rows[0].change !== "delete" : Boolean(editor.entry) };
    const all = `${counted(rows.length, "change")}${after === 0 ? "" : ` after revision ${after}`}`;
    report("changes-note", rows.length < CHANGES_SHOWN ? all : `The last ${CHANGES_SHOWN} changes`, "done");
    byId("history").scrollIntoView({ block: "nearest" });
  } catch (error) {
    if (keyHistory.reading === reading) report("changes-note", `Not read: ${error.message}`, "failed");
    if (error instanceof Refusal) throw error;
  }
}

/** The history stays as it was read, so that a key which changes often does not take it from its reader. */
function offerNewerChanges() {
  const { read } = keyHistory;
  const { entry } = editor;
  byId("newer-changes").hidden = read === null || (entry ? entry.version <= read.end : !read.existed);
}

function hideChanges() {
  Object.assign(keyHistory, { reading: null, read: null });
  byId("history").hidden = true;
  byId("changes").replaceChildren();
  report("changes-note", "");
  offerNewerChanges();
}

function startChanges() {
  for (const id of ["show-changes", "newer-changes"]) byId(id).addEventListener("click", () => guarded(showChanges));
  byId("hide-changes").addEventListener("click", () => {
    hideChanges();
    byId("show-changes").focus();
  });
}
