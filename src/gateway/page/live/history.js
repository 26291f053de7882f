// What this page has seen so far: the traces of many requests, joined to one history.
//
// Times are microseconds on the clock of this page's node. What is older than SETTLED_US keeps its times, so that nothing
// moves under the eyes of a reader. A time for which the page lacks some events is a gap. A gap still has the writes that the
// nodes remember, so an open page shows the same writes as a reloaded one.

/** Two records of one event differ by less, after the clocks were aligned again. */
const SAME_US = 2_000;
/** A sync that stores an entry begins within this time after its ACCEPT. */
const SYNC_WAIT_US = 500_000;
/** Heartbeats have a limit of their own, so that they displace nothing else. */
const HEARTBEATS_MAX = 8_000;
const RECORDS_MAX = 10_000;
/** What stays when a limit is passed. Dropping arranges the whole diagram again, so it must be rare. */
const HEARTBEATS_KEPT = 6_000;
const RECORDS_KEPT = 7_000;
/** While somebody reads, nothing that is drawn is dropped. Beyond this, nothing new is added. */
const RECORDS_MAX_READING = 40_000;

/**
 * `heardUs`: by node, the time of the last trace with its report. `heartbeatsFromUs`: older heartbeats were dropped. `pinned`:
 * the records that the tour points at, which stay however old they are.
 */
const seen = {};

function forget() {
  Object.assign(seen, {
    messages: [], syncs: [], requests: [], notes: [], gaps: [], slots: new Map(), heardUs: new Map(), trace: null,
    untilUs: -Infinity, heartbeatsFromUs: -Infinity, startUnixMs: null, isFull: false, pinned: new Set(),
  });
}
forget();

/** `at`: when the record was complete. `node`: who reported that. `key`: what else identifies it. */
const records = {
  messages: {
    at: timeOfMessage,
    node: (message) => (message.sent_us === null ? message.to : message.from),
    key: (message) => [message.from, message.to, message.kind, message.ballot, message.slot, message.request].join(),
  },
  syncs: { at: (sync) => sync.to_us, node: (sync) => sync.node, key: (sync) => [sync.node, sync.records].join() },
  requests: {
    at: (request) => request.at_us + request.took_us,
    node: (request) => request.node,
    key: (request) => [request.node, request.connection, request.request].join(),
  },
  notes: { at: (note) => note.at_us, node: (note) => note.node, key: (note) => `${note.node} ${note.text}` },
};

/** @type {(message: object) => boolean} */
const isHeartbeat = (message) => HEARTBEATS.has(message.kind);

/** @type {() => number} Without heartbeats. */
const recordCount = () =>
  seen.messages.filter((message) => !isHeartbeat(message)).length + seen.syncs.length + seen.requests.length + seen.notes.length;

/** @type {() => boolean} Whether the next trace will replace the oldest records. */
const mustTrim = () => !isReading() && recordCount() > RECORDS_MAX;

/**
 * Adds a trace of the same process as the earlier ones.
 * @param {object} trace
 */
function remember(trace) {
  seen.trace = trace;
  seen.slots = new Map(trace.slots.map((slot) => [slot.slot, slot]));
  seen.startUnixMs ??= (trace.unix_us - trace.now_us) / 1000;
  dropLonelySyncs(trace);

  if (mustTrim()) trim(trace);
  if (!isReading() || !scene.showsHeartbeats) trimHeartbeats();
  seen.isFull = Math.max(recordCount(), seen.messages.length) > RECORDS_MAX_READING && isReading();
  if (!seen.isFull) addTrace(trace);
  forgetFormerMembers();
}

/**
 * In a gap, a trace has the syncs of some nodes without the messages that caused them, such as those of idle no-ops.
 * @param {object} trace
 */
function dropLonelySyncs(trace) {
  const accepts = trace.messages.filter((message) => message.kind === "ACCEPT").map(timeOfMessage);
  const hasAccept = (sync) => accepts.some((at) => sync.from_us - SYNC_WAIT_US < at && at < sync.to_us);
  const isAlone = trace.nodes.length === 1;
  trace.syncs = trace.syncs.filter((sync) => isAlone || sync.to_us >= trace.from_us || hasAccept(sync));
}

