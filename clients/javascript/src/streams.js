// What the watches of one client share: turns for opening a stream, and the news that a node is frozen.
import { SILENCE_MS_MIN } from './retry.js';
import { Semaphore } from './semaphore.js';

/** @import { IncomingMessage } from 'node:http' */

// So many streams are opened at once. Thousands of TLS handshakes would time out together, and begin again together.
const OPENINGS_MAX = 16;

export class Streams {
  #openings = new Semaphore(OPENINGS_MAX);
  /** When each node last sent a response or an event. @type {number[]} */
  #heard;
  /** @type {Set<IncomingMessage>[]} */
  #open;

  /** @param {number} nodes */
  constructor(nodes) {
    this.#heard = Array(nodes).fill(-Infinity);
    this.#open = Array.from({ length: nodes }, () => new Set());
  }

  /**
   * Waits for a turn to open a stream. Returns the function that ends the turn, which may be called twice.
   * @type {(signal?: AbortSignal) => Promise<() => void>}
   */
  async takeTurn(signal) {
    await this.#openings.acquire(signal);
    let hasTurn = true;
    return () => {
      if (hasTurn) this.#openings.release();
      hasTurn = false;
    };
  }

  /** @type {(node: number, stream: IncomingMessage) => void} */
  add(node, stream) {
    this.#open[node].add(stream);
  }

  /** @type {(node: number, stream: IncomingMessage) => void} */
  remove(node, stream) {
    this.#open[node].delete(stream);
  }

  /** @param {number} node */
  onHeard(node) {
    this.#heard[node] = performance.now();
  }

  /**
   * A call has left a node after waiting for `silenceMs`. Ends the node's streams if it is frozen.
   * @type {(node: number, silenceMs: number) => void}
   */
  onUnanswered(node, silenceMs) {
    // A node that has sent something during the second half of that wait is only slow.
    if (silenceMs < SILENCE_MS_MIN || performance.now() - this.#heard[node] < silenceMs / 2) return;
    for (const stream of this.#open[node]) stream.destroy(new Error('the node does not answer'));
  }
}
