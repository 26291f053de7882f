// The cluster view: asks the node for a trace each second, and shows it.

const INTERVAL_MS = 1_000;
const TIMEOUT_MS = 4_000;
/** Events of each node in a trace. */
const EVENTS = { first: 1_000, min: 400, max: 4_000 };

/** `eventsPerMs`: how many events a node had lately. */
const poll = { eventsPerMs: null, lastMs: 0, failures: 0, isOpen: false, isPaused: false, timer: null, isAsking: false };

const clusterTab = {
  element: byId("main"),
  open() {
    poll.isOpen = true;
    byId("pause").hidden = false;
    showState(session.clusterName, "Asking this node…", "paused");
    refresh();
  },
  close() {
    poll.isOpen = false;
    byId("pause").hidden = true;
    byId("health").hidden = true;
    clearTimeout(poll.timer);
  },
};

async function refresh() {
  if (poll.isAsking || !poll.isOpen) return;
  poll.isAsking = true;
  clearTimeout(poll.timer);
  const events = eventsNeeded();
  try {
    const response = await request(`trace.json?events=${events}`, { signal: AbortSignal.timeout(TIMEOUT_MS) });
    if (response.status === 403) throw new Refusal((await response.text()).trim());
    if (!response.ok) throw new Error((await response.text()).trim());
    const trace = await response.json();
    poll.failures = 0;
    poll.eventsPerMs = events / Math.max(1, (trace.now_us - trace.from_us) / 1_000);
    poll.lastMs = performance.now();
    if (poll.isOpen) show(trace);
  } catch (error) {
    if (poll.isOpen && error instanceof Refusal) askForSecret(shorten(error.message, 200));
    else if (poll.isOpen) showGone(error);
  } finally {
    poll.isAsking = false;
    schedule();
  }
}

function schedule() {
  clearTimeout(poll.timer);
  if (poll.isOpen && !poll.isPaused && !document.hidden) poll.timer = setTimeout(refresh, INTERVAL_MS);
}

/** Enough for the time since the last trace, which may be long ago. */
function eventsNeeded() {
  if (poll.eventsPerMs === null) return EVENTS.first;
  const sinceMs = performance.now() - poll.lastMs + (2 * SETTLED_US) / 1_000;
  return Math.round(Math.min(EVENTS.max, Math.max(EVENTS.min, poll.eventsPerMs * sinceMs * 2)));
}

function show(trace) {
  byId("main").hidden = false;
  byId("gone").hidden = true;
  // A Redis command has the operation `program`, which would tell the reader nothing.
  for (const record of trace.requests) record.op = record.command ?? record.op;
  remember(trace, isReading());
  rememberEntries(trace);
  sample(trace);
  showCluster();
  showLog();
  showMessages();
  listRequests();
  startReplay();
  showTour();
  setClusterName(trace.cluster_name);
  showViewpoint();
}

function showMessages() {
  const { trace, messages, syncs, requests, notes, gaps, untilUs, startUnixMs } = seen;
  showDiagram({
    nodes: trace.nodes.map((node) => node.id), leader: leaderOf(trace), words: trace.words, showsHeartbeats: byId("heartbeats").checked,
    messages, syncs, requests, notes, gaps, untilUs, startUnixMs,
  });
}

function showViewpoint() {
  const errors = seen.trace.nodes.map((node) => node.clock_error_us).filter((error) => error !== null);
  const full = seen.isFull ? "The record is full while you read. " : "";
  const clocks = errors.length > 1 ? `, clocks within ${duration(Math.max(...errors))}` : "";
  showState(session.clusterName, `${full}Seen from node ${seen.trace.viewpoint}${clocks}`, poll.isPaused ? "paused" : "live");
  if (poll.isPaused) sayHealth("Unknown", "this page is paused");
}

/** The node does not answer. Its peers may. */
function showGone(error) {
  poll.failures += 1;
  showState(session.clusterName, "No answer", "gone");
  sayHealth("Unknown", "this page cannot reach its node");
  if (poll.failures > 1 && !byId("gone").hidden) return;
  const others = (seen.trace?.nodes ?? []).filter((node) => node.id !== seen.trace.viewpoint && pageOf(node));
  const name = seen.trace ? `Node ${seen.trace.viewpoint}` : "This node";
  const links = others.map((node) => make("a", { href: pageOf(node) }, `Node ${node.id}`));
  const reason = error instanceof TypeError || error.name === "TimeoutError" ? "" : ` (${shorten(error.message, 200)})`;
  byId("gone").replaceChildren(
    `${name} does not answer${reason}. This page keeps asking. `,
    ...(links.length > 0 ? ["Continue at another one: ", ...links.flatMap((link) => [link, " "])] : []));
  byId("gone").hidden = false;
}

/** The requests in the list, the newest first. */
let listedRequests = [];

function listRequests() {
  const list = byId("requests");
  if (list === document.activeElement) return;
  listedRequests = seen.requests.slice(-25).reverse();
  const name = (request) => `${shorten(requestName(request), 30)}, ${duration(request.took_us)}`;
  const options = listedRequests.map((request, at) => make("option", { value: at }, name(request)));
  list.replaceChildren(make("option", { value: "" }, "a request…"), ...options);
}

function startPolling() {
  byId("main").hidden = true;
  byId("heartbeats").addEventListener("change", showMessages);
  byId("requests").addEventListener("change", (event) => event.target.value && showRecord(listedRequests[event.target.value]));
  byId("pause").addEventListener("click", (event) => {
    poll.isPaused = !poll.isPaused;
    say(event.target, poll.isPaused ? "Resume" : "Pause");
    if (seen.trace) showViewpoint();
    if (poll.isPaused) schedule();
    else refresh();
  });
  document.addEventListener("visibilitychange", () => (document.hidden || poll.isPaused ? schedule() : refresh()));
}
