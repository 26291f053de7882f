// The calls whose keys and values travel as plain bytes.
import { pathOf, toBytes, toText } from './data.js';
import { NotDoneError } from './errors.js';
import { Cursor, itemOf, pageOf } from './frames.js';

/** @import { Bytes, Json } from './data.js' */
/** @import { Transport } from './transport.js' */
/** @typedef {{ at?: number | undefined, stale?: boolean | undefined, signal?: AbortSignal | undefined }} ReadOptions */
/** @typedef {ReadOptions & { limit?: number | undefined, keysOnly?: boolean | undefined }} ListOptions */

// The first page is short, because a loop may need only a few keys.
const FIRST_PAGE_KEYS = 1000;
const PAGE_KEYS = 10_000;

/** @type {(key: Bytes) => Buffer} */
function subjectOf(key) {
  const subject = toBytes(key);
  if (subject.length === 0) throw new NotDoneError('bad_request', 'a key must not be empty');
  return subject;
}

/**
 * The result of a call, or undefined if that is refused with this code.
 * @type {<T>(code: string, call: Promise<T>) => Promise<T | undefined>}
 */
export function unless(code, call) {
  return call.catch((error) => {
    if (error instanceof NotDoneError && error.code === code) return undefined;
    throw error;
  });
}

/**
 * @param {Transport} transport
 * @param {Bytes} key
 * @param {ReadOptions} options
 */
export async function find(transport, key, { at, stale, signal }) {
  const subject = subjectOf(key);
  const path = pathOf('/v1/keys/', { at, stale });
  const reply = await unless('not_found', transport.call({ method: 'GET', path, subject, signal }));
  return reply && itemOf(reply.body, toText(subject), at);
}

/** @type {(transport: Transport, key: Bytes, signal?: AbortSignal) => Promise<boolean>} */
export async function remove(transport, key, signal) {
  const reply = transport.call({ method: 'DELETE', path: '/v1/keys/', subject: subjectOf(key), once: true, signal });
  return (await unless('not_found', reply)) !== undefined;
}

/** @type {(transport: Transport, key: Bytes, value: Bytes, query: Json, signal?: AbortSignal) => Promise<number>} */
export async function put(transport, key, value, query, signal) {
  // A lease that is null by mistake must not leave a key that never expires.
  const path = pathOf('/v1/keys/', query.lease === undefined ? query : { ...query, lease: toBytes(query.lease) });
  const subject = subjectOf(key);
  const { body } = await transport.call({ method: 'PUT', path, subject, body: toBytes(value), once: true, signal });
  return new Cursor(body).number(8);
}

/**
 * Yields at least one page, and all at one revision.
 * @param {Transport} transport
 * @param {Bytes} prefix
 * @param {ListOptions} options
 */
export async function* pages(transport, prefix, { limit = Infinity, at, keysOnly, stale, signal }) {
  let start;
  do {
    const most = Math.min(limit, start ? PAGE_KEYS : FIRST_PAGE_KEYS);
    const path = pathOf('/v1/keys', { prefix: toBytes(prefix), limit: most, at, start, keys_only: keysOnly, stale });
    const page = pageOf((await transport.call({ method: 'GET', path, signal })).body, keysOnly, at);
    yield page;

    at = page.revision;
    start = page.next;
    limit -= page.entries.length;
  } while (limit > 0 && start.length > 0);
}
