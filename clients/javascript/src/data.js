// The parts of requests and results, and their JSON.
import { isUtf8 } from 'node:buffer';
import { isUint8Array } from 'node:util/types';

/** @typedef {string | Uint8Array} Bytes */
/** @typedef {Record<string, any>} Json */

/**
 * Version 0 means that the key is absent. For `number`, an absent key counts as 0.
 * @typedef {{ key: Bytes, exists: boolean } | { key: Bytes, value: Bytes } | { key: Bytes, version: number }
 *   | { key: Bytes, number: Partial<Record<'lt' | 'le' | 'eq' | 'ne' | 'ge' | 'gt', number>> }
 *   | { lease: string } | { hold: string }} Condition
 */

/**
 * `expire` with neither `ttlMs` nor `lease` removes the key's TTL or lease.
 * @typedef {{ op: 'get' | 'delete', key: Bytes } | { op: 'incr', key: Bytes, by?: number | undefined }
 *   | { op: 'put', key: Bytes, value: Bytes, ttlMs?: number | undefined, lease?: string | undefined }
 *   | { op: 'expire', key: Bytes, ttlMs?: number | undefined, lease?: string | undefined }
 *   | { op: 'append', key: Bytes, value: Bytes }} Action
 */

/** @typedef {{ if?: Condition[] | undefined, then?: Action[] | undefined, else?: Action[] | undefined }} Txn */

/**
 * @typedef {object} Answer The result of one action of a transaction.
 * @property {boolean} found False if the action has found no key, or has failed.
 * @property {string} value
 * @property {number} version
 * @property {number} number The sum after `incr`, or the length after `append`. Beyond 2 ** 53, it throws.
 * @property {string | undefined} [error] Why a `get` has failed, such as `too_large`. The other actions have still run.
 */

/** @typedef {{ held: boolean, answers: Answer[], revision: number }} TxnResult */

/**
 * @typedef {object} Entry A key that was read.
 * @property {string} key
 * @property {string} value Empty if `list` has found a Redis collection, whose elements this library cannot read.
 * @property {string | undefined} [type] `string`, or the type of a Redis collection: `hash`, `list`, `set`, `zset` or
 *   `stream`.
 * @property {number} version The revision of the key's last change.
 * @property {number | undefined} [ttlMs] The remaining time, if the key expires.
 * @property {number} revision The store's revision at the read. A watch after it reports every later change.
 */

/**
 * @typedef {object} Change
 * @property {string} key
 * @property {string | undefined} value Undefined if the key was deleted or has expired. Empty for a Redis collection.
 * @property {string | undefined} [type] As in an entry, unless the key is gone.
 */

/**
 * @typedef {object} WatchEvent All watched changes of one revision.
 * @property {number} revision
 * @property {Change[]} changes
 * @property {boolean | undefined} [isInitial] The first event of a watch with `initial` has one change for each key
 *   that exists.
 * @property {boolean | undefined} [isContinued] The next event belongs to the same write. Only a very large Redis
 *   write has several revisions.
 */

/**
 * @typedef {object} Snapshot The keys with a prefix at one revision.
 * @property {number} revision
 * @property {Map<string, string>} values
 * @property {Map<string, string>} collections The type of each key that holds a Redis collection. Its value is empty.
 * @property {boolean | undefined} [isStale] The copy comes from a stale read, so it may be old.
 */

/**
 * @typedef {WatchEvent & { emptied?: { start: string, end: string }[], isStale?: boolean }} Update An event that may
 *   empty ranges before its changes. An empty end is no bound.
 */

// In bytes that are not UTF-8, each byte above 0x7f becomes a lone surrogate. So any key or value fits a string.
const ESCAPE = 0xdc00;
const BYTE_FIELDS = ['key', 'value', 'lease', 'prefix'];

/**
 * The exact bytes of a key or value that was read, even if they are not UTF-8.
 * @param {Bytes} text
 * @returns {Buffer}
 */
