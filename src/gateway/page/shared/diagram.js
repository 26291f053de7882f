// The sequence diagram: draws the part of the layout that is in view, and lets the reader select in it.
//
// The reader's place stays: a new layout is scrolled so that what was at the top stays there. Only a reader at the end of
// the page follows what is new. `#diagram` gets the event `choose` with the selected record, or null.

const LEGEND = [
  ["election", "election"], ["accept", "proposal"], ["vote", "vote"], ["refusal", "refusal"],
  ["forward", "other"], ["sync", "disk sync"], ["lost", "lost"],
];
const ZOOMS = [0.4, 0.6, 1, 1.6, 2.5, 4];
/** Drawn beyond the view on each side, so that scrolling shows no empty paper. */
const MARGIN = 500;

const view = { zoom: 2, isFollowing: true, layout: null, columns: null, drawn: [0, 0], chosen: null, request: null };

const recordOf = (item) => item.message ?? item.sync ?? item.note ?? item.requests?.[0] ?? null;
const itemOf = (record) =>
  view.layout?.items.find((item) => (item.requests ?? [recordOf(item)]).some((other) => other && isSameRecord(other, record)));
const chosenRecord = () => view.chosen;
const isReading = () => !view.isFollowing || view.chosen !== null;

/** Draws a scene. After a step, the diagram shows the end, and the details of the selected record are renewed. */
function showDiagram(next) {
  const hasStepped = next.isStepped && next.untilUs !== scene.untilUs;
  scene = { ...EMPTY_SCENE, showsHeartbeats: Boolean(next.isStepped), ...next };
  if (hasStepped) view.isFollowing = true;
  arrangeDiagram();
  if (scene.isStepped && view.chosen !== null) select(itemOf(view.chosen));
  offerNewest();
}

/** Arranges everything again, and keeps the place of the reader. */
function arrangeDiagram() {
  const box = byId("diagram");
  const top = box.scrollTop;
  const anchor = view.layout?.items.find((item) => item.y1 >= top && recordOf(item));
  view.columns = columnsFor(byId("paper").clientWidth || view.columns?.width || 900);
  view.layout = arrange(ZOOMS[view.zoom], view.columns);
  const height = Math.max(view.layout.height, box.clientHeight);
  byId("paper").style.height = `${height}px`;
  const now = anchor && !view.isFollowing && itemOf(recordOf(anchor));
  if (view.isFollowing) box.scrollTop = height;
  else if (now) box.scrollTop = top + now.y1 - anchor.y1;
  view.reigns = reigns();
  drawColumns();
  drawView(true);
}

function drawColumns() {
  const { step, gutter, corner } = view.columns;
  const cell = (text, width, kind) => {
    const element = make("span", { class: kind }, text);
    element.style.width = `${width}px`;
    return element;
  };
  byId("columns").replaceChildren(
    cell(scene.isStepped ? "step" : "ms", gutter, "unit"), cell("clients", corner - gutter),
    ...scene.nodes.map((node) => cell(step < 64 ? `n${node}` : `node ${node}`, step, node === scene.leader ? "leader" : undefined)));
}

function drawView(isNew) {
  const box = byId("diagram");
  const [top, bottom] = [box.scrollTop, box.scrollTop + box.clientHeight];
  if (!isNew && top >= view.drawn[0] && bottom <= view.drawn[1]) return;
  const [from, to] = [Math.max(0, top - MARGIN), Math.min(bottom + MARGIN, byId("paper").clientHeight)];
  view.drawn = [from === 0 ? -1 : from, to === byId("paper").clientHeight ? Infinity : to];
  const drawing = byId("drawing");
  drawing.setAttribute("viewBox", `0 ${from} ${view.columns.width} ${Math.max(0, to - from)}`);
  drawing.style.top = `${from}px`;
  drawing.style.height = `${to - from}px`;
  view.isNamed = false;
  const layers = { lines: [], bars: [], arrows: [], labels: [] };
  const visible = view.layout.items.filter((item) => Math.max(item.y1, item.y2) >= from && item.y1 <= to);
  drawBands(visible, layers.lines, to);
  drawLifelines(layers.lines, from, to);
  let [tick, begin] = [{ y: -Infinity }, view.layout.items.findLast((item) => item.kind === "quiet" && item.y1 < from)?.from];
  for (const item of visible) {
    painters[item.kind](item, layers, view.columns, choice);
    if (item.kind === "quiet") begin = item.from;
    else if (item.isLabelled && item.y1 - tick.y >= 17) tick = drawTime(item, begin, tick, layers.lines);
  }
  drawing.replaceChildren(...layers.lines, ...layers.bars, ...layers.arrows, ...layers.labels);
}

