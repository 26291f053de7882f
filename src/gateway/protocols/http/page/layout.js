// Where everything is drawn in the sequence diagram: a function of the history.
//
// Time runs down. The order is exact, and distances grow with the logarithm of time: 100 µs on a network and 5 s without
// a leader fit on one page. A quiet time becomes one row with its length. What came before a quiet time depends on nothing
// after it, so it is arranged once.

/** Messages that are always there, also those for this page. They are drawn only on request. */
const HEARTBEATS = new Set(["HEARTBEAT", "HEARTBEAT_ACK", "PING", "PONG", "DEBUG", "DEBUG_REPLY"]);
/** A wait without anything under way is quiet from this length on. */
const QUIET_US = 3_000;
/** Messages that a node sends to several others at once share one label. */
const FAN_US = 300;
const LABEL_HEIGHT = 19;
const QUIET_HEIGHT = 34;
/** Free space above a quiet row. */
const QUIET_GAP = 12;
/** Below this zoom, messages have no labels. */
const LABEL_ZOOM = 0.6;

/** The column of the clients. All others are named by their node. */
const CLIENTS = 0;

/** The arranged part that ends in a quiet time: its last moment, its end on the page, and what it was made of. */
const past = { options: "", signature: "", us: null, y: 0, items: [], marks: [] };

/** All items with `y1` and `y2` from top to bottom, the height of each moment, and the height of all. */
function arrange(options) {
  if (past.options !== JSON.stringify(options) || past.signature !== signatureUntil(past.us)) {
    Object.assign(past, { options: JSON.stringify(options), us: null, y: 0, items: [], marks: [] });
  }
  const items = [
    ...messageItems(options.showsHeartbeats), ...syncItems(), ...requestItems(), ...noteItems(),
  ];
  const points = [];
  for (const item of items) {
    points.push({ us: item.from, item, isStart: true });
    if (item.to !== null) points.push({ us: item.to, item, isStart: false });
  }
  // What arrives comes first: it may be the reason for what is sent in the same microsecond.
  points.sort((a, b) => a.us - b.us || a.isStart - b.isStart);
  const { rows, marks, height, settled } = place(points, options);
  const fresh = items.concat(rows).sort((a, b) => a.y1 - b.y1);
  const layout = { items: past.items.concat(fresh), marks: past.marks.concat(marks), height };
  if (settled) {
    past.items = past.items.concat(fresh.filter((item) => item.from <= settled.us));
    past.marks = past.marks.concat(marks.filter((mark) => mark.us <= settled.us));
    Object.assign(past, settled, { signature: signatureUntil(settled.us) });
  }
  return layout;
}

/** Changes if the records until then do: one may have been completed, added late, or dropped. */
function signatureUntil(us) {
  if (us === null) return "";
  const count = (list, start) => list.reduce((sum, record) => sum + (start(record) <= us), 0);
  const open = seen.messages.filter((message) => message.state === "unmatched" && records.messages.at(message) <= us);
  return [
    count(seen.messages, records.messages.at), open.length, count(seen.syncs, (sync) => sync.from_us),
    count(seen.requests, (request) => request.at_us), count(seen.notes, (note) => note.at_us),
  ].join();
}

