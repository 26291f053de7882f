// node enqueue.mjs TEXT
import { txn } from './synod.mjs';

const { answers } = await txn([], [{ op: 'incr', key: 'job-ids' }]);
await txn([], [{ op: 'put', key: `jobs/${String(answers[0].number).padStart(12, '0')}`, value: process.argv[2] }]);
