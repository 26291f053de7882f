// Leases that renew themselves, and the locks that rest on them.
import { wait } from './abort.js';
import { encode, fromJson, textOf, toBytes, toJson } from './data.js';
import { LockLostError, LostError } from './errors.js';
import { LANE } from './lanes.js';
import { GONE, LOST_AFTER } from './renewals.js';
import { TIMER_MS_MAX } from './semaphore.js';

/** @import { Condition, Json } from './data.js' */
/** @import { Held, Renewals } from './renewals.js' */

/**
 * @typedef {object} LockOptions
 * @property {number | undefined} [ttlMs] At least 3 s, and 10 s by default.
 * @property {string | undefined} [holder] Tells people who has the lock. The default is the host name.
 * @property {number | undefined} [holders] How many may have the lock at once, each with a seat: 1 by default.
 * @property {boolean | undefined} [strict] If false, `withLock` and `release` throw no `LockLostError` for a lost lock.
 * @property {AbortSignal | undefined} [signal] Ends the wait. It has no effect on a lock that is held.
 */

/** @typedef {{ name: string, token: number }} Holder Who has a lock. `name` is the option `holder`. */
/** @typedef {{ id: string, hold: string, ttlMs: number, sent: number, strict?: boolean }} Granted */

export const FOREVER_MS = 1e12;
// A lock that is released sooner pays nothing for its guard.
const GUARD_DELAY_MS = 250;
const OVERDUE = 'it could not be renewed in time';

/** A lease that renews itself until it is released or lost. Until then, it keeps the process alive. */
export class Lease {
  #renewals;
  /** @type {Held} */
  #held;
  #isStrict;
  /** The first release of a strict lock, whose result stands. @type {Promise<void> | undefined} */
  #verdict;
  #ended = new AbortController();
  /** Gives the signal of a loss, whatever the renewal is doing. @type {NodeJS.Timeout | undefined} */
  #alarm;

  /**
   * Leases come from `Client.lease`.
   * @param {Renewals} renewals
   * @param {Granted} granted
   * @param {Condition} [fence]
   */
  constructor(renewals, { id, hold, ttlMs, sent, strict }, fence = { lease: id }) {
    /** @readonly */
    this.id = id;
    /** A condition for transactions. It holds only while the cluster still has this lease or lock. */
    this.fence = fence;
    /**
     * Aborts on release, and with a `LostError` if the lease is gone or 70% of the TTL passes without a renewal.
     * @type {AbortSignal}
     */
    this.signal = this.#ended.signal;
    this.#renewals = renewals;
    this.#isStrict = strict;

    const extend = (/** @type {number} */ renewed) => this.held && this.#extend(renewed);
    this.#held = { hold, ttlMs, renewed: sent, extend, lose: (why) => this.#lose(why) };
    this.#extend(sent);
    renewals.add(this.#held);
    if ('hold' in fence) setTimeout(() => this.#guard(), GUARD_DELAY_MS).unref();
  }

  /** Whether `signal` has not aborted. It reads the clock, so it is right even after the event loop was blocked. */
  get held() {
    if (this.#leftMs() <= 0) this.#lose(OVERDUE);
    return !this.signal.aborted;
  }

  /** Revokes the lease, which deletes its keys. If the cluster cannot be reached, the lease expires instead. */
  async release() {
    if (this.#isStrict) await (this.#verdict ??= this.#release(this.held));
    else await this.#release(true);
  }

  /** @param {boolean} wasHeld */
  async #release(wasHeld) {
    this.#end();
    const { transport } = this.#renewals;
    const subject = toBytes(this.#held.hold);
    const timeoutMs = Math.min(transport.settings.timeoutMs, this.#held.ttlMs);
    const once = this.#isStrict; // a second run would find the lock gone
    const reply = transport.send({ method: 'DELETE', path: '/v1/holds/', subject, lane: LANE.leases, once, timeoutMs });

    const answer = await reply.then(fromJson, () => undefined);
    if (!this.#isStrict || (wasHeld && answer?.held !== false)) return;
    throw new LockLostError('lock_lost', `the lock of the lease ${this.id} was lost, so someone else may have had it`);
  }

  /** Ends a lock as soon as someone breaks it. The next renewal would notice that too, so a failure loses no lock. */
  async #guard() {
    const { signal } = this;
    const path = `/v1/holds/?wait_ms=${FOREVER_MS}`;
    const subject = toBytes(this.#held.hold);
    const request = this.#renewals.within(this.#held.ttlMs, { method: 'GET', path, subject, waits: true, signal });
    while (!signal.aborted) {
      const answer = await this.#renewals.transport.send(request).then(fromJson).catch(() => undefined);
      if (answer?.held === false) this.#lose(GONE);
      await wait(GUARD_DELAY_MS, signal);
    }
  }

  #leftMs() {
    return this.#held.renewed + LOST_AFTER * this.#held.ttlMs - performance.now();
  }

  /** @param {number} renewed */
  #extend(renewed) {
    this.#held.renewed = renewed;
    clearTimeout(this.#alarm);
    this.#alarm = setTimeout(() => this.#lose(OVERDUE), Math.max(0, this.#leftMs()));
  }

  /** @param {string} why */
  #lose(why) {
    this.#end(new LostError('lost', `the lease ${this.id} is lost: ${why}`));
  }

  /** @param {LostError} [reason] */
  #end(reason) {
    clearTimeout(this.#alarm);
    this.#renewals.delete(this.#held);
    this.#ended.abort(reason);
  }
}

/** A lock that is held. */
export class Lock extends Lease {
  /**
   * Locks come from `Client.lock`.
   * @param {Renewals} renewals
   * @param {Granted} granted
   * @param {Json} answer
   */
  constructor(renewals, granted, answer) {
    super(renewals, granted, { hold: answer.hold });
    /**
     * The fencing token, which is larger than that of every earlier holder of the lock, or of the seat.
     * @type {number}
     */
    this.token = answer.token;
    /**
     * From 1 to `holders`. No other holder has this seat.
     * @type {number}
     */
    this.seat = answer.seat;
  }
}

/** @type {(renewals: Renewals, prefix: string, ttlMs: number, signal?: AbortSignal) => Promise<Granted>} */
export async function grant(renewals, prefix, ttlMs, signal) {
  if (!(ttlMs > 0 && ttlMs <= TIMER_MS_MAX)) {
    throw new RangeError(`ttlMs must be from 1 to ${TIMER_MS_MAX}, not ${ttlMs}`);
  }

  // A repeat makes a new lease, so `sent` is right for it. The unused one has no keys, and expires.
  const body = toJson(encode({ ttlMs, prefix }));
  const request = renewals.within(ttlMs, { method: 'POST', path: '/v1/leases', body, signal });
  const reply = await renewals.transport.call(request);
  const answer = fromJson(reply);
  return { id: textOf(answer, 'id'), hold: answer.hold, ttlMs, sent: reply.call.times.sent };
}
