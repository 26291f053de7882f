// A copy of the keys with a prefix. The changes are read in the background, also while the consumer is busy.
import { scheduler } from 'node:timers/promises';
import { onAbort } from './abort.js';
import { toBytes } from './data.js';
import { CompactedError } from './errors.js';
import { watch } from './watch.js';

/** @import { Snapshot } from './data.js' */
/** @import { Transport } from './transport.js' */
/** @import { Update } from './watch.js' */

// A consumer that has not been up to date for so long skips to the newest copy.
const LAG_MS_MAX = 100;

/**
 * @param {Transport} transport
 * @param {string} path
 * @param {AbortSignal} [signal]
 * @returns {AsyncGenerator<Snapshot, void, void>}
 */
export async function* follow(transport, path, signal) {
  const mirror = new Mirror();
  const ended = new AbortController();
  const detach = onAbort(signal, () => ended.abort(signal?.reason));
  feed(transport, path, mirror, ended.signal).catch((error) => mirror.end(error));
  try {
    for (;;) {
      const snapshot = await mirror.next();
      signal?.throwIfAborted();
      yield snapshot;
    }
  } finally {
    detach();
    ended.abort();
  }
}

/** @type {(transport: Transport, path: string, mirror: Mirror, signal: AbortSignal) => Promise<never>} */
async function feed(transport, path, mirror, signal) {
  for (;;) {
    try {
      /** @type {Update[]} */
      let write = [];
      for await (const event of watch(transport, path, { needsInitial: true, wantsEmptied: true }, signal)) {
        write.push(event);
        if (event.isContinued) continue;
        mirror.push(write);
        write = [];
      }
    } catch (error) {
      if (signal.aborted || !(error instanceof CompactedError)) throw error;
    }
  }
}

/** The followed keys, and the updates that arrived in at most `LAG_MS_MAX`. */
class Mirror {
  /** @type {Map<string, string>} */
  #values = new Map();
  /** @type {Map<string, string>} */
  #collections = new Map();
  #revision = 0;
  /** The consumer has not seen the values. */
  #isNew = false;
  /** The events of each write. @type {Update[][]} */
  #pending = [];
  /** When the consumer was last up to date. */
  #current = performance.now();
  /** Set while the consumer has seen everything, and waits. @type {((value?: unknown) => void) | undefined} */
  #wake;
  /** @type {{ error: unknown } | undefined} */
  #ending;

  /** @param {Update[]} write */
  push(write) {
    if (this.#wake) this.#current = performance.now();
    this.#pending.push(write);
    this.#skipIfBehind();
    this.#wake?.();
  }

  /** @param {unknown} error */
  end(error) {
    this.#ending = { error };
    this.#wake?.();
  }

  /**
   * Waits for a copy that the consumer has not seen.
   * @returns {Promise<Snapshot>}
   */
  async next() {
    for (;;) {
      await scheduler.yield(); // timers and sockets get their turn between two copies
      if (this.#isNew || this.#pending.length > 0) break;
      if (this.#ending) throw this.#ending.error;
      await new Promise((resolve) => (this.#wake = resolve));
      this.#wake = undefined;
    }
    this.#skipIfBehind();
    if (!this.#isNew) this.#apply(1);
    this.#isNew = false;
    if (this.#pending.length === 0) this.#current = performance.now();
    return { revision: this.#revision, values: new Map(this.#values), collections: new Map(this.#collections) };
  }

  #skipIfBehind() {
    if (performance.now() - this.#current > LAG_MS_MAX) this.#apply(this.#pending.length);
  }

  /** @param {number} count How many of the oldest pending writes. */
  #apply(count) {
    for (const { revision, changes, isInitial, emptied = [] } of this.#pending.splice(0, count).flat()) {
      if (isInitial) {
        this.#values.clear();
        this.#collections.clear();
      }
      for (const { start, end } of emptied) this.#empty(start, end);
      for (const { key, value, type } of changes) {
        if (value === undefined) this.#values.delete(key);
        else this.#values.set(key, value);
        if (type === undefined || type === 'string') this.#collections.delete(key);
        else this.#collections.set(key, type);
      }
      this.#revision = revision;
      this.#isNew = true;
    }
  }

  /** @type {(start: Buffer, end: Buffer) => void} */
  #empty(start, end) {
    for (const key of this.#values.keys()) {
      const bytes = toBytes(key);
      if (bytes.compare(start) < 0 || (end.length > 0 && bytes.compare(end) >= 0)) continue;
      this.#values.delete(key);
      this.#collections.delete(key);
    }
  }
}
