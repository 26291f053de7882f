// node work.mjs [COMMAND...]
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { Client, isOutage } from '../../clients/javascript/src/index.js';

const [client, stop] = [new Client(), new AbortController()];
for (const name of ['SIGTERM', 'SIGINT']) process.once(name, () => stop.abort());
const [program = 'echo', ...args] = process.argv.slice(2);

// Locks the oldest free job. The workers line up for that, or they would all race for the same one.
function take(failed) {
  const options = { ttlMs: 5000, signal: stop.signal };
  return client.withLock('jobs/line', { ...options, strict: false }, async () => {
    // The locks are read first, because a finished job is deleted before its lock.
    const taken = new Set(failed);
    for await (const { key } of client.list('lock/jobs/', { signal: stop.signal })) taken.add(key.slice('lock/'.length));
    for await (const job of client.list('jobs/', { limit: taken.size + 1, signal: stop.signal })) {
      const lock = !taken.has(job.key) && (await client.tryLock(job.key, options));
      if (lock) return { job, lock };
    }
  });
}

async function run({ job: { key, value }, lock }, failed) {
  try {
    const options = { stdio: 'inherit', signal: AbortSignal.any([stop.signal, lock.signal]), killSignal: 'SIGKILL' };
    const [code] = await once(spawn(program, [...args, value], options), 'exit');
    const done = [{ op: 'delete', key }, { op: 'incr', key: 'jobs-done' }];
    if (code === 0) await client.txn({ if: [lock.fence, { key, exists: true }], then: done });
    else failed.add(key);
  } finally {
    await lock.release();
  }
}

// Runs up to 100 jobs, and none of them twice. Returns whether it could go on.
async function work() {
  const failed = new Set();
  for (let count = 0; count < 100; count++) {
    const taken = await take(failed);
    if (!taken) return false;
    await run(taken, failed);
  }
  return failed.size === 0;
}

while (!stop.signal.aborted) {
  try {
    if (!(await work())) await sleep(1000, undefined, { signal: stop.signal });
  } catch (error) {
    if (error.name !== 'AbortError' && !isOutage(error)) throw error;
  }
}
