// Sends a request to one node after another, until it has a result or its time is over.
import { randomBytes } from 'node:crypto';
import { wait } from './abort.js';
import { Call } from './channel.js';
import { NotDoneError, SynodError, UnknownOutcomeError, isOutage, transient } from './errors.js';
import { FRAME_BYTES_MAX } from './frames.js';
import { LANE, Lanes } from './lanes.js';
import { firstState, nextStep, patience, verdict } from './retry.js';
import { Semaphore, THIN_LINK_BYTES, Window } from './semaphore.js';
import { settingsOf } from './settings.js';

/** @import { Answer, Channel } from './channel.js' */
/** @import { Name } from './frames.js' */
/** @import { State } from './retry.js' */
/** @typedef {{ body: Buffer, call: Call }} Reply A watch gets its further answers from the call. */

/**
 * @typedef {object} Request
 * @property {'GET' | 'PUT' | 'POST' | 'DELETE'} method
 * @property {string} path
 * @property {Buffer} [subject] The key, lock, lease or hold that would end the path.
 * @property {Buffer} [body]
 * @property {number} [lane] By default, that of the calls, or that of the large requests.
 * @property {boolean} [once] The request is a write that must not run twice.
 * @property {boolean} [waits] A healthy node may take any time to answer.
 * @property {boolean} [wantsEmptied] A watch reports a flush once, in place of a delete for each key.
 * @property {number} [timeoutMs]
 * @property {number} [attemptTimeoutMs]
 * @property {AbortSignal} [signal]
 */

// Smaller requests need no place in the window, since 64 of them fit into its lowest limit.
const SMALL_BYTES_MAX = THIN_LINK_BYTES / 64;
const BULK_BYTES_MIN = 1 << 16;
const FIELD_BYTES_MAX = 0xffff;
// During an outage, the watches of a client begin a new round of the nodes at most so often.
const WATCH_ROUND_GAP_MS = 5;

export class Transport {
  #lanes;
  #calls;
  #window;
  /** When an ordinary call last got an answer. */
  #answered = 0;
  #watchRounds = new Semaphore(1);
  /** When a node last accepted a watch. */
  #watchBegan = 0;
  /**
   * The names that finished writes had last. A write goes on from one of them with the next number, which lets the
   * cluster reuse that client's record. So there are only as many as writes have run at once.
   * @type {Name[]}
   */
  #names = [];

  /** @param {import('./settings.js').ClientOptions} options */
  constructor(options) {
    this.settings = settingsOf(options);
    const { urls, credentials, pin, attemptTimeoutMs, callsMax } = this.settings;
    this.#lanes = new Lanes(urls, credentials, pin, attemptTimeoutMs);
    this.#calls = new Semaphore(callsMax);
    this.#window = new Window(attemptTimeoutMs);
  }

