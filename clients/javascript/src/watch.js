// Watches, which go on at another node when their call ends.
import { wait } from './abort.js';
import { BEHIND, ENDED } from './channel.js';
import { pathOf } from './data.js';
import { SynodError, UnavailableError } from './errors.js';
import { Cursor, EVENT, readEvent } from './frames.js';
import { LANE } from './lanes.js';

/** @import { Channel } from './channel.js' */
/** @import { Bytes, Change, Update } from './data.js' */
/** @import { Request, Transport } from './transport.js' */
/** @typedef {{ key?: Bytes, prefix?: Bytes, after?: number, initial?: boolean }} Position The next call's query. */

// After a failure, all watches pause equally long, so that the next node reads the missed changes once for all of them.
export const RESUME_PAUSE_MS = 100;

/**
 * @param {Transport} transport
 * @param {Position} position
 * @param {{ wantsEmptied?: boolean, signal?: AbortSignal }} options
 * @returns {AsyncGenerator<Update, void, void>}
 */
export async function* watch(transport, position, options) {
  /** Waits until it is known whether its write has another event. @type {Update | undefined} */
  let held;
  /** The last revision of the latest write that has several. */
  let writeEnd = 0;
  for (;;) {
    /** The initial keys that the current call has sent so far. @type {Map<string, Change>} */
    const present = new Map();
    const path = pathOf('/v1/watch', position);
    for await (const { kind, lastRevision, event } of events(transport, { method: 'GET', path, ...options })) {
      if (kind === EVENT.initial) {
        collect(present, event.changes);
        continue;
      }
      position.after = event.revision;

      const isChange = kind === EVENT.change;
      if (held && (isChange || event.revision >= writeEnd)) {
        yield isChange && event.revision <= writeEnd ? { ...held, isContinued: true } : held;
        held = undefined;
      }
      writeEnd = Math.max(writeEnd, lastRevision);
      if (isChange && event.revision < writeEnd) held = event;
      else if (isChange) yield event;

      // The first `progress` completes the initial keys.
      if (!isChange && position.initial) {
        position.initial = false;
        yield { revision: event.revision, changes: [...present.values()], isInitial: true };
        present.clear();
      }
    }
  }
}

/**
 * A later page corrects the keys that have changed since an earlier one.
 * @type {(present: Map<string, Change>, changes: Change[]) => void}
 */
function collect(present, changes) {
  for (const change of changes) {
    if (change.value === undefined) present.delete(change.key);
    else present.set(change.key, change);
  }
}

/**
 * The events of one call. They just end if that fails, or if no node can serve it now. If the cause is final, the
 * watch's next call is refused with it.
 * @param {Transport} transport
 * @param {Request} request
 */
async function* events(transport, request) {
  const { signal } = request;
  const reply = await transport.send({ ...request, lane: LANE.watches, waits: true }).catch((error) => {
    if (!(error instanceof UnavailableError) || signal?.aborted) throw error;
  });
  if (!reply) return;

  const { call } = reply;
  const channel = /** @type {Channel} */ (call.channel);
  /** @type {{ body: Buffer } | SynodError} */
  let next = reply;
  try {
    for (; !(next instanceof SynodError); next = channel.interpret(await call.next())) {
      for (const fields = new Cursor(next.body); fields.offset < next.body.length; ) {
        signal?.throwIfAborted();
        yield readEvent(fields);
      }
    }
  } finally {
    channel.cancel(call, ENDED);
  }

  signal?.throwIfAborted();
  if (next === BEHIND) return;
  transport.leave(call, next, new UnavailableError('watch_ended', next.message));
  await wait(RESUME_PAUSE_MS, signal);
}
