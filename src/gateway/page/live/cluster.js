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
    push(known.latency, node.latency_us?.p50);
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
  const sick = sickNodes(trace);
  const cards = trace.nodes.map((node) => cardOf(node, leader, sick.includes(node.id)));
  showCards(cards);
  drawMap(trace, cards);
  say(byId("map-caption"), captionOf(trace, leader));
  const isQuotaHigh = showQuota(trace.nodes.map((node) => node.status).filter((status) => status?.role !== "learner"));
  showHealth(trace, leader, isQuotaHigh, sick);
}

/** This page's node does not answer, so the cards can only say what was. */
function showStaleCluster() {
  const { trace } = seen;
  const leader = leaderOf(trace);
  const lastRole = ({ id, up }) => {
    if (!up) return "was silent";
    return id === leader ? "was leader" : "unknown";
  };
  const cards = trace.nodes.map((node) => ({
    ...cardOf(node, leader, false), tone: "stale", role: lastRole(node), problem: `as of ${clock(trace.now_us).slice(0, 8)}`,
  }));
  showCards(cards);
  drawMap(trace, cards);
  say(byId("map-caption"), "The leader is unknown.");
}

/** @type {(trace: object, leader: ?number) => string} */
function captionOf({ nodes }, leader) {
  if (leader !== null) return `Node ${leader} leads at ballot ${nodes.find((node) => node.id === leader).status.ballot}`;
  return nodes.every((node) => node.up) ? "No node leads." : "No node that answers leads.";
}

function cardOf(node, leader, isSick) {
  const { status } = node;
  const known = samples.get(node.id);
  const rate = known.requests.at(-1);
  const faults = (status?.faults ?? []).map((fault) => (typeof fault === "string" ? fault : JSON.stringify(fault)));
  return {
    id: node.id,
    ...roleOf(node, leader, isSick),
    href: pageOf(node),
    problem: node.up ? faults.join("; ") || (isSick ? "check its network and CPU" : "") : node.problem,
    facts: [["promised", status?.promised], ["applied slot", status?.applied]],
    children: [make("dl", { class: "plots" },
      plot("requests", known.requests, rate === null ? "–" : `${rate < 10 ? rate.toFixed(rate > 0 ? 1 : 0) : Math.round(rate)}/s`),
      plot("latency", known.latency, duration(node.latency_us?.p50)),
      plot("sync", known.sync, duration(node.sync_us?.p50)))],
  };
}

/** The tone marks a node that suffers from a fault, not the one at which the fault was injected. */
function roleOf({ id, up, status }, leader, isSick) {
  const warn = (role) => ({ role, tone: "warning" });
  if (!up) return { role: "no answer", tone: "down" };
  if (status.disk_stalled) return warn("disk stalled");
  if (status.acceptor_up === false) return warn("not voting");
  if (id === leader) return { role: "leader", tone: "leader" };
  if (status.role === "leader") return warn("old leader");
  if (isSick && status.has_quorum) return warn("slow");
  if (status.has_quorum && status.role === "learner") return { role: "non-voting" };
  if (status.has_quorum || status.role === "removed") return { role: status.role };
  // A node that duels follows no leader either, but the leader's messages reach it.
  if (leader !== null && !hasHeard(id, leader)) return warn("cut off");
  return warn(status.role === "candidate" ? "candidate" : "no leader");
}

/** Whether a node has received a message from another within the last second. */
const hasHeard = (to, from) =>
  seen.trace.messages.some((message) => message.to === to && message.from === from && message.received_us > Math.max(0, seen.trace.now_us - 1e6));

function plot(label, values, text) {
  const highest = Math.max(1e-9, ...values);
  let path = "";
  values.forEach((value, place) => {
    const isNew = place === 0 || values[place - 1] === null;
    if (value !== null) path += `${isNew ? "M" : "L"}${place} ${(17 - (15 * value) / highest).toFixed(1)}`;
  });
  // The samples fill the width from the start. On the axis of a whole minute, the first ones would be a speck.
  const viewBox = `0 0 ${Math.max(1, values.length - 1)} 18`;
  const line = draw("svg", { viewBox, "aria-hidden": "true", preserveAspectRatio: "none" }, draw("path", { d: path }));
  return make("div", {}, make("dt", {}, label), line, make("dd", {}, text));
}

/** Where each node is on the map. */
let mapPlaces = new Map();

/** The nodes in a circle, and a line for each direction of each link. */
function drawMap(trace, cards) {
  const count = trace.nodes.length;
  mapPlaces = new Map(trace.nodes.map((node, place) => {
    const angle = ((place + (count === 2 ? 0.25 : 0)) / count) * 2 * Math.PI - Math.PI / 2;
    return [node.id, { x: 160 + 118 * Math.cos(angle), y: (count === 3 ? 124 : 110) + 78 * Math.sin(angle) }];
  }));
  const places = mapPlaces;
  const shapes = [];
  for (const node of trace.nodes) {
    for (const link of node.links ?? []) shapes.push(...drawLink(node, link, places));
  }
  for (const { id, tone = "" } of cards) {
    const { x, y } = places.get(id);
    shapes.push(
      draw("circle", { class: `place ${tone}`, cx: x, cy: y, r: 22 }),
      draw("text", { class: `place ${tone}`, x, y: y + 8 }, String(id)),
    );
  }
  byId("map").replaceChildren(...shapes, byId("dots") ?? draw("g", { id: "dots" }));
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
  return [draw("path", { class: `link${isLost ? " lost" : ""}`, d: `M${x1} ${y1}L${x2} ${y2}${head}` }, draw("title", {}, title))];
}

/** Whether a message from one node to another was lost within the last second. */
const isLossy = (from, to) =>
  seen.messages.slice(-400).some((message) =>
    message.state === "lost" && message.from === from && message.to === to && message.sent_us > seen.untilUs - 1e6);