  /**
   * Sends an ordinary request when its turn has come. Renewals, releases, lock requests and watches use `send` instead,
   * so that they neither wait behind a burst nor hold it up.
   * @param {Request} request
   * @returns {Promise<Reply>}
   */
  async call(request) {
    const { turnTimeoutMs } = this.settings;
    const began = performance.now();
    // Even a free turn is awaited, because the node's time must not run while the caller is still starting a burst.
    await this.#calls.acquire(request.signal, turnTimeoutMs);

    let place;
    let reply;
    try {
      const size = request.body?.length ?? 0;
      if (size > SMALL_BYTES_MAX) {
        place = await this.#window.enter(size, request.signal, began + turnTimeoutMs - performance.now());
      }
      // Waiting counts only while no call is answered. So any burst gets through, but fails together in an outage.
      reply = await this.send(request, Math.max(began, this.#answered));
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

  /**
   * Carries out the steps of the rule in `retry.js`.
   * @param {Request} request
   * @param {number} [began] When the timeout began to count.
   * @returns {Promise<Reply>}
   */
  async send(request, began = performance.now()) {
    const { signal, once = false, timeoutMs = this.settings.timeoutMs } = request;
    const lane = laneOf(request);
    const deadline = began + timeoutMs;
    // The last quarter is for settling. But the first attempt of a large write may need all the time for a thin link.
    const closing = deadline - timeoutMs / 4;
    const isSmallWrite = once && (request.body?.length ?? 0) <= SMALL_BYTES_MAX;
    let state = firstState(this.settings.urls.length, this.#lanes.nodes[lane], once);
    const name = once ? (this.#names.pop() ?? { client: randomBytes(16), number: 0, validUntil: 0 }) : undefined;

    try {
      for (let sent = performance.now(); sent < deadline && !signal?.aborted; sent = performance.now()) {
        state.settles ||= state.mayHaveRun && sent >= closing;
        const end = sent < closing && !state.settles && (state.mayHaveRun || isSmallWrite) ? closing : deadline;
        const call = new Call(request, lane, state.node, { sent, patienceMs: this.#patienceMs(request, state), end });
        const connecting = this.#lanes.connect(call);
        const refusal = connecting && (await connecting);
        const answer = refusal ?? (await this.#attempt(call, name, state, deadline));
        state.node = call.node; // a census may have chosen it

        if (!(answer instanceof SynodError)) {
          if (state.failures > 0) this.#lanes.nodes[lane] = call.node;
          if (lane === LANE.watches) this.#watchBegan = performance.now();
          return { body: answer.body, call };
        }
        if (once && isResult(answer)) throw answer;

        const now = performance.now();
        const isLate = now >= end && !request.waits;
        const isCancelled = signal?.aborted;
        const silenceMs = now - (call.channel?.asked ?? sent);
        const step = nextStep(state, { error: answer, isClosing: now >= closing, isLate, isCancelled, silenceMs });
        state = step.state;
        if (step.leaves) this.leave(call, answer);
        if (step.isFinal) break;
        if (step.pauseMs) await this.#pauseAfterRound(request, Math.min(step.pauseMs, end - now));
      }
      throw verdict(state, signal);
    } finally {
      if (name) this.#names.push(name);
    }
  }

  /** @type {(request: Request, state: State) => number} */
  #patienceMs({ body, attemptTimeoutMs = this.settings.attemptTimeoutMs }, state) {
    // A node cannot answer before it has the whole request. Time must remain for another node.
    const uploadMs = Math.min((1000 * (body?.length ?? 0)) / THIN_LINK_BYTES, this.settings.timeoutMs / 2);
    return attemptTimeoutMs * patience(state) + uploadMs;
  }

  /** @type {(call: Call, name: Name | undefined, state: State, deadline: number) => Promise<Answer | SynodError>} */
  async #attempt(call, name, state, deadline) {
    const channel = /** @type {Channel} */ (call.channel);
    if (name && !state.mayHaveRun) {
      name.number++;
      name.validUntil = Math.ceil(channel.logOffset + deadline) + 1000;
    }
    channel.begin(call, name, state.settles);
    return channel.interpret(await call.next(), state.isWrite);
  }

  /**
   * Thousands of watches take turns, until one has begun.
   * @type {(request: Request, mostMs: number) => Promise<void>}
   */
  async #pauseAfterRound({ lane, signal }, mostMs) {
    const failed = performance.now();
    await wait(mostMs * (1 - Math.random() / 2), signal);
    if (lane !== LANE.watches) return;

    await this.#watchRounds.acquire(signal);
    if (this.#watchBegan < failed) await wait(WATCH_ROUND_GAP_MS, signal);
    this.#watchRounds.release();
  }

  /**
   * Makes later requests begin at the next node, and tells `onRetry`.
   * @type {(call: Call, error: SynodError, reported?: SynodError) => void}
   */
  leave(call, error, reported = error instanceof UnknownOutcomeError ? transient(error) : error) {
    this.#lanes.leave(call, error);
    if (!call.request.signal?.aborted) this.settings.onRetry?.(reported);
  }
}

/** @type {(request: Request) => number} */
function laneOf({ lane, path, subject, body }) {
  const size = body?.length ?? 0;
  if (Math.max(path.length, subject?.length ?? 0) > FIELD_BYTES_MAX || size > FRAME_BYTES_MAX - 4 * FIELD_BYTES_MAX) {
    throw new NotDoneError('too_large', 'the key or the request is far beyond its limit');
  }
  return lane ?? (size > BULK_BYTES_MIN ? LANE.bulk : LANE.calls);
}

/**
 * Whether an error is the write's own answer, which also settles all earlier attempts.
 * @type {(error: SynodError) => boolean}
 */
function isResult({ code, status = 500, cause }) {
  return status < 500 && code !== 'never_ran' && 'revision' in Object(cause);
}
