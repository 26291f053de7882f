// Watch streams, which go on at another node when one ends.
import { onAbort, pause } from './abort.js';
import { changesOf, escape } from './data.js';
import { CompactedError, UnavailableError } from './errors.js';

/** @import { IncomingMessage } from 'node:http' */
/** @import { Json, WatchEvent } from './data.js' */
/** @import { Transport } from './transport.js' */
/** @typedef {{ after?: number, cluster?: string }} Position The last revision, and its cluster if that is known. */

// A healthy node sends an event at least every 10 s.
const SILENCE_MS_MAX = 15_000;

/**
 * @param {Transport} transport
 * @param {string} path
 * @param {Position} position
 * @param {AbortSignal} [signal]
 * @returns {AsyncGenerator<WatchEvent, void, void>}
 */
export async function* watch(transport, path, position, signal) {
  for (;;) {
    for await (const [name, data] of events(transport, path, position, signal)) {
      position.after = data.revision ?? position.after;
      if (name === 'change') yield { revision: data.revision, changes: changesOf(data) };
    }
  }
}

/**
 * The events of one watch stream. They just end if the stream breaks, or if no node can serve it now.
 * @param {Transport} transport
 * @param {string} path
 * @param {Position} position This function sets its cluster.
 * @param {AbortSignal} [signal]
 * @returns {AsyncGenerator<[string, Json], void, void>}
 */
export async function* events(transport, path, position, signal) {
  const after = position.after === undefined ? '' : `&after=${escape(String(position.after))}`;
  let reply;
  try {
    reply = await transport.send({ path: path + after, signal, read: (response) => response });
  } catch (error) {
    if (error instanceof UnavailableError && !signal?.aborted) return;
    throw error;
  }
  /** @type {IncomingMessage} */
  const stream = reply.result;
  const cluster = stream.headers['synod-cluster']?.toString() ?? position.cluster;
  if (after && position.cluster && position.cluster !== cluster) {
    stream.destroy();
    throw new CompactedError('compacted', 'the cluster was created again, with other revisions');
  }
  position.cluster = cluster;
  const detach = onAbort(signal, () => stream.destroy());
  let name = '';
  let cause = 'the node has closed the watch';
  try {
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
    detach();
    stream.destroy();
  }
  signal?.throwIfAborted();
  transport.leave(reply.node, new UnavailableError('watch_ended', `${transport.urls[reply.node].host}: ${cause}`));
  await pause(200, signal);
}

/**
 * The complete lines of a stream, which fails if it stays silent. The time that the caller takes does not count.
 * @param {IncomingMessage} stream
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
