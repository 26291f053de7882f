// What the recipes share: the HTTP API with retries, watches, leases and locks. See docs/recipes.md.
import { spawn } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { hostname } from 'node:os';
import { createInterface } from 'node:readline';
import { Readable } from 'node:stream';
import { setTimeout as sleep } from 'node:timers/promises';

const TTL_MS = 5000;
const quote = encodeURIComponent;
let urls = (process.env.SYNOD_URLS ?? 'http://127.0.0.1:7501,http://127.0.0.1:7502,http://127.0.0.1:7503').split(',');

/** A refusal with its status. Without a status, no node has answered in time, and a write may have run. */
export class SynodError extends Error {
  constructor(message, status) {
    super(message);
    this.status = status;
  }
}

/** Tries the nodes in turn for `totalMs`, each for `attemptMs`. The idempotency key makes a POST run once. */
export async function send(method, path, body, { totalMs = 10_000, attemptMs = 1000, read = (it) => it.json() } = {}) {
  const headers = method === 'POST' ? { 'Content-Type': 'application/json', 'Idempotency-Key': randomUUID() } : {};
  if (process.env.SYNOD_SECRET) headers.Authorization = `Bearer ${process.env.SYNOD_SECRET}`;
  const deadline = performance.now() + totalMs;
  let cause = 'timed out';
  while (performance.now() < deadline) {
    const [url] = urls;
    const attempt = new AbortController();
    const timer = setTimeout(() => attempt.abort(), Math.min(attemptMs, deadline - performance.now()));
    try {
      const response = await fetch(url + path, { method, headers, body: JSON.stringify(body), signal: attempt.signal });
      if (response.ok) return await read(response);
      cause = await response.text();
      if (![502, 503, 504].includes(response.status)) throw new SynodError(cause, response.status);
    } catch (error) {
      if (error instanceof SynodError) throw error;
      cause = error.cause ?? error;
    } finally {
      clearTimeout(timer);
    }
    urls = [...urls.filter((other) => other !== url), url];
    await sleep(50);
  }
  throw new SynodError(`no node has answered: ${cause}`);
}

export const txn = (conditions, actions) => send('POST', '/v1/txn', { if: conditions, then: actions });

/** Yields the keys with a prefix as a Map, now and after every change. */
export async function* follow(prefix) {
  const query = `?prefix=${quote(prefix)}`;
  for (;;) {
    const page = await send('GET', `/v1/keys${query}&limit=10000`);
    if (page.next) throw new Error(`the keys under ${prefix} do not fit one page`);
    const keys = new Map(page.entries.map(({ key, value }) => [key, value]));
    yield new Map(keys);
    let input, silence;
    try {
      const read = (response) => Readable.fromWeb(response.body);
      input = await send('GET', `/v1/watch${query}&after=${page.revision}`, undefined, { attemptMs: 5000, read });
      silence = setTimeout(() => input.destroy(new Error('the watch is silent')), 30_000);
      for await (const line of createInterface({ input })) {
        silence.refresh();
        const changes = line.startsWith('data:') && JSON.parse(line.slice(5)).changes;
        if (!changes) continue;
        for (const { change, key, value } of changes) {
          if (change === 'put') keys.set(key, value);
          else keys.delete(key);
        }
        yield new Map(keys);
      }
    } catch {
      // Whatever ends the watch, a new list makes up for the changes in between.
    } finally {
      clearTimeout(silence);
      input?.on('error', () => {}).destroy();
    }
    await sleep(100);
  }
}

/** The process that `succeeds` has started last. */
let command;

/** Renews a lease during `work`, and releases it afterwards or on a signal. If renewing fails, the process ends first. */
async function renewed(path, work) {
  let [last, timer, isOver] = [performance.now(), undefined, false];
  const renew = async () => {
    const sent = performance.now();
    await send('PUT', path, undefined, { totalMs: last + 0.8 * TTL_MS - sent });
    last = sent;
    if (!isOver) timer = setTimeout(() => renew().catch(lose), Math.max(0, sent + TTL_MS / 4 - performance.now()));
  };
  const lose = (error) => {
    if (isOver) return;
    console.error('lost:', error.message);
    process.exit(4);
  };
  const release = () => {
    isOver = true;
    clearTimeout(timer);
    return send('DELETE', path).catch(() => {}); // it expires anyway
  };
  const stop = () => {
    command?.kill('SIGKILL'); // it must not run beside that of the next holder
    release().then(() => process.exit(143));
  };
  process.on('SIGTERM', stop).on('SIGINT', stop);
  try {
    await renew();
    return await work();
  } finally {
    await release();
    process.off('SIGTERM', stop).off('SIGINT', stop);
  }
}

/** Calls `work` with the id of a new lease. */
export async function lease(prefix, work) {
  const { id } = await send('POST', '/v1/leases', { ttl_ms: TTL_MS, prefix });
  return renewed(`/v1/leases/${quote(id)}`, () => work(id));
}

/** Calls `work` under a lock, with the condition that fences writes. Without `wait`, it does nothing if the lock is held. */
export async function lock(name, { holder = hostname(), wait = true }, work) {
  const key = `lock/${name}`;
  return lease(`${key}/`, async (own) => {
    const claim = { lease: own, holder, wait_ms: wait ? 2000 : 0 };
    do {
      const { held, token } = await send('POST', `/v1/locks/${quote(name)}`, claim, { attemptMs: 4000 });
      if (held) return work({ key, version: token });
    } while (wait);
  });
}

/** Whether a command succeeds. Unlike `spawnSync`, it lets the renewals go on. */
export async function succeeds([program, ...args]) {
  command = spawn(program, args, { stdio: 'inherit' });
  const [code] = await once(command, 'exit');
  return code === 0;
}
