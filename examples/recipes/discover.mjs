// node discover.mjs
import { Client } from '../../clients/javascript/src/index.js';

// Or `follow`, to keep a load balancer up to date.
for await (const { key, value } of new Client().list('services/web/')) console.log(`${key}\t${value}`);
