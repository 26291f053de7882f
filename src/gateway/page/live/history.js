// What this page has seen so far: the traces of many requests, joined to one history.
//
// Times are microseconds on the clock of this page's node. What is older than SETTLED_US keeps its times, so that nothing
// moves under the eyes of a reader.

/** Two records of one event differ by less, after the clocks were aligned again. */
const SAME_US = 2_000;
const MESSAGES_MAX = 8_000;
/** While somebody reads, nothing old is dropped. Beyond this, nothing new is added. */
const MESSAGES_MAX_READING = 30_000;
const SLOTS_MAX = 300;

const seen = {};

function forget() {
  const lists = { messages: [], syncs: [], requests: [], notes: [], gaps: [] };
  Object.assign(seen, lists, { slots: new Map(), trace: null, untilUs: null, startUnixMs: 0, isFull: false });
}
forget();

/** `at`: when the record was complete. `key`: what else identifies it. */
const records = {
  messages: {
    at: timeOfMessage,
    key: (message) => [message.from, message.to, message.kind, message.ballot, message.slot, message.request].join(),
  },
  syncs: { at: (sync) => sync.to_us, key: (sync) => [sync.node, sync.records].join() },
  requests: {
    at: (request) => request.at_us + request.took_us,
    key: (request) => [request.node, request.connection, request.request].join(),
  },
  notes: { at: (note) => note.at_us, key: (note) => `${note.node} ${note.text}` },
};

/** Adds a trace. `isReading`: keep everything that is old. */
function remember(trace, isReading) {
  const isOther = seen.trace && (trace.now_us < seen.untilUs || trace.viewpoint !== seen.trace.viewpoint);
  if (isOther) forget();
  seen.trace = trace;
  seen.isFull = isReading && seen.messages.length > MESSAGES_MAX_READING;
  for (const slot of trace.slots) seen.slots.set(slot.slot, slot);
  if (seen.isFull) return forgetFormerMembers();
  const untilUs = seen.untilUs ?? trace.from_us;
  if (seen.untilUs === null) {
    seen.startUnixMs = Date.now() - trace.now_us / 1000;
    rememberEarlierWrites(trace);
  }
  if (trace.from_us > untilUs + SAME_US) seen.gaps.push({ from_us: untilUs, to_us: trace.from_us });
  const cut = Math.max(trace.from_us, untilUs - SETTLED_US);
  for (const [name, kind] of Object.entries(records)) seen[name] = join(seen[name], trace[name], cut, kind);
  seen.untilUs = trace.now_us;
  forgetFormerMembers();
  if (!isReading) trim();
}

/** Before `from_us`, a trace has only the messages of the last writes. They begin the record, and a gap follows them. */
function rememberEarlierWrites(trace) {
  const firstUs = Math.min(trace.from_us, ...trace.messages.slice(0, 1).map(timeOfMessage));
  if (firstUs >= trace.from_us) return;
  for (const [name, { at }] of Object.entries(records)) {
    seen[name] = trace[name].filter((record) => firstUs <= at(record) && at(record) < trace.from_us);
  }
  seen.gaps.push({ from_us: firstUs, to_us: trace.from_us });
}

/** A node that was removed has no place to draw its records at. */
function forgetFormerMembers() {
  const members = new Set(seen.trace.nodes.map((node) => node.id));
  seen.messages = seen.messages.filter((message) => members.has(message.from) && members.has(message.to));
  for (const name of ["syncs", "requests", "notes"]) seen[name] = seen[name].filter((record) => members.has(record.node));
}

/** The old records before `cut`, and the new ones after it. A record that is in both stays the same object. */
function join(old, fresh, cut, { at, key }) {
  const kept = [];
  const known = new Map();
  for (const record of old) {
    const isSettled = at(record) < cut;
    if (isSettled) kept.push(record);
    if (isSettled && at(record) < cut - 2 * SAME_US && record.state !== "unmatched") continue;
    const name = key(record);
    known.set(name, [...(known.get(name) ?? []), record]);
  }
  for (const record of fresh) {
    const others = known.get(key(record)) ?? [];
    const place = others.findIndex((other) => Math.abs(at(other) - at(record)) < SAME_US);
    if (place < 0) {
      if (at(record) >= cut - SAME_US) kept.push(record);
      continue;
    }
    const [other] = others.splice(place, 1);
    const isSettled = at(other) < cut;
    // Of the settled ones, only those change whose receiver was paused or cut off, and has reported them now.
    if (!isSettled || (other.state === "unmatched" && record.state !== "unmatched")) Object.assign(other, record);
    if (!isSettled) kept.push(other);
  }
  return kept;
}

function trim() {
  const excess = seen.messages.length - MESSAGES_MAX;
  if (excess > 0) {
    const from = timeOfMessage(seen.messages[excess + MESSAGES_MAX / 5]);
    for (const [name, { at }] of Object.entries(records)) seen[name] = seen[name].filter((record) => at(record) >= from);
    seen.gaps = seen.gaps.filter((gap) => gap.to_us >= from);
  }
  const newest = Math.max(0, ...seen.slots.keys());
  for (const slot of seen.slots.keys()) if (slot <= newest - SLOTS_MAX) seen.slots.delete(slot);
}