export function toBytes(text) {
  if (isUint8Array(text)) return Buffer.from(text); // a copy, so that the caller may change its own during a call
  if (typeof text !== 'string') throw new TypeError(`keys and values are strings or bytes, not ${typeof text}`);
  if (text.isWellFormed()) return Buffer.from(text);
  if (/(?![\udc80-\udcff])\p{Surrogate}/u.test(text)) throw new TypeError('the string has half a surrogate pair');
  const parts = text.split(/([\udc80-\udcff]+)/u);
  return Buffer.concat(parts.map((part, index) => Buffer.from(part, index % 2 ? 'latin1' : 'utf8')));
}

/** @type {(bytes: Buffer, start?: number, end?: number) => string} */
export function toText(bytes, start, end) {
  const text = bytes.toString('utf8', start, end);
  if (!text.includes('\ufffd') || isUtf8(bytes.subarray(start, end))) return text;
  const units = new Uint16Array(bytes.subarray(start, end)).map((byte) => (byte < 0x80 ? byte : ESCAPE + byte));
  return Buffer.from(units.buffer).toString('utf16le');
}

/** @type {(fields: Json, name: string) => string} */
export function textOf(fields, name) {
  const encoded = fields[`${name}_base64`];
  return encoded === undefined ? (fields[name] ?? '') : toText(Buffer.from(encoded, 'base64'));
}

/** @type {(fields: Json) => Buffer} */
export const toJson = (fields) => Buffer.from(JSON.stringify(fields));
/** @type {(reply: { body: Buffer }) => Json} */
export const fromJson = ({ body }) => JSON.parse(body.toString());

/**
 * A path with its query, where `true` is a flag. The node refuses parameters that it does not know.
 * @type {(path: string, query: Json) => string}
 */
export function pathOf(path, query) {
  const parts = [];
  for (const [name, value] of Object.entries(query)) {
    if (value === undefined || value === null || value === false) continue;
    const part = escape(fieldName(name, value));
    parts.push(value === true ? part : `${part}=${escape(isUint8Array(value) ? value : String(value))}`);
  }
  return parts.length > 0 ? `${path}?${parts.join('&')}` : path;
}

/** @type {(text: Bytes) => string} */
function escape(text) {
  const percent = (/** @type {string} */ byte) => `%${byte.charCodeAt(0).toString(16).padStart(2, '0')}`;
  return toBytes(text).toString('latin1').replace(/[^\w-]/g, percent);
}

/** The API's name of a field, whose value it checks. @type {(name: string, value: unknown) => string} */
function fieldName(name, value) {
  // JSON would turn NaN into null, which means the default.
  if (typeof value === 'number' && !Number.isSafeInteger(value)) {
    throw new RangeError(`${name} must be a whole number below 2 ** 53, not ${value}`);
  }
  return name === 'ttlMs' ? 'ttl_ms' : name;
}

/**
 * The JSON of a condition, an action or another request. The node refuses fields that it does not know.
 * @type {(fields: Json) => Json}
 */
export function encode(fields) {
  const encoded = Object.entries(fields).map(([name, value]) => {
    if (value === undefined || !BYTE_FIELDS.includes(name)) return [fieldName(name, value), value];
    const bytes = toBytes(value);
    return isUtf8(bytes) ? [name, bytes.toString()] : [`${name}_base64`, bytes.toString('base64')];
  });
  return Object.fromEntries(encoded);
}

/**
 * Adds the type of a key. That of a string is not enumerable, because programs compare whole entries and changes.
 * @type {<T extends object>(fields: T, type?: string) => T}
 */
export function withType(fields, type = 'string') {
  const enumerable = type !== 'string';
  return Object.defineProperty(fields, 'type', { value: type, enumerable, writable: true, configurable: true });
}

/** @type {(json: Json) => Answer} */
export function answerOf(json) {
  const { answer, version = 0, length = 0, number = length, error } = json;
  const found = answer !== 'not_found' && answer !== 'failed';
  const fields = { found, value: textOf(json, 'value'), version, number, error };
  // The transaction has run, so only a program that uses the rounded sum gets an error.
  if (!Number.isSafeInteger(number)) Object.defineProperty(fields, 'number', { get: refuseRoundedSum });
  return fields;
}

function refuseRoundedSum() {
  throw new RangeError('the key was changed, but its sum is beyond 2 ** 53: `get` returns its exact digits');
}
