// node nightly.mjs [COMMAND...]
import { lock, succeeds, txn } from './synod.mjs';

const command = process.argv.length > 2 ? process.argv.slice(2) : ['date'];
await lock('nightly', {}, async (fence) => {
  if ((await txn([{ key: 'done/nightly', exists: true }], [])).held) return;
  if (!(await succeeds(command))) throw new Error('the job has failed');
  const { held } = await txn([fence], [{ op: 'put', key: 'done/nightly', value: '', ttl_ms: 3_600_000 }]);
  if (!held) throw new Error('the lock was lost');
});
