// The log: a column for each slot, a row for each node.

const SHOWN_SLOTS = 120;
/** The cell with the keyboard's focus. `isSelected`: the detail panel shows its slot. */
const cursor = { slot: null, node: null, isSelected: false };

function showLog() {
  if (cursor.isSelected && seen.slots.has(cursor.slot)) showSlot(seen.slots.get(cursor.slot));

  const box = byId("slots");
  const slots = [...seen.slots.values()].sort((a, b) => a.slot - b.slot).slice(-SHOWN_SLOTS);
  const nodes = seen.trace.nodes.map((node) => node.id);
  const signature = JSON.stringify([slots, nodes, nodes.map(isAnswering)]);
  if (signature === box.signature) return;
  box.signature = signature;
  box.hidden = slots.length === 0;
  if (box.hidden) return;

  lastSlots = new Map(nodes.map((node) => [node, slots.findLast((slot) => slot.nodes[node])?.slot ?? 0]));
  if (!slots.some((slot) => slot.slot === cursor.slot)) Object.assign(cursor, { slot: slots.at(-1).slot, isSelected: false });
  if (!nodes.includes(cursor.node)) cursor.node = nodes[0];

  const hasFocus = box.contains(document.activeElement);
  const [left, isAtEnd] = [box.scrollLeft, box.scrollLeft + box.clientWidth > box.scrollWidth - 20];
  if (box.nodeIds !== nodes.join()) buildRows(box, nodes);
  const [ballots, ...rows] = box.children;
  ballots.replaceWith(ballotRow(slots));
  rows.pop().replaceWith(numberRow(slots));
  rows.forEach((row, at) => fillRow(row, slots, nodes[at]));
  // Slots that left on the left side must not move the others.
  const moved = (slots[0].slot - (box.firstSlot ?? slots[0].slot)) * parseFloat(getComputedStyle(box).getPropertyValue("--cell-width"));
  box.firstSlot = slots[0].slot;
  box.scrollLeft = isAtEnd && !hasFocus ? box.scrollWidth : Math.max(0, left - moved);
  if (hasFocus) box.querySelector("[tabindex='0']")?.focus({ preventScroll: true });
}

function buildRows(box, nodes) {
  const rows = nodes.map((node) => make("div", { role: "row" }, make("span", { role: "rowheader" }, `n${node}`)));
  box.nodeIds = nodes.join();
  box.replaceChildren(make("div"), ...rows, make("div"));
}

/** Cells are used again: most of them do not change. */
function fillRow(row, slots, node) {
  while (row.children.length <= slots.length) row.append(make("button", { type: "button", role: "gridcell" }));
  while (row.children.length > slots.length + 1) row.lastChild.remove();
  slots.forEach((slot, at) => fillCell(row.children[at + 1], slot, node));
}

/** One band for the slots of each ballot. */
function ballotRow(slots) {
  const bands = [];
  for (const { ballot } of slots) {
    if (bands.at(-1)?.ballot === ballot) bands.at(-1).count += 1;
    else bands.push({ ballot, count: 1 });
  }
  const shown = bands.map(({ ballot, count }) => {
    const band = make("span", { class: "band", title: `ballot ${ballot}` }, make("b", {}, count > 1 ? String(ballot ?? "–") : ""));
    band.style.width = `calc(${count} * var(--cell-width) - 2px)`;
    return band;
  });
  return make("div", { class: "ballots", "aria-hidden": "true" }, make("span", { class: "corner" }, "ballot"), ...shown);
}

const numberRow = (slots) => make("div", { class: "numbers", "aria-hidden": "true" },
  make("span", { class: "corner" }, "slot"),
  ...slots.map(({ slot }) => make("span", {}, slot % 5 === 0 || slot === 1 ? String(slot) : "")));

function fillCell(cell, slot, node) {
  const state = stateOf(slot, node);
  const hasEntry = state === slot.nodes[node];
  const kind = { data: "", unknown: "", noop: " noop" }[slot.entry] ?? " config";
  const isCursor = slot.slot === cursor.slot && node === cursor.node;
  Object.assign(cell, { slotView: slot, nodeId: node });
  const look = {
    class: hasEntry ? `cell ${state}${kind}${slot.taken_over ? " taken" : ""}` : `cell ${state}`,
    tabindex: isCursor ? "0" : "-1",
    "aria-label": `slot ${slot.slot}, node ${node}: ${{ hole: "missing", older: "older vote" }[state] ?? state}`,
  };
  for (const [name, value] of Object.entries(look)) if (cell.getAttribute(name) !== value) cell.setAttribute(name, value);
}

/** The last slot of each node. */
let lastSlots = new Map();

/** @type {(id: number) => boolean} */
const isAnswering = (id) => seen.trace.nodes.some((node) => node.id === id && node.up);

/** @type {(slot: object, node: number) => string} A node has a hole if it lacks a slot, and has a later one. */
function stateOf(slot, node) {
  if (!isAnswering(node)) return "unknown";
  if (slot.older_votes[node]) return "older";
  return slot.nodes[node] ?? (slot.slot < lastSlots.get(node) ? "hole" : "empty");
}

