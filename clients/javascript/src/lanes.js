// Which node and channel a call uses. A long frame delays those behind it, so each kind of traffic has its own lane.
import { wait } from './abort.js';
import { Channel, PING_MS } from './channel.js';
import { NotDoneError, UnavailableError, transient } from './errors.js';

/** @import { Call } from './channel.js' */
/** @import { Credentials } from './credentials.js' */
/** @import { SynodError } from './errors.js' */
/** @typedef {{ channel: Channel, refusal: Promise<SynodError | undefined> }} Dial */

/** `leases` also has locks, renewals and releases, and `bulk` has the large requests. */
export const LANE = { calls: 0, leases: 1, watches: 2, bulk: 3 };

// A channel lasts at least so long. Otherwise, each of thousands of failing watches would dial again.
const CHANNEL_AGE_MS_MIN = 250;
// After the first answer, the census waits so long for the others, or as long again as that one took.
const CENSUS_PATIENCE_MS = 250;
// Once a cluster has won, the census waits so long for its leader and the first URL. Handshakes end in any order.
const PREFERENCE_MS = 50;

export class Lanes {
  /** Where the requests of each lane begin. */
  nodes = Object.values(LANE).map(() => 0);
  #urls;
  #credentials;
  #attemptTimeoutMs;
  /** The cluster that the client stays with. Empty: there is no pin, and no answer yet. */
  #cluster;
  /** The latest one for each node and lane. @type {(Dial | undefined)[][]} */
  #dials;
  /** @type {Promise<Dial[]> | undefined} */
  #census;

  /**
   * @param {URL[]} urls
   * @param {Credentials} credentials
   * @param {string} pin
   * @param {number} attemptTimeoutMs
   */
  constructor(urls, credentials, pin, attemptTimeoutMs) {
    this.#urls = urls;
    this.#credentials = credentials;
    this.#cluster = pin;
    this.#attemptTimeoutMs = attemptTimeoutMs;
    this.#dials = urls.map(() => []);
  }

