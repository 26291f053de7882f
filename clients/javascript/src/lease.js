// Leases that renew themselves, and the locks that rest on them.
import { hostname } from 'node:os';
import { encode, escape, textOf } from './data.js';
import { LostError, SynodError, UnavailableError } from './errors.js';

/** @typedef {import('./data.js').Condition} Condition */
/** @typedef {import('./transport.js').Transport} Transport */

/**
 * @typedef {object} LockOptions
 * @property {number} [ttlMs] At least 3 s, and 10 s by default.
 * @property {string} [holder] Tells people who has the lock. The default is the host name.
 * @property {AbortSignal} [signal] Ends the wait. It has no effect on a lock that is held.
 */

// Parts of the TTL. They leave time to try three nodes before the lease counts as lost, and time to stop after that.
const RENEW_AFTER = 0.25;
const ATTEMPT = 0.2;
const LOST_AFTER = 0.7;
// The longest wait of one lock request. A paused node is noticed only after it.
const POLL_MS_MAX = 5000;
// A longer timer would fire at once.
const TTL_MS_MAX = 2 ** 31 - 1;

/** A lease that renews itself until it is released or lost. Until then, it keeps the process alive. */
export class Lease {
  #transport;
  #ttlMs;
  #renewed = 0;
  #ended = new AbortController();
  /** @type {NodeJS.Timeout[]} */
  #timers = [];

  /**
   * Leases come from `Client.lease`.
   * @param {Transport} transport
   * @param {{ id: string, ttlMs: number, sent: number }} granted
   * @param {Condition} [fence]
   */
  constructor(transport, { id, ttlMs, sent }, fence = { lease: id }) {
    /** @readonly */
    this.id = id;
    /** A condition for transactions. It holds only while the cluster still has this lease or lock. */
    this.fence = fence;
    /**
     * Aborts on release, and with a `LostError` if the lease is gone or 70% of the TTL passes without a renewal.
     * @type {AbortSignal}
     */
    this.signal = this.#ended.signal;
    this.#transport = transport;
    this.#ttlMs = ttlMs;
    this.#schedule(sent);
  }

  /** Whether `signal` has not aborted. It reads the clock, so it is right even after the event loop was blocked. */
  get held() {
    if (performance.now() >= this.#renewed + LOST_AFTER * this.#ttlMs) this.#lose('it could not be renewed in time');
    return !this.signal.aborted;
  }

  /** Revokes the lease, which deletes its keys. If the cluster cannot be reached, the lease expires instead. */
  async release() {
    this.#timers.forEach(clearTimeout);
    this.#ended.abort();
    await revoke(this.#transport, this.id, this.#ttlMs);
  }

  /** @param {number} renewed */
  #schedule(renewed) {
    const after = (/** @type {number} */ part) => Math.max(0, renewed + part * this.#ttlMs - performance.now());
    this.#renewed = renewed;
    this.#timers.forEach(clearTimeout);
    this.#timers = [
      setTimeout(() => this.#renew(), after(RENEW_AFTER)),
      setTimeout(() => this.#lose('it could not be renewed in time'), after(LOST_AFTER)),
    ];
  }

  async #renew() {
    const body = { if: [encode(this.fence)], then: [encode({ op: 'keep_alive', lease: this.id })] };
    const times = { timeoutMs: LOST_AFTER * this.#ttlMs, attemptTimeoutMs: attemptMs(this.#transport, this.#ttlMs) };
    try {
      const { result, sent } = await this.#transport.send({ path: '/v1/txn', body, signal: this.signal, ...times });
      if (!result.held) this.#lose('it has expired or was deleted');
      if (this.held) this.#schedule(sent);
    } catch (error) {
      this.#lose(String(error));
    }
  }

  /** @param {string} why */
  #lose(why) {
    this.#timers.forEach(clearTimeout);
    this.#ended.abort(new LostError('lost', `the lease ${this.id} is lost: ${why}`));
  }
}

/** A lock that is held. */
export class Lock extends Lease {
  /**
   * Locks come from `Client.lock`.
   * @param {Transport} transport
   * @param {{ id: string, ttlMs: number, sent: number }} granted
   * @param {string} name
   * @param {number} token
   */
  constructor(transport, granted, name, token) {
    super(transport, granted, { key: `lock/${name}`, version: token });
    /** The fencing token, which is larger than that of every earlier holder. */
    this.token = token;
  }
}

/** @type {(transport: Transport, ttlMs: number) => number} */
function attemptMs(transport, ttlMs) {
  return Math.min(transport.attemptTimeoutMs, ATTEMPT * ttlMs);
}

/**
 * @param {Transport} transport
 * @param {string} prefix
 * @param {number} ttlMs
 * @param {AbortSignal} [signal]
 * @returns {Promise<{ id: string, ttlMs: number, sent: number }>}
 */
export async function grant(transport, prefix, ttlMs, signal) {
  if (!(ttlMs > 0 && ttlMs <= TTL_MS_MAX)) throw new RangeError(`ttlMs must be from 1 to ${TTL_MS_MAX}, not ${ttlMs}`);
  // A repeat makes a new lease, so `sent` is right for it. The unused one has no keys, and expires.
  const request = { path: '/v1/leases', body: encode({ ttlMs, prefix }), signal };
  const { result, sent } = await transport.send({ ...request, attemptTimeoutMs: attemptMs(transport, ttlMs) });
  return { id: textOf(result, 'id'), ttlMs, sent };
}

/** @type {(transport: Transport, lease: string, ttlMs: number) => Promise<void>} */
async function revoke(transport, lease, ttlMs) {
  const body = { then: [encode({ op: 'revoke', lease })] };
  await transport.send({ path: '/v1/txn', body, timeoutMs: Math.min(transport.timeoutMs, ttlMs) }).catch(() => {});
}

/** @type {(transport: Transport, name: string, options: LockOptions, waits: boolean) => Promise<Lock | undefined>} */
export async function acquire(transport, name, { ttlMs = 10_000, holder = hostname(), signal }, waits) {
  const path = `/v1/locks/${escape(name)}`;
  const poll = waits ? Math.ceil(Math.min(RENEW_AFTER * ttlMs, POLL_MS_MAX)) : 0;
  const times = { timeoutMs: poll + transport.timeoutMs, attemptTimeoutMs: poll + attemptMs(transport, ttlMs) };
  let id, lock;
  try {
    do {
      try {
        id ??= (await grant(transport, `lock/${name}/`, ttlMs, signal)).id;
        // Each request renews the lease, which keeps the place in the queue.
        const body = encode({ lease: id, holder, wait_ms: poll });
        const { result, sent } = await transport.send({ path, body, signal, ...times });
        if (result.held) lock = new Lock(transport, { id, ttlMs, sent }, name, result.token);
      } catch (error) {
        signal?.throwIfAborted();
        if (error instanceof SynodError && error.code === 'no_lease') {
          id = undefined;
          if (!waits) throw new UnavailableError(error.code, 'the lease expired during the wait for the lock');
        } else if (!(waits && error instanceof UnavailableError)) throw error;
      }
    } while (waits && !lock);
    return lock;
  } finally {
    if (id && !lock) await revoke(transport, id, ttlMs);
  }
}
