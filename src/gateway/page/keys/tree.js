// The tree of keys: draws the listing as rows, and moves in it by mouse and keyboard.


/** `cursor`: the id of the row that the keyboard is at. `elements`: by id, so that an update moves nothing under a click. */
const tree = { rows: [], cursor: null, elements: new Map() };

const keyRow = (entry, depth, from) => ({
  id: `key ${entry.key}`, depth, entry, name: escaped(entry.key.slice(from) || entry.key), run: () => inspectKey(entry.key),
});

function folderRows(folder, depth) {
  const { prefix, page, starts, problem } = folder;
  if (problem) return [{ id: `problem ${prefix}`, depth, kind: "problem-row", name: problem }];
  if (!page) return [];
  // A prefix that the user typed may end in the middle of a name.
  const from = listing.delimiter === "" ? 0 : prefix.lastIndexOf(listing.delimiter) + 1;
  const subfolders = page.folders.flatMap((inner) => {
    const open = listing.folders.get(inner);
    const row = { id: `folder ${inner}`, depth, name: escaped(inner.slice(from)), isOpen: Boolean(open), run: () => toggleFolder(inner) };
    return [row, ...(open ? folderRows(open, depth + 1) : [])];
  });
  const pageRow = (id, name, next) => ({ id: `${id} ${prefix}`, depth, kind: "page", name, run: () => turnPage(folder, next) });
  return [
    ...(starts.length > 1 ? [pageRow("previous", `← Back to page ${starts.length - 1}`, starts.slice(0, -1))] : []),
    ...subfolders,
    ...page.entries.map((entry) => keyRow(entry, depth, from)),
    ...(page.next === undefined ? [] : [pageRow("next", `Page ${starts.length + 1}, from ${escaped(page.next.slice(from))} →`, [...starts, page.next])]),
  ];
}

function searchRows(search) {
  const rows = search.matches.map((entry) => keyRow(entry, 0, 0));
  if (search.problem) return [{ id: "problem", depth: 0, kind: "problem-row", name: search.problem }];
  if (search.isRunning || search.next === undefined || search.scanned === 0) return rows;
  const run = () => {
    if (search.matches.length >= PAGE_KEYS) listing.search = { ...newSearch(search.next), scanned: search.scanned };
    guarded(() => runSearch(listing.search, showTree)).then(showTree);
  };
  return [...rows, { id: "further", depth: 0, kind: "page", name: "Search further →", run }];
}

function noteOf(search) {
  const root = listing.folders.get(listing.prefix);
  if ((search ?? root).problem) return browser.readable.length > 0 ? `Enter a prefix that you may read: ${browser.readable.map((prefix) => escaped(prefix)).join(", ")}` : "";
  if (!search) return root.page && tree.rows.length === 0 ? (listing.prefix === "" ? "There are no keys yet." : "No key has this prefix.") : "";
  const keys = `${search.next === undefined ? "all" : "the first"} ${counted(search.scanned, "key")}`;
  const state = search.isRunning ? " Searching…" : isSearchLive(search) ? "" : " The result is not updated.";
  return `${search.matches.length}${search.start === "" ? "" : " more"} found in ${keys}.${state}`;
}

function showTree() {
  const search = listing.search?.shown ?? listing.search;
  tree.rows = search ? searchRows(search) : folderRows(listing.folders.get(listing.prefix), 0);
  if (!tree.rows.some((row) => row.id === tree.cursor)) tree.cursor = tree.rows[0]?.id ?? null;
  tree.elements = new Map(tree.rows.map((row) => [row.id, fillTreeRow(tree.elements.get(row.id), row)]));
  const box = byId("tree");
  const elements = [...tree.elements.values()];
  if (elements.length !== box.children.length || elements.some((element, at) => element !== box.children[at])) box.replaceChildren(...elements);
  if (tree.cursor === null) box.removeAttribute("aria-activedescendant");
  else box.setAttribute("aria-activedescendant", "tree-cursor");
  say(byId("tree-note"), noteOf(search));
  // They act on the whole prefix, not on the matches.
  byId("prefix-actions").hidden = Boolean(search);
  byId("delete-prefix").disabled = listing.prefix === "";
}

