// Limits the connections of renewals. Those that find all turns taken wait, and then share transactions.
//
// Each attempt timeout has its own queue, so that a short lease never waits while longer ones wait for a silent node.
import { encode } from './data.js';
import { UnavailableError } from './errors.js';

/** @import { Reply } from './attempt.js' */
/** @import { Condition } from './data.js' */
/** @import { Request, Transport } from './transport.js' */
/** @typedef {{ id: string, fence: Condition, signal: AbortSignal }} Renewed A lease. */
/** @typedef {{ lease: Renewed, resolve: (reply?: Reply) => void }} Waiter */
/** @typedef {{ running: number, waiting: Waiter[] }} Queue */

const TURNS = 16;
// If one of them has lost its lease, each repeats the request on a connection of its own.
const RENEWALS_PER_TXN = 100;

export class Renewals {
  #transport;
  /** @type {Map<number, Queue>} */
  #queues = new Map();

  /** @param {Transport} transport */
  constructor(transport) {
    this.#transport = transport;
  }

  /**
   * Renews a lease with a shared request, or else with its own.
   * @type {(lease: Renewed, timeoutMs: number, attemptTimeoutMs: number) => Promise<Reply>}
   */
  async renew(lease, timeoutMs, attemptTimeoutMs) {
    const own = { ...requestOf([lease], attemptTimeoutMs), timeoutMs, signal: lease.signal };
    const queue = this.#queues.get(attemptTimeoutMs) ?? { running: 0, waiting: [] };
    this.#queues.set(attemptTimeoutMs, queue);

    if (queue.running === TURNS) {
      const shared = await new Promise((resolve) => queue.waiting.push({ lease, resolve }));
      return shared ?? this.#transport.send(own);
    }

    queue.running++;
    return this.#transport.send(own).finally(() => void this.#renewWaiting(queue, attemptTimeoutMs));
  }

  /**
   * Uses a turn for the waiting renewals, and then ends it.
   * @type {(queue: Queue, attemptTimeoutMs: number) => Promise<void>}
   */
  async #renewWaiting(queue, attemptTimeoutMs) {
    while (queue.waiting.length > 0) {
      const some = queue.waiting.splice(0, RENEWALS_PER_TXN);
      const leases = some.map(({ lease }) => lease);
      const reply = await this.#renewTogether(leases, attemptTimeoutMs);
      for (const { resolve } of some) resolve(reply);
    }

    queue.running--;
    if (queue.running === 0) this.#queues.delete(attemptTimeoutMs);
  }

  /**
   * Keeps trying through an outage. It returns a reply only if it has renewed all leases that have not ended.
   * @type {(leases: Renewed[], attemptTimeoutMs: number) => Promise<Reply | undefined>}
   */
  async #renewTogether(leases, attemptTimeoutMs) {
    for (;;) {
      leases = leases.filter(({ signal }) => !signal.aborted);
      if (leases.length === 0) return undefined;

      try {
        const reply = await this.#transport.send(requestOf(leases, attemptTimeoutMs));
        return reply.result.held ? reply : undefined;
      } catch (error) {
        if (!(error instanceof UnavailableError)) return undefined;
      }
    }
  }
}

/** @type {(leases: Renewed[], attemptTimeoutMs: number) => Request} */
function requestOf(leases, attemptTimeoutMs) {
  const fences = leases.map(({ fence }) => encode(fence));
  const actions = leases.map(({ id }) => encode({ op: 'keep_alive', lease: id }));
  return { path: '/v1/txn', body: { if: fences, then: actions }, attemptTimeoutMs };
}
