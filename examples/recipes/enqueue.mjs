// node enqueue.mjs TEXT
import { Client } from '../../clients/javascript/src/index.js';

const client = new Client();
await client.put(`jobs/${String(await client.incr('job-ids')).padStart(12, '0')}`, process.argv[2]);