/** Backgrounds: one for each marked item, and one for the messages in flight. */
function drawBands(items, lines, to) {
  const { width } = view.columns;
  for (const item of items.filter((other) => recordOf(other)?.mark)) {
    const height = 7 + ((item.fan ?? item).label?.lines.length ?? 1) * LINE_HEIGHT;
    lines.push(draw("rect", { class: "mark", x: 0, y: item.y1 - 10, width, height }));
  }
  const { bottom } = view.layout;
  if (bottom < to && items.some((item) => item.token)) {
    lines.push(draw("rect", { class: "quiet", x: 0, y: bottom + 4, width, height: view.layout.height - bottom - 4 }));
    if (!view.columns.isNarrow) lines.push(draw("text", { class: "clock", x: 6, y: bottom + 22 }, "in flight"));
  }
}

/** A vertical line for each node, thicker while it leads. */
function drawLifelines(lines, from, to) {
  for (const [node, x] of view.columns.x) {
    lines.push(draw("line", { class: node === CLIENTS ? "life clients" : "life", x1: x, x2: x, y1: from, y2: to }));
  }
  for (const reign of view.reigns) {
    const y1 = heightOf(reign.from, view.layout.marks);
    const y2 = reign === view.reigns.at(-1) && reign.node === scene.leader ? to : heightOf(reign.to, view.layout.marks);
    if (y2 < from || y1 > to) continue;
    const x = view.columns.x.get(reign.node);
    lines.push(draw("line", { class: "life leads", x1: x, x2: x, y1: Math.max(y1, from), y2: Math.min(y2, to) }));
  }
}

/** Who led from when to when, as its messages show. */
function reigns() {
  const found = [];
  for (const message of scene.messages) {
    if (message.sent_us === null || (message.kind !== "HEARTBEAT" && message.kind !== "ACCEPT")) continue;
    const last = found.at(-1);
    if (last?.node === message.from && last.ballot === message.ballot) last.to = message.sent_us;
    else if (!last || isAbove(message.ballot, last.ballot)) {
      found.push({ node: message.from, ballot: message.ballot, from: message.sent_us, to: message.sent_us });
    }
  }
  return found;
}

/** In the margin: the step, or the time since the last quiet row. Returns the last tick. */
function drawTime(item, begin, last, lines) {
  const us = item.from - (begin ?? item.from);
  const text = scene.isStepped ? String(Math.floor(item.from)) : us < 100_000 ? `+${(us / 1000).toFixed(us < 10_000 ? 2 : 1)}` : `+${duration(us)}`;
  if (scene.isStepped && text === last.text) return last;
  lines.push(draw("text", { class: "tick", x: view.columns.gutter - 6, y: item.y1 + 4 }, text));
  return { y: item.y1, text };
}

/** Something that can be selected. */
function choice(item, ...shapes) {
  const isChosen = view.chosen !== null && isSameRecord(recordOf(item), view.chosen);
  const isDim = view.request !== null && !belongsTo(item, view.request);
  const group = draw("g", { class: `choice${isChosen ? " chosen" : ""}${isDim ? " dim" : ""}` }, draw("title", {}, nameOf(item)), ...shapes);
  if (isChosen && !view.isNamed) {
    view.isNamed = true;
    fill(group, { id: "chosen", role: "option", "aria-selected": "true", "aria-label": nameOf(item) }, []);
  }
  group.item = item;
  return group;
}

/** Whether an item is a part of a request, as far as the scene shows. */
function belongsTo(item, request) {
  const ends = request.at_us + request.took_us;
  const { message, sync } = item;
  if (message) {
    const at = timeOfMessage(message);
    if (at < request.at_us) return false;
    const { isRead } = request;
    if (HEARTBEATS.has(message.kind)) return isRead && at <= ends;
    if (/^(FORWARD|READ_POSITION)/.test(message.kind)) {
      return at <= ends && (message.from === request.node || message.to === request.node);
    }
    return !isRead && message.slot !== null && message.slot <= request.slot && request.slot <= (message.last_slot ?? message.slot);
  }
  if (sync) {
    return request.steps.some(({ what, node, at_us: at }) => what === "synced" && node === sync.node && Math.abs(at - sync.to_us) < 60);
  }
  return Boolean(item.requests?.includes(request));
}

