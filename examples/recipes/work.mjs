// node work.mjs [COMMAND...]
import { setTimeout as sleep } from 'node:timers/promises';
import { lock, send, succeeds, txn } from './synod.mjs';

const command = process.argv.length > 2 ? process.argv.slice(2) : ['echo'];
for (;;) {
  const { entries } = await send('GET', '/v1/keys?prefix=jobs/&limit=100');
  for (const { key, value } of entries) {
    await lock(key, { wait: false }, async (fence) => {
      // Another worker may have finished the job since the list.
      if ((await txn([{ key, exists: true }], [])).held && (await succeeds([...command, value]))) {
        await txn([fence], [{ op: 'delete', key }, { op: 'incr', key: 'jobs-done' }]);
      }
    });
  }
  await sleep(1000);
}
