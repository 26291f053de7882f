import { onAbort } from './abort.js';
import { UnavailableError } from './errors.js';

/** @typedef {{ size: number, admit: () => void }} Waiter */
/** @typedef {{ size: number, load: number, began: number }} Place `load` was under way at its start, with it. */

// A longer timer would fire at once.
export const TIMER_MS_MAX = 2 ** 31 - 1;
// What a link of 4 Mbit/s carries in a second. The window's limit begins here, and never falls below.
export const THIN_LINK_BYTES = 1 << 19;
const TOO_LONG = 'the call has waited too long for its turn in the client';

/** Admits callers until their sizes reach a limit, and further ones in the order of their arrival. */
export class Semaphore {
  load = 0;
  /** @type {Set<Waiter>} */
  #waiting = new Set();
  // A new iterator would have to pass over all deleted entries. This one never reaches the end, so it stays valid.
  #arrivals = this.#waiting.values();
  /** @type {Waiter | undefined} */
  #first;

  /** @param {number} limit */
  constructor(limit) {
    this.limit = limit;
  }

  /**
   * Takes a place. If it has to wait for one, it returns a promise of the load. After a rejection, it has taken none.
   * @type {(signal?: AbortSignal, timeoutMs?: number, size?: number) => Promise<number> | undefined}
   */
  acquire(signal, timeoutMs = Infinity, size = 1) {
    signal?.throwIfAborted();
    if (this.#waiting.size === 0 && this.#take(size)) return undefined;

    return new Promise((resolve, reject) => {
      const endWait = () => {
        this.#waiting.delete(waiter);
        clearTimeout(timer);
        detach();
      };
      const giveUp = (/** @type {unknown} */ error) => {
        endWait();
        reject(error);
        this.release(0); // this waiter may have held up smaller ones
      };
      const admit = () => {
        endWait();
        resolve(this.load);
      };
      const expire = () => giveUp(new UnavailableError('timeout', TOO_LONG));

      const waiter = { size, admit };
      const detach = onAbort(signal, () => giveUp(signal?.reason));
      const timer = timeoutMs > TIMER_MS_MAX ? undefined : setTimeout(expire, Math.max(timeoutMs, 0));
      this.#waiting.add(waiter);
    });
  }

  release(size = 1) {
    this.load -= size;
    while (this.#waiting.size > 0) {
      if (!this.#first || !this.#waiting.has(this.#first)) this.#first = this.#arrivals.next().value;
      if (!this.#first || !this.#take(this.#first.size)) break;
      this.#first.admit();
    }
  }

  /** @param {number} size */
  #take(size) {
    if (this.load > 0 && this.load + size > this.limit) return false;
    this.load += size;
    return true;
  }
}

/**
 * Limits the bytes of the large requests that are under way. On a thin link, many at once would all run into the
 * attempt timeout, and be sent again. So the limit follows what the link has carried in half of that time.
 */
export class Window {
  #bytes = new Semaphore(THIN_LINK_BYTES);
  #targetMs;

  /** @param {number} attemptTimeoutMs */
  constructor(attemptTimeoutMs) {
    this.#targetMs = attemptTimeoutMs / 2;
  }

  /** @type {(size: number, signal: AbortSignal | undefined, timeoutMs: number) => Promise<Place>} */
  async enter(size, signal, timeoutMs) {
    const turn = this.#bytes.acquire(signal, timeoutMs, size);
    return { size, load: turn ? await turn : this.#bytes.load, began: performance.now() };
  }

  /** @type {(place: Place, hasSucceeded: boolean) => void} */
  leave({ size, load, began }, hasSucceeded) {
    const { limit } = this.#bytes;
    const tookMs = Math.max(performance.now() - began, 0.001);
    const carried = (load * this.#targetMs) / tookMs;
    if (tookMs >= this.#targetMs) {
      this.#bytes.limit = Math.max(THIN_LINK_BYTES, Math.min(carried, limit));
    } else if (hasSucceeded) {
      // A call can fail before the link has carried it.
      this.#bytes.limit = Math.max(limit, Math.min(carried, limit + size));
    }
    this.#bytes.release(size);
  }
}
