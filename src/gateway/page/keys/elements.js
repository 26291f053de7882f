// The elements of the selected key, if it holds a Redis collection: one page, read again when the key's version changes.

const PAGE_ELEMENTS = 100;
const ENTRY_FIELDS_SHOWN = 50;

/** `starts`: the rank at which each page up to the one shown begins. Large elements make a page shorter. */
const collection = { starts: [0], page: null };

/**
 * Whether the selected key is a hash, and a field on the shown page has a TTL.
 * @type {() => boolean}
 */
const hasFieldTtls = () => editor.entry?.type === "hash" && Boolean(collection.page?.elements.some((row) => row.ttl_ms !== undefined));

const textIn = (row, name) => excerpt(bytesOf(row, name));

function fieldsIn({ fields }) {
  const lines = fields.slice(0, ENTRY_FIELDS_SHOWN).map((pair) => `${textIn(pair, "field")}: ${textIn(pair, "value")}`);
  return [...lines, ...(fields.length > lines.length ? [`and ${fields.length - lines.length} more`] : [])].join("\n");
}

/** The columns of each type: their titles, and the text for an element with a rank. */
const COLUMNS = {
  hash: { field: (row) => textIn(row, "field"), value: (row) => textIn(row, "value") },
  list: { index: (_, rank) => rank, value: (row) => textIn(row, "value") },
  set: { member: (row) => textIn(row, "value") },
  zset: { score: (row) => row.score, member: (row) => textIn(row, "value") },
  stream: { id: (row) => row.id, fields: fieldsIn },
};

async function loadElements() {
  const { key, entry } = editor;
  const { starts, page: known } = collection;
  const start = starts.at(-1);
  if (!COLUMNS[entry?.type] || (known?.version >= entry.version && known.start === start)) return;
  try {
    const page = await call("/elements", { key, start, limit: PAGE_ELEMENTS });
    if (editor.key !== key || collection.starts !== starts) return;
    // The collection has shrunk.
    if (start > 0 && start >= page.length) return turnElements(starts.filter((rank) => rank === 0 || rank < page.length));
    collection.page = { ...page, start, readAt: performance.now() };
    showElements();
  } catch (error) {
    // The next read of the key shows what it has become.
    if (error.code !== "not_found" && error.code !== "wrong_type") throw error;
  }
}

async function turnElements(starts) {
  collection.starts = starts;
  await guarded(loadElements);
  byId("elements").scrollTop = 0;
}

function showElements() {
  const { page } = collection;
  const columns = Object.entries(COLUMNS[page?.type] ?? {});
  const ttlIn = ({ ttl_ms }) => (ttl_ms === undefined ? "none" : `${timeLeft(page.readAt + ttl_ms - performance.now())} left`);
  if (hasFieldTtls()) columns.push(["TTL", ttlIn]);
  const head = make("tr", {}, ...columns.map(([title]) => make("th", { scope: "col" }, title)));
  const rows = (page?.elements ?? []).map((row, at) => make("tr", {}, ...columns.map(([, text]) => make("td", {}, text(row, page.start + at)))));
  update(byId("elements"), [make("table", {}, make("thead", {}, head), make("tbody", {}, ...rows))]);
  const range = page?.length > rows.length ? `${grouped(page.start + 1)} to ${grouped(page.start + rows.length)} of ` : "";
  say(byId("elements-note"), page ? `${range}${counted(page.length, "element")}` : "");
  byId("elements-back").disabled = !page?.start;
  byId("elements-next").disabled = page?.next === undefined;
}

function startElements() {
  const startsUpTo = (rank) => collection.starts.filter((start) => start < rank);
  onPress(byId("elements-back"), () => turnElements(startsUpTo(collection.page.start)));
  onPress(byId("elements-next"), () => turnElements([...startsUpTo(collection.page.next), collection.page.next]));
}
