import { checkType, checked, refuseCallback, stemOf, typeOf, warn } from './arguments.js';
import { answerOf, encode, entryOf, escape, textOf, toBytes } from './data.js';
import { NotDoneError, SynodError, UnknownOutcomeError } from './errors.js';
import { follow } from './follow.js';
import { Gets, find } from './gets.js';
import { Lease, Upkeep, grant } from './lease.js';
import { Locks } from './lock.js';
import { Transport } from './transport.js';
import { watch } from './watch.js';

/** @import { Bytes, Entry, Json, Snapshot, Txn, TxnResult, WatchEvent } from './data.js' */
/** @import { Holder, Lock, LockOptions } from './lease.js' */
/** @import { ClientOptions, Urls } from './transport.js' */
/** @typedef {{ signal?: AbortSignal | undefined }} Abortable */
/**
 * @typedef {Abortable & { prefix?: boolean | undefined, after?: number | undefined, initial?: boolean | undefined }}
 *   WatchOptions
 */

const PAGE_KEYS = 1000;
// The keys that one transaction of `#deletePages` deletes.
const DELETION_KEYS = 500;
// How a node of 0.14.0, and a newer one before `synod finish-upgrade`, refuse to delete a prefix in one write.
const BEFORE_PREFIX_DELETES = ['bad_request', 'not_supported'];
const KEY_WRITES = ['put', 'delete', 'expire', 'incr', 'append'];

/**
 * A client of one cluster. It connects at its first request, and needs no closing.
 *
 * An aborted operation rejects with the signal's reason, unless it is a write that may have run. That rejects with an
 * `UnknownOutcomeError`.
 *
 * An unknown option is ignored, except in `put`. So you can pass a larger object, such as a lock for its `signal`. A
 * mistaken argument, such as `timeout` for `timeoutMs`, causes one warning. It is an error only if the call cannot do
 * its job, as with a TTL that the key would not get.
 */
export class Client {
  #transport;
  #gets;
  #upkeep;
  #locks;

  /**
   * @param {ClientOptions | Urls} [settings] The options, or only the nodes' URLs.
   * @param {Omit<ClientOptions, 'urls'>} [options] Further options, after the URLs.
   */
  constructor(settings = {}, options = undefined) {
    if (typeof settings === 'object' && !['Array', 'URL'].includes(typeOf(settings))) {
      if (typeOf(options) === 'Object') warn('the second argument is ignored: the first one has the options');
      this.#transport = new Transport(/** @type {ClientOptions} */ (settings));
    } else {
      if (options && typeof options !== 'object') checkType('options', options, 'Object');
      if (options && 'urls' in options) throw new TypeError('the URLs are given twice');
      this.#transport = new Transport({ ...options, urls: /** @type {Urls} */ (settings) });
    }
    this.#gets = new Gets(this.#transport);
    this.#upkeep = new Upkeep(this.#transport);
    this.#locks = new Locks(this.#upkeep);
  }

