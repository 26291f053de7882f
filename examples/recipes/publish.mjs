// node publish.mjs HOST PORT
import { txn } from './synod.mjs';

const [host, port] = process.argv.slice(2);
await txn([], [
  { op: 'put', key: 'config/db/host', value: host },
  { op: 'put', key: 'config/db/port', value: port },
]);
