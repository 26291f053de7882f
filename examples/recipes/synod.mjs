// The functions of the earlier recipes, for programs that import them. New programs use the library itself, which
// neither handles signals nor ends the process: see docs/libraries.md.
import { spawn } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import http from 'node:http';
import https from 'node:https';
import { Readable } from 'node:stream';
import { setTimeout as sleep } from 'node:timers/promises';
import * as library from '../../clients/javascript/src/index.js';
import { settingsOf } from '../../clients/javascript/src/settings.js';

const TTL_MS = 5000;
// The cluster remembers an idempotency key for 60 s.
const REPEAT_MS_MAX = 55_000;

const client = new library.Client();
const { urls, credentials, pin } = settingsOf({});
let cluster = pin;
let node = 0;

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

/** Sends one HTTP request. The result is that of `read`, or a refusal. */
async function attempt(url, { method, path, headers, body, read }, timeoutMs) {
  const { secret, tls } = credentials.current;
  if (secret) headers = { ...headers, Authorization: `Bearer ${secret}` };
  if (cluster) headers = { ...headers, 'Synod-Cluster': cluster };
  path = url.pathname.replace(/\/+$/, '') + path.replace(/[^!-~]|["<>`]/gu, encodeURIComponent);

  const request = (url.protocol === 'https:' ? https : http).request(url, { ...tls, method, path, headers });
  const timer = setTimeout(() => request.destroy(new Error('timed out')), timeoutMs);
  try {
    const incoming = await new Promise((resolve, reject) => request.on('response', resolve).on('error', reject).end(body));
    const response = new Response(Readable.toWeb(incoming), { status: incoming.statusCode, headers: incoming.headers });
    if (!response.ok) return new SynodError(await response.text(), response.status);
    cluster ||= response.headers.get('Synod-Cluster');
    return await read(response);
  } finally {
    clearTimeout(timer);
  }
}

/** Tries the nodes in turn for `totalMs`, each for `attemptMs`. The idempotency key makes a POST run once. */
export async function send(method, path, body, { totalMs = 10_000, attemptMs = 1000, read = (it) => it.json() } = {}) {
  const isPost = method === 'POST';
  const isValue = method.toUpperCase() === 'PUT' && path.startsWith('/v1/keys/'); // false, 0, '' and null are values too
  const headers = { 'Content-Type': 'application/json', ...(isPost && { 'Idempotency-Key': randomUUID() }) };
  const request = { method, path, headers, body: body || isValue ? JSON.stringify(body) : undefined, read };

  const deadline = performance.now() + (isPost ? Math.min(totalMs, REPEAT_MS_MAX) : totalMs);
  let mayHaveRun = false;
  let cause = 'timed out';
  while (performance.now() < deadline) {
    const current = node;
    const timeoutMs = Math.min(attemptMs, deadline - performance.now());
    const result = await attempt(urls[current], request, timeoutMs).catch((error) => new SynodError(error.message));
    if (!(result instanceof SynodError)) return result;

    cause = result.message;
    if (result.status && ![408, 421, 429, 502, 503, 504].includes(result.status)) {
      if (mayHaveRun) break; // a refusal applies only to its own attempt
      throw result;
    }
    mayHaveRun ||= isPost && [undefined, 502, 504].includes(result.status);
    credentials.reload();
    node = (current + 1) % urls.length;
    await sleep(50);
  }
  throw new SynodError(`no node has answered: ${cause}`);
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
