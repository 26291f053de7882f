// Lets the gets of one iteration of the event loop share a transaction that only reads.
//
// It is sent after all of them have begun, so each is linearizable. If it is refused, each get sends a request of its
// own, and so has its own error.
import { scheduler } from 'node:timers/promises';
import { onAbort } from './abort.js';
import { encode, fromJson, textOf, toBytes, toJson, withType } from './data.js';
import { NotDoneError, isOutage } from './errors.js';
import { find } from './keys.js';
import { MISCONFIGURED } from './retry.js';

/** @import { Bytes, Entry, Json } from './data.js' */
/** @import { Transport } from './transport.js' */

const KEYS_MAX = 64;
// A longer key may be too long for the node, which would refuse the whole transaction.
const KEY_LENGTH_MAX = 256;
// A longer value delays the other gets, and is cheaper as plain bytes than in JSON.
const VALUE_BYTES_MAX = 1 << 14;
const UNSHARED_KEYS_MAX = 1024;

class Batch {
  /** @type {Json[]} */
  actions = [];
  #aborted = 0;
  /** @type {AbortController | undefined} */
  #stop;

  /**
   * @param {Transport} transport
   * @param {Promise<void>} closed No further get joins after this.
   */
  constructor(transport, closed) {
    this.result = closed.then(() => this.#send(transport));
  }

  /**
   * The result for a get with a signal. The request ends once all of its gets are aborted.
   * @type {(signal: AbortSignal) => Promise<Json | undefined>}
   */
  resultUnless(signal) {
    return new Promise((resolve, reject) => {
      const detach = onAbort(signal, () => {
        detach();
        reject(signal.reason);
        if (++this.#aborted === this.actions.length) this.#stop?.abort();
      });
      this.result.finally(detach).then(resolve, reject);
    });
  }

  /** Undefined: each get must ask for itself. @type {(transport: Transport) => Promise<Json | undefined>} */
  async #send(transport) {
    if (this.actions.length - this.#aborted <= 1) return undefined;

    this.#stop = new AbortController();
    const body = toJson({ then: this.actions });
    try {
      return fromJson(await transport.call({ method: 'POST', path: '/v1/txn', body, signal: this.#stop.signal }));
    } catch (error) {
      if (isOutage(error) || MISCONFIGURED.includes(Object(error).code)) throw error; // that concerns no single key
      return undefined;
    }
  }
}

/** A code unit takes at most 3 bytes. @type {(value: string) => boolean} */
function isLarge(value) {
  return 3 * value.length > VALUE_BYTES_MAX && Buffer.byteLength(value.slice(0, VALUE_BYTES_MAX + 1)) > VALUE_BYTES_MAX;
}

export class Gets {
  #transport;
  /** It still takes gets. @type {Batch | undefined} */
  #batch;
  /** The keys that were refused or large at their last get. @type {Set<string>} */
  #unshared = new Set();

  /** @param {Transport} transport */
  constructor(transport) {
    this.#transport = transport;
  }

  /** @type {(bytes: Bytes, signal?: AbortSignal) => Promise<Entry | undefined>} */
  async get(bytes, signal) {
    signal?.throwIfAborted();
    const isPlain = typeof bytes === 'string' && bytes.isWellFormed();
    const action = isPlain ? { op: 'get', key: bytes } : encode({ op: 'get', key: toBytes(bytes) });
    const key = textOf(action, 'key');
    if (key.length === 0 || key.length > KEY_LENGTH_MAX || this.#unshared.has(key)) return this.#getAlone(key, signal);

    if (!this.#batch || this.#batch.actions.length === KEYS_MAX) {
      // The fake timers of a program's tests replace `setImmediate`.
      const closed = scheduler.yield().then(() => (this.#batch = undefined));
      this.#batch = new Batch(this.#transport, closed);
    }
    const batch = this.#batch;
    const index = batch.actions.push(action) - 1;
    const result = await (signal ? batch.resultUnless(signal) : batch.result);
    const answer = result?.answers[index];
    if (answer?.answer === 'not_found') return undefined;
    if (answer?.answer !== 'found') return this.#getAlone(key, signal);

    const value = textOf(answer, 'value');
    if (isLarge(value)) this.#exclude(key);
    return withType({ key, value, version: answer.version, ttlMs: answer.ttl_ms, revision: result?.revision });
  }

  /** @type {(key: string, signal?: AbortSignal) => Promise<Entry | undefined>} */
  async #getAlone(key, signal) {
    try {
      const found = await find(this.#transport, key, { signal });
      if (found && isLarge(found.entry.value)) this.#exclude(key);
      else this.#unshared.delete(key);
      return found?.entry;
    } catch (error) {
      if (error instanceof NotDoneError && ['forbidden', 'wrong_type'].includes(error.code)) this.#exclude(key);
      throw error;
    }
  }

  /** @param {string} key */
  #exclude(key) {
    const [oldest] = this.#unshared.add(key);
    if (this.#unshared.size > UNSHARED_KEYS_MAX) this.#unshared.delete(oldest);
  }
}
