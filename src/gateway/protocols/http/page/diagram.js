// The sequence diagram: draws the part of the layout that is in view, and lets the reader choose in it.
//
// The reader's place stays: a new layout is scrolled so that what was at the top stays there. Only a reader at the end of
// the page follows what is new.

const FAMILIES = {
  PREVOTE: "election", PREVOTE_ANSWER: "election", PREPARE: "election", PROMISE: "election", HAND_OVER: "election",
  ACCEPT: "accept", ACCEPTED: "vote", NACK: "refusal", FORWARD: "forward", FORWARD_REPLY: "forward",
};
const LEGEND = [
  ["election", "election"], ["accept", "proposal"], ["vote", "vote"], ["refusal", "refusal"],
  ["forward", "to the leader and back"], ["sync", "disk sync"], ["lost", "lost"],
];
const ZOOMS = [0.4, 0.6, 0.8, 1, 1.5, 2.2, 3.2];
/** Drawn beyond the view on each side, so that scrolling shows no empty paper. */
const MARGIN = 500;

const view = {
  zoom: 3, showsHeartbeats: false, isFollowing: true, layout: null, columns: null, drawn: [0, 0], chosen: null, request: null,
};

const familyOf = (kind) => (HEARTBEATS.has(kind) ? "beat" : (FAMILIES[kind] ?? "other"));
const recordOf = (item) => item.message ?? item.sync ?? item.note ?? item.requests?.[0] ?? null;
const isReading = () => !view.isFollowing || view.chosen !== null;

/** Arranges everything again, and keeps the place of the reader. */
function arrangeDiagram() {
  const box = byId("diagram");
  const top = box.scrollTop;
  const anchor = view.layout?.items.find((item) => item.y1 >= top && recordOf(item));
  view.layout = arrange({ zoom: ZOOMS[view.zoom], showsHeartbeats: view.showsHeartbeats });
  const height = Math.max(view.layout.height, box.clientHeight);
  byId("paper").style.height = `${height}px`;
  if (view.isFollowing) {
    box.scrollTop = height;
  } else if (anchor) {
    const now = view.layout.items.find((item) => recordOf(item) === recordOf(anchor));
    if (now) box.scrollTop = top + now.y1 - anchor.y1;
  }
  view.reigns = reigns();
  view.columns = columnsFor(byId("paper").clientWidth);
  drawColumns();
  drawView(true);
}

function columnsFor(width) {
  const nodes = seen.trace.nodes.map((node) => node.id);
  const gutter = width < 560 ? 42 : 76;
  const step = (width - gutter) / (nodes.length + 1);
  const x = new Map([CLIENTS, ...nodes].map((node, place) => [node, gutter + step * (place + 0.5)]));
  return { x, step, gutter, width };
}

function drawColumns() {
  const { x, step, gutter } = view.columns;
  const leader = leaderOf(seen.trace);
  const names = [...x.keys()].map((node) => {
    const name = step < 64 ? `n${node}` : `node ${node}`;
    const cell = make("span", { class: node === leader ? "leader" : undefined }, node === CLIENTS ? "clients" : name);
    cell.style.width = `${step}px`;
    return cell;
  });
  const unit = make("span", { class: "unit" }, "ms");
  unit.style.width = `${gutter}px`;
  byId("columns").replaceChildren(unit, ...names);
}

function drawView(isNew) {
  const box = byId("diagram");
  const [top, bottom] = [box.scrollTop, box.scrollTop + box.clientHeight];
  if (!isNew && top >= view.drawn[0] && bottom <= view.drawn[1]) return;
  const [from, to] = [Math.max(0, top - MARGIN), Math.min(bottom + MARGIN, byId("paper").clientHeight)];
  view.drawn = [from === 0 ? -1 : from, to === byId("paper").clientHeight ? Infinity : to];
  const drawing = byId("drawing");
  drawing.setAttribute("viewBox", `0 ${from} ${view.columns.width} ${to - from}`);
  drawing.style.top = `${from}px`;
  drawing.style.height = `${to - from}px`;
  drawing.setAttribute("class", view.columns.step < 64 ? "narrow" : "");
  view.isNamed = false;
  const layers = { lines: [], bars: [], arrows: [], labels: [] };
  drawLifelines(layers.lines, from, to);
  const visible = view.layout.items.filter((item) => Math.max(item.y1, item.y2) >= from && item.y1 <= to);
  let [lastY, begin] = [-Infinity, view.layout.items.findLast((item) => item.kind === "quiet" && item.y1 < from)?.from];
  for (const item of visible) {
    painters[item.kind](item, layers);
    if (item.kind === "quiet") begin = item.from;
    else if (item.label && item.y1 - lastY >= 17) lastY = drawTime(item, begin, layers.lines);
  }
  drawing.replaceChildren(...layers.lines, ...layers.bars, ...layers.arrows, ...layers.labels);
}