  /**
   * Gives the call an open channel to a node of the client's cluster. It returns a promise if it has to wait for that.
   * @type {(call: Call) => Promise<SynodError | undefined> | undefined}
   */
  connect(call) {
    call.channel = this.#dials[call.node][call.lane]?.channel;
    if (call.channel?.isUsable && call.channel.cluster === this.#cluster) return undefined;

    const { sent, patienceMs, end } = call.times;
    const leftMs = Math.min(sent + patienceMs, end) - performance.now();
    const timeout = () => new UnavailableError('timeout', `${this.#urls[call.node].host}: timed out`);
    const opening = this.#open(call).then((refusal) => ({ refusal }));
    return wait(leftMs, call.request.signal, opening).then((result) => (result ? result.refusal : timeout()));
  }

  /** @type {(call: Call) => Promise<SynodError | undefined>} */
  async #open(call) {
    if (!this.#cluster && this.#urls.length > 1) {
      const dials = await (this.#census ??= this.#takeCensus(call).finally(() => (this.#census = undefined)));
      if (!this.#cluster) return split(dials) ?? dials[call.node].refusal;
      call.node = this.nodes[call.lane];
    }

    const dial = this.#dial(call.node, call);
    call.channel = dial.channel;
    const refusal = await dial.refusal;
    if (refusal) {
      // With the channel of another lane, a lock lasts at a node that admits no further connection.
      // But no renewal must get behind a large request.
      const other = this.#dials[call.node].find((other, lane) => lane !== LANE.bulk && other?.channel.isUsable);
      if (!other || call.lane === LANE.bulk) return refusal;
      call.channel = other.channel;
    }

    const { url, cluster } = call.channel;
    this.#cluster ||= cluster;
    if (cluster === this.#cluster) return undefined;
    const why = `the node belongs to cluster ${cluster}, but this client uses ${this.#cluster}`;
    return new NotDoneError('wrong_cluster', `${url.host}: ${why}`);
  }

  /** All callers share one dial. @type {(node: number, call: Call) => Dial} */
  #dial(node, { lane, times }) {
    const latest = this.#dials[node][lane];
    if (latest && !latest.channel.isSpent) return latest;

    const channel = new Channel(this.#urls[node], () => this.nodes[lane] === node);
    const used = this.#credentials.current;
    const timeoutMs = Math.max(times.patienceMs, this.#attemptTimeoutMs);
    const refusal = channel.open(used, this.#cluster, timeoutMs).then((error) => {
      if (error) this.#credentials.reload();
      return error && this.#credentials.current !== used ? transient(error) : error;
    });
    return (this.#dials[node][lane] = { channel, refusal });
  }

  /**
   * Binds a client without a pin to the cluster that its URLs lead to, whatever their order.
   *
   * A cluster wins if it has more than half of the URLs, so one silent or foreign node of three stops nobody.
   * Otherwise, two clusters are an error: the larger part may be an old cluster.
   * @type {(call: Call) => Promise<Dial[]>}
   */
  async #takeCensus(call) {
    const dials = this.#urls.map((_, node) => this.#dial(node, call));
    const channels = dials.map(({ channel }) => channel);
    const hasMajority = (/** @type {Channel} */ { cluster }) =>
      cluster !== '' && 2 * channels.filter((other) => other.cluster === cluster).length > channels.length;

    await untilOne(dials, ({ cluster }) => cluster !== '');
    const patienceMs = Math.max(CENSUS_PATIENCE_MS, performance.now() - channels[0].began);
    await wait(patienceMs, undefined, untilOne(dials, hasMajority));
    const leader = untilOne(dials, (channel) => channel.hasLeader && hasMajority(channel));
    await wait(PREFERENCE_MS, undefined, Promise.all([leader, dials[0].refusal]));

    const winners = channels.filter(split(dials) ? hasMajority : ({ cluster }) => cluster !== '');
    if (winners.length > 0) {
      // Calls are cheapest at the leader. Any node serves a watch from its own state, so those need not load the leader.
      this.#cluster = winners[0].cluster;
      this.nodes.fill(channels.indexOf(winners.find(({ hasLeader }) => hasLeader) ?? winners[0]));
      this.nodes[LANE.watches] = channels.indexOf(winners[0]);
    }
    for (const [node, channel] of channels.entries()) {
      if (!this.#cluster || node !== this.nodes[call.lane]) channel.close();
    }
    return dials;
  }

  /** Makes the lane's later requests begin at the next node. @type {(call: Call, error: SynodError) => void} */
  leave({ lane, node, channel }, { code }) {
    // These failures are no reason to move the lane's other calls.
    if (['busy', 'compacted', 'forbidden', 'stale_name'].includes(code)) return;

    // A healthy node answers the pings of the other channels.
    const now = performance.now();
    const heard = Math.max(...this.#dials[node].flatMap((dial) => dial?.channel.heard ?? []));
    const isFrozen = code === 'timeout' && now - heard >= Math.max(this.#attemptTimeoutMs, 1.5 * PING_MS);
    for (const [other, current] of this.nodes.entries()) {
      const theirs = this.#dials[node][other]?.channel;
      const moves = other === lane || !theirs?.isUsable || isFrozen;
      if (moves && current === node) this.nodes[other] = (node + 1) % this.#urls.length;
      if (isFrozen && theirs?.isUsable) theirs.close();
    }

    // Behind a proxy, only a new connection can reach another node.
    if (channel?.isUsable && now - channel.began >= CHANNEL_AGE_MS_MIN) channel.retire();
  }
}

/**
 * Waits until a channel passes the test, or all dials have ended.
 * @type {(dials: Dial[], test: (channel: Channel) => boolean) => Promise<unknown>}
 */
function untilOne(dials, test) {
  const check = () => dials.some(({ channel }) => test(channel)) || Promise.reject();
  return Promise.any(dials.map(({ refusal }) => refusal.then(check))).catch(() => {});
}

/** The error if the dials have reached several clusters. @type {(dials: Dial[]) => SynodError | undefined} */
function split(dials) {
  const channels = dials.map(({ channel }) => channel).filter(({ cluster }) => cluster);
  const { size } = new Set(channels.map(({ cluster }) => cluster));
  if (size < 2) return undefined;

  const parts = channels.map(({ cluster, url }) => `${cluster} at ${url.host}`).join(', ');
  const advice = 'list only the nodes of one, or put its id into SYNOD_CLUSTER_ID';
  return new NotDoneError('wrong_cluster', `the addresses lead to ${size} clusters (${parts}): ${advice}`);
}
