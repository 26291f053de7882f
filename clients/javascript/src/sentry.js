// Tells the holders of locks if someone has broken them. Renewals would notice that only later.
//
// One loop checks all of a client's locks with shared reads. A failure here loses no lock. A watch would be faster, but
// it would keep a connection that the renewals may need.
import { setTimeout as sleep } from 'node:timers/promises';
import { encode } from './data.js';

/** @import { Transport } from './transport.js' */

/**
 * @typedef {object} HeldLock
 * @property {string} key
 * @property {number} token
 * @property {AbortSignal} signal Aborts when the lock is released or lost.
 * @property {() => void} lose
 * @property {() => number} untilRenewalMs Negative while the renewal runs.
 */

// The time between two checks.
const CHECK_PAUSE_MS = 250;
const LOCKS_PER_TXN = 500;

export class Sentry {
  #transport;
  /** @type {HeldLock[]} */
  #locks = [];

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
    for (;;) {
      await sleep(CHECK_PAUSE_MS, undefined, { ref: false });
      this.#locks = this.#locks.filter(({ signal }) => !signal.aborted);
      if (this.#locks.length === 0) return;

      // A renewal that is near or running checks its lock too, and must find the connection free.
      const due = this.#locks.filter((lock) => lock.untilRenewalMs() > CHECK_PAUSE_MS);
      for (let start = 0; start < due.length; start += LOCKS_PER_TXN) {
        await this.#check(due.slice(start, start + LOCKS_PER_TXN)).catch(() => {});
      }
    }
  }

  /**
   * Ends the locks that are lost.
   * @type {(locks: HeldLock[]) => Promise<void>}
   */
  async #check(locks) {
    const fences = locks.map(({ key, token }) => encode({ key, version: token }));
    const { held } = (await this.#transport.send({ path: '/v1/txn', body: { if: fences } })).result;
    if (held) return;

    const gets = locks.map(({ key }) => encode({ op: 'get', key }));
    const { answers } = (await this.#transport.send({ path: '/v1/txn', body: { then: gets } })).result;
    for (const [index, { token, lose }] of locks.entries()) {
      const { answer, version } = answers[index];
      if (answer !== 'failed' && version !== token) lose();
    }
  }
}
