// A connection that carries many calls at once.
import { scheduler } from 'node:timers/promises';
import { onAbort } from './abort.js';
import { SynodError, UnavailableError, UnknownOutcomeError } from './errors.js';
import { Cursor, EVENT, FRAME, FRAME_BYTES_MAX, HEADER_BYTES, callFrame, checksum, frameOf } from './frames.js';
import { refusal, upgrade } from './upgrade.js';

/** @import { Socket } from 'node:net' */
/** @import { Identity } from './credentials.js' */
/** @import { Name } from './frames.js' */
/** @import { Request } from './transport.js' */
/** @typedef {{ status: number, logTime: number, body: Buffer, arrived: number }} Answer */

// A node ends the lock requests of a channel that has been silent for 3 s, and closes an idle channel after 75 s.
export const PING_MS = 1000;
const IDLE_MS_MAX = 60_000;
// A watch is cancelled if so many bytes have been unread for so long. A node sends faster than a consumer starts, so
// the bytes alone would interrupt every catch-up.
const UNREAD_BYTES_MAX = 1 << 20;
const UNREAD_MS_MAX = 100;
// The frame of a cancelled call cannot be taken back. So a channel with such a backlog gets no further calls.
const UNSENT_BYTES_MAX = 1 << 20;

/** Ends a watch whose consumer is slow. The node's flow control would stop all other watches with it. */
export const BEHIND = new UnavailableError('behind', 'the watch has too much unread');
export const ENDED = new UnavailableError('watch_ended', 'the node has ended the watch');

/** One attempt of a request, with its unread answers. */
export class Call {
  id = 0;
  /** @type {Channel | undefined} */
  channel;
  /** It follows the answers. @type {SynodError | undefined} */
  error;
  /** @type {(() => void) | undefined} */
  detach;
  /** @type {Answer[]} */
  #answers = [];
  #unreadBytes = 0;
  /** @type {((next: Answer | SynodError) => void) | undefined} */
  #wake;

  /**
   * @param {Request} request
   * @param {number} lane
   * @param {number} node
   * @param {{ sent: number, patienceMs: number, end: number }} times The node may be silent for `patienceMs`, and must
   *   have finished by `end`. If the request waits, only pings have a limit.
   */
  constructor(request, lane, node, times) {
    this.request = request;
    this.lane = lane;
    this.node = node;
    this.times = times;
  }

