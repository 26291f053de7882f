// The tree of keys: draws the listing as rows, and moves in it by mouse and keyboard.

/** At most this many folders are opened to show a key. Each open folder costs a read after every change. */
const REVEALED_FOLDERS_MAX = 8;

/**
 * `cursor`: the id of the row that the keyboard is at. `elements`: by id, so that an update moves nothing under a click.
 * `awaited`: the id of the row to scroll to, once it is read.
 */
const tree = { rows: [], cursor: null, elements: new Map(), awaited: null };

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
  scrollToAwaitedRow();

  // They act on the whole prefix, not on the matches.
  for (const id of ["count", "show-sizes"]) byId(id).disabled = Boolean(search);
  byId("delete-prefix").disabled = Boolean(search) || listing.prefix === "";
}

/**
 * Opens the folders above a key. It comes into view with the next read.
 * @param {string} key
 */
function revealKey(key) {
  const { prefix, delimiter, folders } = listing;
  const names = delimiter !== "" && key.startsWith(prefix) ? key.slice(prefix.length).split(delimiter).slice(0, -1) : [];
  let folder = prefix;
  for (const name of names.slice(0, REVEALED_FOLDERS_MAX)) {
    folder += name + delimiter;
    if (!folders.has(folder)) folders.set(folder, newFolder(folder));
  }
  tree.awaited = `key ${key}`;
}

/** Scrolls only the tree. On a phone, `scrollIntoView` would move the whole page. */
function scrollToAwaitedRow() {
  const row = tree.elements.get(tree.awaited)?.getBoundingClientRect();
  if (row === undefined) return;
  tree.awaited = null;
  const view = byId("tree").getBoundingClientRect();
  if (row.top < view.top || row.bottom > view.bottom) byId("tree").scrollTop += row.top - view.top - view.height / 2;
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
  Object.assign(tree, { cursor: row.id, awaited: null });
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

async function countPrefix() {
  const { prefix } = listing;
  report("prefix-outcome", "Counting…");
  try {
    const count = await countKeys(prefix);
    if (listing.prefix === prefix) report("prefix-outcome", counted(count, "key"), "done");
  } catch (error) {
    if (listing.prefix === prefix) reportUnread("prefix-outcome", "counted", error);
  }
}

const deletePrefix = () =>
  attempt("prefix-outcome", listing.prefix, "deleted", async () => {
    const { prefix } = listing;
    const found = await countKeys(prefix).catch(asNotWritten);
    if (found === 0) throw new Error("no key has this prefix.");

    const change = { op: "delete prefix", subject: prefix, verb: "Delete", what: counted(found, "key") };
    const { count, revision, warnings } = await whenApproved(change, () => deleteKeys(prefix));
    const deleted = `Deleted ${counted(count, "key")}`;
    // A cluster whose upgrade is unfinished takes several revisions, and names only the last.
    if (count === 0 || browser.about.protocol < PREFIX_DELETE_PROTOCOL) return `${deleted}.`;
    return `${deleted} in revision ${revision}.${warnings.some(isLoss) ? "" : ` ${undoAdvice(revision, "--prefix", prefix)}`}`;
  });

function startTree() {
  onPress(byId("count"), countPrefix);
  onPress(byId("delete-prefix"), deletePrefix);
  byId("tree").addEventListener("keydown", onTreeKey);
  byId("tree").addEventListener("click", (event) => {
    const row = event.target.closest("[role=treeitem]")?.row;
    moveCursor(row);
    row?.run?.();
  });
}
