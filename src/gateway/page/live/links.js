// The ways to the pages of other nodes. A node knows where its peers listen, but not how the browser has reached it. Behind a
// forwarded port or a proxy, those addresses would lead nowhere, or to the browser's own machine.

/** @type {(address: ?string) => { host?: string, port?: string }} */
const splitAddress = (address) => /^(?<host>[\w.-]+|\[[\w:.]+\]):(?<port>\d+)$/.exec(address ?? "")?.groups ?? {};

/** @type {(host: string) => boolean} */
const isLoopback = (host) => /^(localhost|127\.[\d.]+|\[::1\])$/.test(host);

/** @type {(host: string) => boolean} Whether it stands for all addresses of a machine. */
const isWildcard = (host) => host === "0.0.0.0" || host === "[::]";

/** @type {() => boolean} Whether the browser's address is the one at which this page's node listens. */
function isReachedDirectly() {
  const { nodes, viewpoint } = seen.trace;
  const { host, port } = splitAddress(nodes.find(({ id }) => id === viewpoint)?.page);
  const usedPort = location.port || (location.protocol === "https:" ? "443" : "80");
  return port === usedPort && (isWildcard(host) || isLoopback(host) === isLoopback(location.hostname));
}

/**
 * The trace names a loopback or wildcard address only for a node on the same machine as this page's.
 * @param {object} node
 * @returns {?string} the URL of another node's page, if that node answers and the browser can reach it
 */
function pageOf(node) {
  const { host, port } = splitAddress(node.page);
  if (!host || !node.up || node.id === seen.trace.viewpoint || !isReachedDirectly()) return null;
  if (isLoopback(host) && !isLoopback(location.hostname)) return null;
  return `${location.protocol}//${isWildcard(host) ? location.hostname : host}:${port}/`;
}

/**
 * What the last trace says about the other nodes, for a reader whose own node has gone.
 * @returns {(string | HTMLElement)[]}
 */
function waysOn() {
  const { nodes, viewpoint } = seen.trace;
  const others = nodes.filter(({ id, status }) => id !== viewpoint && status?.role !== "removed");
  const named = (some) => capitalized(nodesText(some.map(({ id }) => id)));
  const silent = others.filter(({ up }) => !up);
  const answering = others.filter(({ up }) => up);
  const links = answering.filter(pageOf).flatMap((node) => [make("a", { href: pageOf(node) }, `Node ${node.id}`), " "]);

  const parts = silent.length > 0 ? [`${named(silent)} had stopped answering before. `] : [];
  if (links.length > 0) parts.push("Continue at another one: ", ...links);
  else if (answering.length > 0) parts.push(`${named(answering)} still answered. To continue there, forward a debug port, or use its proxy.`);
  return parts;
}
