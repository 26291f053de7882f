import { checkType, checked, refuseCallback, stemOf, typeOf, warn } from './arguments.js';
import { answerOf, encode, fromJson, pathOf, textOf, toBytes, toJson } from './data.js';
import { NotDoneError, UnavailableError } from './errors.js';
import { follow } from './follow.js';
import { Gets } from './gets.js';
import { find, pages, put, remove, unless } from './keys.js';
import { Lease, grant } from './lease.js';
import { claim } from './lock.js';
import { Renewals } from './renewals.js';
import { Transport } from './transport.js';
import { watch } from './watch.js';

/** @import { Bytes, Entry, Snapshot, Txn, TxnResult, WatchEvent } from './data.js' */
/** @import { ListOptions, ReadOptions } from './keys.js' */
/** @import { Holder, Lock, LockOptions } from './lease.js' */
/** @import { ClientOptions, Urls } from './settings.js' */
/** @typedef {{ signal?: AbortSignal | undefined }} Abortable */
/**
 * @typedef {Abortable & { prefix?: boolean | undefined, after?: number | undefined, initial?: boolean | undefined }}
 *   WatchOptions
 */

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
  #renewals;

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
    this.#renewals = new Renewals(this.#transport);
  }

  /**
   * Reads a key, now or as it was at the revision `at`. The result is undefined if it does not exist.
   * It throws a `NotDoneError` with the code `wrong_type` if the key holds a Redis collection.
   * With `stale`, it needs only one node, and may return an old value. The next one may even be older.
   * @param {Bytes} key
   * @param {ReadOptions} [options]
   * @returns {Promise<Entry | undefined>}
   */
  async get(key, options) {
    const { at, stale, signal } = options ? checked(options, 'at', 'stale', 'signal') : {};
    if ((at === undefined || at === null) && !stale) return this.#gets.get(key, signal);
    return (await find(this.#transport, key, { at, stale, signal }))?.entry;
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
    const { signal, ...expiry } = checked(options, 'signal');
    return await put(this.#transport, key, value, expiry, signal);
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
    return unless('precondition_failed', put(this.#transport, key, value, { ...expiry, if_version: version }, signal));
  }

  /**
   * Deletes a key, and returns whether it existed.
   * @param {Bytes} key
   * @param {Abortable} [options]
   * @returns {Promise<boolean>}
   */
  async delete(key, options) {
    if (Object(options).prefix) warn("the option 'prefix' is ignored: `delete` deletes one key, and `deletePrefix` many");
    return remove(this.#transport, key, checked(options ?? {}, 'signal').signal);
  }

  /**
   * Atomically deletes all keys with a prefix, which must not be empty, and returns their number.
   * @param {Bytes} prefix
   * @param {Abortable} [options]
   * @returns {Promise<number>}
   */
  async deletePrefix(prefix, options = {}) {
    const { signal } = checked(options, 'signal');
    if (toBytes(prefix).length === 0) throw new NotDoneError('bad_request', 'the prefix to delete must not be empty');
    const path = pathOf('/v1/keys', { prefix });
    return fromJson(await this.#transport.call({ method: 'DELETE', path, once: true, signal })).count;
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
    const body = toJson(Object.fromEntries(Object.entries(txn).map(([name, items]) => [name, items?.map(encode)])));
    const result = fromJson(await this.#transport.call({ method: 'POST', path: '/v1/txn', body, once: true, signal }));
    return { held: result.held, answers: result.answers.map(answerOf), revision: result.revision };
  }

  /**
   * Yields the keys with a prefix in order, all at one revision. It reads each page when the loop needs it.
   * `limit` is the most keys to yield, and `at` an earlier revision to read. `stale` is as for `get`.
   * With `keysOnly`, an entry has only its `key` and `revision`.
   * @param {Bytes} [prefix]
   * @param {ListOptions} [options]
   * @returns {AsyncGenerator<Entry, void, void>}
   */
  async *list(prefix = '', options = {}) {
    options = checked(options, 'limit', 'at', 'keysOnly', 'stale', 'signal');
    for await (const { entries } of pages(this.#transport, prefix, options)) {
      for (const entry of entries) yield entry;
    }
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
    let start;
    do {
      const path = pathOf('/v1/keys', { prefix: toBytes(prefix), count_only: true, at, start });
      const page = fromJson(await this.#transport.call({ method: 'GET', path, signal }));
      at ??= Number(page.revision);
      start = textOf(page, 'next');
      count += page.count;
    } while (start);
    return count;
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
    if (prefix && typeof prefix === 'string' && key.length === 0) {
      warn('this watches every key: prefix must be true or false, and the key is the prefix');
    }
    return watch(this.#transport, { [prefix ? 'prefix' : 'key']: toBytes(key), after, initial }, { signal });
  }

  /**
   * Yields a copy of the keys with a prefix, now and after each change, through any outage.
   * Each copy shows one revision. A loop that falls behind by 100 ms skips to the newest copy.
   * If no node has the next change any more, it reads the keys again.
   * For many keys that change often, `watch` with `initial` saves the copies.
   * With `stale`, if there is no first copy after the attempt timeout, one comes from any node, and has `isStale`.
   * @param {Bytes} prefix
   * @param {Abortable & { stale?: boolean | undefined }} [options]
   * @param {never[]} surplus
   * @returns {AsyncGenerator<Snapshot, void, void>}
   */
  follow(prefix, options = {}, ...surplus) {
    refuseCallback(surplus, 'loop over the result with `for await`');
    return follow(this.#transport, toBytes(prefix), checked(options, 'stale', 'signal'));
  }

  /**
   * Creates a lease that renews itself. Its id begins with `prefix`, which the user must have rights to write.
   * @param {Abortable & { ttlMs?: number | undefined, prefix?: string | undefined }} [options]
   * @returns {Promise<Lease>}
   */
  async lease(options = {}) {
    const { ttlMs = 10_000, prefix = '', signal } = checked(options, 'ttlMs', 'prefix', 'signal');
    return new Lease(this.#renewals, await grant(this.#renewals, prefix, ttlMs, signal));
  }

  /**
   * Waits in a lock's queue, through any outage, and returns the held lock.
   * @param {string} name
   * @param {LockOptions} [options]
   * @param {never[]} surplus
   * @returns {Promise<Lock>}
   */
  async lock(name, options = {}, ...surplus) {
    options = lockOptions(options, surplus);
    for (;;) {
      try {
        return /** @type {Lock} */ (await claim(this.#renewals, name, options, true));
      } catch (error) {
        options.signal?.throwIfAborted();
        if (!(error instanceof UnavailableError)) throw error; // otherwise, the waiter has lost its lease
      }
    }
  }

  /**
   * Like `lock`, but returns undefined at once if the lock is taken, and throws an `UnavailableError` in an outage.
   * @param {string} name
   * @param {LockOptions} [options]
   * @param {never[]} surplus
   * @returns {Promise<Lock | undefined>}
   */
  async tryLock(name, options = {}, ...surplus) {
    return claim(this.#renewals, name, lockOptions(options, surplus), false);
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
    const key = Buffer.concat([toBytes('lock/'), toBytes(name)]);
    const found = await find(this.#transport, key, { signal: checked(options, 'signal').signal });
    return found && { name: found.entry.value.replace(/^(.*),id=.*$/s, '$1'), token: found.created };
  }
}

/** @type {(options: LockOptions, surplus: unknown[]) => LockOptions} */
function lockOptions(options, surplus) {
  refuseCallback(surplus, 'only `withLock` takes a function');
  if (typeof options === 'number' && Array.isArray(surplus[0])) return {}; // as in `names.map(client.lock)`
  return checked(options, 'ttlMs', 'holder', 'holders', 'strict', 'signal');
}
