// The deleted keys that match the filter, from the node's recent changes. The watch names only keys, so it reads no values.

const DELETED_SHOWN = 100;

/** @type {(bytes: string) => string} */
const foldedCase = (bytes) => (toText(bytes) ?? bytes).toLowerCase().replaceAll("ς", "σ");

/**
 * The matching keys whose last change in these revisions was a delete, each with its revision, the newest first.
 * @param {{ prefix: string, contains: string }} filter
 * @param {number} after
 * @param {number} end
 * @returns {Promise<[string, number][]>}
 */
async function readDeleted({ prefix, contains }, after, end) {
  const part = foldedCase(contains);
  const deleted = new Map();
  for await (const change of changesUpTo(end, { prefix, after, keys_only: true })) {
    const key = bytesOf(change, "key");
    deleted.delete(key);
    if (change.change === "delete" && foldedCase(key).includes(part)) deleted.set(key, change.write);
  }
  return [...deleted].reverse();
}

/** @type {(key: string) => Promise<void>} */
async function inspectHistory(key) {
  await inspectKey(key);
  if (editor.key === key) await showChanges();
}

/** @type {(row: [string, number]) => HTMLElement} */
const deletedItem = ([key, revision]) =>
  make("li", { class: "title" }, linkTo(key, () => inspectHistory(key)), make("span", {}, `revision ${revision}`));

async function inspectDeleted() {
  const { prefix, contains } = listing;
  showInspector("deleted");
  say(byId("deleted-title"), `Deleted keys${prefix === "" ? "" : ` in ${escaped(prefix)}`}${contains === "" ? "" : ` with ${escaped(contains)}`}`);
  byId("deleted-title").focus();
  byId("deleted-keys").replaceChildren();
  byId("deleted-earlier").replaceChildren();
  report("deleted-outcome", "Reading…");
  const count = reportCounts.get("deleted-outcome");

  try {
    const { after, rows } = await readRecent(prefix, (from, end) => readDeleted({ prefix, contains }, from, end));
    if (reportCounts.get("deleted-outcome") !== count) return;
    byId("deleted-keys").replaceChildren(...rows.slice(0, DELETED_SHOWN).map(deletedItem));
    const shown = rows.length > DELETED_SHOWN ? `The last ${DELETED_SHOWN} of ` : "";
    report("deleted-outcome", `${shown}${counted(rows.length, "deleted key")}${after === 0 ? "" : ` after revision ${after}`}`, "done");

    // The history of one key may reach further back than the recent changes.
    if (after === 0) return;
    const link = prefix === "" ? [] : [" Open ", linkTo(prefix, () => inspectHistory(prefix))];
    byId("deleted-earlier").append("For an earlier delete, enter the key's whole name as the prefix.", ...link);
  } catch (error) {
    if (reportCounts.get("deleted-outcome") === count) reportUnread("deleted-outcome", "read", error);
  }
}

function startDeleted() {
  onPress(byId("show-deleted"), inspectDeleted);
}
