// Sends a request once. The class of the error says whether this copy may have run.
import http from 'node:http';
import https from 'node:https';
import { onAbort } from './abort.js';
import { isTls } from './credentials.js';
import { CompactedError, NotDoneError, UnavailableError, UnknownOutcomeError } from './errors.js';

/** @import { Binding } from './binding.js' */
/** @import { SynodError } from './errors.js' */

/**
 * @typedef {object} Message A request, as all of its attempts send it.
 * @property {string} path
 * @property {string} [method]
 * @property {string} [body]
 * @property {string} [key] The idempotency key.
 * @property {{ text: string, validMs: number }} [ticket]
 * @property {boolean | undefined} [wantsEmptied]
 * @property {(response: http.IncomingMessage) => unknown} [read]
 * @property {AbortSignal} [signal]
 */

/** @typedef {{ result: any, sent: number, node: number, ticket?: string }} Reply `sent` is when the attempt began. */
/** @typedef {{ node: number, url: URL, agent: http.Agent, secret: string, binding: Binding }} Target */

// The beginning of a response in plain text.
const EXPLANATION = /^\w[ -~]{0,300}/;

/**
 * The node may be silent for `patienceMs`, and must have finished by `deadline`.
 * @type {(target: Target, message: Message, patienceMs: number, deadline: number) => Promise<Reply | SynodError>}
 */
export async function attempt(target, message, patienceMs, deadline) {
  const { node, url } = target;
  const sent = performance.now();
  const outgoing = open(target, message);
  let isConnected = false;
  let isLate = false;
  outgoing.on('socket', (socket) => {
    if (outgoing.reusedSocket) isConnected = true;
    else socket.once(isTls(url) ? 'secureConnect' : 'connect', () => (isConnected = true));
  });
  const abort = () => outgoing.destroy(new Error(isLate ? 'timed out' : 'aborted'));
  let bytesSeen = Infinity; // of the connection, once the response has begun
  const onTimeout = () => {
    // A large response may take as long as it keeps arriving, so that it can cross a thin link.
    const bytesRead = outgoing.socket?.bytesRead ?? 0;
    const leftMs = deadline - performance.now();
    if (bytesRead > bytesSeen && leftMs > 0) {
      bytesSeen = bytesRead;
      timer = setTimeout(onTimeout, Math.min(patienceMs, leftMs));
    } else {
      isLate = true;
      abort();
    }
  };
  let timer = setTimeout(onTimeout, Math.max(0, Math.min(patienceMs, deadline - sent)));
  const detach = onAbort(message.signal, abort);
  try {
    /** @type {http.IncomingMessage} */
    const response = await new Promise((resolve, reject) => {
      outgoing.on('response', resolve).on('error', reject).end(message.body);
    });
    bytesSeen = outgoing.socket?.bytesRead ?? Infinity;
    const status = response.statusCode ?? 0;
    const foreign = target.binding.check(status, response.headers['synod-cluster']?.toString());
    if (foreign) {
      outgoing.destroy();
      const Kind = message.key ? UnknownOutcomeError : NotDoneError;
      return new Kind('wrong_cluster', `${url.host}: ${foreign}`, { status });
    }

    let result;
    if (status < 300) {
      result = message.read ? await message.read(response) : JSON.parse(await readText(response));
    } else {
      const text = await readText(response);
      result = failedTransaction(status, text);
      if (!result) return refusal(url.host, status, text);
    }
    return { result, sent, node, ticket: response.headers['synod-ticket']?.toString() };
  } catch (error) {
    outgoing.destroy();
    const why = `${url.host}: ${isLate ? 'timed out' : /** @type {Error} */ (error).message || error}`;
    const socket = /** @type {import('node:tls').TLSSocket | null} */ (outgoing.socket);
    if (!isConnected && socket?.authorizationError) return new NotDoneError('tls', why);
    return new (isConnected ? UnknownOutcomeError : UnavailableError)(isLate ? 'timeout' : 'network', why);
  } finally {
    clearTimeout(timer);
    detach();
  }
}

/** @type {(target: Target, message: Message) => http.ClientRequest} */
function open({ url, agent, secret, binding }, message) {
  const { path, body, method = body ? 'POST' : 'GET', key, ticket, wantsEmptied } = message;
  /** @type {http.OutgoingHttpHeaders} */
  const headers = {};
  if (secret) headers.Authorization = `Bearer ${secret}`;
  if (binding.cluster) headers['Synod-Cluster'] = binding.cluster;
  if (body) headers['Content-Type'] = 'application/json';
  if (key) headers['Idempotency-Key'] = key;
  if (wantsEmptied) headers['Synod-Emptied'] = 'true';
  if (ticket) headers['Synod-Ticket'] = ticket.text;
  return (isTls(url) ? https : http).request({
    agent,
    method,
    headers,
    hostname: url.hostname.replace(/^\[|]$/g, ''),
    port: url.port,
    path: url.pathname.replace(/\/+$/, '') + path + (ticket ? `?valid_ms=${ticket.validMs}` : ''),
  });
}

/**
 * Listeners cost less CPU time than the async iterator of `node:stream/consumers`.
 * The text is empty if it has more than `bytesMax`.
 * @type {(response: http.IncomingMessage, bytesMax?: number) => Promise<string>}
 */
export function readText(response, bytesMax = Infinity) {
  return new Promise((resolve, reject) => {
    if (response.destroyed) reject(new Error('aborted'));
    /** @type {Buffer[]} */
    const chunks = [];
    let bytes = 0;
    response.on('data', (chunk) => {
      chunks.push(chunk);
      bytes += chunk.length;
      if (bytes > bytesMax || Number(response.headers['content-length']) > bytesMax) {
        resolve('');
        response.destroy();
      }
    });
    response.on('end', () => resolve(Buffer.concat(chunks).toString()));
    response.on('error', reject);
  });
}

/**
 * A response that names a failed action is the write's result, so it also settles all earlier attempts.
 * @type {(status: number, text: string) => object | undefined}
 */
function failedTransaction(status, text) {
  if (![404, 409].includes(status) || !text.includes('"index"')) return undefined;
  const fields = JSON.parse(text);
  return 'index' in fields ? fields : undefined;
}

/** @type {(host: string, status: number, text: string) => SynodError} */
function refusal(host, status, text) {
  const message = [`status ${status}`, ...(text.match(EXPLANATION) ?? [])].join(': ');
  let fields = { error: 'http', message, outcome: status < 500 ? 'not_done' : 'unknown' };
  try {
    const parsed = JSON.parse(text);
    if (parsed.outcome) fields = parsed;
  } catch {
    // The response comes from a proxy, or from another port of the node.
  }
  let Kind = NotDoneError;
  if (fields.outcome !== 'not_done') Kind = UnknownOutcomeError;
  else if ([408, 429, 503].includes(status)) Kind = UnavailableError;
  else if (fields.error === 'compacted') Kind = CompactedError;
  return new Kind(fields.error, `${host}: ${fields.message} (${fields.error})`, { status, cause: fields });
}