/** A vertical line for each node, thicker while it leads. */
function drawLifelines(lines, from, to) {
  for (const [node, x] of view.columns.x) {
    lines.push(draw("line", { class: node === CLIENTS ? "life clients" : "life", x1: x, x2: x, y1: from, y2: to }));
  }
  for (const reign of view.reigns) {
    const [y1, y2] = [heightOf(reign.from, view.layout.marks), heightOf(reign.to, view.layout.marks)];
    if (y2 < from || y1 > to) continue;
    const x = view.columns.x.get(reign.node);
    const end = reign.isLast ? to : y2;
    lines.push(draw("line", { class: "life leads", x1: x, x2: x, y1: Math.max(y1, from), y2: Math.min(end, to) }));
  }
}

/** Who led from when to when, as its messages show. */
function reigns() {
  const found = [];
  for (const message of seen.messages) {
    if (message.sent_us === null || (message.kind !== "HEARTBEAT" && message.kind !== "ACCEPT")) continue;
    const last = found.at(-1);
    if (last?.node === message.from) last.to = message.sent_us;
    else if (!last || isAbove(message.ballot, last.ballot)) {
      found.push({ node: message.from, ballot: message.ballot, from: message.sent_us, to: message.sent_us });
    }
  }
  if (found.length > 0) found.at(-1).isLast = true;
  return found;
}

/** A ballot is `round.node` in the first configuration, and `config:round.node` in later ones. */
function isAbove(ballot, other) {
  const numbers = (text) => ["1", ...String(text).split(/[:.]/)].slice(-3).map(Number);
  const [own, others] = [numbers(ballot), numbers(other)];
  const place = own.findIndex((number, at) => number !== others[at]);
  return place >= 0 && own[place] > others[place];
}

/** The time since the last quiet row, in the margin. */
function drawTime(item, begin, lines) {
  const us = item.from - (begin ?? item.from);
  const text = us < 100_000 ? `+${(us / 1000).toFixed(2)}` : `+${duration(us)}`;
  lines.push(draw("text", { class: "tick", x: view.columns.gutter - 6, y: item.y1 + 4 }, text));
  return item.y1;
}

const painters = {
  quiet(item, { lines }) {
    const { width, gutter } = view.columns;
    const y = (item.y1 + item.y2) / 2;
    const beats = item.heartbeats > 0 ? `, ${plural(item.heartbeats, "heartbeat")}` : "";
    const what = item.isGap ? "with a gap in the record" : `quiet${beats}`;
    const text = item.wait > 0 ? `${duration(item.wait)} ${what}` : "the record begins";
    lines.push(
      draw("rect", { class: "quiet", x: 0, y: y - 11, width, height: 22 }),
      draw("text", { class: "quiet-text", x: gutter + (width - gutter) / 2, y: y + 4 }, text),
    );
    if (!item.isLast) lines.push(draw("text", { class: "clock", x: 6, y: y + 4 }, clock(item.from).slice(0, width < 560 ? 8 : 12)));
  },

  note(item, { labels }) {
    const x = view.columns.x.get(item.column);
    const room = (view.columns.step * 1.4) / 6.2;
    const isLeft = x > view.columns.width * 0.6;
    const attributes = { class: "note", x: x + (isLeft ? -8 : 8), y: item.y1 + 4, "text-anchor": isLeft ? "end" : "start" };
    labels.push(
      draw("circle", { class: "note-dot", cx: x, cy: item.y1, r: 3.5 }),
      choice(item, draw("text", attributes, shorten(item.note.text, room))),
    );
  },

  sync(item, { bars }) {
    const x = view.columns.x.get(item.column);
    const height = Math.max(3, item.y2 - item.y1);
    const { from_us: from, to_us: to } = item.sync;
    const group = choice(item, draw("rect", { class: "sync", x: x - 4, y: item.y1, width: 8, height, rx: 2 }));
    if (height > 26 && view.columns.step > 66) {
      group.append(draw("text", { class: "sync-text", x: x + 8, y: item.y1 + height / 2 + 4 }, duration(to - from)));
    }
    bars.push(group);
  },

  message(item, { arrows, labels }) {
    const { message } = item;
    const [x1, x2] = [view.columns.x.get(message.from), view.columns.x.get(message.to)];
    const path = arrowPath(item, x1, x2);
    const family = message.state === "lost" ? "lost" : familyOf(message.kind);
    const isCut = message.state === "unmatched" ? " cut" : "";
    arrows.push(choice(item, draw("path", { class: "hit", d: path }), draw("path", { class: `arrow ${family}${isCut}`, d: path })));
    if (item.label) labels.push(pill(item, message.from, message.kind, message.slot, familyOf(message.kind)));
  },

  request(item, { arrows, labels }) {
    const { node, outcome } = item.requests[0];
    const [x1, x2] = [view.columns.x.get(CLIENTS), view.columns.x.get(node)];
    const family = outcome === "done" ? "client" : "client refused";
    const head = (x, y, side) => `M${x - side * 7} ${y - 4}L${x} ${y}L${x - side * 7} ${y + 4}`;
    const path = `M${x1} ${item.y1}H${x2 - 5}${head(x2 - 5, item.y1, 1)}M${x2} ${item.y2}H${x1 + 3}${head(x1 + 3, item.y2, -1)}`;
    arrows.push(choice(item, draw("path", { class: "hit", d: path }), draw("path", { class: `arrow ${family}`, d: path })));
    const { op, key } = item.requests[0];
    const text = item.requests.length > 1 ? `${op} ×${item.requests.length}` : `${op} ${key ?? ""}`;
    labels.push(pill(item, CLIENTS, text, null, family));
  },
};

