import { answerOf, changesOf, encode, entryOf, escape, textOf } from './data.js';
import { CompactedError, NotDoneError } from './errors.js';
import { Lease, acquire, grant } from './lease.js';
import { Transport } from './transport.js';

/** @import { Answer, Bytes, Entry, Snapshot, Txn, TxnResult, WatchEvent } from './data.js' */
/** @import { Lock, LockOptions } from './lease.js' */
/** @typedef {{ signal?: AbortSignal }} Abortable */

/**
 * A client of one cluster. It connects at its first request, and needs no closing.
 *
 * An aborted operation rejects with the signal's reason, unless it is a write that may have run. That rejects with an
 * `UnknownOutcomeError`.
 */
export class Client {
  #transport;

  /** @param {import('./transport.js').ClientOptions} [options] */
  constructor(options) {
    this.#transport = new Transport(options);
  }

  /**
   * Reads a key. The result is undefined if it does not exist.
   * @param {Bytes} key
   * @param {Abortable} [options]
   * @returns {Promise<Entry | undefined>}
   */
  async get(key, { signal } = {}) {
    if (escape(key) === '') throw new NotDoneError('bad_request', 'a key must not be empty');
    try {
      const { result } = await this.#transport.send({ path: `/v1/keys/${escape(key)}`, signal });
      return entryOf(result, result.revision);
    } catch (error) {
      if (error instanceof NotDoneError && error.code === 'not_found') return undefined;
      throw error;
    }
  }

  /**
   * Writes a key, and returns its new version. It expires after `ttlMs`, or with the lease whose id is `lease`.
   * @param {Bytes} key
   * @param {Bytes} value
   * @param {Abortable & { ttlMs?: number, lease?: string }} [options]
   * @returns {Promise<number>}
   */
  async put(key, value, { signal, ...expiry } = {}) {
    const result = await this.txn({ then: [{ ...expiry, op: 'put', key, value }] }, { signal });
    onlyAnswer(result);
    return result.revision;
  }

  /**
   * Writes a key only if it has this version, where 0 means absent. Returns the new version, or else undefined.
   * @param {Bytes} key
   * @param {Bytes} value
   * @param {Abortable & { version: number }} options
   * @returns {Promise<number | undefined>}
   */
  async compareAndSet(key, value, { version, signal }) {
    const result = await this.txn({ if: [{ key, version }], then: [{ op: 'put', key, value }] }, { signal });
    if (!result.held) return undefined;
    onlyAnswer(result);
    return result.revision;
  }

  /**
   * Deletes a key, and returns whether it existed.
   * @param {Bytes} key
   * @param {Abortable} [options]
   * @returns {Promise<boolean>}
   */
  async delete(key, options) {
    return onlyAnswer(await this.txn({ then: [{ op: 'delete', key }] }, options)).found;
  }

  /**
   * Adds to the whole number in a key, and returns the sum, which is exact below 2 ** 53. An absent key counts as 0.
   * @param {Bytes} key
   * @param {number} [by]
   * @param {Abortable} [options]
   * @returns {Promise<number>}
   */
  async incr(key, by = 1, options) {
    return onlyAnswer(await this.txn({ then: [{ op: 'incr', key, by }] }, options)).number;
  }

  /**
   * Atomically runs `then` if all conditions hold, and otherwise `else`. A failed action undoes no other.
   * @param {Txn} txn
   * @param {Abortable} [options]
   * @returns {Promise<TxnResult>}
   */
  async txn(txn, { signal } = {}) {
    // A misspelled `if` reaches the node, which refuses it.
    const body = Object.fromEntries(Object.entries(txn).map(([name, items]) => [name, items?.map(encode)]));
    const { result } = await this.#transport.send({ path: '/v1/txn', body, once: true, signal });
    return { held: result.held, answers: result.answers.map(answerOf), revision: result.revision };
  }

