// Sends a request to one node after another, until it has a result or its time is over.
import { randomUUID } from 'node:crypto';
import { readFileSync } from 'node:fs';
import http from 'node:http';
import https from 'node:https';
import { json as readJson, text as readText } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { CompactedError, NotDoneError, SynodError, UnavailableError, UnknownOutcomeError } from './errors.js';

/** @typedef {import('./data.js').Json} Json */

/**
 * @typedef {object} ClientOptions
 * @property {string | string[]} [urls] The nodes' HTTP API. The default is `SYNOD_URLS`, or the local cluster.
 * @property {string} [secret] A user's secret. The default is `SYNOD_SECRET`, or the content of `SYNOD_SECRET_FILE`.
 * @property {import('node:tls').SecureContextOptions} [tls] The default uses `SYNOD_TLS_CA`, `_CERT` and `_KEY`.
 * @property {number} [timeoutMs] How long an operation is retried: 10 s by default, and at most 55 s.
 * @property {number} [attemptTimeoutMs] How long a node may take before the next one is tried: 2 s by default.
 * @property {(error: SynodError) => void} [onRetry] Gets each failure after which the client tries another node.
 */

/**
 * @typedef {object} Request
 * @property {string} path
 * @property {Json} [body]
 * @property {string} [method] By default, POST with a body and GET without.
 * @property {boolean} [once] The request is a write that must not run twice.
 * @property {(response: http.IncomingMessage) => unknown} [read] Reads a successful response, as JSON by default.
 * @property {number} [timeoutMs]
 * @property {number} [attemptTimeoutMs]
 * @property {AbortSignal} [signal]
 */

/** @typedef {{ result: any, sent: number, node: number }} Reply `sent` is when the successful attempt began. */

const DEFAULT_URLS = 'http://127.0.0.1:7501,http://127.0.0.1:7502,http://127.0.0.1:7503';
// The cluster remembers an idempotency key for 60 s. A later retry could run the write again.
const TIMEOUT_MS_MAX = 55_000;
// A healthy node sends an event at least every 10 s.
const SILENCE_MS_MAX = 15_000;

export class Transport {
  #urls;
  #agents;
  #headers;
  #onRetry;
  #node = 0;

