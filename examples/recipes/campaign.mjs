// node campaign.mjs ADDRESS
import { setTimeout as sleep } from 'node:timers/promises';
import { Client, isOutage } from '../../clients/javascript/src/index.js';

const [client, stop] = [new Client(), new AbortController()];
for (const name of ['SIGTERM', 'SIGINT']) process.once(name, () => stop.abort());
const { signal } = stop;

async function lead(lock) {
  while (lock.held) {
    const result = await client.txn({ if: [lock.fence], then: [{ op: 'incr', key: 'invoices' }] }, { signal });
    if (!result.held) return;
    console.log(`token ${lock.token} number ${result.answers[0].number}`);
    await sleep(500, undefined, { signal });
  }
}

while (!signal.aborted) {
  await client.withLock('primary', { holder: process.argv[2], ttlMs: 5000, signal }, lead).catch((error) => {
    if (!signal.aborted && !isOutage(error)) throw error;
  });
}