/** @param {object} trace */
function addTrace(trace) {
  if (trace.from_us > seen.untilUs + SAME_US) seen.gaps.push({ from_us: seen.untilUs, to_us: trace.from_us });

  // A node's news begin where the page has last heard of it. The unsettled time is taken again, if the trace has all of it.
  const cuts = new Map();
  for (const { id } of trace.nodes.filter((node) => node.up)) {
    const heardUs = seen.heardUs.get(id) ?? -Infinity;
    cuts.set(id, Math.min(heardUs, Math.max(trace.from_us, heardUs - SETTLED_US)));
    seen.heardUs.set(id, trace.now_us);
  }

  for (const [name, kind] of Object.entries(records)) seen[name] = join(seen[name], trace[name], cuts, kind);
  seen.untilUs = trace.now_us;
}

/** A node that was removed has no place to draw its records at. */
function forgetFormerMembers() {
  const members = new Set(seen.trace.nodes.map((node) => node.id));
  seen.messages = seen.messages.filter((message) => members.has(message.from) && members.has(message.to));
  for (const name of ["syncs", "requests", "notes"]) seen[name] = seen[name].filter((record) => members.has(record.node));
}

/**
 * The old records before the cut of their node, and the fresh ones after it. A record that is in both stays the same object.
 * @param {object[]} old
 * @param {object[]} fresh
 * @param {Map<number, number>} cuts by node. One that has not reported has none, and keeps all its records.
 * @param {object} kind one of `records`
 * @returns {object[]} in order of time
 */
function join(old, fresh, cuts, { at, node, key }) {
  const cutOf = (record) => cuts.get(node(record)) ?? Infinity;
  const joined = new Set(old.filter((record) => at(record) < cutOf(record)));

  const earliest = Math.min(...cuts.values()) - 2 * SAME_US;
  const known = Map.groupBy(old.filter((record) => at(record) >= earliest || record.state === "unmatched"), key);

  for (const record of fresh) {
    const others = known.get(key(record)) ?? [];
    const place = others.findIndex((other) => isNear(at(other), at(record)) || isNear(other.received_us, record.received_us));
    if (place < 0) {
      if (at(record) >= cutOf(record) - SAME_US) joined.add(record);
      continue;
    }

    // A message gains an end when a paused node reports again, and must not lose one when a node falls silent.
    const [other] = others.splice(place, 1);
    const gainedEnds = Number(other.state === "unmatched") - Number(record.state === "unmatched");
    const isSettled = joined.has(other);
    if (gainedEnds > 0 || (gainedEnds === 0 && !isSettled)) Object.assign(other, record);
    joined.add(other);
  }
  return [...joined].sort((a, b) => at(a) - at(b));
}

/** @type {(us: ?number, otherUs: ?number) => boolean} */
const isNear = (us, otherUs) => Math.abs((us ?? NaN) - (otherUs ?? NaN)) < SAME_US;

/**
 * Makes the oldest time a gap, with what the trace still has of it.
 * @param {object} trace
 */
function trim(trace) {
  const kinds = Object.entries(records);
  const times = kinds.flatMap(([name, { at }]) => seen[name].filter((record) => !isHeartbeat(record)).map(at));
  const fromUs = times.sort((a, b) => b - a)[RECORDS_KEPT];

  for (const [name, { at, key }] of kinds) {
    const pinned = seen[name].filter((record) => at(record) < fromUs && seen.pinned.has(record));
    const isPinned = (record) => pinned.some((other) => key(other) === key(record) && isNear(at(other), at(record)));
    const remembered = trace[name].filter((record) => at(record) < fromUs && !isPinned(record));
    seen[name] = [...pinned, ...remembered, ...seen[name].filter((record) => at(record) >= fromUs)];
  }
  seen.gaps = [{ from_us: -Infinity, to_us: fromUs }, ...seen.gaps.filter((gap) => gap.to_us > fromUs)];
}

function trimHeartbeats() {
  const heartbeats = seen.messages.filter(isHeartbeat);
  if (heartbeats.length <= HEARTBEATS_MAX) return;

  seen.heartbeatsFromUs = timeOfMessage(heartbeats.at(-HEARTBEATS_KEPT));
  seen.messages = seen.messages.filter((message) => !isHeartbeat(message) || timeOfMessage(message) >= seen.heartbeatsFromUs);
}
