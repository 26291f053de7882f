// node nightly.mjs [COMMAND...]
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { Client } from '../../clients/javascript/src/index.js';

const [client, stop] = [new Client(), new AbortController()];
for (const name of ['SIGTERM', 'SIGINT']) process.once(name, () => stop.abort());
const [program = 'date', ...args] = process.argv.slice(2);
await client.withLock('nightly', { ttlMs: 5000, signal: stop.signal }, async (lock) => {
  if (await client.get('done/nightly')) return;
  const signal = AbortSignal.any([stop.signal, lock.signal]);
  const [code] = await once(spawn(program, args, { stdio: 'inherit', signal, killSignal: 'SIGKILL' }), 'exit');
  if (code !== 0) throw new Error('the job has failed');
  const done = { op: 'put', key: 'done/nightly', value: '', ttlMs: 3_600_000 };
  if (!(await client.txn({ if: [lock.fence], then: [done] })).held) throw new Error('the lock was lost');
});