/** Gives each point its height on the page, below the past. `settled`: what may become past. */
function place(points, { zoom, showsHeartbeats }) {
  const rows = [];
  const marks = [];
  const labelBottoms = new Map();
  const heartbeats = showsHeartbeats ? [] : heartbeatsAfter(past.us);
  let [y, us, underWay, beat, settled] = [past.y, past.us, 0, 0, null];
  for (const { us: now, item, isStart } of points) {
    const wait = us === null ? 0 : now - us;
    const isGap = us !== null && seen.gaps.some((gap) => us < gap.to_us && gap.to_us <= now);
    if (us === null || isGap || (underWay === 0 && wait > QUIET_US)) {
      y = Math.max(y + QUIET_GAP, ...labelBottoms.values());
      if (underWay === 0 && us !== null && us < seen.untilUs - SETTLED_US) settled = { us, y: y - QUIET_GAP };
      const first = beat;
      while (beat < heartbeats.length && heartbeats[beat] < now) beat += 1;
      rows.push({ kind: "quiet", isGap, from: now, wait, heartbeats: us === null ? 0 : beat - first, y1: y, y2: y + QUIET_HEIGHT });
      y += QUIET_HEIGHT;
      labelBottoms.clear();
    } else {
      y += zoom * 5 * Math.log2(1 + wait / 25);
    }
    if (isStart && item.label !== null) y = placeLabel(item, y, zoom, labelBottoms);
    if (isStart) item.y1 = item.fan?.y1 ?? y;
    else item.y2 = y;
    if (item.to !== null) underWay += isStart ? 1 : -1;
    marks.push({ us: now, y });
    us = now;
  }
  for (const { item } of points) item.y2 ??= item.y1 + 12;
  if (us !== null && seen.untilUs - us > QUIET_US) {
    y = Math.max(y + QUIET_GAP, ...labelBottoms.values());
    const row = { kind: "quiet", from: seen.untilUs, wait: seen.untilUs - us, heartbeats: heartbeats.length - beat };
    rows.push({ ...row, isLast: true, y1: y, y2: y + QUIET_HEIGHT });
    y += QUIET_HEIGHT;
  }
  return { rows, marks, settled, height: y + 24 };
}

/** Labels in one column do not touch each other. */
function placeLabel(item, y, zoom, labelBottoms) {
  const spacing = zoom < LABEL_ZOOM ? 4 : LABEL_HEIGHT * Math.max(1, zoom * 0.8);
  const top = Math.max(y, labelBottoms.get(item.column) ?? 0);
  labelBottoms.set(item.column, top + spacing);
  // The arrow of a request ends above what the node does next.
  if (item.requests) labelBottoms.set(item.requests[0].node, top + spacing * 0.75);
  return top;
}

/** The height on the page of a moment. */
function heightOf(us, marks) {
  let [low, high] = [0, marks.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (marks[middle].us < us) low = middle + 1;
    else high = middle;
  }
  return marks[low]?.y ?? marks.at(-1)?.y ?? 0;
}

const isFresh = (us) => past.us === null || us > past.us;

const heartbeatsAfter = (us) =>
  seen.messages.filter((message) => message.kind === "HEARTBEAT").map(records.messages.at).filter((at) => at > (us ?? -Infinity));

function messageItems(showsHeartbeats) {
  const fans = new Map();
  const items = [];
  for (const message of seen.messages) {
    const from = records.messages.at(message);
    if (!isFresh(from) || (HEARTBEATS.has(message.kind) && !showsHeartbeats)) continue;
    const item = { kind: "message", message, column: message.from, from, to: message.received_us, label: message.kind };
    const key = [message.from, message.kind, message.ballot, message.slot].join();
    const fan = fans.get(key);
    if (message.sent_us === null) Object.assign(item, { to: null, label: null });
    else if (fan && from - fan.from <= FAN_US) Object.assign(item, { from: fan.from, label: null, fan });
    else fans.set(key, item);
    items.push(item);
  }
  return items;
}

const syncItems = () =>
  seen.syncs.filter((sync) => isFresh(sync.from_us)).map((sync) => ({
    kind: "sync", sync, column: sync.node, from: sync.from_us, to: sync.to_us, label: null,
  }));

/** Requests that one node answered from the same slot, or together, are one item. */
function requestItems() {
  const groups = new Map();
  for (const request of seen.requests) {
    if (!isFresh(request.at_us)) continue;
    const endsAt = request.at_us + request.took_us;
    const key = [request.node, request.op, request.slot ?? `at ${Math.floor(endsAt / 500)}`].join();
    const group = groups.get(key) ?? {
      kind: "request", requests: [], column: CLIENTS, from: Infinity, to: -Infinity, label: request.op,
    };
    group.requests.push(request);
    group.from = Math.min(group.from, request.at_us);
    group.to = Math.max(group.to, endsAt);
    groups.set(key, group);
  }
  return [...groups.values()];
}

const noteItems = () =>
  seen.notes.filter((note) => isFresh(note.at_us)).map((note) => ({
    kind: "note", note, column: note.node, from: note.at_us, to: null, label: note.text,
  }));
