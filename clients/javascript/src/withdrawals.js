// Revokes the leases of callers that have given up on a lock. Until then, their places block its queue.
//
// The revocations do not wait behind the client's ordinary calls. They share transactions, and so need few connections.
import { revocation } from './lease.js';

/** @import { Transport } from './transport.js' */

const SENDERS_MAX = 8;
const LEASES_PER_TXN = 500;
// How long a caller that has given up is kept waiting.
const WAIT_MS_MAX = 1000;
// The time of an attempt at a node nearby. Two are enough to pass a silent node, and more would keep the process alive.
const ATTEMPT_MS_MIN = 500;
// A revocation may need a new connection with TLS first.
const ROUND_TRIPS = 3;

export class Withdrawals {
  #transport;
  /** @type {{ lease: string, resolve: (value?: unknown) => void }[]} */
  #unsent = [];
  #senders = 0;

  /** @param {Transport} transport */
  constructor(transport) {
    this.#transport = transport;
  }

  /** Returns when the lease is revoked, or after a second. @param {string} lease */
  async withdraw(lease) {
    let timer;
    await new Promise((resolve) => {
      timer = setTimeout(resolve, WAIT_MS_MAX);
      this.#unsent.push({ lease, resolve });
      if (this.#senders < SENDERS_MAX) this.#sendAll();
    });
    clearTimeout(timer);
  }

  async #sendAll() {
    this.#senders++;
    await undefined; // one signal may have ended many waits
    while (this.#unsent.length > 0) {
      const some = this.#unsent.splice(0, LEASES_PER_TXN);
      const travelMs = Math.min(ROUND_TRIPS * this.#transport.latencyMs, this.#transport.attemptTimeoutMs);
      const attemptTimeoutMs = ATTEMPT_MS_MIN + travelMs;
      const times = { timeoutMs: 2 * attemptTimeoutMs, attemptTimeoutMs };
      const request = { ...revocation(...some.map(({ lease }) => lease)), ...times };
      await this.#transport.send(request).catch(() => {}); // the leases expire anyway
      for (const { resolve } of some) resolve();
    }
    this.#senders--;
  }
}