/** A whole arrow, or the part of it that is known. */
function arrowPath({ message, y1, y2 }, x1, x2) {
  if (message.state === "lost") {
    const [x, y] = [x1 + (x2 - x1) * 0.7, y1 + 14];
    return `M${x1} ${y1}L${x} ${y}M${x - 5} ${y - 5}l10 10m0 -10l-10 10`;
  }
  if (message.received_us === null) return `M${x1} ${y1}L${x1 + (x2 - x1) * 0.4} ${y1 + 7}`;
  const isHalf = message.sent_us === null;
  const [fromX, fromY, toY] = isHalf ? [x2 + (x1 - x2) * 0.4, y1 - 7, y1] : [x1, y1, y2];
  const length = Math.hypot(x2 - fromX, toY - fromY);
  const [dx, dy] = [((x2 - fromX) / length) * 8, ((toY - fromY) / length) * 8];
  const [endX, endY] = [x2 - dx / 2, toY - dy / 2];
  const wing = (side) => `${endX - dx - side * dy * 0.5} ${endY - dy + side * dx * 0.5}`;
  return `M${fromX} ${fromY}L${endX} ${endY}M${wing(1)}L${endX} ${endY}L${wing(-1)}`;
}

/** The label of a message on the line of its sender. */
function pill(item, column, text, slot, family) {
  const { x, step } = view.columns;
  if (ZOOMS[view.zoom] < LABEL_ZOOM) {
    return choice(item, draw("circle", { class: `pill ${family}`, cx: x.get(column), cy: item.y1, r: 3 }));
  }
  const isNarrow = step < 64;
  const [letter, padding] = isNarrow ? [5.45, 7] : [6.65, 12];
  const room = Math.floor((step - padding) / letter);
  const whole = slot !== null && text.length + String(slot).length < room ? `${text} ${slot}` : shorten(text, room);
  const width = whole.length * letter + padding;
  return choice(
    item,
    draw("rect", { class: `pill ${family}`, x: x.get(column) - width / 2, y: item.y1 - 8, width, height: 16, rx: 8 }),
    draw("text", { class: `pill-text ${family}`, x: x.get(column), y: item.y1 + 3.5 }, whole),
  );
}

/** Something that can be chosen. */
function choice(item, ...shapes) {
  const isChosen = view.chosen !== null && recordOf(item) === view.chosen;
  const isDim = view.request !== null && !belongsTo(item, view.request);
  const group = draw("g", { class: `choice${isChosen ? " chosen" : ""}${isDim ? " dim" : ""}` }, draw("title", {}, nameOf(item)), ...shapes);
  if (isChosen && !view.isNamed) {
    view.isNamed = true;
    fill(group, { id: "chosen", role: "option", "aria-selected": "true", "aria-label": nameOf(item) }, []);
  }
  group.item = item;
  return group;
}