  /** @returns {Answer | SynodError | Promise<Answer | SynodError>} */
  next() {
    const first = this.#answers.shift();
    this.#unreadBytes -= first?.body.length ?? 0;
    return first ?? this.error ?? new Promise((resolve) => (this.#wake = resolve));
  }

  /** @param {Answer | SynodError} next */
  put(next) {
    this.#wake?.(next);
    if (next instanceof SynodError) {
      this.error = next;
    } else if (!this.#wake) {
      // A copy, because the body would keep the memory of all frames that have arrived with it.
      this.#answers.push({ ...next, body: Buffer.from(new Uint8Array(next.body).buffer) });
      this.#unreadBytes += next.body.length;
    }
    this.#wake = undefined;
  }

  /** A watch must keep all its initial keys anyway, and cannot resume among them. @param {Answer} next */
  isBehind({ body, arrived }) {
    if (this.#unreadBytes <= UNREAD_BYTES_MAX || body[0] === EVENT.initial) return false;
    return arrived - this.#answers[0].arrived > UNREAD_MS_MAX;
  }
}

/** It keeps the process alive only while it has calls. One timer for all of them is cheaper than one for each. */
export class Channel {
  began = performance.now();
  /** It is empty until the channel has opened. */
  cluster = '';
  hasLeader = false;
  /** It is retired or closed, so its lane needs another. */
  isSpent = false;
  /** The cluster's log time minus `performance.now()`. */
  logOffset = 0;
  /** When a byte last arrived. */
  heard = -Infinity;
  /** When the first unanswered upgrade, call or ping was sent. */
  asked = this.began;
  #pinged = Infinity;
  #pingDue = 0;
  /** When a part of a frame last arrived without its end. */
  #arriving = 0;
  #wakes = Infinity;
  /** @type {NodeJS.Timeout | undefined} */
  #timer;

  #closed = new AbortController();
  /** @type {Socket | undefined} */
  #socket;
  /** @type {Map<number, Call>} */
  #calls = new Map();
  #lastId = 0;
  /** The beginning of the next frame. @type {Buffer[]} */
  #chunks = [];
  #missingBytes = HEADER_BYTES;
  #isWanted;

  /**
   * @param {URL} url
   * @param {() => boolean} isWanted Whether the channel should stay open while it is idle.
   */
  constructor(url, isWanted) {
    this.url = url;
    this.#isWanted = isWanted;
  }

  get isUsable() {
    return this.cluster !== '' && !this.isSpent;
  }

  /** @type {(identity: Identity, cluster: string, timeoutMs: number) => Promise<SynodError | undefined>} */
  async open(identity, cluster, timeoutMs) {
    const timer = setTimeout(() => this.close(), timeoutMs);
    const result = await upgrade(this.url, identity, cluster, this.#closed.signal);
    clearTimeout(timer);
    if (result instanceof SynodError) {
      this.close();
      return result;
    }

    this.cluster = result.cluster;
    this.hasLeader = result.isLeader;
    this.logOffset = result.logTime - this.#hear();
    this.#socket = result.socket.setNoDelay().unref();
    this.#socket.on('data', (/** @type {Buffer} */ chunk) => this.#read(chunk));
    this.#socket.on('error', (error) => this.close('network', error.message));
    this.#socket.on('end', () => this.close('network', 'the node has closed the connection'));
    this.#wakeAt(this.heard + PING_MS);
    return undefined;
  }

  /** @type {(call: Call, name: Name | undefined, settles: boolean) => void} */
  begin(call, name, settles) {
    const { request, times } = call;
    if (this.#closed.signal.aborted) return call.put(new UnavailableError('network', `${this.url.host}: closed`));

    call.id = ++this.#lastId;
    if (this.#calls.set(call.id, call).size === 1) this.#socket?.ref();
    this.#write(callFrame(call.id, request, name, settles));
    if (!request.waits) {
      this.asked = Math.min(this.asked, times.sent);
      this.#wakeAt(Math.min(times.sent + times.patienceMs, times.end));
    }
    call.detach = onAbort(request.signal, () => this.cancel(call, this.#doubt('canceled', 'aborted')));
  }

  /**
   * Makes an error of a refusal. The caller does that, so that the error has the program's stack.
   * @type {(next: Answer | SynodError, isWrite?: boolean) => Answer | SynodError}
   */
  interpret(next, isWrite) {
    if (next instanceof SynodError) return next;
    if (isWrite || next.status >= 300) this.logOffset = next.logTime - next.arrived;
    return next.status < 300 ? next : refusal(this.url, next.status, next.body.toString());
  }

  /** Gives up a call, unless that has ended. @type {(call: Call, error: SynodError) => void} */
  cancel(call, error) {
    if (call.error) return;
    if (call.request.waits) this.#write(frameOf(FRAME.cancel, call.id, 0));
    else if (Number(this.#socket?.writableLength) > UNSENT_BYTES_MAX && !this.isSpent) this.retire();
    this.#finish(call, error);
  }

  /** Ends the watches and waits now, and closes the channel after its last call. */
  retire() {
    this.isSpent = true;
    const error = new UnavailableError('network', `${this.url.host}: another call has failed there`);
    for (const call of this.#calls.values()) {
      if (call.request.waits) this.cancel(call, error);
    }
    if (this.#calls.size === 0) this.close();
  }

  close(code = 'timeout', why = 'timed out') {
    if (this.#closed.signal.aborted) return;
    this.isSpent = true;
    this.#closed.abort();
    this.#socket?.destroy();
    clearTimeout(this.#timer);

    const error = this.#doubt(code, why);
    for (const call of this.#calls.values()) this.#finish(call, error);
  }

  /** @type {(code: string, why: string) => SynodError} */
  #doubt(code, why) {
    return new UnknownOutcomeError(code, `${this.url.host}: ${why}`);
  }

  /** @type {(call: Call, error: SynodError) => void} */
  #finish(call, error) {
    this.#calls.delete(call.id);
    call.detach?.();
    call.put(error);

    if (this.#calls.size > 0) return;
    if (this.isSpent) this.close();
    else this.#socket?.unref();
  }

  /** The callers that are ready to run share one system call. @param {Buffer} frame */
  #write(frame) {
    const socket = /** @type {Socket} */ (this.#socket);
    if (!socket.writableCorked) {
      socket.cork();
      Promise.resolve().then(() => socket.uncork()); // the fake timers of a program's tests replace `nextTick`
    }
    socket.write(frame);
  }

  #hear() {
    this.asked = this.#pinged = Infinity;
    return (this.heard = performance.now());
  }

  /** @param {Buffer} chunk */
  #read(chunk) {
    this.#hear();
    this.#chunks.push(chunk);
    this.#missingBytes -= chunk.length;
    try {
      if (this.#missingBytes <= 0) this.#split(this.#chunks.length === 1 ? chunk : Buffer.concat(this.#chunks));
    } catch (error) {
      this.close('network', /** @type {Error} */ (error).message);
    }
    if (this.#chunks.length > 0) this.#arriving = this.heard;
  }

  /** Delivers the whole frames, and keeps the rest. @param {Buffer} input */
  #split(input) {
    for (let start = 0; ; ) {
      const left = input.length - start;
      const size = left < HEADER_BYTES ? HEADER_BYTES : 8 + input.readUInt32BE(start);
      if (size > FRAME_BYTES_MAX) throw new Error('the node has sent a frame that is too long');
      if (size > left) {
        this.#chunks = left > 0 ? [input.subarray(start)] : [];
        this.#missingBytes = size - left;
        return;
      }
      this.#deliver(input.subarray(start, start + size));
      start += size;
    }
  }

  /** @param {Buffer} frame */
  #deliver(frame) {
    const fields = new Cursor(frame, 4);
    if (fields.number(4) !== checksum(frame)) throw new Error('the node has sent a frame with a wrong checksum');
    const type = fields.number(1);
    const hasMore = fields.number(1) & 1;
    fields.skip(2);
    const call = this.#calls.get(fields.number(8));
    if (type === FRAME.error) throw new Error(frame.toString('utf8', HEADER_BYTES + 3));
    if (type !== FRAME.answer || !call) return;

    const answer = { status: fields.number(2), logTime: fields.number(8), body: fields.bytes(), arrived: this.heard };
    if (call.isBehind(answer)) return this.cancel(call, BEHIND);
    call.put(answer);
    if (!hasMore) this.#finish(call, ENDED);
  }

  /** @param {number} time */
  #wakeAt(time) {
    if (time >= this.#wakes || this.#closed.signal.aborted) return;
    this.#wakes = time;
    clearTimeout(this.#timer);
    // If the event loop was blocked, the socket must be read before the node counts as silent.
    const check = () => scheduler.yield().then(() => this.#check(performance.now()));
    this.#timer = setTimeout(check, Math.max(0, time - performance.now())).unref();
  }

  /** @param {number} now */
  #check(now) {
    if (this.#calls.size === 0 && (now - this.heard > IDLE_MS_MAX || !this.#isWanted())) return this.close();

    let wakes = now + PING_MS;
    let pingPatienceMs = Infinity;
    for (const call of this.#calls.values()) {
      const { sent, patienceMs, end } = call.times;
      // An answer cannot overtake a large frame, which may need long for a thin link.
      const expires = Math.min(Math.max(sent, this.#arriving) + patienceMs, end);
      if (call.request.waits) pingPatienceMs = Math.min(pingPatienceMs, patienceMs);
      else if (expires <= now) this.cancel(call, this.#doubt('timeout', 'timed out'));
      else wakes = Math.min(wakes, expires);
    }
    if (now >= this.#pinged + pingPatienceMs) return this.close();

    if (pingPatienceMs < Infinity) {
      if (now >= this.#pingDue) this.#ping(now);
      wakes = Math.min(wakes, this.#pingDue, this.#pinged + pingPatienceMs);
    }
    this.#wakes = Infinity;
    this.#wakeAt(wakes);
  }

  /** @param {number} now */
  #ping(now) {
    this.#write(frameOf(FRAME.ping, 0, 8, (body) => body.putNumber(8, 0)));
    this.#pingDue = now + PING_MS;
    this.#pinged = Math.min(this.#pinged, now);
    this.asked = Math.min(this.asked, now);
  }
}
