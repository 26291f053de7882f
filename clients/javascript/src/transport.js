// Sends a request to one node after another, until it has a result or its time is over.
import { randomUUID } from 'node:crypto';
import { pause } from './abort.js';
import { checked } from './arguments.js';
import { attempt } from './attempt.js';
import { Credentials, closeIdle } from './credentials.js';
import { NotDoneError, SynodError, UnavailableError, UnknownOutcomeError, isOutage } from './errors.js';
import { Semaphore } from './semaphore.js';

/** @import { IncomingMessage } from 'node:http' */
/** @import { Message, Reply } from './attempt.js' */
/** @typedef {string | URL | (string | URL)[]} Urls */
/** @typedef {import('./data.js').Json} Json */

/**
 * @typedef {object} ClientOptions The files that the variables name are read again after a failed attempt.
 * @property {Urls} [urls] The nodes' HTTP API. The default is `SYNOD_URLS`, or the local cluster.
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
 * @property {boolean} [waits] A healthy node may take long to answer.
 * @property {(response: IncomingMessage) => unknown} [read] Reads a successful response, as JSON by default.
 * @property {number} [timeoutMs]
 * @property {number} [attemptTimeoutMs]
 * @property {AbortSignal} [signal]
 */

const DEFAULT_URLS = 'http://127.0.0.1:7501,http://127.0.0.1:7502,http://127.0.0.1:7503';
// The cluster remembers an idempotency key for 60 s. A later retry could run the write again.
const TIMEOUT_MS_MAX = 55_000;
// The ordinary calls that a client runs at once. Further ones wait for their turn.
const CALLS_MAX = 64;
// The cluster's clock and this one may drift apart, so a time limit is counted only from a recent ticket.
const TICKET_AGE_MS_MAX = 30_000;

export class Transport {
  #credentials;
  #onRetry;
  #node = 0;
  #calls = new Semaphore(CALLS_MAX);
  /** When an ordinary call last got an answer. */
  #answered = 0;
  /**
   * A ticket comes with the response to a write. It lets one later write reuse that write's record in the cluster,
   * whereas a write with only an idempotency key occupies a new record for more than a minute. Each write takes one
   * from this stack and returns at most one, which bounds its size.
   * @type {{ text: string, sent: number }[]}
   */
  #tickets = [];

  /** @param {ClientOptions} [options] */
  constructor(options = {}) {
    checked(options, 'urls', 'secret', 'tls', 'timeoutMs', 'attemptTimeoutMs', 'onRetry');
    const { secret, tls, timeoutMs = 10_000, attemptTimeoutMs = 2000, onRetry } = options;
    if (!(timeoutMs > 0 && timeoutMs <= TIMEOUT_MS_MAX && attemptTimeoutMs > 0)) {
      throw new RangeError(`timeouts must be positive, and timeoutMs at most ${TIMEOUT_MS_MAX}`);
    }
    const urls = options.urls ?? (process.env.SYNOD_URLS || DEFAULT_URLS);
    this.urls = (Array.isArray(urls) ? urls.map(String) : String(urls).split(',')).map(parseUrl);
    if (this.urls.length === 0) throw new TypeError('the list of URLs is empty');
    this.#credentials = new Credentials(this.urls, secret, tls);
    this.#onRetry = onRetry;
    this.timeoutMs = timeoutMs;
    this.attemptTimeoutMs = attemptTimeoutMs;
  }