/** Whether an item is a part of a request, as far as the trace shows. */
function belongsTo(item, request) {
  const ends = request.at_us + request.took_us;
  const { message, sync } = item;
  if (message) {
    const at = records.messages.at(message);
    if (at < request.at_us || HEARTBEATS.has(message.kind)) return false;
    if (/^(FORWARD|READ_POSITION)/.test(message.kind)) {
      return at <= ends && (message.from === request.node || message.to === request.node);
    }
    return message.slot !== null && message.slot <= request.slot && request.slot <= (message.last_slot ?? message.slot);
  }
  if (sync) {
    return request.steps.some(({ what, node, at_us: at }) => what === "synced" && node === sync.node && Math.abs(at - sync.to_us) < 60);
  }
  return Boolean(item.requests?.includes(request));
}

/** Chooses an item, or nothing, and shows what it is. */
function choose(item) {
  view.chosen = item ? recordOf(item) : null;
  view.request = item?.requests?.[0] ?? null;
  if (item) view.isFollowing = false;
  showDetail(item);
  showItem(item);
}

/** Scrolls only if the item is out of view. */
function showItem(item) {
  const box = byId("diagram");
  if (item && (item.y1 < box.scrollTop + 20 || item.y2 > box.scrollTop + box.clientHeight - 40)) {
    box.scrollTop = item.y1 - box.clientHeight / 3;
  }
  box.removeAttribute("aria-activedescendant");
  drawView(true);
  if (item) box.setAttribute("aria-activedescendant", "chosen");
  offerNewest();
}

/** Follows a request from the client to its answer. */
function followRequest(request) {
  const item = view.layout.items.find((other) => other.requests?.includes(request));
  if (!item) return;
  view.chosen = recordOf(item);
  view.request = request;
  view.isFollowing = false;
  showDetail({ ...item, requests: [request, ...item.requests.filter((other) => other !== request)] });
  showItem(item);
}

/** Chooses what a record is drawn as. */
function showRecord(record) {
  const item = view.layout.items.find((other) => recordOf(other) === record);
  if (item) choose(item);
}

const offerNewest = () => (byId("newest").hidden = !isReading());

function startDiagram() {
  const box = byId("diagram");
  box.addEventListener("scroll", () => {
    const isAtEnd = box.scrollTop + box.clientHeight > box.scrollHeight - 30;
    if (view.chosen === null) view.isFollowing = isAtEnd;
    offerNewest();
    if (view.layout) drawView(false);
  });
  box.addEventListener("click", (event) => choose(event.target.closest("g.choice")?.item ?? null));
  box.addEventListener("keydown", onDiagramKey);
  byId("newest").addEventListener("click", () => {
    choose(null);
    view.isFollowing = true;
    arrangeDiagram();
    offerNewest();
  });
  byId("heartbeats").addEventListener("change", (event) => {
    view.showsHeartbeats = event.target.checked;
    arrangeDiagram();
  });
  byId("zoom-in").addEventListener("click", () => zoomBy(1));
  byId("zoom-out").addEventListener("click", () => zoomBy(-1));
  byId("requests").addEventListener("change", (event) => {
    const request = listedRequests[event.target.value];
    if (request) followRequest(request);
  });
  new ResizeObserver(() => view.layout && arrangeDiagram()).observe(box);
  const samples = LEGEND.map(([family, name]) => make("span", {}, make("i", { class: `line ${family}` }), ` ${name}`));
  byId("legend").replaceChildren(...samples);
}

function zoomBy(step) {
  view.zoom = Math.min(ZOOMS.length - 1, Math.max(0, view.zoom + step));
  arrangeDiagram();
}

function onDiagramKey(event) {
  const steps = { ArrowDown: 1, ArrowUp: -1, ArrowRight: 1, ArrowLeft: -1 };
  const items = view.layout.items.filter((item) => recordOf(item) && item.kind !== "sync");
  const place = items.findIndex((item) => recordOf(item) === view.chosen);
  if (event.key === "Escape") choose(null);
  else if (event.key === "+" || event.key === "-") zoomBy(event.key === "+" ? 1 : -1);
  else if (event.key === "Home" || event.key === "End") choose(items.at(event.key === "Home" ? 0 : -1));
  else if (event.key in steps && items.length > 0) {
    choose(place < 0 ? items.at(-1) : items[Math.min(items.length - 1, Math.max(0, place + steps[event.key]))]);
  } else return;
  event.preventDefault();
}

/** The requests in the list, the newest first. */
let listedRequests = [];

function listRequests() {
  const select = byId("requests");
  if (select === document.activeElement) return;
  listedRequests = seen.requests.slice(-25).reverse();
  const name = (request) => `${request.op} ${shorten(request.key ?? "", 24)}, ${duration(request.took_us)}`;
  const options = listedRequests.map((request, place) => make("option", { value: place }, name(request)));
  select.replaceChildren(make("option", { value: "" }, "a request…"), ...options);
}