  /**
   * Reads a key, now or as it was at the revision `at`. The result is undefined if it does not exist.
   * It throws a `NotDoneError` with the code `wrong_type` if the key holds a Redis collection.
   * @param {Bytes} key
   * @param {Abortable & { at?: number | undefined }} [options]
   * @returns {Promise<Entry | undefined>}
   */
  async get(key, options) {
    const { at, signal } = options ? checked(options, 'at', 'signal') : {};
    const { length } = typeof key === 'string' ? key : toBytes(key);
    if (length === 0) throw new NotDoneError('bad_request', 'a key must not be empty');
    if (at === undefined || at === null) return this.#gets.get(key, signal);
    const found = await find(this.#transport, `/v1/keys/${escape(key)}?at=${at}`, signal);
    return found && entryOf(found, at);
  }

  /**
   * Writes a key, and returns its new version. It expires after `ttlMs`, or with the lease whose id is `lease`.
   * @param {Bytes} key
   * @param {Bytes} value
   * @param {Abortable & { ttlMs?: number | undefined, lease?: string | undefined }} [options]
   * @returns {Promise<number>}
   */
  async put(key, value, options = {}) {
    if (options && typeof options !== 'object') checkType('options', options, 'Object'); // it would be no TTL
    const { signal, ...expiry } = checked(options, 'signal'); // the node refuses fields that it does not know
    return (await this.txn({ then: [{ ...expiry, op: 'put', key, value }] }, { signal })).revision;
  }

  /**
   * Writes a key only if it has this version, where 0 means absent. Returns the new version, or else undefined.
   * `options` may be an entry from `get`. That entry's `ttlMs` is ignored, so pass `{ version: entry.version, ttlMs }`
   * to set a TTL.
   * @param {Bytes} key
   * @param {Bytes} value
   * @param {Abortable & { version: number, ttlMs?: number | undefined, lease?: string | undefined }} options
   * @returns {Promise<number | undefined>}
   */
  async compareAndSet(key, value, options) {
    const isTtl = (/** @type {[string, unknown]} */ [name, value]) => value && stemOf(name) === 'ttl';
    const misspelled = 'ttlMs' in Object(options) ? undefined : Object.entries(Object(options)).find(isTtl);
    if (misspelled) throw new TypeError(`unknown option '${misspelled[0]}': without ttlMs, the key would not expire`);
    const { version, ttlMs, lease, signal } = checked(options, 'version', 'ttlMs', 'lease', 'signal');
    checkType('version', version, 'Number');
    // An entry that was read can stand for its version. Its `ttlMs` does not ask for a TTL.
    const expiry = 'revision' in options ? { lease } : { ttlMs, lease };
    const result = await this.txn({ if: [{ key, version }], then: [{ ...expiry, op: 'put', key, value }] }, { signal });
    return result.held ? result.revision : undefined;
  }

  /**
   * Deletes a key, and returns whether it existed.
   * @param {Bytes} key
   * @param {Abortable} [options]
   * @returns {Promise<boolean>}
   */
  async delete(key, options) {
    if (Object(options).prefix) warn("the option 'prefix' is ignored: `delete` deletes one key, and `deletePrefix` many");
    return (await this.txn({ then: [{ op: 'delete', key }] }, options)).answers[0].found;
  }

  /**
   * Atomically deletes all keys with a prefix, which must not be empty, and returns their number.
   * @param {Bytes} prefix
   * @param {Abortable} [options]
   * @returns {Promise<number>}
   */
  async deletePrefix(prefix, options = {}) {
    const { signal } = checked(options, 'signal');
    if (escape(prefix) === '') throw new NotDoneError('bad_request', 'the prefix to delete must not be empty');
    try {
      const request = { method: 'DELETE', path: `/v1/keys?prefix=${escape(prefix)}`, once: true, signal };
      return (await this.#transport.call(request)).result.count;
    } catch (error) {
      if (!(error instanceof NotDoneError && BEFORE_PREFIX_DELETES.includes(error.code))) throw error;
    }
    return this.#deletePages(prefix, { signal });
  }

  /**
   * For a cluster of protocol version 8, where an abandoned `DELETE` could go on after a retry has returned.
   * @param {Bytes} prefix
   * @param {Abortable} options
   * @returns {Promise<number>}
   */
  async #deletePages(prefix, options) {
    let count = 0;
    let page;
    try {
      do {
        page = await this.#page(prefix, `keys_only&limit=${DELETION_KEYS}`, page, options);
        const then = page.entries.map((/** @type {Json} */ entry) => ({ op: 'delete', key: textOf(entry, 'key') }));
        if (then.length > 0) count += (await this.txn({ then }, options)).answers.filter(({ found }) => found).length;
      } while (textOf(page, 'next'));
      return count;
    } catch (cause) {
      if (count === 0) throw cause;
      const code = cause instanceof SynodError ? cause.code : 'canceled';
      throw new UnknownOutcomeError(code, `at least ${count} keys are deleted: ${cause}`, { cause });
    }
  }

  /**
   * Gives a key a TTL in place of its TTL or lease, and returns whether the key exists.
   * @param {Bytes} key
   * @param {number} ttlMs
   * @param {Abortable} [options]
   * @returns {Promise<boolean>}
   */
  async expire(key, ttlMs, options) {
    checkType('ttlMs', ttlMs, 'Number');
    return (await this.txn({ then: [{ op: 'expire', key, ttlMs }] }, options)).answers[0].found;
  }

  /**
   * Removes the TTL or lease of a key, and returns whether the key exists.
   * @param {Bytes} key
   * @param {Abortable} [options]
   * @returns {Promise<boolean>}
   */
  async persist(key, options) {
    return (await this.txn({ then: [{ op: 'expire', key }] }, options)).answers[0].found;
  }

  /**
   * Adds to the whole number in a key, and returns the sum. An absent key counts as 0.
   * If the sum is beyond 2 ** 53, the key is still changed, but it throws a `RangeError` instead of rounding.
   * @param {Bytes} key
   * @param {number} [by]
   * @param {Abortable} [options]
   * @returns {Promise<number>}
   */
  async incr(key, by = 1, options) {
    checkType('by', by ?? 1, 'Number');
    return (await this.txn({ then: [{ op: 'incr', key, by }] }, options)).answers[0].number;
  }

  /**
   * Atomically runs `then` if all conditions hold, and otherwise `else`.
   * If an action fails, such as an `incr` of a text, nothing is changed, and it throws a `NotDoneError`.
   * @param {Txn} txn
   * @param {Abortable} [options]
   * @returns {Promise<TxnResult>}
   */
  async txn(txn, options = {}) {
    checkType('txn', txn, 'Object'); // a misspelled `if` reaches the node, which refuses it
    const { signal } = checked(options, 'signal');
    const body = Object.fromEntries(Object.entries(txn).map(([name, items]) => [name, items?.map(encode)]));
    const { result } = await this.#transport.call({ path: '/v1/txn', body, once: true, signal });
    throwFailedWrite(body, result);
    return { held: result.held, answers: result.answers.map(answerOf), revision: result.revision };
  }

  /**
   * Yields the keys with a prefix in order, all at one revision. It reads each page when the loop needs it.
   * `limit` is the most keys to yield, and `at` an earlier revision to read.
   * @param {Bytes} [prefix]
   * @param {Abortable & { limit?: number | undefined, at?: number | undefined }} [options]
   * @returns {AsyncGenerator<Entry, void, void>}
   */
  async *list(prefix = '', options = {}) {
    let { limit = Infinity, at, signal } = checked(options, 'limit', 'at', 'signal');
    let page;
    do {
      page = await this.#page(prefix, `limit=${Math.min(limit, PAGE_KEYS)}`, page, { at, signal });
      at ??= Number(page.revision);
      limit -= page.entries.length;
      for (const entry of page.entries) yield entryOf(entry, at);
    } while (limit > 0 && textOf(page, 'next'));
  }

  /**
   * Returns the number of keys with a prefix, at the current revision or at `at`.
   * @param {Bytes} [prefix]
   * @param {Abortable & { at?: number | undefined }} [options]
   * @returns {Promise<number>}
   */
  async count(prefix = '', options = {}) {
    let { at, signal } = checked(options, 'at', 'signal');
    let count = 0;
    let page;
    do {
      page = await this.#page(prefix, 'count_only', page, { at, signal });
      at ??= Number(page.revision);
      count += page.count;
    } while (textOf(page, 'next'));
    return count;
  }

  /**
   * @param {Bytes} prefix
   * @param {string} query
   * @param {Json | undefined} previous The page before this one.
   * @param {Abortable & { at?: number | undefined }} options
   * @returns {Promise<Json>}
   */
  async #page(prefix, query, previous, { at, signal }) {
    let path = `/v1/keys?prefix=${escape(prefix)}&${query}`;
    if (at !== undefined) path += `&at=${at}`;
    if (previous) path += `&start=${escape(textOf(previous, 'next'))}`;
    return (await this.#transport.call({ path, signal })).result;
  }

  /**
   * Yields every change of a key, or of the keys with that prefix, once and in order, through any outage.
   * It begins after the revision `after`, or else when the loop has first reached a node.
   * It throws a `CompactedError` if no node has the next change any more.
   * With `initial` instead of `after`, the first event has all present keys, and comes even if there are none.
   * @param {Bytes} key
   * @param {WatchOptions} [options]
   * @param {never[]} surplus
   * @returns {AsyncGenerator<WatchEvent, void, void>}
   */
  watch(key, options = {}, ...surplus) {
    refuseCallback(surplus, 'loop over the result with `for await`');
    const { prefix, after, initial, signal } = checked(options, 'prefix', 'after', 'initial', 'signal');
    if (prefix && typeof prefix === 'string' && escape(key) === '') {
      warn('this watches every key: prefix must be true or false, and the key is the prefix');
    }
    const path = `/v1/watch?${prefix ? 'prefix' : 'key'}=${escape(key)}`;
    return watch(this.#transport, path, { after, needsInitial: initial }, signal);
  }

  /**
   * Yields a copy of the keys with a prefix, now and after each change, through any outage.
   * Each copy shows one revision. A loop that falls behind by 100 ms skips to the newest copy.
   * If no node has the next change any more, it reads the keys again.
   * For many keys that change often, `watch` with `initial` saves the copies.
   * @param {Bytes} prefix
   * @param {Abortable} [options]
   * @param {never[]} surplus
   * @returns {AsyncGenerator<Snapshot, void, void>}
   */
  follow(prefix, options = {}, ...surplus) {
    refuseCallback(surplus, 'loop over the result with `for await`');
    return follow(this.#transport, `/v1/watch?prefix=${escape(prefix)}`, checked(options, 'signal').signal);
  }

  /**
   * Creates a lease that renews itself. Its id begins with `prefix`, which the user must have rights to write.
   * @param {Abortable & { ttlMs?: number | undefined, prefix?: string | undefined }} [options]
   * @returns {Promise<Lease>}
   */
  async lease(options = {}) {
    const { ttlMs = 10_000, prefix = '', signal } = checked(options, 'ttlMs', 'prefix', 'signal');
    return new Lease(this.#upkeep, await grant(this.#transport, prefix, ttlMs, signal));
  }

  /**
   * Waits in a lock's queue, through any outage, and returns the held lock.
   * @param {string} name
   * @param {LockOptions} [options]
   * @param {never[]} surplus
   * @returns {Promise<Lock>}
   */
  async lock(name, options = {}, ...surplus) {
    return this.#locks.lock(name, lockOptions(options, surplus));
  }

  /**
   * Like `lock`, but returns undefined at once if the lock is taken, and throws an `UnavailableError` in an outage.
   * @param {string} name
   * @param {LockOptions} [options]
   * @param {never[]} surplus
   * @returns {Promise<Lock | undefined>}
   */
  async tryLock(name, options = {}, ...surplus) {
    return this.#locks.tryLock(name, lockOptions(options, surplus));
  }

  /**
   * Waits for a lock, calls `work`, and releases the lock. `work` must stop when the lock's `signal` aborts.
   * A lost lock ends in a `LockLostError`, unless `work` has failed for another reason.
   * @template T
   * @param {string} name
   * @param {LockOptions} options
   * @param {(lock: Lock) => T | Promise<T>} work
   * @returns {Promise<T>}
   */
  async withLock(name, options, work) {
    if (typeof work !== 'function') throw new TypeError('withLock takes a name, options and a function');
    const lock = await this.lock(name, options);
    let result;
    try {
      result = await work(lock);
    } catch (error) {
      const causes = [error, /** @type {Error | undefined} */ (error)?.cause];
      const isFromLoss = lock.signal.aborted && causes.includes(lock.signal.reason);
      await lock.release().catch((lost) => {
        if (isFromLoss) throw Object.assign(lost, { cause: error });
      });
      throw error;
    }
    await lock.release();
    return result;
  }

  /**
   * Returns who has a lock, or undefined if it is free.
   * @param {string} name
   * @param {Abortable} [options]
   * @returns {Promise<Holder | undefined>}
   */
  async lockHolder(name, options = {}) {
    const found = await find(this.#transport, `/v1/keys/lock/${escape(name)}`, checked(options, 'signal').signal);
    return found && { name: textOf(found, 'value').replace(/^(.*),id=.*$/s, '$1'), token: found.created };
  }
}

/** @type {(options: LockOptions, surplus: unknown[]) => LockOptions} */
function lockOptions(options, surplus) {
  refuseCallback(surplus, 'only `withLock` takes a function');
  return typeof options === 'number' && Array.isArray(surplus[0]) ? {} : options; // as in `names.map(client.lock)`
}

/**
 * Until a cluster is upgraded, the other writes of such a transaction stay. The error is then no `NotDoneError`.
 * @type {(body: Json, result: Json) => void}
 */
function throwFailedWrite(body, result) {
  if ('index' in result) {
    const Kind = result.outcome === 'not_done' ? NotDoneError : UnknownOutcomeError;
    throw new Kind(result.error, `${result.message} (${result.error})`, { cause: result });
  }

  // A node of 0.14.0 reports a lone failed write with status 200. Anything else promises no rollback.
  const branch = result.held ? 'then' : 'else';
  /** @type {Json[]} */
  const answers = result.answers;
  const opOf = (/** @type {number} */ index) => body[branch]?.[index]?.op;
  const index = answers.findIndex(({ answer }, index) => answer === 'failed' && KEY_WRITES.includes(opOf(index)));
  if (index < 0) return;

  const { error } = answers[index];
  const Kind = answers.length === 1 ? NotDoneError : UnknownOutcomeError;
  throw new Kind(error, `${branch}[${index}] (${opOf(index)}) failed (${error})`);
}
