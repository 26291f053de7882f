// Limits the bytes of the large requests that are under way. Further ones wait in the order of their arrival.
//
// On a thin link, many at once would all run into the attempt timeout, and be sent again. So the limit follows what the
// link has carried in half of that time.
import { awaitTurn } from './semaphore.js';

// What a link of 4 Mbit/s carries in a second. The limit begins here, and never falls below.
export const THIN_LINK_BYTES = 1 << 19;
// Smaller requests need no place, since 64 of them fit into the lowest limit.
export const SMALL_BYTES_MAX = THIN_LINK_BYTES / 64;

/**
 * @typedef {object} Place
 * @property {number} size
 * @property {number} load The bytes under way when this request began, including its own.
 * @property {number} began
 */

export class Window {
  #targetMs;
  #limit = THIN_LINK_BYTES;
  #load = 0;
  /** @type {Set<{ size: number, admit: () => void }>} */
  #waiting = new Set();

  /** @param {number} attemptTimeoutMs */
  constructor(attemptTimeoutMs) {
    this.#targetMs = attemptTimeoutMs / 2;
  }

  /**
   * Waits for a place, which the caller must leave. After a rejection, it has taken none.
   * @type {(size: number, signal: AbortSignal | undefined, timeoutMs: number) => Promise<Place>}
   */
  async enter(size, signal, timeoutMs) {
    signal?.throwIfAborted();
    if (this.#waiting.size === 0 && this.#fits(size)) return this.#take(size);

    const place = { size, load: 0, began: 0 };
    const turn = awaitTurn(signal, timeoutMs, (wake) => {
      const admit = () => {
        Object.assign(place, this.#take(size));
        wake();
      };
      const waiter = { size, admit };
      this.#waiting.add(waiter);
      return () => this.#waiting.delete(waiter);
    });
    await turn.finally(() => this.#admit()); // a request that gives up may have held up smaller ones
    return place;
  }

  /** @type {(place: Place, hasSucceeded: boolean) => void} */
  leave({ size, load, began }, hasSucceeded) {
    this.#load -= size;
    const tookMs = Math.max(performance.now() - began, 0.001);
    const carried = (load * this.#targetMs) / tookMs;
    if (tookMs >= this.#targetMs) {
      this.#limit = Math.max(THIN_LINK_BYTES, Math.min(carried, this.#limit));
    } else if (hasSucceeded) {
      // A call can fail before the link has carried it.
      this.#limit = Math.max(this.#limit, Math.min(carried, this.#limit + size));
    }
    this.#admit();
  }

  #admit() {
    for (const waiter of this.#waiting) {
      if (!this.#fits(waiter.size)) break;
      waiter.admit();
    }
  }

  /** @param {number} size */
  #fits(size) {
    return this.#load === 0 || this.#load + size <= this.#limit;
  }

  /** @type {(size: number) => Place} */
  #take(size) {
    this.#load += size;
    return { size, load: this.#load, began: performance.now() };
  }
}
