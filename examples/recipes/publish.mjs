// node publish.mjs HOST PORT
import { Client } from '../../clients/javascript/src/index.js';

const [host, port] = process.argv.slice(2);
await new Client().txn({
  then: [
    { op: 'put', key: 'config/db/host', value: host },
    { op: 'put', key: 'config/db/port', value: port },
  ],
});
