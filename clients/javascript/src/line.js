// A client's waiters for a lock. All have a place in the cluster's queue, but only the first ones need a connection.
//
// Those *poll*: they wait for the lock at a node. The others are *parked*: a timer renews their leases.
//
// The queue stands still if a parked waiter is at its head. So a waiter must not join it ahead of `POLLS_MAX` earlier
// ones. It can pass only those that join at the same time: `DIRECT_MAX` that do so with their first poll, and fewer
// than `JOINS_MAX` others. A waiter whose place was deleted starts over, so that the line keeps the order of the queue.
import { onAbort } from './abort.js';
import { encode } from './data.js';
import { RENEW_AFTER, attemptMs } from './lease.js';
import { Semaphore } from './semaphore.js';

/** @import { Transport } from './transport.js' */

const DIRECT_MAX = 8;
const JOINS_MAX = 4;
const POLLS_MAX = DIRECT_MAX + JOINS_MAX;
// How often the leases of parked waiters are looked at. A lock's TTL is at least 3 s.
const RENEWAL_TICK_MS = 250;
const RENEWALS_PER_TXN = 500;

/** A turn that is requested at once, and can be awaited or given up later. */
class Turn {
  #semaphore;
  #stop = new AbortController();
  #wake = () => {};

  /** @param {Semaphore} semaphore */
  constructor(semaphore) {
    this.#semaphore = semaphore;
    const granted = semaphore.acquire(this.#stop.signal);
    this.isGranted = !granted;
    granted?.then(() => this.#onGranted(), () => {});
  }

  #onGranted() {
    if (this.#stop.signal.aborted) return this.#semaphore.release();
    this.isGranted = true;
    this.#wake();
  }

  /** Returns when the turn has come, or after the timeout. @type {(signal?: AbortSignal, ms?: number) => Promise<void>} */
  async wait(signal, ms) {
    if (this.isGranted) return;
    const woken = new Promise((resolve) => (this.#wake = () => resolve(undefined)));
    const timer = ms === undefined ? undefined : setTimeout(this.#wake, ms);
    const detach = onAbort(signal, this.#wake);
    await woken;
    clearTimeout(timer);
    detach();
    signal?.throwIfAborted();
  }

  end() {
    if (this.isGranted) this.#semaphore.release();
    else this.#stop.abort();
    this.isGranted = false;
  }
}

class Line {
  length = 0;
  joins = new Semaphore(JOINS_MAX);
  polls = new Semaphore(POLLS_MAX);
}

export class Waiter {
  /** Undefined if the waiter has joined the queue, or does so with its first poll. @type {Turn | undefined} */
  joinTurn;

  /** @param {Line} line */
  constructor(line) {
    this.line = line;
    if (line.length++ >= DIRECT_MAX) this.beginJoin();
    this.pollTurn = new Turn(line.polls);
  }

  get mayPoll() {
    return !this.joinTurn && this.pollTurn.isGranted;
  }

  beginJoin() {
    this.joinTurn = new Turn(this.line.joins);
  }

  endJoin() {
    this.joinTurn?.end();
    this.joinTurn = undefined;
  }
}

/** The line of each lock that has waiters, and the leases of the parked ones. */
export class Lines {
  #transport;
  /** @type {Map<string, Line>} */
  #byName = new Map();
  /** @type {Map<Waiter, { lease: string, ttlMs: number, renewed: number }>} */
  #parked = new Map();
  #hasRenewer = false;

  /** @param {Transport} transport */
  constructor(transport) {
    this.#transport = transport;
  }

  /** @param {string} name */
  enter(name) {
    const line = this.#byName.get(name) ?? new Line();
    this.#byName.set(name, line);
    return new Waiter(line);
  }

  /** @type {(name: string, waiter: Waiter) => void} */
  leave(name, waiter) {
    this.#parked.delete(waiter);
    waiter.endJoin();
    waiter.pollTurn.end();
    if (--waiter.line.length === 0) this.#byName.delete(name);
  }

  /** @type {(waiter: Waiter, lease: string, ttlMs: number, renewed: number) => void} */
  park(waiter, lease, ttlMs, renewed) {
    this.#parked.set(waiter, { lease, ttlMs, renewed });
    if (!this.#hasRenewer) this.#scheduleRenewal();
  }

  #scheduleRenewal() {
    this.#hasRenewer = this.#parked.size > 0;
    if (this.#hasRenewer) setTimeout(() => this.#renew().then(() => this.#scheduleRenewal()), RENEWAL_TICK_MS).unref();
  }

  /** It ignores failures. A waiter learns from its next request if its lease has expired. */
  async #renew() {
    const now = performance.now();
    const due = [...this.#parked.values()].filter(({ ttlMs, renewed }) => now >= renewed + RENEW_AFTER * ttlMs);
    while (due.length > 0) {
      const some = due.splice(0, RENEWALS_PER_TXN);
      for (const parked of some) parked.renewed = now;
      const body = { then: some.map(({ lease }) => encode({ op: 'keep_alive', lease })) };
      const attemptTimeoutMs = attemptMs(this.#transport, Math.min(...some.map(({ ttlMs }) => ttlMs)));
      await this.#transport.send({ path: '/v1/txn', body, attemptTimeoutMs }).catch(() => {});
    }
  }
}
