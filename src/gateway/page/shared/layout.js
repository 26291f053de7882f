// Where everything is drawn in the sequence diagram: a function of the scene.
//
// Time runs down. The order is exact, and distances grow with the logarithm of time: 100 µs on a network and 5 s without
// a leader fit on one page. A quiet time becomes one row with its length. What came before a quiet time depends on nothing
// after it, so it is arranged once. If records of that time are missing, its row says so, and does not call it quiet. No label
// covers another one, or the head of an arrow.

/** A wait without anything under way is quiet from this length on. */
const QUIET_US = 3_000;
/** Messages that a node sends to several others within this time share one label. */
const FAN_US = 300;
const QUIET_HEIGHT = 40;
/** Free space above a quiet row. */
const QUIET_GAP = 10;
const STEP_HEIGHT = 14;
const TOKEN_HEIGHT = 21;
/** Below this zoom, messages have no labels. */
const LABEL_ZOOM = 0.6;

/** The arranged part that ends in a quiet time: its last moment, its end on the page, and what it was made of. */
const past = { options: "", signature: "", us: null, y: 0, items: [], marks: [] };

/** All items with `y1` and `y2` from top to bottom, the height of each moment, and the height of all. */
function arrange(zoom, columns) {
  const options = [zoom, scene.showsHeartbeats, columns.width, ...scene.nodes].join();
  if (past.options !== options || past.signature !== signatureUntil(past.us)) {
    Object.assign(past, { options, signature: "", us: null, y: 0, items: [], marks: [] });
  }
  const items = [...requestItems(), ...noteItems(), ...messageItems(), ...syncItems()];
  const points = [];
  for (const item of items) {
    points.push({ us: item.from, item, isStart: true });
    if (item.to !== null) points.push({ us: item.to, item, isStart: false });
  }
  // What arrives comes first: it may be the reason for what is sent at the same moment.
  const rank = ({ item, isStart }) => (isStart ? 1 : item.to === item.from ? 2 : 0);
  points.sort((a, b) => a.us - b.us || rank(a) - rank(b));
  const { rows, marks, bottom, settled } = placePoints(points, zoom, columns);
  const height = placeUnfinished(items, bottom, columns);
  const fresh = items.concat(rows).sort((a, b) => a.y1 - b.y1);
  const layout = { items: past.items.concat(fresh), marks: past.marks.concat(marks), bottom, height };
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
  const isOpen = (message) => message.state === "unmatched";
  return [
    ...[() => true, isOpen, (message) => message.value].map((is) => count(scene.messages.filter(is), timeOfMessage)),
    count(scene.syncs, (sync) => sync.from_us), count(scene.requests, (request) => request.at_us),
    count(scene.notes, (note) => note.at_us), scene.gaps[0]?.to_us,
  ].join();
}

/** Gives each point its height on the page, below the past. `settled`: what may become past. */
function placePoints(points, zoom, columns) {
  const rows = [];
  const marks = [];
  const taken = [];
  const heartbeats = scene.showsHeartbeats ? [] : heartbeatsAfter(past.us);
  let [y, us, underWay, beat, settled] = [past.y, past.us, 0, 0, null];
  const below = () => Math.max(y + QUIET_GAP, ...taken.map((box) => box.bottom));
  for (const { us: now, item, isStart } of points) {
    const wait = us === null ? 0 : now - us;
    const endsGap = us !== null && scene.gaps.some((gap) => us < gap.to_us && gap.to_us <= now);
    if (scene.isStepped) {
      y += us === null ? 18 : Math.floor(now) > Math.floor(us) ? zoom * STEP_HEIGHT : 0;
    } else if (us === null || endsGap || (underWay === 0 && wait > QUIET_US)) {
      y = below();
      if (underWay === 0 && us !== null && us < scene.untilUs - SETTLED_US) settled = { us, y: y - QUIET_GAP };
      const first = beat;
      while (beat < heartbeats.length && heartbeats[beat] < now) beat += 1;
      rows.push({ ...quietRow(now - wait, now, beat - first), y1: y, y2: y + QUIET_HEIGHT });
      y += QUIET_HEIGHT;
    } else {
      y += zoom * 3 * Math.log2(1 + wait / 25);
    }
    y = isStart ? placeStart(item, y, zoom, columns, taken) : placeEnd(item, y, zoom, columns, taken);
    if (item.to !== null) underWay += isStart ? 1 : -1;
    marks.push({ us: now, y });
    us = now;
  }
  y = below();
  if (!scene.isStepped && us !== null && scene.untilUs - us > QUIET_US) {
    rows.push({ ...quietRow(us, scene.untilUs, heartbeats.length - beat), isLast: true, y1: y, y2: y + QUIET_HEIGHT });
    y += QUIET_HEIGHT - QUIET_GAP;
  }
  return { rows, marks, settled, bottom: y + 8 };
}

/** @type {(fromUs: number, toUs: number, heartbeats: number) => object} The row of a time without items. */
function quietRow(fromUs, toUs, heartbeats) {
  const lacksHeartbeats = fromUs < scene.heartbeatsFromUs;
  const isGap = scene.gaps.some((gap) => gap.from_us < toUs && fromUs < gap.to_us) || (lacksHeartbeats && scene.showsHeartbeats);
  return { kind: "quiet", isGap, from: toUs, wait: toUs - fromUs, heartbeats: lacksHeartbeats ? 0 : heartbeats };
}

