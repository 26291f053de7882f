// A copy of the keys with a prefix. The changes are read in the background, also while the consumer is busy.
import { scheduler } from 'node:timers/promises';
import { onAbort, wait } from './abort.js';
import { toBytes } from './data.js';
import { CompactedError } from './errors.js';
import { pages } from './keys.js';
import { RESUME_PAUSE_MS, watch } from './watch.js';

/** @import { Snapshot, Update } from './data.js' */
/** @import { Transport } from './transport.js' */

// A consumer that has not been up to date for so long skips to the newest copy.
const LAG_MS_MAX = 100;

/**
 * @param {Transport} transport
 * @param {Buffer} prefix
 * @param {{ stale?: boolean, signal?: AbortSignal }} options
 * @returns {AsyncGenerator<Snapshot, void, void>}
 */
export async function* follow(transport, prefix, { stale, signal }) {
  const mirror = new Mirror();
  const ended = new AbortController();
  const detach = onAbort(signal, () => ended.abort(signal?.reason));
  feed(transport, prefix, mirror, ended.signal).catch((error) => mirror.end(error));
  if (stale) feedStale(transport, prefix, mirror, ended.signal);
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

/** @type {(transport: Transport, prefix: Buffer, mirror: Mirror, signal: AbortSignal) => Promise<never>} */
async function feed(transport, prefix, mirror, signal) {
  for (;;) {
    try {
      /** @type {Update[]} */
      let write = [];
      for await (const event of watch(transport, { prefix, initial: true }, { wantsEmptied: true, signal })) {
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

/**
 * Reads the keys from any node, while the mirror still lacks its first copy.
 * @type {(transport: Transport, prefix: Buffer, mirror: Mirror, signal: AbortSignal) => Promise<void>}
 */
async function feedStale(transport, prefix, mirror, signal) {
  await wait(transport.settings.attemptTimeoutMs, signal);
  while (!signal.aborted && !mirror.hasBegun) {
    try {
      const all = await Array.fromAsync(pages(transport, prefix, { stale: true, signal }));
      const changes = all.flatMap(({ entries }) => entries);
      if (!mirror.hasBegun) mirror.push([{ revision: all[0].revision, changes, isInitial: true, isStale: true }]);
    } catch {
      await wait(RESUME_PAUSE_MS, signal); // the watch reports a final refusal
    }
  }
}

/** The followed keys, and the updates that arrived in at most `LAG_MS_MAX`. */
class Mirror {
  hasBegun = false;
  /** @type {Map<string, string>} */
  #values = new Map();
  /** @type {Map<string, string>} */
  #collections = new Map();
  /** @type {{ revision: number, isStale?: boolean }} */
  #position = { revision: 0 };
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
    this.hasBegun = true;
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
    return { ...this.#position, values: new Map(this.#values), collections: new Map(this.#collections) };
  }

  #skipIfBehind() {
    if (performance.now() - this.#current > LAG_MS_MAX) this.#apply(this.#pending.length);
  }

  /** @param {number} count How many of the oldest pending writes. */
  #apply(count) {
    for (const { revision, changes, isInitial, isStale, emptied = [] } of this.#pending.splice(0, count).flat()) {
      if (isInitial) {
        this.#values.clear();
        this.#collections.clear();
      }
      for (const { start, end } of emptied) this.#empty(toBytes(start), toBytes(end));
      for (const { key, value, type } of changes) {
        if (value === undefined) this.#values.delete(key);
        else this.#values.set(key, value);
        if (type === undefined || type === 'string') this.#collections.delete(key);
        else this.#collections.set(key, type);
      }
      this.#position = isStale ? { revision, isStale } : { revision };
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