function fillTreeRow(known, row) {
  const element = known ?? make("div", { role: "treeitem", class: row.kind }, make("span", { class: "name" }), make("span", { class: "tags" }));
  const { entry } = row;
  if (known && entry && entry.version !== known.row.entry.version && !isCalm.matches) {
    element.animate({ backgroundColor: ["var(--mark)", "transparent"] }, 1_500);
  }
  const expiry = entry?.expiresAt && `${timeLeft(entry.expiresAt - performance.now())} left`;
  say(element.firstChild, row.name);
  say(element.lastChild, [entry?.type !== "string" && entry?.type, expiry].filter(Boolean).join(", "));
  element.style.setProperty("--depth", row.depth);
  Object.assign(element, { row, id: row.id === tree.cursor ? "tree-cursor" : "", title: row.name, ariaLevel: row.depth + 1 });
  Object.assign(element, { ariaExpanded: row.isOpen ?? null, ariaSelected: entry ? entry.key === editor.key : null });
  return element;
}

async function toggleFolder(prefix) {
  if (!listing.folders.delete(prefix)) {
    listing.folders.set(prefix, newFolder(prefix));
    await guarded(() => loadFolder(listing.folders.get(prefix)));
    wake();
  }
  showTree();
}

async function turnPage(folder, starts) {
  folder.starts = starts;
  await guarded(() => loadFolder(folder));
  showTree();
  const [first] = folderRows(folder, 0);
  moveCursor(tree.rows.find((row) => row.id === first?.id));
}

function moveCursor(row) {
  if (!row) return;
  tree.cursor = row.id;
  showTree();
  tree.elements.get(row.id)?.scrollIntoView({ block: "nearest" });
}

function onTreeKey(event) {
  const at = tree.rows.findIndex((row) => row.id === tree.cursor);
  const row = tree.rows[at];
  const by = (step) => () => moveCursor(tree.rows[Math.min(tree.rows.length - 1, Math.max(0, at + step))]);
  const parent = () => moveCursor(tree.rows.slice(0, at).findLast((other) => other.depth < row.depth));
  const act = {
    ArrowDown: by(1), ArrowUp: by(-1), PageDown: by(15), PageUp: by(-15), Home: by(-Infinity), End: by(Infinity),
    ArrowRight: row?.isOpen === false ? row.run : by(row?.isOpen ? 1 : 0), ArrowLeft: row?.isOpen ? row.run : parent,
    Enter: row?.run, " ": row?.run,
  }[event.key];
  if (!row || !act || event.ctrlKey || event.metaKey || event.altKey) return;
  event.preventDefault();
  act();
}

/** Shows the number of keys with the prefix, and returns it. Null if that fails, or if the prefix changes meanwhile. */
async function countPrefix() {
  const { prefix } = listing;
  report("prefix-outcome", "Counting…");
  try {
    const count = await countKeys(prefix);
    if (listing.prefix !== prefix) return null;
    report("prefix-outcome", counted(count, "key"), "done");
    return count;
  } catch (error) {
    report("prefix-outcome", `Not counted: ${error.message}`, "failed");
    return null;
  }
}

async function deletePrefix() {
  const { prefix } = listing;
  const count = await countPrefix();
  if (!count) return;
  await attempt("prefix-outcome", prefix, "deleted", async () => {
    await approve({ op: "delete prefix", subject: prefix, verb: "Delete", what: counted(count, "key") });
    return `Deleted ${counted(await deleteKeys(prefix), "key")}.`;
  });
}

function startTree() {
  byId("count").addEventListener("click", countPrefix);
  byId("delete-prefix").addEventListener("click", deletePrefix);
  byId("tree").addEventListener("keydown", onTreeKey);
  byId("tree").addEventListener("click", (event) => {
    const row = event.target.closest("[role=treeitem]")?.row;
    moveCursor(row);
    row?.run?.();
  });
}
