// The cluster that a client stays with: the pinned one, or else the first that answers.

export class Binding {
  /** Requests name it, so that the nodes of other clusters refuse them. Empty: there is no pin, and no answer yet. */
  cluster;

  /** @param {string} [pin] */
  constructor(pin) {
    pin ??= pinOfEnvironment();
    if (pin && !/^[0-9a-f]{16}$/i.test(pin)) {
      throw new TypeError(`clusterId or SYNOD_CLUSTER_ID is '${pin}', not the 16 hex digits of \`synod status\``);
    }
    this.cluster = pin.toLowerCase();
  }

  /**
   * Takes the cluster that a response names. Returns why the response must not be used, if that is so.
   * @type {(status: number, cluster?: string) => string | undefined}
   */
  check(status, cluster) {
    // A node that cannot serve this client says nothing about where its data is.
    if (!cluster || status === 401 || status === 421 || status === 503) return undefined;
    this.cluster ||= cluster;
    if (cluster === this.cluster) return undefined;
    return `the node belongs to cluster ${cluster}, but this client uses ${this.cluster}`;
  }
}

/** A command such as `synod lock` passes on the cluster that it has found, but `SYNOD_URLS` may name another. */
function pinOfEnvironment() {
  const { SYNOD_CLUSTER_ID: pin = '', SYNOD_CLUSTER_FOUND: found = '' } = process.env;
  return found.startsWith(`${pin}@`) ? '' : pin;
}
