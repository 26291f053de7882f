// Lets the gets of one iteration of the event loop share a transaction that only reads.
//
// It is sent after all of them have begun, so each is linearizable. It has one attempt. Every get that it does not
// answer then sends a request of its own, and so has its own retries and errors.
import { scheduler } from 'node:timers/promises';
import { onAbort } from './abort.js';
import { readText } from './attempt.js';
import { encode, entryOf, escape, textOf } from './data.js';
import { NotDoneError, isOutage } from './errors.js';

/** @import { IncomingMessage } from 'node:http' */
/** @import { Bytes, Entry, Json } from './data.js' */
/** @import { Timing, Transport } from './transport.js' */

const KEYS_MAX = 64;
// A longer key may be too long for the node, which would refuse the whole transaction.
const KEY_LENGTH_MAX = 256;
// A larger response is dropped unread, so that no get waits for the transfer of another one's value.
const RESPONSE_BYTES_MAX = 1 << 20;
// A longer value may be why a response was dropped.
const VALUE_BYTES_MAX = RESPONSE_BYTES_MAX / KEYS_MAX / 2;
// A longer value delays the others even in a response that fits.
const SHARED_VALUE_BYTES_MAX = 1 << 16;
// If more keys than this cannot share, no get tries it for a while.
const UNSHARED_KEYS_MAX = 1024;
const SUSPENSION_MS = 10_000;

class Batch {
  isOpen = true;
  revision = 0;
  /** The code of a failure that a lone get may not have. @type {string | undefined} */
  refusal;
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
    let reply;
    if (this.#gets.length - this.#aborted > 1) {
      this.#stop = new AbortController();
      const body = { then: this.#gets.map(({ action }) => action) };
      const request = { path: '/v1/txn', body, retries: false, read: readIfSmall, signal: this.#stop.signal };
      // Each get meets the failure again, if it concerns that get.
      reply = await transport.call(request, this.timing).catch((error) => {
        if (error instanceof NotDoneError && (error.code === 'http' || !isOutage(error))) this.refusal = error.code;
        return undefined;
      });
      if (reply?.result === null) this.refusal = 'too_large';
    }
    this.revision = reply?.result?.revision;
    for (const [index, { resolve }] of this.#gets.entries()) resolve(reply?.result?.answers?.[index]);
  }
}

/** @type {(response: IncomingMessage) => Promise<Json | null>} */
async function readIfSmall(response) {
  return JSON.parse((await readText(response, RESPONSE_BYTES_MAX)) || 'null');
}

/**
 * Whether a value takes more than this in a response, where a character takes 1 to 6 bytes.
 * @type {(found: Json, bytesMax: number) => boolean}
 */
function isLarger(found, bytesMax) {
  const text = found.value ?? found.value_base64 ?? '';
  return 6 * text.length > bytesMax && (text.length > bytesMax || Buffer.byteLength(JSON.stringify(text)) > bytesMax);
}

export class Gets {
  #transport;
  /** @type {Batch | undefined} */
  #batch;
  /** The keys that were forbidden or large at their last get. @type {Set<string>} */
  #unshared = new Set();
  #suspendedUntil = 0;

  /** @param {Transport} transport */
  constructor(transport) {
    this.#transport = transport;
  }

  /** @type {(bytes: Bytes, signal?: AbortSignal) => Promise<Entry | undefined>} */
  async get(bytes, signal) {
    signal?.throwIfAborted();
    const isPlain = typeof bytes === 'string' && !/[\ud800-\udfff]/.test(bytes);
    const action = isPlain ? { op: 'get', key: bytes } : encode({ op: 'get', key: bytes });
    const key = textOf(action, 'key');
    if (key.length > KEY_LENGTH_MAX || this.#unshared.has(key) || performance.now() < this.#suspendedUntil) {
      return this.#getAlone(key, signal);
    }
    if (!this.#batch?.isOpen) this.#batch = new Batch(this.#transport);
    const batch = this.#batch;
    const answer = await batch.join(action, signal);
    if (answer?.answer === 'not_found') return undefined;
    if (answer?.answer !== 'found') return this.#getAlone(key, signal, batch);
    answer.key = key;
    if (isLarger(answer, SHARED_VALUE_BYTES_MAX)) this.#exclude(key);
    return entryOf(answer, batch.revision);
  }

  /** @type {(key: string, signal?: AbortSignal, batch?: Batch) => Promise<Entry | undefined>} */
  async #getAlone(key, signal, batch) {
    if (batch?.refusal === 'http') this.#suspend(); // a proxy may allow only GET
    const isSuspect = batch?.refusal === 'too_large' || this.#unshared.has(key);
    try {
      const found = await find(this.#transport, `/v1/keys/${escape(key)}`, signal, batch && { ...batch.timing });
      if (found && isLarger(found, isSuspect ? VALUE_BYTES_MAX : SHARED_VALUE_BYTES_MAX)) this.#exclude(key);
      else this.#unshared.delete(key);
      return found && entryOf(found, found.revision);
    } catch (error) {
      if (error instanceof NotDoneError && error.code === 'forbidden') this.#exclude(key);
      throw error;
    }
  }

  /** @param {string} key */
  #exclude(key) {
    if (this.#unshared.add(key).size > UNSHARED_KEYS_MAX) this.#suspend();
  }

  #suspend() {
    this.#unshared.clear();
    this.#suspendedUntil = performance.now() + SUSPENSION_MS;
  }
}

/** @type {(transport: Transport, path: string, signal?: AbortSignal, timing?: Timing) => Promise<Json | undefined>} */
export async function find(transport, path, signal, timing) {
  let found;
  try {
    found = (await transport.call({ path, signal }, timing)).result;
  } catch (error) {
    if (error instanceof NotDoneError && error.code === 'not_found') return undefined;
    throw error;
  }

  // A collection has an empty value, and a program that wrote that back would destroy it.
  if (found.type && found.type !== 'string') {
    const key = textOf(found, 'key');
    throw new NotDoneError('wrong_type', `the key ${key} holds a Redis ${found.type}, and not a string`);
  }
  return found;
}
