// node campaign.mjs ADDRESS
import { setTimeout as sleep } from 'node:timers/promises';
import { lock, txn } from './synod.mjs';

await lock('primary', { holder: process.argv[2] }, async (fence) => {
  for (;;) {
    const { held, answers } = await txn([fence], [{ op: 'incr', key: 'invoices' }]);
    if (!held) throw new Error('no longer the leader');
    console.log(`token ${fence.version} number ${answers[0].number}`);
    await sleep(500);
  }
});
