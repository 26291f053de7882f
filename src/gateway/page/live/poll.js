// The cluster view: asks the node for a trace each second, and shows it.

const INTERVAL_MS = 1_000;
const TIMEOUT_MS = 4_000;
/** The statuses in a trace are from the moment of the request. After this time, they may be outdated. */
const LATE_MS = 500;
/** Events of each node in a trace. */
const EVENTS = { first: 1_000, min: 400, max: 4_000 };

/** `eventsPerMs`: how many events a node had lately. `lastMs`: when the last trace arrived. */
const poll = { eventsPerMs: null, lastMs: 0, failures: 0, isOpen: false, isPaused: false, timer: null, isAsking: false };

/** @type {() => number} The present on the node's clock, or a moment before it. */
const nowUs = () => seen.trace.now_us + 1_000 * (performance.now() - poll.lastMs);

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
  try {
    const trace = await currentTrace();
    poll.failures = 0;
    if (poll.isOpen) show(trace);
  } catch (error) {
    if (poll.isOpen && error instanceof Refusal) askForSecret(shorten(error.message, 200));
    else if (poll.isOpen) showGone(error);
  } finally {
    poll.isAsking = false;
    schedule();
  }
}

/**
 * Asks a second time if a small trace leaves a gap that a reload might fill, or if the trace has waited for a silent node.
 * This page's node does not wait for that one again.
 * @returns {Promise<object>}
 */
async function currentTrace() {
  const events = eventsNeeded();
  const askedMs = performance.now();
  const trace = await fetchTrace(events);

  const leavesGap = seen.trace !== null && trace.from_us > seen.untilUs && events < EVENTS.first;
  const hasWaited = performance.now() - askedMs > LATE_MS && trace.nodes.some((node) => !node.up);
  return leavesGap || hasWaited ? fetchTrace(leavesGap ? EVENTS.first : events) : trace;
}

/** @type {(events: number) => Promise<object>} */
async function fetchTrace(events) {
  const response = await request(`trace.json?events=${events}`, { signal: AbortSignal.timeout(TIMEOUT_MS) });
  if (response.status === 403) throw new Refusal((await response.text()).trim());
  if (!response.ok) throw new Error((await response.text()).trim());

  const trace = await response.json();
  poll.eventsPerMs = events / Math.max(1, (trace.now_us - trace.from_us) / 1_000);
  return trace;
}

function schedule() {
  clearTimeout(poll.timer);
  if (poll.isOpen && !poll.isPaused && !document.hidden) poll.timer = setTimeout(refresh, INTERVAL_MS);
}

/** Enough for the time since the last trace, which may be long ago. Before old records go, as many as after a reload. */
function eventsNeeded() {
  // After a timeout, a larger trace would only take longer.
  if (poll.eventsPerMs === null || poll.failures > 0) return EVENTS.first;
  const sinceMs = performance.now() - poll.lastMs + (2 * SETTLED_US) / 1_000;
  const least = mustTrim() ? EVENTS.first : EVENTS.min;
  return Math.round(Math.min(EVENTS.max, Math.max(least, poll.eventsPerMs * sinceMs * 2)));
}

function show(trace) {
  byId("main").hidden = false;
  byId("gone").hidden = true;
  nameRequests(trace);
  if (seen.trace && (trace.start !== seen.trace.start || trace.viewpoint !== seen.trace.viewpoint)) startAfresh();
  poll.lastMs = performance.now();
  remember(trace);
  rememberEntries(trace);
  linkAttempts();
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

/** Another process answers, with a clock of its own. All earlier times have lost their meaning. */
function startAfresh() {
  forget();
  samples.clear();
  begun.clear();
  wanted.request = null;
  replay.untilUs = -Infinity;
  showNewest();
}

function showMessages() {
  const { trace, messages, syncs, requests, notes, gaps, untilUs, heartbeatsFromUs, startUnixMs } = seen;
  showDiagram({
    nodes: trace.nodes.map((node) => node.id), leader: leaderOf(trace), words: trace.words, showsHeartbeats: byId("heartbeats").checked,
    messages, syncs, requests, notes, gaps, untilUs, heartbeatsFromUs, startUnixMs,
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
  const silent = (seen.trace?.nodes ?? []).filter(({ up }) => !up).map(({ id }) => id);
  sayHealth("Unknown", `this page cannot reach its node${silent.length > 0 ? `, which had no answer from ${nodesText(silent)}` : ""}`);
  if (poll.failures > 1 && !byId("gone").hidden) return;
  if (seen.trace) showStaleCluster();

  const name = seen.trace ? `Node ${seen.trace.viewpoint}` : "This node";
  const reason = error instanceof TypeError || error.name === "TimeoutError" ? "" : ` (${shorten(error.message, 200)})`;
  byId("gone").replaceChildren(`${name} does not answer${reason}. This page keeps asking. `, ...(seen.trace ? waysOn() : []));
  byId("gone").hidden = false;
}

function startPolling() {
  byId("main").hidden = true;
  byId("heartbeats").addEventListener("change", showMessages);
  byId("requests").addEventListener("change", (event) => showRecord(event.target.selectedOptions[0].request));
  byId("pause").addEventListener("click", (event) => {
    poll.isPaused = !poll.isPaused;
    say(event.target, poll.isPaused ? "Resume" : "Pause");
    if (seen.trace && poll.failures === 0) showViewpoint();
    if (poll.isPaused) schedule();
    else refresh();
  });
  document.addEventListener("visibilitychange", () => (document.hidden || poll.isPaused ? schedule() : refresh()));
}
