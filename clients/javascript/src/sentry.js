// Tells the holders of locks at once if someone has broken them. Renewals would notice that only later.
//
// One loop checks all of a client's locks with shared reads, and gives the oldest ones a watch. A lock with a watch is
// checked less often, but still is, because a watch at a paused node reports nothing. A failure here loses no lock.
import { setTimeout as sleep } from 'node:timers/promises';
import { encode, escape } from './data.js';
import { events } from './watch.js';

/** @import { Transport } from './transport.js' */

/**
 * @typedef {object} HeldLock
 * @property {string} key
 * @property {number} token
 * @property {AbortSignal} signal Aborts when the lock is released or lost.
 * @property {() => void} lose
 */

// The time between two checks of the locks that have no watch.
const CHECK_PAUSE_MS = 250;
// One in so many checks includes all locks, and starts watches. A watch uses up a connection, so few brief locks should
// get one.
const FULL_CHECK_EVERY = 4;
// Each watch takes a connection.
const WATCHES_MAX = 8;
const LOCKS_PER_TXN = 500;

export class Sentry {
  #transport;
  /** The oldest first. @type {HeldLock[]} */
  #locks = [];
  /** @type {Set<HeldLock>} */
  #watched = new Set();

  /** @param {Transport} transport */
  constructor(transport) {
    this.#transport = transport;
  }

  /**
   * Looks after a lock until it is released or lost.
   * @param {HeldLock} lock
   */
  guard(lock) {
    if (this.#locks.push(lock) === 1) this.#patrol();
  }

  async #patrol() {
    for (let number = 1; ; number++) {
      await sleep(CHECK_PAUSE_MS, undefined, { ref: false });
      this.#locks = this.#locks.filter(({ signal }) => !signal.aborted);
      if (this.#locks.length === 0) return;

      const isFull = number % FULL_CHECK_EVERY === 0;
      const due = this.#locks.filter((lock) => isFull || !this.#watched.has(lock));
      for (let start = 0; start < due.length; start += LOCKS_PER_TXN) {
        const locks = due.slice(start, start + LOCKS_PER_TXN);
        const revision = await this.#check(locks).catch(() => undefined);
        if (isFull && revision !== undefined) this.#startWatches(locks, revision);
      }
    }
  }

  /**
   * Ends the locks that are lost. If none is, it returns a revision at which all were held.
   * @type {(locks: HeldLock[]) => Promise<number | undefined>}
   */
  async #check(locks) {
    const fences = locks.map(({ key, token }) => encode({ key, version: token }));
    const { held, revision } = (await this.#transport.send({ path: '/v1/txn', body: { if: fences } })).result;
    if (held) return revision;

    const gets = locks.map(({ key }) => encode({ op: 'get', key }));
    const { answers } = (await this.#transport.send({ path: '/v1/txn', body: { then: gets } })).result;
    for (const [index, { token, lose }] of locks.entries()) {
      const { answer, version } = answers[index];
      if (answer !== 'failed' && version !== token) lose();
    }
    return undefined;
  }

  /** @type {(locks: HeldLock[], revision: number) => void} */
  #startWatches(locks, revision) {
    for (const lock of locks) {
      if (this.#watched.size === WATCHES_MAX) return;
      if (!lock.signal.aborted && !this.#watched.has(lock)) this.#watch(lock, revision);
    }
  }

  /**
   * Follows one stream. Any change of the key breaks the fence.
   * @type {(lock: HeldLock, after: number) => Promise<void>}
   */
  async #watch(lock, after) {
    this.#watched.add(lock);
    try {
      const path = `/v1/watch?key=${escape(lock.key)}`;
      for await (const [name] of events(this.#transport, path, { after }, lock.signal, true)) {
        if (name === 'change') return lock.lose();
      }
    } catch {
      // The checks go on.
    } finally {
      this.#watched.delete(lock);
    }
  }
}
