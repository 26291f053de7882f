// One line in the bar that says whether the cluster is healthy, as far as this node can see.

const PROBLEMS_SHOWN = 2;
/** By default, the delays between nodes cover 1.6 s. So a single stall no longer shows after this time. */
const SICK_AFTER_MS = 3000;

/** @type {Map<number, number>} When each node was last seen without the blame for a slow link. */
const promptAt = new Map();

/**
 * What can be wrong with a member that answers, the most serious first. A node is named only for its first problem.
 * @type {[string, (status: object) => boolean][]}
 */
const NODE_PROBLEMS = [
  ["diverged data on", (status) => Number.isInteger(status.diverged)],
  ["damaged files on", (status) => status.damage?.length > 0],
  ["a stalled disk on", (status) => status.disk_stalled],
  ["a full disk on", (status) => status.free_bytes < status.disk_reserve_bytes],
  ["no votes from", (status) => status.acceptor_up === false || (!status.voter && status.role !== "learner")],
  ["no quorum at", (status) => !status.has_quorum],
  ["a lagging log on", (status) => status.lagging],
  ["a certificate problem on", (status) => Boolean(status.certificate_problem)],
  ["a problem with the users file on", (status) => Boolean(status.users_problem)],
  ["an injected fault on", (status) => status.faults?.length > 0],
];

/** @type {(ids: number[]) => string} */
const nodesText = (ids) => `${ids.length === 1 ? "node" : "nodes"} ${new Intl.ListFormat("en-GB").format(ids.map(String))}`;

/**
 * Blames the node at the most slow links until all are explained, as `synod status` does.
 * @param {object[]} statuses of the nodes that answer
 * @returns {number[]}
 */
function blameSlowLinks(statuses) {
  const isSlow = (peer) => peer.slow && statuses.some(({ id }) => id === peer.id);
  let links = statuses.flatMap((status) => (status.peer_delays ?? []).filter(isSlow).map((peer) => [status.id, peer.id]));
  const linksAt = ({ id }) => links.filter((ends) => ends.includes(id)).length;
  const follows = ({ id, leader }) => Number(id !== leader);
  const critics = ({ id }) => links.filter(([, slow]) => slow === id).length;
  const bySuspicion = (a, b) => linksAt(a) - linksAt(b) || follows(a) - follows(b) || critics(a) - critics(b);
  const blamed = [];
  while (links.length > 0) {
    const { id } = [...statuses].sort(bySuspicion).at(-1);
    blamed.push(id);
    links = links.filter((ends) => !ends.includes(id));
  }
  return blamed;
}

/**
 * @param {object} trace
 * @returns {number[]} the nodes that were slow in every recent trace
 */
function sickNodes(trace) {
  const blamed = blameSlowLinks(trace.nodes.filter((node) => node.up).map((node) => node.status));
  const now = performance.now();
  for (const { id } of trace.nodes) if (!blamed.includes(id)) promptAt.set(id, now);
  return blamed.filter((id) => now - (promptAt.get(id) ?? -Infinity) >= SICK_AFTER_MS);
}

/**
 * @param {object[]} members the nodes of a trace
 * @param {number[]} sick
 * @returns {string[]} such as "no answer from nodes 2 and 3"
 */
function problemsOf(members, sick) {
  const answering = members.filter((node) => node.up);
  const hasBrokenLink = (node) => node.links?.some((link) => !link.up && answering.some(({ id }) => id === link.to));
  const tests = [
    ["no answer from", (node) => !node.up],
    ...NODE_PROBLEMS.map(([words, applies]) => [words, (node) => applies(node.status)]),
    ["a broken link at", hasBrokenLink],
    ["slow answers from", (node) => sick.includes(node.id)],
  ];
  const firstProblem = (node) => tests.find(([, applies]) => applies(node));
  return tests.flatMap((test) => {
    const ids = members.filter((node) => firstProblem(node) === test).map((node) => node.id);
    return ids.length === 0 ? [] : [`${test[0]} ${nodesText(ids)}`];
  });
}

/**
 * @param {object} trace
 * @param {number | null} leader
 * @param {boolean} isQuotaHigh
 * @param {number[]} sick
 */
function showHealth(trace, leader, isQuotaHigh, sick) {
  const members = trace.nodes.filter((node) => node.status?.role !== "removed");
  if (!members.some((node) => node.id === trace.viewpoint)) return sayHealth("Unknown", `node ${trace.viewpoint} is no longer a member`);
  const problems = [...problemsOf(members, sick), ...(isQuotaHigh ? ["the memory quota is full or nearly so"] : [])];
  const more = problems.length > PROBLEMS_SHOWN ? [counted(problems.length - PROBLEMS_SHOWN, "more problem")] : [];
  const text = [...problems.slice(0, PROBLEMS_SHOWN), ...more].join("; ");
  const leading = members.length === 1 ? `node ${leader} leads alone` : `node ${leader} leads, and all ${members.length} nodes are up`;
  const isQuotaHidden = members.every((node) => node.status?.quota_used_bytes === undefined);
  if (!members.some((node) => node.up && node.status.has_quorum)) sayHealth("Unavailable", text);
  else if (problems.length > 0) sayHealth("Needs attention", text);
  else if (leader === null) sayHealth("Needs attention", "no node leads");
  else sayHealth("Healthy", isQuotaHidden ? `${leading}; you may not see whether the quota is full` : leading);
}

/**
 * @param {"Healthy" | "Needs attention" | "Unavailable" | "Unknown"} verdict
 * @param {string} reason
 */
function sayHealth(verdict, reason) {
  const line = byId("health");
  line.hidden = false;
  line.dataset.verdict = verdict;
  say(line.firstChild, `${verdict}:`);
  say(line.lastChild, ` ${reason}.`);
}
