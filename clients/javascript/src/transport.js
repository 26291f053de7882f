// Sends a request to one node after another, until it has a result or its time is over.
import { randomUUID } from 'node:crypto';
import { pause } from './abort.js';
import { checked } from './arguments.js';
import { attempt } from './attempt.js';
import { Binding } from './binding.js';
import { Credentials, closeIdle } from './credentials.js';
import { CompactedError, NotDoneError, SynodError, UnknownOutcomeError, isOutage } from './errors.js';
import { firstState, nextStep, patience, transient, verdict } from './retry.js';
import { Semaphore } from './semaphore.js';
import { Streams } from './streams.js';
import { SMALL_BYTES_MAX, THIN_LINK_BYTES, Window } from './window.js';

/** @import { IncomingMessage } from 'node:http' */
/** @import { Message, Reply } from './attempt.js' */
/** @import { Form, Result } from './retry.js' */
/** @typedef {{ text: string, sent: number }} Ticket */
/** @typedef {string | URL | (string | URL)[]} Urls */
/** @typedef {import('./data.js').Json} Json */

/**
 * @typedef {object} ClientOptions The files that the variables name are read again after a failed attempt.
 * @property {Urls | undefined} [urls] The nodes' HTTP API. The default is `SYNOD_URLS`, or the local cluster.
 * @property {string | undefined} [secret] A user's secret. The default is `SYNOD_SECRET`, or the content of
 *   `SYNOD_SECRET_FILE`.
 * @property {import('node:tls').SecureContextOptions | undefined} [tls] The default uses `SYNOD_TLS_CA`, `_CERT` and
 *   `_KEY`.
 * @property {number | undefined} [timeoutMs] How long an operation is retried: 10 s by default, and at most 55 s.
 * @property {number | undefined} [attemptTimeoutMs] How long a node may take before the next one is tried: 2 s by
 *   default.
 * @property {((error: SynodError) => void) | undefined} [onRetry] Gets each failure after which the client tries
 *   another node.
 * @property {number | undefined} [callsMax] How many calls run at once: 64 by default. Further ones wait for their
 *   turn.
 * @property {number | undefined} [turnTimeoutMs] How long a call may wait for its turn: by default, while other calls
 *   get answers.
 * @property {string | undefined} [clusterId] The only cluster to use: by default `SYNOD_CLUSTER_ID`, or the first that
 *   answers.
 */

/**
 * @typedef {object} Request
 * @property {string} path
 * @property {Json} [body]
 * @property {string} [method] By default, POST with a body and GET without.
 * @property {boolean} [once] The request is a write that must not run twice.
 * @property {boolean} [retries] True by default.
 * @property {boolean | undefined} [wantsEmptied] A watch reports a flush once, in place of a delete for each key.
 * @property {boolean} [waits] A healthy node may take long to answer.
 * @property {(response: IncomingMessage) => unknown} [read] Reads a successful response, as JSON by default.
 * @property {() => void} [onCompacted] A node lacks the revision, and the request may go on at another one.
 * @property {number} [timeoutMs]
 * @property {number} [attemptTimeoutMs]
 * @property {AbortSignal} [signal]
 */

/**
 * @typedef {object} Timing The time that a call has used, which carries over to its next request.
 * @property {number} [began] When its timeout began to count.
 * @property {number} waitedMs For turns.
 */

const OPTIONS = [
  'urls', 'secret', 'tls', 'timeoutMs', 'attemptTimeoutMs', 'onRetry', 'callsMax', 'turnTimeoutMs', 'clusterId',
];
const DEFAULT_URLS = 'http://127.0.0.1:7501,http://127.0.0.1:7502,http://127.0.0.1:7503';
// The cluster remembers an idempotency key for 60 s. A later retry could run the write again.
const TIMEOUT_MS_MAX = 55_000;
// The cluster's clock and this one may drift apart, so a time limit is counted only from a recent ticket.
const TICKET_AGE_MS_MAX = 30_000;

export class Transport {
  #credentials;
  #binding;
  #onRetry;
  #node = 0;
  /**
   * When each node's first unanswered attempt began. A node that has never answered counts as silent.
   * @type {(number | undefined)[]}
   */
  #silentSince;
  #calls;
  #window;
  #turnTimeoutMs;
  /** When an ordinary call last got an answer. */
  #answered = 0;
  /**
   * A ticket comes with the response to a write. It lets one later write reuse that write's record in the cluster,
   * whereas a write with only an idempotency key occupies a new record for more than a minute. Each write takes one
   * from this stack and returns at most one, which bounds its size.
   * @type {Ticket[]}
   */
  #tickets = [];
  /** How long the last successful attempt took, of those that a node answers at once. */
  latencyMs = 0;