  /** @param {ClientOptions} [options] */
  constructor({ urls, secret, tls, timeoutMs = 10_000, attemptTimeoutMs = 2000, onRetry } = {}) {
    if (!(timeoutMs > 0 && timeoutMs <= TIMEOUT_MS_MAX && attemptTimeoutMs > 0)) {
      throw new RangeError(`timeouts must be positive, and timeoutMs at most ${TIMEOUT_MS_MAX}`);
    }
    const token = (secret ?? (process.env.SYNOD_SECRET || fileOf('SYNOD_SECRET_FILE') || '')).trim();
    if (/[^ -~]/.test(token)) throw new TypeError('the secret must be one line of ASCII');
    urls ??= process.env.SYNOD_URLS || DEFAULT_URLS;
    this.#urls = (typeof urls === 'string' ? urls.split(',') : urls).map((url) => parseUrl(url, token !== ''));
    if (this.#urls.length === 0) throw new TypeError('the list of URLs is empty');
    // A node closes an idle connection after 75 s. Idle connections do not keep the process alive.
    const pool = { keepAlive: true, maxFreeSockets: 16, timeout: 60_000 };
    this.#agents = this.#urls.map(({ protocol }) => {
      if (protocol === 'http:') return new http.Agent(pool);
      tls ??= { ca: fileOf('SYNOD_TLS_CA'), cert: fileOf('SYNOD_TLS_CERT'), key: fileOf('SYNOD_TLS_KEY') };
      return new https.Agent({ ...pool, ...tls });
    });
    this.#headers = token ? { Authorization: `Bearer ${token}` } : {};
    this.#onRetry = onRetry;
    this.timeoutMs = timeoutMs;
    this.attemptTimeoutMs = attemptTimeoutMs;
  }

  /**
   * @param {Request} request
   * @returns {Promise<Reply>}
   */
  async send(request) {
    const { signal, once = false, timeoutMs = this.timeoutMs, attemptTimeoutMs = this.attemptTimeoutMs } = request;
    const body = request.body && Buffer.from(JSON.stringify(request.body));
    /** @type {http.OutgoingHttpHeaders} */
    const headers = { ...this.#headers, ...(body && { 'Content-Type': 'application/json' }) };
    if (once) headers['Idempotency-Key'] = randomUUID();
    const deadline = performance.now() + timeoutMs;
    const [count, first, refused] = [this.#urls.length, this.#node, new Set()];
    let [timeouts, mayHaveRun] = [0, false];
    let error = new UnavailableError('timeout', 'no time was left for a request');
    let compacted;
    for (let attempt = 0; !signal?.aborted; attempt++) {
      const left = deadline - performance.now();
      if (left <= 0) {
        error = compacted ?? error;
        break;
      }
      const node = (first + attempt) % count;
      // If every node has timed out, the request may just be large or the network slow.
      const patience = attemptTimeoutMs * (1 + Math.floor(timeouts / count));
      const reply = await this.#attempt(node, request, headers, body, Math.min(patience, left));
      if (!(reply instanceof SynodError)) {
        this.#node = node;
        return reply;
      }
      error = reply;
      if (error.code === 'timeout') timeouts++;
      if (reply instanceof UnknownOutcomeError) {
        mayHaveRun = once;
        error = new UnavailableError(error.code, error.message);
      } else if (error.code === 'compacted' || error.code === 'tls') {
        // Another node may do better.
        if (error.code === 'compacted') compacted = error;
        if (refused.add(node).size === count) break;
      } else if (!(error instanceof UnavailableError)) break;
      if (!signal?.aborted) this.#leave(node, error);
      const rounds = (attempt + 1) / count;
      if (Number.isInteger(rounds)) await pause(Math.min(50 * rounds, 500, deadline - performance.now()), signal);
    }
    if (mayHaveRun) {
      const cause = signal?.aborted ? signal.reason : error;
      throw new UnknownOutcomeError(error.code, `the write may have run: ${error.message}`, { cause });
    }
    signal?.throwIfAborted();
    throw error.code === 'tls' && refused.size < count ? new UnavailableError(error.code, error.message) : error;
  }

  /**
   * The events of one watch stream. They just end if the stream breaks, or if no node can serve it now.
   * @param {string} path
   * @param {AbortSignal} [signal]
   * @returns {AsyncGenerator<[string, Json], void, void>}
   */
  async *events(path, signal) {
    let reply;
    try {
      reply = await this.send({ path, signal, read: (response) => response });
    } catch (error) {
      if (error instanceof UnavailableError && !signal?.aborted) return;
      throw error;
    }
    /** @type {http.IncomingMessage} */
    const stream = reply.result;
    const abort = () => stream.destroy();
    signal?.addEventListener('abort', abort);
    let [name, cause] = ['', 'the node has closed the watch'];
    try {
      signal?.throwIfAborted();
      for await (const line of linesOf(stream)) {
        signal?.throwIfAborted();
        if (line.startsWith('event:')) name = line.slice(6).trim();
        if (!line.startsWith('data:')) continue;
        const data = JSON.parse(line.slice(5));
        if (name === 'end') throw new Error(data.message);
        yield [name, data];
      }
    } catch (error) {
      cause = String(error);
    } finally {
      signal?.removeEventListener('abort', abort);
      stream.destroy();
    }
    signal?.throwIfAborted();
    this.#leave(reply.node, new UnavailableError('watch_ended', `${this.#urls[reply.node].host}: ${cause}`));
    await pause(200, signal);
  }

  /** @type {(node: number, error: SynodError) => void} */
  #leave(node, error) {
    if (this.#node === node) this.#node = (node + 1) % this.#urls.length;
    this.#onRetry?.(error);
  }

  /**
   * @param {number} node
   * @param {Request} request
   * @param {http.OutgoingHttpHeaders} headers
   * @param {Buffer | undefined} body
   * @param {number} timeoutMs
   * @returns {Promise<Reply | SynodError>}
   */
  async #attempt(node, request, headers, body, timeoutMs) {
    const { signal, read = readJson, method = body ? 'POST' : 'GET' } = request;
    const [url, sent] = [this.#urls[node], performance.now()];
    const isTls = url.protocol === 'https:';
    const path = url.pathname.replace(/\/+$/, '') + request.path;
    const outgoing = (isTls ? https : http).request(url, { agent: this.#agents[node], method, path, headers });
    let [isConnected, isLate] = [false, false];
    outgoing.on('socket', (socket) => {
      if (outgoing.reusedSocket) isConnected = true;
      else socket.once(isTls ? 'secureConnect' : 'connect', () => (isConnected = true));
    });
    const abort = () => outgoing.destroy(new Error(isLate ? 'timed out' : 'aborted'));
    const timer = setTimeout(() => {
      isLate = true;
      abort();
    }, timeoutMs);
    signal?.addEventListener('abort', abort);
    try {
      /** @type {http.IncomingMessage} */
      const response = await new Promise((resolve, reject) => {
        outgoing.on('response', resolve).on('error', reject).end(body);
      });
      const status = response.statusCode ?? 0;
      if (status >= 300) return refusal(url.host, status, await readText(response));
      return { result: await read(response), sent, node };
    } catch (error) {
      outgoing.destroy();
      const message = `${url.host}: ${isLate ? 'timed out' : /** @type {Error} */ (error).message || error}`;
      const socket = /** @type {import('node:tls').TLSSocket | null} */ (outgoing.socket);
      if (!isConnected && socket?.authorizationError) return new NotDoneError('tls', message);
      return new (isConnected ? UnknownOutcomeError : UnavailableError)(isLate ? 'timeout' : 'network', message);
    } finally {
      clearTimeout(timer);
      signal?.removeEventListener('abort', abort);
    }
  }
}

/**
 * The complete lines of a stream, which fails if it stays silent. The time that the caller takes does not count.
 * @param {http.IncomingMessage} stream
 * @returns {AsyncGenerator<string, void, void>}
 */
async function* linesOf(stream) {
  const arm = () => setTimeout(() => stream.destroy(new Error('timed out')), SILENCE_MS_MAX);
  let [timer, rest] = [arm(), ''];
  try {
    for await (const chunk of stream.setEncoding('utf8')) {
      clearTimeout(timer);
      const lines = chunk.split('\n');
      lines[0] = rest + lines[0];
      rest = lines.pop();
      yield* lines;
      timer = arm();
    }
  } finally {
    clearTimeout(timer);
  }
}

/** @type {(host: string, status: number, text: string) => SynodError} */
function refusal(host, status, text) {
  let fields = { error: 'http', message: `status ${status}`, outcome: status < 500 ? 'not_done' : 'unknown' };
  try {
    const parsed = JSON.parse(text);
    if (parsed.outcome) fields = parsed;
  } catch {
    // The response is a proxy's own.
  }
  let Kind = NotDoneError;
  if (fields.outcome !== 'not_done') Kind = UnknownOutcomeError;
  else if ([408, 429, 503].includes(status)) Kind = UnavailableError;
  else if (fields.error === 'compacted') Kind = CompactedError;
  return new Kind(fields.error, `${host}: ${fields.message} (${fields.error})`, { status });
}

/** @type {(text: string, hasSecret: boolean) => URL} */
function parseUrl(text, hasSecret) {
  if (text.includes('@')) throw new TypeError("a node's URL has no user or password: set SYNOD_SECRET");
  if (!/^\s*https?:\/\/[^/?][^?]*$/.test(text)) {
    throw new TypeError(`'${text}' is not a URL such as http://127.0.0.1:7501`);
  }
  const url = new URL(text);
  if (hasSecret && url.protocol === 'http:' && !['localhost', '127.0.0.1', '[::1]'].includes(url.hostname)) {
    throw new TypeError(`${text} would get the secret unencrypted: use https://`);
  }
  return url;
}

/** @type {(variable: string) => string | undefined} */
function fileOf(variable) {
  const path = process.env[variable];
  try {
    return path ? readFileSync(path, 'utf8') : undefined;
  } catch (cause) {
    throw new Error(`cannot read ${variable}=${path}`, { cause });
  }
}

/** @type {(mostMs: number, signal?: AbortSignal) => Promise<void>} */
function pause(mostMs, signal) {
  return sleep(Math.max(0, mostMs) * (1 - Math.random() / 2), undefined, { signal }).catch(() => {});
}
