// node work.mjs [COMMAND...]
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { Client, isOutage } from '../../clients/javascript/src/index.js';

const [client, stop] = [new Client(), new AbortController()];
for (const name of ['SIGTERM', 'SIGINT']) process.once(name, () => stop.abort());
const [program = 'echo', ...args] = process.argv.slice(2);

async function run({ key, value }) {
  const lock = await client.tryLock(key, { ttlMs: 5000, signal: stop.signal });
  try {
    // Another worker may have finished the job since the list.
    if (!lock || !(await client.get(key))) return;
    const options = { stdio: 'inherit', signal: AbortSignal.any([stop.signal, lock.signal]), killSignal: 'SIGKILL' };
    const [code] = await once(spawn(program, [...args, value], options), 'exit');
    const done = [{ op: 'delete', key }, { op: 'incr', key: 'jobs-done' }];
    if (code === 0) await client.txn({ if: [lock.fence], then: done });
  } finally {
    await lock?.release();
  }
}

while (!stop.signal.aborted) {
  try {
    let count = 0;
    for await (const job of client.list('jobs/', { signal: stop.signal })) {
      await run(job);
      if (++count === 100) break;
    }
    await sleep(1000, undefined, { signal: stop.signal });
  } catch (error) {
    if (error.name !== 'AbortError' && !isOutage(error)) throw error;
  }
}
