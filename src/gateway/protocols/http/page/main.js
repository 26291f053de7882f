// Asks the node for traces, carries out commands, and shows what comes. The secret of a user exists only here.

const INTERVAL_MS = 1_000;
const TIMEOUT_MS = 4_000;
/** Events of each node in a trace. */
const EVENTS = { first: 1_000, min: 400, max: 4_000 };

/** `eventsPerMs`: how many events a node had lately. */
const link = { secret: null, eventsPerMs: null, lastMs: 0, failures: 0, isPaused: false, timer: null, isAsking: false };

function request(path, options = {}) {
  const headers = { ...options.headers, ...(link.secret && { Authorization: `Bearer ${link.secret}` }) };
  return fetch(path, { ...options, headers, cache: "no-store", credentials: "omit" });
}

/** Has a node carry out a command. Returns whether it did, and what to say about it. */
async function order(node, command) {
  try {
    const response = await request("/do", { method: "POST", headers: { "X-Synod": "page" }, body: `${node} ${command}` });
    if (!response.ok) return { isDone: false, text: (await response.text()).trim() };
    const { code, text, reply } = await response.json();
    return code ? { isDone: false, text: `${code}: ${text}` } : { isDone: true, text: answerOf(reply ?? {}) };
  } catch {
    return { isDone: false, text: "The node did not answer." };
  }
}

function answerOf(reply) {
  if (reply.faults) return reply.faults.join("; ") || "There are no faults.";
  if (reply.answer === "not_found") return "There is no such key.";
  if (reply.answer === "found") return `The value is ${reply.value ?? `base64:${reply.value_base64}`}`;
  return reply.slot ? `Written in slot ${reply.slot}.` : (reply.outcome ?? "Done.");
}

async function refresh() {
  if (link.isAsking) return;
  link.isAsking = true;
  clearTimeout(link.timer);
  const events = eventsNeeded();
  try {
    const response = await request(`/trace.json?events=${events}`, { signal: AbortSignal.timeout(TIMEOUT_MS) });
    if (response.status === 401 || response.status === 403) return askForSecret(await response.text());
    if (!response.ok) throw new Error((await response.text()).trim());
    const trace = await response.json();
    link.failures = 0;
    link.eventsPerMs = events / Math.max(1, (trace.now_us - trace.from_us) / 1_000);
    link.lastMs = performance.now();
    show(trace);
  } catch (error) {
    link.failures += 1;
    showGone(error);
  } finally {
    link.isAsking = false;
    schedule();
  }
}

function schedule() {
  clearTimeout(link.timer);
  if (!link.isPaused && !document.hidden && byId("door").hidden) link.timer = setTimeout(refresh, INTERVAL_MS);
}

/** Enough for the time since the last trace, which may be long ago. */
function eventsNeeded() {
  if (link.eventsPerMs === null) return EVENTS.first;
  const sinceMs = performance.now() - link.lastMs + (2 * SETTLED_US) / 1_000;
  return Math.round(Math.min(EVENTS.max, Math.max(EVENTS.min, link.eventsPerMs * sinceMs * 2)));
}

function show(trace) {
  byId("main").hidden = false;
  byId("gone").hidden = true;
  remember(trace, isReading());
  sample(trace);
  showCluster();
  arrangeDiagram();
  listRequests();
  followWanted();
  startReplay();
  showLog();
  showTour();
  const errors = trace.nodes.map((node) => node.clock_error_us).filter((error) => error !== null);
  const state = seen.isFull ? "The record is full while you read. " : "";
  const clocks = errors.length > 1 ? `, clocks within ${duration(Math.max(...errors))}` : "";
  say(byId("state-text"), `${state}Seen from node ${trace.viewpoint}${clocks}`);
  document.body.className = link.isPaused ? "paused" : "live";
  say(byId("cluster-name"), trace.cluster_name ?? "");
}

/** The node does not answer. Those of its peers may. */
function showGone(error) {
  document.body.className = "gone";
  say(byId("state-text"), "No answer");
  const others = (seen.trace?.nodes ?? []).filter((node) => node.id !== seen.trace.viewpoint && pageOf(node));
  if (link.failures > 1 && !byId("gone").hidden) return;
  const name = seen.trace ? `Node ${seen.trace.viewpoint}` : "This node";
  const links = others.map((node) => make("a", { href: pageOf(node) }, `Node ${node.id}`));
  const reason = error instanceof TypeError || error.name === "TimeoutError" ? "" : ` (${error.message})`;
  byId("gone").replaceChildren(
    `${name} does not answer${reason}. This page keeps asking. `,
    ...(links.length > 0 ? ["Go on at another one: ", ...links.flatMap((link) => [link, " "])] : []));
  byId("gone").hidden = false;
}

function askForSecret(reason) {
  byId("main").hidden = true;
  byId("gone").hidden = true;
  document.body.className = "locked";
  say(byId("state-text"), "Needs a user");
  byId("door-problem").textContent = link.secret ? reason.trim() : "";
  link.secret = null;
  byId("door").hidden = false;
  byId("secret").focus();
}

byId("door").addEventListener("submit", (event) => {
  event.preventDefault();
  link.secret = byId("secret").value.trim();
  byId("secret").value = "";
  byId("door").hidden = true;
  refresh();
});

byId("pause").addEventListener("click", (event) => {
  link.isPaused = !link.isPaused;
  event.target.setAttribute("aria-pressed", link.isPaused);
  event.target.textContent = link.isPaused ? "Go on" : "Pause";
  document.body.className = link.isPaused ? "paused" : "live";
  if (!link.isPaused) refresh();
  else schedule();
});

document.addEventListener("visibilitychange", () => (document.hidden ? schedule() : refresh()));

startDiagram();
showDetail(null);
startLog();
startTour();
refresh();