  /**
   * Sends an ordinary request when its turn has come. Renewals, releases, lock requests and watches use `send` instead,
   * so that they neither wait behind a burst nor hold it up.
   * @param {Request} request
   * @returns {Promise<Reply>}
   */
  async call(request) {
    const began = performance.now();
    await this.#calls.acquire(request.signal);
    try {
      // Waiting counts only while no call is answered. So any burst gets through, but fails together in an outage.
      const timeoutMs = Math.max(began, this.#answered) + this.timeoutMs - performance.now();
      if (timeoutMs <= 0) throw new UnavailableError('timeout', 'no node has served the calls ahead of this one');
      const reply = await this.send({ ...request, timeoutMs });
      this.#answered = performance.now();
      return reply;
    } catch (error) {
      if (error instanceof NotDoneError && !isOutage(error)) this.#answered = performance.now();
      throw error;
    } finally {
      this.#calls.release();
    }
  }

  /**
   * @param {Request} request
   * @returns {Promise<Reply>}
   */
  async send(request) {
    const { signal, once = false, timeoutMs = this.timeoutMs, attemptTimeoutMs = this.attemptTimeoutMs } = request;
    const deadline = performance.now() + timeoutMs;
    const usesTickets = once && request.path === '/v1/txn' && timeoutMs <= TIMEOUT_MS_MAX;
    /** @type {Message} */
    const message = {
      ...request,
      body: request.body ? JSON.stringify(request.body) : undefined,
      key: once ? randomUUID() : undefined,
      ticket: usesTickets ? this.#takeTicket(deadline) : undefined,
    };
    const count = this.urls.length;
    const first = this.#node;
    const refused = new Set();
    let timeouts = 0;
    let mayHaveRun = false;
    /** @type {SynodError | undefined} */
    let error;
    let compacted;
    for (let failures = 0; !signal?.aborted; ) {
      const left = deadline - performance.now();
      if (left <= 0) {
        error = compacted ?? error;
        break;
      }
      const node = (first + failures) % count;
      // If every node has timed out, the request may just be large or the network slow.
      const patience = attemptTimeoutMs * (1 + Math.floor(timeouts / count));
      const reply = await this.#attempt(node, message, Math.min(patience, left));
      if (!(reply instanceof SynodError)) {
        if (failures > 0) this.#node = node;
        if (usesTickets && reply.ticket) this.#tickets.push({ text: reply.ticket, sent: reply.sent });
        return reply;
      }
      if (reply.code === 'timeout') timeouts++;
      // An attempt that was cut short says less about the cause than the previous one.
      error = reply.code === 'timeout' && left < patience ? transient(error ?? reply) : reply;
      if (reply instanceof UnknownOutcomeError) {
        mayHaveRun = once;
        error = transient(error);
      } else if (error.code === 'bad_request' && message.ticket) {
        // The ticket or the node may be too old. Without its ticket, the write is another one to the cluster. That is
        // safe only if no copy can have run.
        error = transient(error);
        if (!mayHaveRun) {
          message.ticket = undefined;
          error = undefined;
          continue;
        }
      } else if (!isOutage(error)) {
        // After these two refusals, another node may do better.
        if (error.code === 'compacted') compacted = error;
        else if (error.code !== 'tls') break;
        if (refused.add(node).size === count) break;
      }
      // Callers whose deadline is shorter than an attempt must get away from a silent node too.
      if (!signal?.aborted) this.leave(node, error);
      else if (!request.waits) this.leave(node);
      const rounds = ++failures / count;
      if (Number.isInteger(rounds)) await pause(Math.min(50 * rounds, 500, deadline - performance.now()), signal);
    }
    error ??= new UnavailableError('timeout', 'no time was left for a request');
    if (mayHaveRun) {
      const cause = signal?.aborted ? signal.reason : error;
      throw new UnknownOutcomeError(error.code, `the write may have run: ${error.message}`, { cause });
    }
    signal?.throwIfAborted();
    throw error.code === 'tls' && refused.size < count ? transient(error) : error;
  }

  /**
   * Makes later requests begin at the next node.
   * @param {number} node
   * @param {SynodError} [error] For `onRetry`.
   */
  leave(node, error) {
    if (this.#node === node) this.#node = (node + 1) % this.urls.length;
    if (error) this.#onRetry?.(error);
  }

  /** @param {number} deadline */
  #takeTicket(deadline) {
    const newest = this.#tickets.pop();
    if (newest && performance.now() - newest.sent < TICKET_AGE_MS_MAX) {
      return { text: newest.text, validMs: Math.ceil(deadline - newest.sent + 1000) };
    }
    this.#tickets = [];
    return undefined;
  }

  /** @type {(node: number, message: Message, timeoutMs: number) => Promise<Reply | SynodError>} */
  async #attempt(node, message, timeoutMs) {
    const used = this.#credentials.current;
    const agent = used.agents[node];
    const reply = await attempt({ node, url: this.urls[node], agent, secret: used.secret }, message, timeoutMs);
    if (!(reply instanceof SynodError) || message.signal?.aborted) return reply;
    // A machine that has lost its power closes no connection.
    if (['timeout', 'network'].includes(reply.code)) closeIdle(agent);
    if (!['network', 'tls', 'unauthorized'].includes(reply.code)) return reply;
    this.#credentials.reload();
    return this.#credentials.current !== used && reply instanceof NotDoneError ? transient(reply) : reply;
  }
}

/** @type {(error: SynodError) => UnavailableError} */
function transient({ code, message, status }) {
  return new UnavailableError(code, message, { status });
}

/** @type {(text: string) => URL} */
function parseUrl(text) {
  if (text.includes('@')) throw new TypeError("a node's URL has no user or password: set SYNOD_SECRET");
  if (!/^\s*https?:\/\/[^/?#][^?#]*$/.test(text)) {
    throw new TypeError(`'${text}' is not a URL such as http://127.0.0.1:7501`);
  }
  return new URL(text);
}
