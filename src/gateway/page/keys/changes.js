// The recent changes of the selected key, read on request: a watch with previous values, up to the current revision.

const CHANGES_SHOWN = 100;
/** The page gets to handle input at this interval while it compares values. */
const COMPARING_MS = 30;

/**
 * `reading`: identifies the last request. `read`: null until it has ended, and then the revision at its `end`, and the entry that
 * the user has `seen` there, which is null for an absent key.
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
 * Writes the value that a change has replaced, with its original expiry or lease, if the key is still as the history shows it.
 * @param {string} key
 * @param {{ revision: number, previous: { version: number } }} change
 * @param {number} after as in `replacedEntry`
 * @returns {Promise<void>}
 */
const restoreVersion = (key, change, after) =>
  attempt("outcome", key, "restored", async () => {
    const { seen } = keyHistory.read;
    const old = await replacedEntry(key, change, after).catch(asNotWritten);
    const ttlLeft = () => {
      const ms = old.expiresAt === null ? undefined : Math.floor(old.expiresAt - performance.now());
      if (ms <= 0) throw new Error(old.lease === undefined ? "that version would have expired by now." : "the lease of that version has ended.");
      return ms;
    };

    // An expired version is refused before any question, and also if it expires during one.
    ttlLeft();
    const restoration = { op: "restore", subject: key, seen, expiresAt: old.expiresAt, verb: "Restore", what: `version ${old.version}` };
    const { revision } = await changeKey(restoration, () => {
      const ttl_ms = ttlLeft();
      return { op: "put", value_base64: btoa(old.value), ...(old.lease === undefined ? { ttl_ms } : { lease_base64: btoa(old.lease) }) };
    });
    return `Restored as version ${revision}.`;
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
  const difference = before === after ? null : differenceView(before, after).difference;
  const noun = (type) => (type === "string" ? "" : ` the ${type}`);
  if (!newType) return { words: `deleted${noun(oldType ?? "string")}`, difference };
  if (!oldType) return { words: `created${noun(newType)}`, difference };
  if (oldType !== newType) return { words: `replaced the ${oldType} with a ${newType}`, difference };
  return { words: newType === "string" && before === after ? "kept the value" : `changed${noun(newType)}`, difference };
}

/** @type {(key: string, change: object, after: number) => HTMLElement} */
function changeItem(key, change, after) {
  const { words, difference } = effectOf(change);
  const title = make("h4", {}, `Revision ${change.write}: ${words}`);
  const origin = make("p", { class: "about" }, [timeText(change.time), authorText(change)].filter(Boolean).join(", "));
  const hasExpired = change.cause === "expiry" || change.cause === "lease_end";
  const isLostCollection = change.previous?.type in COLUMNS && change.type !== change.previous.type && !hasExpired;
  const advice = isLostCollection ? make("p", { class: "advice" }, undoAdvice(change.write, "--key", key)) : null;
  return make("li", {}, make("header", {}, make("div", {}, title, origin), restoreButton(key, change, after)), difference, advice);
}

/** The last changes in these revisions, newest first. A large write is one change, because no reader has seen its steps. */
async function readChanges(key, after, end) {
  const rows = [];
  for await (const change of changesUpTo(end, { key, after, prev: true })) {
    const { previous } = rows[0]?.write === change.write ? rows.shift() : change;
    // The write may have created the key, and deleted it again.
    if (previous !== undefined || change.change !== "delete") rows.unshift({ ...change, previous });
    rows.splice(CHANGES_SHOWN + 1);
  }
  return rows.slice(0, CHANGES_SHOWN);
}

/** @type {(change: object) => { version: number, value?: string } | null} */
function entryAfter(change) {
  if (change.change === "delete") return null;
  return { version: change.revision, value: change.type in COLUMNS ? undefined : bytesOf(change, "value") };
}

async function showChanges() {
  const { key } = editor;
  hideChanges();
  const reading = (keyHistory.reading = {});
  byId("history").hidden = false;
  report("changes-note", "Reading…");
  try {
    const { after, end, rows } = await readRecent(key, (from, to) => readChanges(key, from, to));
    if (keyHistory.reading !== reading) return;
    keyHistory.read = { end, seen: rows.length > 0 ? entryAfter(rows[0]) : editor.entry };

    let restedAt = performance.now();
    for (const change of rows) {
      if (keyHistory.reading !== reading) return;
      byId("changes").append(changeItem(key, change, after));
      if (performance.now() - restedAt < COMPARING_MS) continue;
      await new Promise((resolve) => setTimeout(resolve));
      restedAt = performance.now();
    }
    if (keyHistory.reading !== reading) return;
    const all = `${counted(rows.length, "change")}${after === 0 ? "" : ` after revision ${after}`}`;
    report("changes-note", rows.length < CHANGES_SHOWN ? all : `The last ${CHANGES_SHOWN} changes`, "done");
    if (after > 0 && rows.length < CHANGES_SHOWN) {
      const files = "synod undo can take them from files, with --data-dir or --archive.";
      say(byId("changes-earlier"), `The node no longer has the values that were replaced or deleted up to revision ${after}. ${files}`);
    }
    byId("history").scrollIntoView({ block: "nearest" });
  } catch (error) {
    if (keyHistory.reading === reading) reportUnread("changes-note", "read", error);
  }
}

/** The history stays as it was read, so that a key which changes often does not take it from its reader. */
function offerNewerChanges() {
  const { read } = keyHistory;
  const { entry } = editor;
  byId("newer-changes").disabled = read === null || (entry ? entry.version <= read.end : !read.seen);
}

function hideChanges() {
  Object.assign(keyHistory, { reading: null, read: null });
  byId("history").hidden = true;
  byId("changes").replaceChildren();
  say(byId("changes-earlier"), "");
  report("changes-note", "");
  offerNewerChanges();
}

function startChanges() {
  for (const id of ["show-changes", "newer-changes"]) onPress(byId(id), showChanges);
  onPress(byId("hide-changes"), () => {
    hideChanges();
    byId("show-changes").focus();
  });
}
