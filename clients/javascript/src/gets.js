// Lets the gets of one iteration of the event loop share a transaction that only reads.
//
// It is sent after all of them have begun, so each is linearizable. It has one attempt. Every get that it does not
// answer then sends a request of its own, and so has its own retries and errors.
import { scheduler } from 'node:timers/promises';
import { onAbort } from './abort.js';
import { encode, fromJson, textOf, toBytes, toJson, withType } from './data.js';
import { NotDoneError } from './errors.js';
import { find } from './keys.js';

/** @import { Bytes, Entry, Json } from './data.js' */
/** @import { Timing, Transport } from './transport.js' */

const KEYS_MAX = 64;
// A longer key may be too long for the node, which would refuse the whole transaction.
const KEY_LENGTH_MAX = 256;
// A longer value delays the other gets, and is cheaper as plain bytes than in JSON.
const VALUE_BYTES_MAX = 1 << 14;
// If more keys than this cannot share, no get tries it for a while.
const UNSHARED_KEYS_MAX = 1024;
const SUSPENSION_MS = 10_000;

class Batch {
  isOpen = true;
  revision = 0;
  /** @type {Timing} */
  timing = { waitedMs: 0 };
  /** @type {{ action: Json, resolve: (answer?: Json) => void }[]} */
  #gets = [];
  #aborted = 0;
  /** @type {AbortController | undefined} */
  #stop;

  /** @param {Transport} transport */
  constructor(transport) {
    scheduler.yield().then(() => this.#send(transport)); // the fake timers of a program's tests replace `setImmediate`
  }

  /**
   * The answer to the action, or undefined if the batch has none.
   * @type {(action: Json, signal?: AbortSignal) => Promise<Json | undefined>}
   */
  join(action, signal) {
    return new Promise((resolve, reject) => {
      const detach = onAbort(signal, () => {
        detach();
        reject(signal?.reason);
        if (++this.#aborted === this.#gets.length) this.#stop?.abort();
      });
      const finish = (/** @type {Json | undefined} */ answer) => {
        detach();
        resolve(answer);
      };
      this.isOpen = this.#gets.push({ action, resolve: finish }) < KEYS_MAX;
    });
  }

  /** @param {Transport} transport */
  async #send(transport) {
    this.isOpen = false;
    let result;
    if (this.#gets.length - this.#aborted > 1) {
      this.#stop = new AbortController();
      const { signal } = this.#stop;
      const body = toJson({ then: this.#gets.map(({ action }) => action) });
      const reply = transport.call({ method: 'POST', path: '/v1/txn', body, retries: false, signal }, this.timing);
      result = await reply.then(fromJson).catch(() => undefined); // each get meets it again, if it concerns that get
    }
    this.revision = result?.revision;
    for (const [index, { resolve }] of this.#gets.entries()) resolve(result?.answers?.[index]);
  }
}

/** A code unit takes at most 3 bytes. @type {(value: string) => boolean} */
function isLarge(value) {
  return 3 * value.length > VALUE_BYTES_MAX && Buffer.byteLength(value.slice(0, VALUE_BYTES_MAX + 1)) > VALUE_BYTES_MAX;
}

export class Gets {
  #transport;
  /** @type {Batch | undefined} */
  #batch;
  /** The keys that were refused or large at their last get. @type {Set<string>} */
  #unshared = new Set();
  #suspendedUntil = 0;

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
    const shares = key.length > 0 && key.length <= KEY_LENGTH_MAX && !this.#unshared.has(key);
    if (!shares || performance.now() < this.#suspendedUntil) return this.#getAlone(key, signal);

    if (!this.#batch?.isOpen) this.#batch = new Batch(this.#transport);
    const batch = this.#batch;
    const answer = await batch.join(action, signal);
    if (answer?.answer === 'not_found') return undefined;
    if (answer?.answer !== 'found') return this.#getAlone(key, signal, { ...batch.timing });

    const value = textOf(answer, 'value');
    if (isLarge(value)) this.#exclude(key);
    return withType({ key, value, version: answer.version, ttlMs: answer.ttl_ms, revision: batch.revision });
  }

  /** @type {(key: string, signal?: AbortSignal, timing?: Timing) => Promise<Entry | undefined>} */
  async #getAlone(key, signal, timing) {
    try {
      const found = await find(this.#transport, key, { signal }, timing);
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
    if (this.#unshared.add(key).size <= UNSHARED_KEYS_MAX) return;
    this.#unshared.clear();
    this.#suspendedUntil = performance.now() + SUSPENSION_MS;
  }
}
