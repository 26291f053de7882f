// The recent changes of the selected key, read on request: a watch with previous values, up to the current revision.

const CHANGES_SHOWN = 100;
const CHANGES_ATTEMPTS = 6;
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
 * Writes the value that the key had at a revision, with its original expiry or lease, if the key is still as it is shown.
 * @param {string} key
 * @param {number} at
 * @param {number} version the current one, or 0
 * @returns {Promise<string>}
 */
async function restoreVersion(key, at, version) {
  const [old] = (await listKeys({ ...rangeOfKey(key), at })).entries;
  const ttl_ms = old.expiresAt === null ? undefined : Math.floor(old.expiresAt - performance.now());
  if (ttl_ms !== undefined && [LOCKS, WAITERS].some((prefix) => key.startsWith(prefix))) throw new Error("only its holder can take a lock again.");
  if (ttl_ms <= 0) throw new Error(old.lease === undefined ? "that version would have expired by now." : "the lease of that version has ended.");
  const action = { op: "put", value_base64: btoa(old.value), ...(old.lease === undefined ? { ttl_ms } : { lease_base64: btoa(old.lease) }) };
  return `Restored as version ${await changeKey(key, { version }, action, "the key has changed since you were asked.")}.`;
}

/**
 * The button that brings back what a change has replaced. A collection has none, because only `synod undo` restores it.
 * @param {string} key
 * @param {number} revision of the change
 * @param {{ type: string, version: number } | undefined} previous
 * @returns {HTMLElement | string}
 */
function restoreButton(key, revision, previous) {
  if (previous?.type !== "string") return "";
  const onclick = () => {
    const version = editor.entry?.version ?? 0;
    const type = editor.entry?.type ?? "string";
    const loss = type === "string" ? "" : ` The key is now a ${type}, and its elements are lost for good.`;
    const effect = `${version === 0 ? "The key is created again" : `Version ${version} is replaced`}, with the value and expiry of version ${previous.version}.${loss}`;
    const restore = () => attempt("outcome", "restored", () => restoreVersion(key, revision - 1, version));
    confirmThen({ verb: "Restore", what: `version ${previous.version}`, subject: key, effect }, restore);
  };
  return make("button", { type: "button", class: "small", onclick }, `Restore version ${previous.version}…`);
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

/** @type {(key: string, change: object) => HTMLElement} */
function changeItem(key, change) {
  const { words, difference } = effectOf(change);
  const title = make("h4", {}, `Revision ${change.revision}: ${words}`);
  const origin = make("p", { class: "about" }, [timeText(change.time), authorText(change)].filter(Boolean).join(", "));
  return make("li", {}, make("header", {}, make("div", {}, title, origin), restoreButton(key, change.revision, change.previous)), difference);
}

/** The last changes in these revisions, newest first. */
async function readChanges(key, after, end) {
  const rows = [];
  for await (const { revision, changes = [] } of watchEvents({ key, after, prev: true })) {
    for (const change of changes) rows.unshift({ ...change, revision });
    rows.splice(CHANGES_SHOWN);
    if (revision >= end) return rows;
  }
  throw new Error("the node has closed the connection.");
}

async function recentChanges(key) {
  const { revision: end } = await listKeys({ ...rangeOfKey(key), count_only: true });
  for (let [after, tries] = [0, 0]; ; tries += 1) {
    try {
      return { after, end, rows: await readChanges(key, after, end) };
    } catch (error) {
      if (error.oldest === undefined || tries === CHANGES_ATTEMPTS) throw error;
      // A busy node keeps dropping its oldest changes, so each further attempt leaves more of them out.
      after = error.oldest + Math.floor((Math.max(0, end - error.oldest) * tries) / 16);
    }
  }
}

async function showChanges() {
  const { key } = editor;
  hideChanges();
  const reading = (keyHistory.reading = {});
  byId("history").hidden = false;
  report("changes-note", "Reading…");
  try {
    const { after, end, rows } = await recentChanges(key);
    let restedAt = performance.now();
    for (const change of rows) {
      if (keyHistory.reading !== reading) return;
      byId("changes").append(changeItem(key, change));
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
