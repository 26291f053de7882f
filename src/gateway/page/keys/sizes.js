// Where the memory is: the largest folders and keys below a prefix, as bars. The node measures every key for it, so this
// runs only on request.

const SIZE_ROWS = 10;
/** Keys in no folder form a group if they share this many bytes after the prefix. The node and `synod du` use the same rule. */
const GROUP_BYTES = 4;
/** Smaller groups are left out, because random names form them by chance. */
const GROUP_PERCENT_MIN = 2;
const NO_SIZE = { keys: 0, bytes: 0, bytes_without_ttl: 0 };

/** `trail`: the prefixes that led to the shown one, which is the last. Each measurement has an array of its own. */
const sizes = { trail: [] };

/** `sum` with the figures of `other` added, or subtracted if `sign` is -1. */
const sumOf = (sum, other, sign = 1) =>
  ({ ...sum, ...Object.fromEntries(Object.keys(NO_SIZE).map((name) => [name, sum[name] + sign * other[name]])) });

const bySize = (rows) => [...rows].sort((a, b) => b.bytes - a.bytes);

/**
 * Appends the folders or groups of a page. Keeps only the largest rows, and the last one if it may continue on the next page.
 * @param {object[]} known
 * @param {object[]} added
 * @param {{ jointName: (one: string, other: string) => string | null, keysMin: number, hasNext: boolean }} rules
 * @returns {object[]}
 */
function withRows(known, added, { jointName, keysMin, hasNext }) {
  const rows = [...known];
  for (const row of added) {
    const name = bytesOf(row, "prefix");
    const joint = rows.length > 0 ? jointName(rows.at(-1).name, name) : null;
    rows.push(joint === null ? { ...row, name } : { ...sumOf(rows.pop(), row), name: joint });
  }
  const unfinished = hasNext ? rows.splice(-1) : [];
  return [...bySize(rows.filter((row) => row.keys >= keysMin)).slice(0, SIZE_ROWS), ...unfinished];
}

function withPage(summary, page, prefix) {
  const next = bytesOf(page, "next");
  const hasNext = next !== undefined;
  const groupName = (one, other) => {
    const bytes = characterStart(one, commonEnds(one, other).head);
    return bytes >= prefix.length + GROUP_BYTES ? one.slice(0, bytes) : null;
  };
  const example = { name: bytesOf(page, "example"), keys: page.direct.keys };
  return {
    total: sumOf(summary.total, page.total),
    direct: sumOf(summary.direct, page.direct),
    folders: withRows(summary.folders, page.folders, { jointName: (one, other) => (one === other ? one : null), keysMin: 1, hasNext }),
    groups: withRows(summary.groups, page.groups ?? [], { jointName: groupName, keysMin: 2, hasNext }),
    keys: bySize([...summary.keys, ...page.keys]).slice(0, SIZE_ROWS),
    example: example.name !== undefined && example.keys > (summary.example?.keys ?? 0) ? example : summary.example,
    next,
  };
}

async function inspectSizes(trail) {
  const prefix = trail.at(-1);
  const isWanted = () => sizes.trail === trail && !byId("sizes").hidden;
  sizes.trail = trail;
  showInspector("sizes");
  say(byId("sizes-title"), prefix === "" ? "Sizes of all keys" : `Sizes in ${escaped(prefix)}`);
  byId("sizes-back").disabled = trail.length === 1;
  byId("sizes-bars").replaceChildren();
  byId("sizes-title").focus();
  let summary = { total: NO_SIZE, direct: NO_SIZE, folders: [], groups: [], keys: [], example: null, next: "" };
  try {
    while (summary.next !== undefined) {
      report("sizes-outcome", `Measuring… ${counted(summary.total.keys, "key")}`);
      summary = withPage(summary, await call("/sizes", { prefix, start: summary.next }), prefix);
      if (!isWanted()) return;
    }
    showSizes(summary);
  } catch (error) {
    if (isWanted()) reportUnread("sizes-outcome", "measured", error);
  }
}

/** The whole width of the bar stands for `fullBytes`. */
function sizeItem(label, facts, { bytes, bytes_without_ttl }, fullBytes) {
  const bar = make("div", { class: "size-bar", "aria-hidden": "true" }, make("i", { class: "lasting" }), make("i", { class: "expiring" }));
  bar.firstChild.style.width = `${(100 * bytes_without_ttl) / fullBytes}%`;
  bar.lastChild.style.width = `${(100 * (bytes - bytes_without_ttl)) / fullBytes}%`;
  return make("li", {}, label, make("span", { class: "about" }, facts), make("b", {}, sizeText(bytes)), bar);
}

function showSizes({ total, direct, folders, groups, keys, example }) {
  report("sizes-outcome", `${sizeText(total.bytes)} in ${counted(total.keys, "key")}, as the quota counts them.`);
  if (total.keys === 0) return;
  const without = (whole, parts) => parts.reduce((rest, sum) => sumOf(rest, sum, -1), whole);
  const large = groups.filter((group) => 100 * group.bytes >= GROUP_PERCENT_MIN * total.bytes);
  const hasExample = example !== null && !large.some((group) => example.name.startsWith(group.name));
  const rows = bySize([
    ...folders,
    ...large.map((group) => ({ ...group, remark: " (common prefix)" })),
    { ...without(total, [...folders, direct]), remark: "Other folders" },
    { ...without(direct, large), remark: `In no folder${hasExample ? `, such as ${shorten(escaped(example.name), 200)}` : ""}` },
  ]);
  const folderItems = rows.filter((row) => row.keys > 0).map((row) => {
    const label = make("span", {}, row.name && linkTo(row.name, () => inspectSizes([...sizes.trail, row.name])), row.remark);
    const facts = `${counted(row.keys, "key")}, ${Math.round((100 * row.bytes_without_ttl) / row.bytes)}% without TTL`;
    return sizeItem(label, facts, row, total.bytes);
  });
  const keyItems = keys.map((row) => {
    const key = bytesOf(row, "key");
    const fieldTtls = row.expiring_fields ? `${counted(row.expiring_fields, "field")} with a TTL` : "no TTL";
    const facts = `${row.type}${row.length === undefined ? "" : ` of ${grouped(row.length)}`}, ${row.has_ttl ? "expires" : fieldTtls}`;
    const lasting = row.expiring_fields ? row.bytes * (1 - row.expiring_fields / row.length) : row.bytes;
    return sizeItem(linkTo(key, () => inspectKey(key)), facts, { ...row, bytes_without_ttl: row.has_ttl ? 0 : lasting }, total.bytes);
  });
  byId("sizes-bars").replaceChildren(
    make("h3", {}, "Largest folders"), make("ul", {}, ...folderItems),
    make("h3", {}, "Largest keys"), make("ul", {}, ...keyItems));
}

/** The smallest page of sizes has the figures of the quota, too. */
async function loadQuota() {
  showQuota(mayRead("") ? [await call("/sizes", { limit: 1 })] : []);
}

function startSizes() {
  byId("show-sizes").addEventListener("click", () => inspectSizes([listing.prefix]));
  byId("sizes-back").addEventListener("click", () => inspectSizes(sizes.trail.slice(0, -1)));
}
