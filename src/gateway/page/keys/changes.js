// The recent changes of the selected key, read on request: a watch with previous values, up to the current revision.

const CHANGES_SHOWN = 100;
const CHANGES_ATTEMPTS = 6;

function stateText(row) {
  if (row === undefined || row.change === "delete") return make("i", {}, "absent");
  return (row.type ?? "string") === "string" ? textIn(row, "value") : make("i", {}, row.type);
}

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
 * The button that brings back what a change has replaced. The history keeps no elements, so a collection has none.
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
  return make("button", { type: "button", class: "small", onclick }, "Restore…");
}

/** The cells of the last changes in these revisions, newest first. */
async function readChanges(key, after, end) {
  const rows = [];
  for await (const { revision, changes = [] } of watchEvents({ key, after, prev: true })) {
    for (const change of changes) {
      const facts = [revision, timeText(change.time), authorText(change)].filter(Boolean).join("\n");
      const before = make("div", {}, stateText(change.previous), restoreButton(key, revision, change.previous));
      rows.unshift([facts, before, stateText(change)]);
    }
    rows.splice(CHANGES_SHOWN);
    if (revision >= end) return rows;
  }
  throw new Error("the node has closed the connection.");
}

async function recentChanges(key) {
  const { revision: end } = await listKeys({ ...rangeOfKey(key), count_only: true });
  for (let [after, tries] = [0, 0]; ; tries += 1) {
    try {
      return { after, rows: await readChanges(key, after, end) };
    } catch (error) {
      if (error.oldest === undefined || tries === CHANGES_ATTEMPTS) throw error;
      // A busy node keeps dropping its oldest changes, so each further attempt leaves more of them out.
      after = error.oldest + Math.floor((Math.max(0, end - error.oldest) * tries) / 16);
    }
  }
}

async function showChanges() {
  const { key } = editor;
  report("changes-note", "Reading…");
  try {
    const { after, rows } = await recentChanges(key);
    if (editor.key !== key) return;
    const head = make("tr", {}, ...["revision", "before", "after"].map((title) => make("th", { scope: "col" }, title)));
    const body = rows.map((cells) => make("tr", {}, ...cells.map((cell) => make("td", {}, cell))));
    byId("changes").replaceChildren(make("table", {}, make("thead", {}, head), make("tbody", {}, ...body)));
    byId("changes").hidden = rows.length === 0;
    report("changes-note", rows.length < CHANGES_SHOWN ? `${counted(rows.length, "change")} after revision ${after}.` : `The last ${CHANGES_SHOWN} changes.`, "done");
  } catch (error) {
    if (editor.key === key) report("changes-note", `No history: ${error.message}`, "failed");
    if (error instanceof Refusal) throw error;
  }
}

function hideChanges() {
  byId("changes").hidden = true;
  byId("changes").replaceChildren();
  report("changes-note", "");
}
