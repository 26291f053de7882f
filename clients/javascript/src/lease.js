// Leases that renew themselves, and the locks that rest on them.
import { encode, textOf } from './data.js';
import { LockLostError, LostError } from './errors.js';
import { Renewals } from './renewals.js';
import { Semaphore } from './semaphore.js';
import { Sentry } from './sentry.js';

/** @typedef {import('./data.js').Condition} Condition */
/** @typedef {import('./transport.js').Transport} Transport */

/**
 * @typedef {object} LockOptions
 * @property {number | undefined} [ttlMs] At least 3 s, and 10 s by default.
 * @property {string | undefined} [holder] Tells people who has the lock. The default is the host name.
 * @property {boolean | undefined} [strict] If false, `withLock` and `release` throw no `LockLostError` for a lost lock.
 * @property {AbortSignal | undefined} [signal] Ends the wait. It has no effect on a lock that is held.
 */

/** @typedef {{ name: string, token: number }} Holder Who has a lock. `name` is the option `holder`. */
/** @typedef {{ id: string, ttlMs: number, sent: number, strict?: boolean }} Granted */

// Parts of the TTL. They leave time to try three nodes before the lease counts as lost, and time to stop after that.
export const RENEW_AFTER = 0.25;
const ATTEMPT = 0.2;
const LOST_AFTER = 0.7;
// A longer timer would fire at once.
const TTL_MS_MAX = 2 ** 31 - 1;
const GONE = 'it has expired or was deleted';

// So many releases run at once, beside the ordinary calls.
const RELEASES_MAX = 64;

/** What the leases and locks of one client share. */
export class Upkeep {
  #releases = new Semaphore(RELEASES_MAX);

  /** @param {Transport} transport */
  constructor(transport) {
    this.transport = transport;
    this.renewals = new Renewals(transport);
    this.sentry = new Sentry(transport);
  }

  /**
   * Waits for a turn for at most half of the timeout. After that, a further connection is better than a lock that
   * stays until it expires. The result is undefined after a failure.
   * @param {import('./transport.js').Request} request
   * @param {number} timeoutMs
   */
  async sendRelease(request, timeoutMs) {
    const began = performance.now();
    let hasTurn = true;
    const turn = this.#releases.acquire(undefined, timeoutMs / 2);
    if (turn) await turn.catch(() => (hasTurn = false));

    const reply = await this.transport.send({ ...request, timeoutMs }, began).catch(() => undefined);
    if (hasTurn) this.#releases.release();
    return reply;
  }
}

/** A lease that renews itself until it is released or lost. Until then, it keeps the process alive. */
export class Lease {
  #upkeep;
  #ttlMs;
  #isStrict;
  /** The first release of a strict lock, whose result stands. @type {Promise<void> | undefined} */
  #verdict;
  #renewed = 0;
  #ended = new AbortController();
  /** @type {NodeJS.Timeout[]} */
  #timers = [];

  /**
   * Leases come from `Client.lease`.
   * @param {Upkeep} upkeep
   * @param {Granted} granted
   * @param {Condition} [fence]
   */
  constructor(upkeep, { id, ttlMs, sent, strict }, fence = { lease: id }) {
    /** @readonly */
    this.id = id;
    /** A condition for transactions. It holds only while the cluster still has this lease or lock. */
    this.fence = fence;
    /**
     * Aborts on release, and with a `LostError` if the lease is gone or 70% of the TTL passes without a renewal.
     * @type {AbortSignal}
     */
    this.signal = this.#ended.signal;
    this.#upkeep = upkeep;
    this.#ttlMs = ttlMs;
    this.#isStrict = strict;
    this.#schedule(sent);
    if ('version' in fence) {
      const lose = () => this.#lose(GONE);
      const untilRenewalMs = () => this.#renewed + RENEW_AFTER * ttlMs - performance.now();
      upkeep.sentry.guard({ key: String(fence.key), token: fence.version, signal: this.signal, lose, untilRenewalMs });
    }
  }

  /** Whether `signal` has not aborted. It reads the clock, so it is right even after the event loop was blocked. */
  get held() {
    if (performance.now() >= this.#renewed + LOST_AFTER * this.#ttlMs) this.#lose('it could not be renewed in time');
    return !this.signal.aborted;
  }

  /** Revokes the lease, which deletes its keys. If the cluster cannot be reached, the lease expires instead. */
  async release() {
    const wasHeld = this.#isStrict && this.held;
    this.#timers.forEach(clearTimeout);
    this.#ended.abort();
    const timeoutMs = Math.min(this.#upkeep.transport.timeoutMs, this.#ttlMs);
    if (this.#isStrict) await (this.#verdict ??= this.#releaseStrictly(timeoutMs, wasHeld));
    else await this.#upkeep.sendRelease(revocation(this.id), timeoutMs);
  }

  /**
   * Also checks the fence, because someone may have deleted the lock just now.
   * @param {number} timeoutMs
   * @param {boolean} [wasHeld]
   */
  async #releaseStrictly(timeoutMs, wasHeld) {
    const actions = [encode({ op: 'revoke', lease: this.id })];
    const body = { if: [encode(this.fence)], then: actions, else: actions };
    // A second run would find the fence false.
    const reply = await this.#upkeep.sendRelease({ path: '/v1/txn', body, once: true }, timeoutMs);
    if (wasHeld && reply?.result.held !== false) return;
    throw new LockLostError('lock_lost', `the lock of the lease ${this.id} was lost, so someone else may have had it`);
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
    const { transport, renewals } = this.#upkeep;
    try {
      const { result, sent } = await renewals.renew(this, LOST_AFTER * this.#ttlMs, attemptMs(transport, this.#ttlMs));
      if (!result.held) this.#lose(GONE);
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
   * @param {Upkeep} upkeep
   * @param {Granted} granted
   * @param {string} name
   * @param {number} token
   */
  constructor(upkeep, granted, name, token) {
    super(upkeep, granted, { key: `lock/${name}`, version: token });
    /** The fencing token, which is larger than that of every earlier holder. */
    this.token = token;
  }
}

/** @type {(transport: Transport, ttlMs: number) => number} */
export function attemptMs(transport, ttlMs) {
  return Math.min(transport.attemptTimeoutMs, ATTEMPT * ttlMs);
}

/**
 * @param {Transport} transport
 * @param {string} prefix
 * @param {number} ttlMs
 * @param {AbortSignal} [signal]
 * @returns {Promise<Granted>}
 */
export async function grant(transport, prefix, ttlMs, signal) {
  if (!(ttlMs > 0 && ttlMs <= TTL_MS_MAX)) throw new RangeError(`ttlMs must be from 1 to ${TTL_MS_MAX}, not ${ttlMs}`);
  // A repeat makes a new lease, so `sent` is right for it. The unused one has no keys, and expires.
  const request = { path: '/v1/leases', body: encode({ ttlMs, prefix }), signal };
  const { result, sent } = await transport.call({ ...request, attemptTimeoutMs: attemptMs(transport, ttlMs) });
  return { id: textOf(result, 'id'), ttlMs, sent };
}

/** @type {(...leases: string[]) => import('./transport.js').Request} */
export function revocation(...leases) {
  return { path: '/v1/txn', body: { then: leases.map((lease) => encode({ op: 'revoke', lease })) } };
}
