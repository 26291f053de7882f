// Watch streams, which go on at another node when one ends.
import { onAbort, pause } from './abort.js';
import { changesOf, escape, textOf, toBytes } from './data.js';
import { UnavailableError } from './errors.js';

/** @import { IncomingMessage } from 'node:http' */
/** @import { Change, Json, WatchEvent } from './data.js' */
/** @import { Transport } from './transport.js' */

/**
 * @typedef {object} Position What one stream passes on to the next.
 * @property {number} [after] The last revision.
 * @property {boolean} [needsInitial] The present keys must be read first.
 * @property {boolean} [wantsEmptied] The events may have `emptied`.
 */

/**
 * @typedef {WatchEvent & { emptied?: { start: Buffer, end: Buffer }[] }} Update An event that may empty ranges before
 *   its changes. An empty end is no bound.
 */

// A healthy node sends an event at least every 10 s.
const SILENCE_MS_MAX = 15_000;

/**
 * @param {Transport} transport
 * @param {string} path
 * @param {Position} position
 * @param {AbortSignal} [signal]
 * @returns {AsyncGenerator<Update, void, void>}
 */
export async function* watch(transport, path, position, signal) {
  /** Waits until it is known whether its write has another event. @type {Update | undefined} */
  let held;
  /** The last revision of the latest write that has several. */
  let writeEnd = 0;
  for (;;) {
    /** The initial keys that the current stream has sent so far. @type {Map<string, Change>} */
    const present = new Map();
    for await (const [name, data] of events(transport, path, position, signal)) {
      position.after = data.revision ?? position.after;
      const isChange = name === 'change';
      if (held && (isChange || data.revision >= writeEnd)) {
        yield isChange && data.revision <= writeEnd ? { ...held, isContinued: true } : held;
        held = undefined;
      }

      writeEnd = Math.max(writeEnd, data.last_revision ?? 0);
      if (isChange && data.revision < writeEnd) held = updateOf(data);
      else if (isChange) yield updateOf(data);
      if (name === 'initial') collect(present, changesOf(data));

      // The first `progress` completes the initial keys.
      if (name === 'progress' && position.needsInitial) {
        const event = { revision: data.revision, changes: [...present.values()], isInitial: true };
        position.needsInitial = false;
        present.clear();
        yield event;
      }
    }
  }
}

/** @type {(data: Json) => Update} */
function updateOf(data) {
  const event = { revision: data.revision, changes: changesOf(data) };
  if (!data.emptied) return event;
  const rangeOf = (/** @type {Json} */ json) => ({
    start: toBytes(textOf(json, 'start')),
    end: toBytes(textOf(json, 'end')),
  });
  return { ...event, emptied: data.emptied.map(rangeOf) };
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
 * The events of one watch stream. They just end if the stream breaks, or if no node can serve it now.
 * @param {Transport} transport
 * @param {string} path
 * @param {Position} position
 * @param {AbortSignal} [signal]
 * @returns {AsyncGenerator<[string, Json], void, void>}
 */
async function* events(transport, path, position, signal) {
  const after = position.after === undefined ? '' : `&after=${escape(String(position.after))}`;
  let reply;
  try {
    const initial = position.needsInitial ? '&initial' : '';
    reply = await transport.openStream(path + after + initial, position.wantsEmptied, signal);
  } catch (error) {
    if (error instanceof UnavailableError && !signal?.aborted) return;
    throw error;
  }
  /** @type {IncomingMessage} */
  const stream = reply.result;
  transport.streams.add(reply.node, stream);
  const detach = onAbort(signal, () => stream.destroy());
  let name = '';
  let cause = 'the node has closed the watch';
  try {
    for await (const line of linesOf(stream, () => transport.streams.onHeard(reply.node))) {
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
    detach();
    transport.streams.remove(reply.node, stream);
    stream.destroy();
  }
  signal?.throwIfAborted();
  transport.leave(reply.node, new UnavailableError('watch_ended', `${transport.urls[reply.node].host}: ${cause}`));
  await pause(200, signal);
}

/**
 * The complete lines of a stream, which fails if it stays silent. The time that the caller takes does not count.
 * @param {IncomingMessage} stream
 * @param {() => void} onData
 * @returns {AsyncGenerator<string, void, void>}
 */
async function* linesOf(stream, onData) {
  const arm = () => setTimeout(() => stream.destroy(new Error('timed out')), SILENCE_MS_MAX);
  let [timer, rest] = [arm(), ''];
  try {
    for await (const chunk of stream.setEncoding('utf8')) {
      clearTimeout(timer);
      onData();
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
