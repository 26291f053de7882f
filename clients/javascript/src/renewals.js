// Renews leases and locks. Those with the same TTL share their requests, so a short one waits behind no longer one.
import { fromJson, toJson } from './data.js';
import { UnavailableError } from './errors.js';
import { LANE } from './lanes.js';

/** @import { Request, Transport } from './transport.js' */

/**
 * @typedef {object} Held A lease or lock that is alive.
 * @property {string} hold Its name in renewals and releases.
 * @property {number} ttlMs
 * @property {number} renewed A time before its current TTL began.
 * @property {boolean} [isUnderWay] A renewal is.
 * @property {(sent: number) => void} extend
 * @property {(why: string) => void} lose
 */

// Parts of the TTL. They leave time to try three nodes before a lease counts as lost, and time to stop after that.
export const RENEW_AFTER = 0.25;
export const LOST_AFTER = 0.7;
const ATTEMPT = 0.2;
const TICK = 0.05;
const HOLDS_PER_REQUEST = 500;

export const GONE = 'it has expired or was deleted';

export class Renewals {
  /** @type {Map<number, { all: Set<Held>, ticks: NodeJS.Timeout, ended: AbortController }>} */
  #byTtl = new Map();

  /** @param {Transport} transport */
  constructor(transport) {
    this.transport = transport;
  }

  /** @param {Held} held */
  add(held) {
    const { ttlMs } = held;
    const group = this.#byTtl.get(ttlMs) ?? {
      all: new Set(),
      ticks: setInterval(() => this.#tick(group.all, ttlMs, group.ended.signal), TICK * ttlMs),
      ended: new AbortController(),
    };
    group.all.add(held);
    this.#byTtl.set(ttlMs, group);
  }

  /** @param {Held} held */
  delete(held) {
    const group = this.#byTtl.get(held.ttlMs);
    if (!group?.all.delete(held) || group.all.size > 0) return;
    clearInterval(group.ticks);
    group.ended.abort(); // a renewal in an outage would keep the process alive
    this.#byTtl.delete(held.ttlMs);
  }

  /** @type {(all: Set<Held>, ttlMs: number, signal: AbortSignal) => void} */
  #tick(all, ttlMs, signal) {
    // Half a tick of tolerance keeps leases that were renewed together at the same tick.
    const latest = performance.now() - (RENEW_AFTER - TICK / 2) * ttlMs;
    const due = [...all].filter(({ isUnderWay, renewed }) => !isUnderWay && renewed <= latest);
    while (due.length > 0) this.#renew(due.splice(0, HOLDS_PER_REQUEST), ttlMs, signal);
  }

  /**
   * After an outage, they are due again at the next tick.
   * @type {(some: Held[], ttlMs: number, signal: AbortSignal) => Promise<void>}
   */
  async #renew(some, ttlMs, signal) {
    for (const held of some) held.isUnderWay = true;
    try {
      const { sent, lost } = await this.send(some.map(({ hold }) => hold), ttlMs, signal);
      for (const index of lost) some[index].lose(GONE);
      for (const held of some) held.extend(sent);
    } catch (error) {
      if (!(error instanceof UnavailableError)) some.forEach((held) => held.lose(String(error)));
    }
    for (const held of some) held.isUnderWay = false;
  }

  /**
   * Returns a time before the new TTLs began, and the indexes of the holds that have ended.
   * @type {(holds: string[], ttlMs: number, signal?: AbortSignal) => Promise<{ sent: number, lost: number[] }>}
   */
  async send(holds, ttlMs, signal) {
    const request = this.within(ttlMs, { method: 'POST', path: '/v1/renewals', body: toJson({ holds }), signal });
    const reply = await this.transport.send(request);
    return { sent: reply.call.times.sent, lost: fromJson(reply).lost };
  }

  /**
   * Makes a request leave time to try other nodes within the TTL.
   * @type {(ttlMs: number, request: Request) => Request}
   */
  within(ttlMs, request) {
    const attemptTimeoutMs = Math.min(this.transport.settings.attemptTimeoutMs, ATTEMPT * ttlMs);
    return { ...request, lane: LANE.leases, attemptTimeoutMs };
  }
}