  /**
   * Yields the keys with a prefix in order, all at one revision. It reads each page when the loop needs it.
   * @param {Bytes} [prefix]
   * @param {Abortable} [options]
   * @returns {AsyncGenerator<Entry, void, void>}
   */
  async *list(prefix = '', { signal } = {}) {
    const path = `/v1/keys?prefix=${escape(prefix)}`;
    let { result: page } = await this.#transport.send({ path, signal });
    const { revision } = page;
    for (;;) {
      for (const entry of page.entries) yield entryOf(entry, revision);
      const start = escape(textOf(page, 'next'));
      if (!start) return;
      page = (await this.#transport.send({ path: `${path}&at=${revision}&start=${start}`, signal })).result;
    }
  }

  /**
   * Yields every change of a key, or of the keys with that prefix, once and in order, through any outage.
   * It begins after the revision `after`, or else when the loop has first reached a node.
   * It throws a `CompactedError` if no node has the next change any more.
   * @param {Bytes} key
   * @param {Abortable & { prefix?: boolean, after?: number }} [options]
   * @returns {AsyncGenerator<WatchEvent, void, void>}
   */
  async *watch(key, { prefix = false, after, signal } = {}) {
    const path = `/v1/watch?${prefix ? 'prefix' : 'key'}=${escape(key)}`;
    for (;;) {
      const position = after === undefined ? '' : `&after=${escape(String(after))}`;
      for await (const [name, data] of this.#transport.events(path + position, signal)) {
        after = data.revision ?? after;
        if (name === 'change') yield { revision: data.revision, changes: changesOf(data) };
      }
    }
  }

  /**
   * Yields a copy of the keys with a prefix, now and after each change, through any outage.
   * Each copy shows one revision. If no node has the next change any more, it reads the keys again.
   * @param {Bytes} prefix
   * @param {Abortable} [options]
   * @returns {AsyncGenerator<Snapshot, void, void>}
   */
  async *follow(prefix, { signal } = {}) {
    const path = `/v1/watch?prefix=${escape(prefix)}`;
    const values = new Map();
    /** @type {number | undefined} */
    let after;
    for (;;) {
      if (after === undefined) values.clear();
      try {
        const position = after === undefined ? '&initial' : `&after=${after}`;
        for await (const [name, data] of this.#transport.events(path + position, signal)) {
          for (const { key, value } of changesOf(data)) {
            if (value === undefined) values.delete(key);
            else values.set(key, value);
          }
          // The first `progress` completes the initial values.
          const isNews = name === 'change' || (name === 'progress' && after === undefined);
          after = data.revision ?? after;
          if (isNews) yield { revision: data.revision, values: new Map(values) };
        }
      } catch (error) {
        if (!(error instanceof CompactedError)) throw error;
        after = undefined;
      }
    }
  }

  /**
   * Creates a lease that renews itself. Its id begins with `prefix`, which the user must have rights to write.
   * @param {Abortable & { ttlMs?: number, prefix?: string }} [options]
   * @returns {Promise<Lease>}
   */
  async lease({ ttlMs = 10_000, prefix = '', signal } = {}) {
    return new Lease(this.#transport, await grant(this.#transport, prefix, ttlMs, signal));
  }

  /**
   * Waits in a lock's queue, through any outage, and returns the held lock.
   * @param {string} name
   * @param {LockOptions} [options]
   * @returns {Promise<Lock>}
   */
  async lock(name, options = {}) {
    return /** @type {Lock} */ (await acquire(this.#transport, name, options, true));
  }

  /**
   * Like `lock`, but returns undefined at once if the lock is taken, and throws an `UnavailableError` in an outage.
   * @param {string} name
   * @param {LockOptions} [options]
   * @returns {Promise<Lock | undefined>}
   */
  async tryLock(name, options = {}) {
    return acquire(this.#transport, name, options, false);
  }

  /**
   * Waits for a lock, calls `work`, and releases the lock. `work` must stop when the lock's `signal` aborts.
   * @template T
   * @param {string} name
   * @param {LockOptions} options
   * @param {(lock: Lock) => T | Promise<T>} work
   * @returns {Promise<T>}
   */
  async withLock(name, options, work) {
    const lock = await this.lock(name, options);
    try {
      return await work(lock);
    } finally {
      await lock.release();
    }
  }
}

/** @type {(result: TxnResult) => Answer} */
function onlyAnswer({ answers: [answer] }) {
  if (answer.error) throw new NotDoneError(answer.error, `the key was not changed (${answer.error})`);
  return answer;
}
