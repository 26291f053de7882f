// The recent changes of the selected key, read on request: a watch with previous values, up to the current revision.

const CHANGES_SHOWN = 100;
const CHANGES_ATTEMPTS = 6;

function stateText(row) {
  if (row === undefined || row.change === "delete") return make("i", {}, "absent");
  return (row.type ?? "string") === "string" ? textIn(row, "value") : make("i", {}, row.type);
}

/** The cells of the last changes in these revisions, newest first. */
async function readChanges(key, after, end) {
  const rows = [];
  for await (const { revision, changes = [] } of watchEvents({ key, after, prev: true })) {
    rows.unshift(...changes.map((change) => [revision, stateText(change.previous), stateText(change)]));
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
