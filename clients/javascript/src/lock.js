// Waits for a lock in the cluster's queue.
import { hostname } from 'node:os';
import { checked } from './arguments.js';
import { encode, escape } from './data.js';
import { SynodError, UnavailableError } from './errors.js';
import { Lock, RENEW_AFTER, attemptMs, grant } from './lease.js';
import { Lines } from './line.js';
import { Withdrawals } from './withdrawals.js';

/** @import { LockOptions, Upkeep } from './lease.js' */
/** @import { Waiter } from './line.js' */

// The longest wait of one lock request. A paused node is noticed only after it.
const POLL_MS_MAX = 5000;
// A parked waiter repeats its request now and then, because it can reach the head of the queue if someone deletes the
// places of others. A node reads the whole queue for that, so only about this many do it in the time of one poll.
const RECHECKS_PER_POLL = 32;

export class Locks {
  #transport;
  #lines;
  #withdrawals;
  #upkeep;

  /** @param {Upkeep} upkeep */
  constructor(upkeep) {
    const { transport } = upkeep;
    this.#transport = transport;
    this.#lines = new Lines(transport);
    this.#withdrawals = new Withdrawals(transport);
    this.#upkeep = upkeep;
  }

  /** @type {(name: string, options: LockOptions) => Promise<Lock | undefined>} */
  tryLock(name, options) {
    return this.#claim(name, checked(options, 'ttlMs', 'holder', 'strict', 'signal'));
  }

  /** @type {(name: string, options: LockOptions) => Promise<Lock>} */
  async lock(name, options) {
    options = checked(options, 'ttlMs', 'holder', 'strict', 'signal');
    for (;;) {
      const waiter = this.#lines.enter(name);
      try {
        const lock = await this.#claim(name, options, waiter);
        if (lock) return lock;
      } catch (error) {
        options.signal?.throwIfAborted();
        if (!(error instanceof UnavailableError)) throw error; // otherwise, the lease has expired, and the place with it
      } finally {
        this.#lines.leave(name, waiter);
      }
    }
  }

  /**
   * Asks for a lock with one lease. Without a waiter, it asks once. With one, it gives up if its place was deleted.
   * @type {(name: string, options: LockOptions, waiter?: Waiter) => Promise<Lock | undefined>}
   */
  async #claim(name, { ttlMs = 10_000, holder = hostname(), strict, signal }, waiter) {
    const transport = this.#transport;
    const path = `/v1/locks/${escape(name)}`;
    const pollMs = Math.ceil(Math.min(RENEW_AFTER * ttlMs, POLL_MS_MAX));
    strict ??= true;
    let id, lock, joined;
    try {
      do {
        try {
          if (waiter?.joinTurn) await waiter.joinTurn.wait(signal);
          id ??= (await grant(transport, `lock/${name}/`, ttlMs, signal)).id;
          // Each request renews the lease, which keeps the place in the queue.
          const poll = waiter?.mayPoll ? pollMs : 0;
          const body = encode({ lease: id, holder, wait_ms: poll, keep_place: Boolean(waiter) });
          const times = { timeoutMs: poll + transport.timeoutMs, attemptTimeoutMs: poll + attemptMs(transport, ttlMs) };
          const { result, sent } = await transport.send({ path, body, signal, waits: poll > 0, ...times });
          if (result.held) return (lock = new Lock(this.#upkeep, { id, ttlMs, sent, strict }, name, result.token));
          joined ??= result.joined;
          if (result.joined > joined) break;
          waiter?.endJoin();
          if (waiter && !waiter.mayPoll) {
            this.#lines.park(waiter, id, ttlMs, sent);
            await waiter.pollTurn.wait(signal, pollMs * (1 + waiter.line.length / RECHECKS_PER_POLL));
            if (!waiter.mayPoll) waiter.beginJoin();
          }
        } catch (error) {
          signal?.throwIfAborted();
          if (error instanceof SynodError && error.code === 'no_lease') {
            id = undefined;
            throw new UnavailableError(error.code, 'the lease expired during the wait for the lock');
          }
          if (!(waiter && error instanceof UnavailableError)) throw error;
        }
      } while (waiter);
      return undefined;
    } finally {
      if (id && !lock) await this.#withdrawals.withdraw(id);
    }
  }
}
