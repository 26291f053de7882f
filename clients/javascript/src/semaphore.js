import { onAbort } from './abort.js';

/** Admits a fixed number of callers at once, and further ones in the order of their arrival. */
export class Semaphore {
  #free;
  /** @type {Set<() => void>} */
  #waiting = new Set();
  // A new iterator would have to pass over all deleted entries. This one never reaches the end, so it stays valid.
  #oldest = this.#waiting.values();

  /** @param {number} places */
  constructor(places) {
    this.#free = places;
  }

  /**
   * Takes a place. If the signal aborts first, it rejects, and has taken none.
   * @param {AbortSignal} [signal]
   * @returns {Promise<void>}
   */
  async acquire(signal) {
    signal?.throwIfAborted();
    if (this.#free > 0) {
      this.#free--;
      return;
    }
    return new Promise((resolve, reject) => {
      const admit = () => {
        detach();
        resolve();
      };
      const detach = onAbort(signal, () => {
        this.#waiting.delete(admit);
        reject(signal?.reason);
      });
      this.#waiting.add(admit);
    });
  }

  release() {
    if (this.#waiting.size === 0) {
      this.#free++;
      return;
    }
    const admit = /** @type {() => void} */ (this.#oldest.next().value);
    this.#waiting.delete(admit);
    admit();
  }
}