/** Selects an item, or nothing, without scrolling. `request`: the one to follow, if the item has several. */
function select(item, request = item?.requests?.[0]) {
  view.chosen = item ? recordOf(item) : null;
  view.request = request?.steps ? request : null;
  showDetail(request ? { ...item, requests: [request, ...item.requests.filter((other) => other !== request)] } : item);
  const box = byId("diagram");
  box.removeAttribute("aria-activedescendant");
  if (view.layout) drawView(true);
  if (item) box.setAttribute("aria-activedescendant", "chosen");
}

/** Selects an item for the reader, or nothing. Scrolls only if the item is out of view. */
function choose(item, request) {
  const box = byId("diagram");
  const y = item?.token ? item.y2 : item?.y1;
  if (item) view.isFollowing = false;
  if (item && (y < box.scrollTop + 10 || y > box.scrollTop + box.clientHeight - (item.token ? 10 : 40))) {
    box.scrollTop = y - box.clientHeight / 4;
  }
  select(item, request);
  offerNewest();
  box.dispatchEvent(new CustomEvent("choose", { detail: view.chosen }));
}

/** Selects a record and scrolls to it. A request is followed from the client to its answer. */
function showRecord(record) {
  const item = itemOf(record);
  if (item) choose(item, item.requests?.find((request) => isSameRecord(request, record)));
}

/** Drops the selection, and follows what is new. */
function showNewest() {
  view.isFollowing = true;
  choose(null);
  arrangeDiagram();
}

const isAtEnd = (box) => box.scrollTop + box.clientHeight > box.scrollHeight - 30;

const offerNewest = () => (byId("newest").hidden = view.isFollowing || (scene.isStepped && isAtEnd(byId("diagram"))));

function zoomBy(step) {
  view.zoom = Math.min(ZOOMS.length - 1, Math.max(0, view.zoom + step));
  if (view.layout) arrangeDiagram();
}

function onDiagramKey(event) {
  if (!view.layout || event.ctrlKey || event.metaKey || event.altKey) return;
  const steps = { ArrowDown: 1, ArrowUp: -1 };
  const selectable = view.layout.items.filter((item) => recordOf(item) && (!item.sync || item.sync.actions));
  const items = selectable.sort((a, b) => (a.token ? a.y2 : a.y1) - (b.token ? b.y2 : b.y1));
  const at = items.findIndex((item) => isSameRecord(recordOf(item), view.chosen));
  const action = view.chosen?.actions?.find(({ disabled }) => !disabled);
  if (event.key === "Escape") choose(null);
  else if (event.key === "Enter" && action) action.run();
  else if (event.key === "+" || event.key === "-") zoomBy(event.key === "+" ? 1 : -1);
  else if (event.key === "Home" || event.key === "End") choose(items.at(event.key === "Home" ? 0 : -1));
  else if (event.key in steps && items.length > 0) {
    choose(at < 0 ? items.at(-1) : items[Math.min(items.length - 1, Math.max(0, at + steps[event.key]))]);
  } else return;
  event.preventDefault();
}

function startDiagram() {
  const box = byId("diagram");
  box.addEventListener("scroll", () => {
    if (view.chosen === null || scene.isStepped) view.isFollowing = isAtEnd(box);
    offerNewest();
    if (view.layout) drawView(false);
  });
  box.addEventListener("click", (event) => {
    const item = event.target.closest("g.choice")?.item ?? null;
    // What was clicked is in view, although the start of its arrow may not be.
    const top = box.scrollTop;
    choose(item);
    box.scrollTop = top;
  });
  box.addEventListener("keydown", onDiagramKey);
  // The URL's fragment names the open view or lesson, so the link must not replace it.
  document.querySelector(".skip").addEventListener("click", (event) => {
    event.preventDefault();
    box.focus();
  });
  byId("newest").addEventListener("click", () => {
    showNewest();
    box.focus({ preventScroll: true });
  });
  byId("zoom-in").addEventListener("click", () => zoomBy(1));
  byId("zoom-out").addEventListener("click", () => zoomBy(-1));
  new ResizeObserver(() => view.layout && box.clientWidth > 0 && arrangeDiagram()).observe(box);
  byId("legend").replaceChildren(...LEGEND.map(([family, name]) => make("span", {}, make("i", { class: `line ${family}` }), ` ${name}`)));
  showDetail(null);
}

startDiagram();