const ENTRIES = {
  config: "It holds the list of members.",
  version: "It holds the version of the protocol.",
};

/** @type {(slot: object) => ?object} The entry that this page's node has in the slot, if the user may see it. */
const ownEntry = ({ slot }) => seen.trace.entries?.find((entry) => entry.slot === slot);

/** @type {(entry: ?object) => boolean} */
const isChosenEntry = (entry) => entry?.state === "chosen" || entry?.state === "applied";

/** @type {(slot: object) => string} */
function purposeOf(slot) {
  if (slot.entry === "noop") return purposeOfNoop(slot);
  const entry = ownEntry(slot);
  if (slot.entry !== "data" || !isChosenEntry(entry)) return ENTRIES[slot.entry] ?? "";
  if (entry.retry_of) return `It repeats a write of slot ${entry.retry_of}, whose answer was missing. The write runs only once.`;
  if (entry.last_part) return `The parts are applied together in slot ${entry.last_part}, as one write.`;
  return entry.commands > 0 ? "It holds the writes that reached the leader together." : "";
}

/** A new leader fills the gaps between the slots that it rescues, and then adds its barrier. Later no-ops tell the time. */
function purposeOfNoop({ slot, ballot }) {
  const before = seen.slots.get(slot - 1);
  const isGap = [...seen.slots.values()].some((later) => later.slot > slot && later.ballot === ballot && later.taken_over);
  if (isGap) return "It holds a no-op, with which a new leader filled a gap.";
  if (slot === 1 || before?.taken_over || (before && before.ballot !== ballot)) {
    return "It holds a no-op: the barrier of a new leader, which serves clients once it has applied this slot.";
  }
  return before ? "It holds a no-op that advances log time, by which keys and client records expire." : "It holds a no-op.";
}

/**
 * What the slot holds, as far as this page's node knows. Its own vote or proposal may have lost, so it is named as such.
 * @param {object} slot
 * @returns {[string, string][]}
 */
function contentFields(slot) {
  const { viewpoint, entries: own } = seen.trace;
  if (own === null) return slot.entry === "data" ? [["writes", "hidden from this user, who may not read all keys"]] : [];
  const entry = ownEntry(slot);
  if (isChosenEntry(entry)) return slot.entry === "data" ? [["writes", contentOf(entry)]] : [];

  const fields = [];
  const isChosen = Object.values(slot.nodes).some((state) => state !== "accepted");
  if (slot.entry === "data") fields.push(["writes", isChosen ? "not known to this page's node" : "not known to be chosen"]);
  if (entry) fields.push([`${entry.state === "open" ? "proposal" : "vote"} of n${viewpoint}`, contentOf(entry)]);
  return fields;
}

/** @param {object} slot */
function showSlot(slot) {
  const nameOfState = (id) => (slot.older_votes[id] ? `accepted at ${slot.older_votes[id]}` : slot.nodes[id]);
  const groups = [...Map.groupBy(Object.keys(slot.nodes), nameOfState)];
  const states = groups.map(([state, ids]) => [state, ids.map((id) => `n${id}`).join(" ")]);
  const parts = [
    make("h2", {}, `Slot ${slot.slot}`), fieldList([["ballot", slot.ballot ?? "–"], ...contentFields(slot), ...states]),
    make("p", {}, purposeOf(slot), slot.taken_over ? " An older leader had begun it, and a new one proposed it again." : ""),
  ];

  // A screen reader reads the panel whenever it is replaced.
  if (byId("detail").textContent !== parts.map((part) => part.textContent).join("")) byId("detail").replaceChildren(...parts);
}

function startLog() {
  const box = byId("slots");
  const moveTo = (target) => {
    if (!target?.slotView) return;
    box.querySelector("[tabindex='0']")?.setAttribute("tabindex", "-1");
    target.setAttribute("tabindex", "0");
    target.focus();
    choose(null);
    Object.assign(cursor, { slot: target.slotView.slot, node: target.nodeId, isSelected: true });
    showSlot(target.slotView);
  };
  byId("diagram").addEventListener("choose", () => (cursor.isSelected = false));
  box.addEventListener("click", (event) => moveTo(event.target.closest(".cell")));
  box.addEventListener("keydown", (event) => {
    if (event.key === "Escape") return choose(null);
    const from = document.activeElement;
    const row = from.parentElement;
    const column = [...row.children].indexOf(from);
    const to = {
      ArrowLeft: () => from.previousElementSibling,
      ArrowRight: () => from.nextElementSibling,
      ArrowUp: () => row.previousElementSibling?.children[column],
      ArrowDown: () => row.nextElementSibling?.children[column],
      Home: () => row.children[1],
      End: () => row.lastElementChild,
    }[event.key];
    if (!to) return;
    event.preventDefault();
    moveTo(to());
  });
}
