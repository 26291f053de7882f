// The cluster: a map of the nodes and links, and for each node its state with plots of the last minute.

const SAMPLES_MAX = 60;

const leaderOf = (trace) => {
  const leaders = trace.nodes.filter((node) => node.up && node.status?.role === "leader");
  return leaders.sort((a, b) => (isAbove(a.status.ballot, b.status.ballot) ? -1 : 1))[0]?.id ?? null;
};

/** By node: the counters of the last trace, and samples for the plots. */
const samples = new Map();

function sample(trace) {
  for (const node of trace.nodes) {
    const known = samples.get(node.id) ?? { requests: [], latency: [], sync: [] };
    const answered = answers(node.rates);
    const seconds = (trace.now_us - known.atUs) / 1e6;
    const rate = node.up && known.answered <= answered && seconds > 0 ? (answered - known.answered) / seconds : null;
    push(known.requests, rate);
    push(known.latency, rate === 0 ? null : node.latency_us?.p50);
    push(known.sync, node.sync_us?.last);
    samples.set(node.id, Object.assign(known, { atUs: trace.now_us, answered }));
  }
}

function push(list, value) {
  list.push(value ?? null);
  if (list.length > SAMPLES_MAX) list.shift();
}

/** All requests that were answered, whatever the answer. */
const answers = (rates) =>
  Object.entries(rates ?? {})
    .filter(([name]) => name.startsWith("requests_") && name !== "requests_in_flight")
    .reduce((sum, [, count]) => sum + count, 0);

function showCluster() {
  const { trace } = seen;
  const leader = leaderOf(trace);
  drawMap(trace, leader);
  const list = byId("nodes");
  const ids = trace.nodes.map((node) => node.id).join();
  if ([...list.children].map((card) => card.dataset.node).join() !== ids) list.replaceChildren();
  for (const node of trace.nodes) {
    const card = list.querySelector(`[data-node="${node.id}"]`) ?? list.appendChild(newCard(node));
    fillCard(card, node, node.id === leader);
  }
}

function newCard(node) {
  const fact = (name, label) => make("div", { "data-fact": name }, make("dt", {}, label), make("dd"));
  const plot = (name, label) =>
    make("div", { "data-plot": name }, make("dt", {}, label), draw("svg", { viewBox: "0 0 60 18", "aria-hidden": "true", preserveAspectRatio: "none" }, draw("path")), make("dd"));
  return make("li", { "data-node": node.id },
    make("h3", {}, make("a", {}, `Node ${node.id}`), make("span", { class: "role" })),
    make("p", { class: "problem" }),
    make("dl", { class: "facts" }, fact("ballot", "ballot"), fact("promised", "promised"), fact("applied", "applied slot")),
    make("dl", { class: "plots" }, plot("requests", "requests"), plot("latency", "latency"), plot("sync", "disk sync")));
}

function fillCard(card, node, isLeader) {
  const { status } = node;
  const role = node.up ? (isLeader ? "leader" : (status.role ?? "")) : "no answer";
  const faults = (status?.faults ?? []).map((fault) => (typeof fault === "string" ? fault : JSON.stringify(fault)));
  card.className = `${node.up ? role : "down"}${faults.length > 0 ? " faulty" : ""}`;
  say(card.querySelector(".role"), role);
  say(card.querySelector(".problem"), node.up ? faults.join("; ") : (node.problem ?? ""));
  const link = pageOf(node);
  const name = card.querySelector("h3 a");
  if (link && node.id !== seen.trace.viewpoint) name.href = link;
  else name.removeAttribute("href");
  const facts = { ballot: status?.ballot, promised: status?.promised ?? "–", applied: status?.applied };
  for (const [fact, value] of Object.entries(facts)) say(card.querySelector(`[data-fact=${fact}] dd`), String(value ?? "–"));
  const known = samples.get(node.id);
  const rate = known.requests.at(-1);
  showPlot(card, "requests", known.requests, rate === null ? "–" : `${rate < 10 ? rate.toFixed(rate > 0 ? 1 : 0) : Math.round(rate)}/s`);
  showPlot(card, "latency", known.latency, duration(node.latency_us?.p50));
  showPlot(card, "sync", known.sync, duration(node.sync_us?.p50));
}