/** Takes the first height from `y` on at which a box is clear of those that are `taken`. The box begins `rise` above it. */
function take(taken, y, { left, right }, rise, drop) {
  for (let at = taken.length - 1; at >= 0; at -= 1) if (taken[at].bottom < y - 10) taken.splice(at, 1);
  const free = Math.max(y, ...taken.filter((box) => box.left < right && left < box.right).map((box) => box.bottom + rise));
  taken.push({ left, right, bottom: free + drop });
  return free;
}

const around = (x, reach) => ({ left: x - reach, right: x + reach });

/** A message that takes no time has a row of its own. */
const isLevel = (item) => scene.isStepped && item.message && item.to === item.from;

function placeStart(item, y, zoom, columns, taken) {
  const x = columns.x.get(item.column);
  if (item.isLabelled && zoom < LABEL_ZOOM) {
    y = take(taken, y, around(x, 3), 2, 2);
  } else if (item.isLabelled) {
    item.label = labelOf(item, columns);
    // The arrow of a request is level, so it needs the whole row up to its node.
    const right = item.requests ? columns.x.get(item.requests[0].node) : item.label.right;
    const extent = isLevel(item) ? { left: 0, right: columns.width } : { left: item.label.left, right: Math.max(right, item.label.right) };
    y = take(taken, y, extent, 9, 9 + (item.label.lines.length - 1) * LINE_HEIGHT);
  } else if (item.sync && zoom >= LABEL_ZOOM) {
    y = take(taken, y, around(x, 4), 1, 4);
  }
  item.y1 = item.fan?.y1 ?? y;
  return y;
}

function placeEnd(item, y, zoom, columns, taken) {
  const node = item.message?.to ?? item.requests?.[0].node ?? item.column;
  if (zoom >= LABEL_ZOOM && !isLevel(item)) {
    const extent = item.requests ? { left: columns.gutter, right: columns.x.get(node) } : around(columns.x.get(node), 8);
    y = take(taken, y, extent, item.sync ? 0 : 4, item.sync ? 1 : 3);
  }
  item.y2 = y;
  return y;
}

/** Messages in flight end in tokens below everything else, and running syncs reach down to them. Returns the height. */
function placeUnfinished(items, bottom, columns) {
  const taken = [];
  for (const item of items) {
    if (item.message?.state === "flying") {
      item.token = tokenOf(item.message, columns);
      item.y2 = take(taken, bottom + 18, item.token, 9, TOKEN_HEIGHT - 9);
    }
    item.y2 ??= item.sync ? bottom : item.y1 + 12;
  }
  return Math.max(bottom, ...taken.map((box) => box.bottom)) + 6;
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
  scene.messages.filter((message) => message.kind === "HEARTBEAT").map(timeOfMessage).filter((at) => at > (us ?? -Infinity));

function messageItems() {
  const fans = new Map();
  const items = [];
  const isTogether = (first, next) => (scene.isStepped ? Math.floor(first) === Math.floor(next) : next - first <= FAN_US);
  for (const message of scene.messages) {
    const from = timeOfMessage(message);
    if (!isFresh(from) || (HEARTBEATS.has(message.kind) && !scene.showsHeartbeats)) continue;
    const item = { kind: "message", message, column: message.from, from, to: message.received_us ?? null, isLabelled: true };
    const key = [message.from, message.kind, message.ballot, message.slot, message.value].join();
    const fan = fans.get(key);
    if (message.sent_us === null) Object.assign(item, { to: null, isLabelled: false });
    else if (fan && isTogether(fan.from, from)) Object.assign(item, { from: fan.from, isLabelled: false, fan });
    else fans.set(key, item);
    items.push(item);
  }
  return items;
}

const syncItems = () =>
  scene.syncs.filter((sync) => isFresh(sync.from_us)).map((sync) => ({
    kind: "sync", sync, column: sync.node, from: sync.from_us, to: sync.to_us ?? null,
  }));

/** Requests that one node answered from the same slot, or together, are one item. */
function requestItems() {
  const groups = new Map();
  scene.requests.forEach((request, number) => {
    if (!isFresh(request.at_us)) return;
    const endsAt = request.took_us === null ? null : request.at_us + request.took_us;
    const key = scene.isStepped ? number : [request.node, request.op, request.slot ?? `at ${Math.floor(endsAt / 500)}`].join();
    const group = groups.get(key) ?? { kind: "request", requests: [], column: CLIENTS, from: Infinity, to: endsAt, isLabelled: true };
    group.requests.push(request);
    group.from = Math.min(group.from, request.at_us);
    if (endsAt > group.to) group.to = endsAt;
    groups.set(key, group);
  });
  return [...groups.values()];
}

const noteItems = () =>
  scene.notes.filter((note) => isFresh(note.at_us)).map((note) => ({
    kind: "note", note, column: note.node, from: note.at_us, to: null, isLabelled: true,
  }));
