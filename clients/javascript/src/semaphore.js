import { onAbort } from './abort.js';
import { UnavailableError } from './errors.js';

// A longer timer would fire at once.
const TIMER_MS_MAX = 2 ** 31 - 1;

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
   * Takes a place, and returns a promise if it has to wait for one. After a rejection, it has taken none.
   * @param {AbortSignal} [signal]
   * @param {number} [timeoutMs]
   * @returns {Promise<void> | undefined}
   */
  acquire(signal, timeoutMs = Infinity) {
    signal?.throwIfAborted();
    if (this.#free > 0) {
      this.#free--;
      return undefined;
    }
    return awaitTurn(signal, timeoutMs, (wake) => {
      this.#waiting.add(wake);
      return () => this.#waiting.delete(wake);
    });
  }

  release() {
    if (this.#waiting.size === 0) {
      this.#free++;
      return;
    }
    const admit = /** @type {() => void} */ (this.#oldest.next().value);
    admit();
  }
}

/**
 * Waits until `wake` is called. `enqueue` puts that into a queue, and returns a function that removes it.
 * @param {AbortSignal | undefined} signal
 * @param {number} timeoutMs
 * @param {(wake: () => void) => () => unknown} enqueue
 * @returns {Promise<void>}
 */
export function awaitTurn(signal, timeoutMs, enqueue) {
  return new Promise((resolve, reject) => {
    const endWait = () => {
      dequeue();
      clearTimeout(timer);
      detach();
    };
    const expire = () => {
      endWait();
      reject(new UnavailableError('timeout', 'the call has waited too long for its turn in the client'));
    };
    const detach = onAbort(signal, () => {
      endWait();
      reject(signal?.reason);
    });
    const timer = timeoutMs > TIMER_MS_MAX ? undefined : setTimeout(expire, Math.max(timeoutMs, 0));
    const dequeue = enqueue(() => {
      endWait();
      resolve();
    });
  });
}