  /** @param {ClientOptions} [options] */
  constructor(options = {}) {
    options = checked(options, ...OPTIONS);
    const { secret, tls, timeoutMs = 10_000, attemptTimeoutMs = 2000, onRetry } = options;
    const callsMax = options.callsMax ?? 64;
    this.#turnTimeoutMs = options.turnTimeoutMs ?? Infinity;
    if (!(timeoutMs > 0 && timeoutMs <= TIMEOUT_MS_MAX && attemptTimeoutMs > 0 && this.#turnTimeoutMs > 0)) {
      throw new RangeError(`timeouts must be positive, and timeoutMs at most ${TIMEOUT_MS_MAX}`);
    }
    if (!(Number.isInteger(callsMax) && callsMax > 0)) throw new RangeError('callsMax must be a positive whole number');
    const urls = options.urls ?? (process.env.SYNOD_URLS || DEFAULT_URLS);
    this.urls = (Array.isArray(urls) ? urls.map(String) : String(urls).split(',')).map(parseUrl);
    if (this.urls.length === 0) throw new TypeError('the list of URLs is empty');
    this.#credentials = new Credentials(this.urls, secret, tls, callsMax);
    this.#binding = new Binding(options.clusterId);
    this.#silentSince = this.urls.map(() => -Infinity);
    this.#calls = new Semaphore(callsMax);
    this.#window = new Window(attemptTimeoutMs);
    this.#onRetry = onRetry;
    this.streams = new Streams(this.urls.length);
    this.timeoutMs = timeoutMs;
    this.attemptTimeoutMs = attemptTimeoutMs;
  }

  /**
   * Sends an ordinary request when its turn has come. Renewals, releases, lock requests and watches use `send` instead,
   * so that they neither wait behind a burst nor hold it up.
   * @param {Request} request
   * @param {Timing} [timing] This method updates it.
   * @returns {Promise<Reply>}
   */
  async call(request, timing = { waitedMs: 0 }) {
    timing.began ??= performance.now();
    const turn = this.#calls.acquire(request.signal, this.#turnTimeoutMs - timing.waitedMs);
    if (turn) await this.#countWait(turn, timing);
    else await undefined; // the node's time must not run while the caller is still starting a burst
    let place;
    let reply;
    try {
      const plain = messageOf(request);
      const size = largeSize(plain);
      if (size) {
        const entering = this.#window.enter(size, request.signal, this.#turnTimeoutMs - timing.waitedMs);
        place = await this.#countWait(entering, timing);
      }
      reply = await this.send(request, timing.began, plain);
      this.#answered = performance.now();
      return reply;
    } catch (error) {
      if (error instanceof NotDoneError && !isOutage(error)) this.#answered = performance.now();
      throw error;
    } finally {
      if (place) this.#window.leave(place, reply !== undefined);
      this.#calls.release();
    }
  }

  /** @type {<T>(turn: Promise<T>, timing: Timing) => Promise<T>} */
  async #countWait(turn, timing) {
    const since = performance.now();
    const result = await turn.finally(() => (timing.waitedMs += performance.now() - since));
    // Waiting counts only while no call is answered. So any burst gets through, but fails together in an outage.
    timing.began = Math.max(timing.began ?? since, this.#answered);
    return result;
  }

  /**
   * Carries out the steps of the rule in `retry.js`.
   * @param {Request} request
   * @param {number} [began] When the timeout began to count.
   * @param {Message} [plain]
   * @returns {Promise<Reply>}
   */
  async send(request, began = performance.now(), plain = messageOf(request)) {
    const { signal, once = false, timeoutMs = this.timeoutMs, attemptTimeoutMs = this.attemptTimeoutMs } = request;
    const deadline = began + timeoutMs;
    const usesTickets = once && request.path === '/v1/txn' && timeoutMs <= TIMEOUT_MS_MAX;
    let ticket = usesTickets ? this.#takeTicket() : undefined;
    const form = ticket ? 'ticketed' : 'plain';
    let state = firstState({ nodes: this.urls.length, node: this.#node, isWrite: once, form, mayFetch: usesTickets });
    while (!signal?.aborted) {
      const { node } = state;
      const sent = performance.now();
      if (sent >= deadline) break;
      const message = inForm(state.form, plain, ticket, deadline);
      // A node cannot answer before it has the whole request. Time must remain for another node.
      const uploadMs = Math.min((1000 * largeSize(message)) / THIN_LINK_BYTES, timeoutMs / 2);
      const patienceMs = attemptTimeoutMs * patience(state) + uploadMs;
      if (!request.waits) this.#silentSince[node] ??= sent;
      const reply = await this.#attempt(node, message, patienceMs, deadline);
      /** @type {Result} */
      let result;
      if (reply instanceof SynodError) {
        const silenceMs = request.waits ? 0 : performance.now() - (this.#silentSince[node] ?? Infinity);
        result = { error: reply, isLate: deadline - sent < patienceMs, isCancelled: signal?.aborted, silenceMs };
      } else if (state.form === 'fetch') {
        ticket = reply.ticket ? { text: reply.ticket, sent } : undefined;
        result = { hasTicket: Boolean(ticket) };
      } else {
        if (!request.waits) this.latencyMs = performance.now() - sent;
        if (state.failures > 0) this.#node = node;
        if (usesTickets && reply.ticket) this.#tickets.push({ text: reply.ticket, sent });
        return reply;
      }
      const step = nextStep(state, result);
      if (step.leaves) {
        this.leave(node, step.isFinal ? undefined : result.error);
        if (result.isCancelled) this.streams.onUnanswered(node, result.silenceMs ?? 0);
        else if (result.error?.code === 'timeout') this.streams.onUnanswered(node, performance.now() - sent);
      }
      if (result.error instanceof CompactedError) request.onCompacted?.();
      state = step.state;
      if (step.isFinal || request.retries === false) break;
      if (step.pauseMs) await pause(Math.min(step.pauseMs, deadline - performance.now()), signal);
    }
    throw verdict(state, signal);
  }

  /**
   * Sends the request of a watch when its turn has come. The reply's result is the response.
   * @type {(path: string, wantsEmptied: boolean | undefined, signal?: AbortSignal) => Promise<Reply>}
   */
  async openStream(path, wantsEmptied, signal) {
    const endTurn = await this.streams.takeTurn(signal);
    // The search for a longer history must delay no other watch.
    const sent = this.send({ path, wantsEmptied, signal, read: (response) => response, onCompacted: endTurn });
    return sent.finally(endTurn);
  }

  /**
   * Makes later requests begin at the next node.
   * @param {number} node
   * @param {SynodError} [error] For `onRetry`.
   */
  leave(node, error) {
    if (this.#node === node) this.#node = (node + 1) % this.urls.length;
    if (error) this.#onRetry?.(error instanceof UnknownOutcomeError ? transient(error) : error);
  }

  #takeTicket() {
    const newest = this.#tickets.pop();
    if (newest && performance.now() - newest.sent < TICKET_AGE_MS_MAX) return newest;
    this.#tickets = [];
    return undefined;
  }

  /** @type {(node: number, message: Message, patienceMs: number, deadline: number) => Promise<Reply | SynodError>} */
  async #attempt(node, message, patienceMs, deadline) {
    const used = this.#credentials.current;
    const agent = used.agents[node];
    const target = { node, url: this.urls[node], agent, secret: used.secret, binding: this.#binding };
    const reply = await attempt(target, message, patienceMs, deadline);
    if (!(reply instanceof SynodError) || reply.status) {
      this.#silentSince[node] = undefined;
      this.streams.onHeard(node);
    }
    if (!(reply instanceof SynodError) || message.signal?.aborted) return reply;
    // A machine that has lost its power closes no connection.
    if (['timeout', 'network'].includes(reply.code)) closeIdle(agent);
    if (!['network', 'tls', 'unauthorized'].includes(reply.code)) return reply;
    this.#credentials.reload();
    return this.#credentials.current !== used && reply instanceof NotDoneError ? transient(reply) : reply;
  }
}

/** @type {(request: Request) => Message} */
function messageOf({ path, method, body, once, wantsEmptied, read, signal }) {
  const key = once ? randomUUID() : undefined;
  const text = body ? JSON.stringify(body) : undefined;
  return { path, method, body: text, key, ticket: undefined, wantsEmptied, read, signal };
}

/**
 * The bytes of a large body, or 0 for a small one.
 * @type {(message: Message) => number}
 */
function largeSize({ body = '' }) {
  const size = Buffer.byteLength(body);
  return size > SMALL_BYTES_MAX ? size : 0;
}

/** @type {(form: Form, plain: Message, ticket: Ticket | undefined, deadline: number) => Message} */
function inForm(form, plain, ticket, deadline) {
  if (form === 'fetch') return messageOf({ path: '/v1/txn', body: {}, once: true, signal: plain.signal });
  if (form === 'plain' || !ticket) return plain;
  // Every attempt must name the same limit, which counts from when the ticket was issued.
  return { ...plain, ticket: { text: ticket.text, validMs: Math.ceil(deadline - ticket.sent + 1000) } };
}

/** @type {(text: string) => URL} */
function parseUrl(text) {
  if (text.includes('@')) throw new TypeError("a node's URL has no user or password: set SYNOD_SECRET");
  if (!/^\s*https?:\/\/[^/?#][^?]*$/.test(text)) {
    throw new TypeError(`'${text}' is not a URL such as http://127.0.0.1:7501`);
  }
  return new URL(text);
}
