// node discover.mjs
import { follow } from './synod.mjs';

for await (const instances of follow('services/web/')) {
  for (const [key, address] of instances) console.log(`${key}\t${address}`);
  break; // go on to keep a load balancer up to date
}
