// The functions of the earlier recipes, for programs that import them. New programs use the library itself, which
// neither handles signals nor ends the process: see docs/libraries.md.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { Readable } from 'node:stream';
import * as library from '../../clients/javascript/src/index.js';
import { Transport } from '../../clients/javascript/src/transport.js';

const TTL_MS = 5000;
const [client, transport] = [new library.Client(), new Transport()];

/** A refusal with its status. Without a status, no node has answered in time, and a write may have run. */
export class SynodError extends Error {
  constructor(message, status) {
    super(message);
    this.status = status;
  }
}

function translate(error) {
  if (!(error instanceof library.SynodError)) throw error;
  if (!error.status || library.isOutage(error)) throw new SynodError(`no node has answered: ${error.message}`);
  throw new SynodError(JSON.stringify(error.cause), error.status);
}

/** Tries the nodes in turn for `totalMs`, each for `attemptMs`. The idempotency key makes a POST run once. */
export async function send(method, path, body, { totalMs = 10_000, attemptMs = 1000, read = (it) => it.json() } = {}) {
  const asResponse = (it) => new Response(Readable.toWeb(it), { status: it.statusCode, headers: it.headers });
  const isValue = method.toUpperCase() === 'PUT' && path.startsWith('/v1/keys/');
  const request = {
    method,
    path: path.replace(/[^!-~]|["<>`]/gu, encodeURIComponent),
    body: isValue && !body ? { toJSON: () => body } : body, // false, 0, '' and null are values too
    once: method === 'POST',
    read: (it) => read(asResponse(it)),
  };
  return (await transport.send({ ...request, timeoutMs: totalMs, attemptTimeoutMs: attemptMs }).catch(translate)).result;
}

export const txn = (conditions, actions) => send('POST', '/v1/txn', { if: conditions, then: actions });

/** Yields the keys with a prefix as a Map, now and after every change. */
export async function* follow(prefix) {
  try {
    for await (const { values } of client.follow(prefix)) yield values;
  } catch (error) {
    translate(error);
  }
}

/** The process that `succeeds` has started last. */
let command;

/** Acquires a lease or lock for `work`, and releases it afterwards or on a signal. If it is lost, the process ends. */
async function holding(acquire, work) {
  const stopped = new AbortController();
  const acquired = acquire(stopped.signal);
  const stop = async () => {
    command?.kill('SIGKILL'); // it must not run beside that of the next holder
    stopped.abort();
    await acquired.then((kept) => kept?.release()).catch(() => {});
    process.exit(143);
  };
  process.on('SIGTERM', stop).on('SIGINT', stop);
  let kept;
  try {
    kept = await acquired.catch((error) => (stopped.signal.aborted ? stop() : translate(error)));
    kept?.signal.addEventListener('abort', () => {
      if (!(kept.signal.reason instanceof library.LostError)) return;
      console.error('lost:', kept.signal.reason.message);
      process.exit(4);
    });
    return kept && (await work(kept));
  } finally {
    await kept?.release();
    process.off('SIGTERM', stop).off('SIGINT', stop);
  }
}

/** Calls `work` with the id of a new lease. */
export function lease(prefix, work) {
  return holding((signal) => client.lease({ ttlMs: TTL_MS, prefix, signal }), ({ id }) => work(id));
}

/** Calls `work` under a lock, with the condition that fences writes. Without `wait`, it does nothing if the lock is held. */
export function lock(name, { holder, wait = true }, work) {
  const acquire = (signal) => client[wait ? 'lock' : 'tryLock'](String(name), { ttlMs: TTL_MS, holder, signal });
  return holding(acquire, ({ fence }) => work(fence));
}

/** Whether a command succeeds. Unlike `spawnSync`, it lets the renewals go on. */
export async function succeeds([program, ...args]) {
  command = spawn(program, args, { stdio: 'inherit' });
  const [code] = await once(command, 'exit');
  return code === 0;
}