function showPlot(card, name, values, text) {
  const plot = card.querySelector(`[data-plot=${name}]`);
  say(plot.querySelector("dd"), text);
  const highest = Math.max(1e-9, ...values);
  const from = SAMPLES_MAX - values.length;
  let path = "";
  values.forEach((value, place) => {
    const isNew = place === 0 || values[place - 1] === null;
    if (value !== null) path += `${isNew ? "M" : "L"}${from + place} ${(17 - (15 * value) / highest).toFixed(1)}`;
  });
  plot.querySelector("path").setAttribute("d", path);
}

/** The address of the page of a node, if the trace names it. */
function pageOf(node) {
  return /^[\w.:[\]-]+$/.test(node.page ?? "") ? `${location.protocol}//${node.page}/` : null;
}

/** Where each node is on the map. */
let mapPlaces = new Map();

/** The nodes in a circle, and a line for each direction of each link. */
function drawMap(trace, leader) {
  const count = trace.nodes.length;
  mapPlaces = new Map(trace.nodes.map((node, place) => {
    const angle = ((place + (count === 2 ? 0.25 : 0)) / count) * 2 * Math.PI - Math.PI / 2;
    return [node.id, { x: 160 + 118 * Math.cos(angle), y: (count === 3 ? 142 : 126) + 92 * Math.sin(angle) }];
  }));
  const places = mapPlaces;
  const shapes = [];
  for (const node of trace.nodes) {
    for (const link of node.links ?? []) shapes.push(...drawLink(node, link, places));
  }
  for (const node of trace.nodes) {
    const { x, y } = places.get(node.id);
    const state = node.up ? (node.id === leader ? "leader" : "follower") : "down";
    shapes.push(
      draw("circle", { class: `place ${state}`, cx: x, cy: y, r: 21 }),
      draw("text", { class: `place ${state}`, x, y: y + 6 }, String(node.id)),
    );
  }
  byId("map").replaceChildren(...shapes, byId("dots") ?? draw("g", { id: "dots" }));
  const status = trace.nodes.find((node) => node.id === leader)?.status;
  say(byId("map-caption"), leader === null ? "No node leads." : `Node ${leader} leads at ballot ${status.ballot}.`);
}

function drawLink(node, link, places) {
  const [a, b] = [places.get(node.id), places.get(link.to)];
  if (!b) return [];
  const length = Math.hypot(b.x - a.x, b.y - a.y);
  const [dx, dy] = [(b.x - a.x) / length, (b.y - a.y) / length];
  // Each direction has its own side.
  const [sideX, sideY] = [-dy * 3.5, dx * 3.5];
  const [x1, y1] = [a.x + dx * 25 + sideX, a.y + dy * 25 + sideY];
  const [x2, y2] = [b.x - dx * 25 + sideX, b.y - dy * 25 + sideY];
  const isLost = !link.up || isLossy(node.id, link.to);
  const title = `node ${node.id} to node ${link.to}: ${isLost ? "messages are lost" : `${duration(link.round_trip_us)} there and back`}`;
  const head = `M${x2 - dx * 7 + sideX * 1.1} ${y2 - dy * 7 + sideY * 1.1}L${x2} ${y2}`;
  const shapes = [draw("path", { class: `link${isLost ? " lost" : ""}`, d: `M${x1} ${y1}L${x2} ${y2}${head}` }, draw("title", {}, title))];
  if (node.id < link.to && link.round_trip_us !== null && places.size <= 3) {
    const [x, y] = [(a.x + b.x) / 2 - sideX * 4.5, (a.y + b.y) / 2 - sideY * 4.5 + 3];
    shapes.push(draw("text", { class: "trip", x, y }, duration(link.round_trip_us)));
  }
  return shapes;
}

/** Whether a message from one node to another was lost within the last second. */
const isLossy = (from, to) =>
  seen.messages.slice(-400).some((message) =>
    message.state === "lost" && message.from === from && message.to === to && message.sent_us > seen.untilUs - 1e6);
