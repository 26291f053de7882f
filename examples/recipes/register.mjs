// node register.mjs NAME ADDRESS
import { once } from 'node:events';
import { Client, isOutage } from '../../clients/javascript/src/index.js';

const [client, stop] = [new Client(), new AbortController()];
for (const name of ['SIGTERM', 'SIGINT']) process.once(name, () => stop.abort());
const [{ signal }, [name, value]] = [stop, process.argv.slice(2)];
let lease;
// Serve requests beside this loop.
while (!signal.aborted) {
  try {
    // A lost lease is not released: it keeps the address listed until the new one has the key.
    if (!lease?.held) lease = await client.lease({ ttlMs: 5000, prefix: 'services/', signal });
    const put = { op: 'put', key: `services/web/${name}`, value, lease: lease.id };
    const { held } = await client.txn({ if: [lease.fence], then: [put] }, { signal });
    if (!held) await lease.release();
    if (lease.held) await once(lease.signal, 'abort', { signal });
  } catch (error) {
    if (!signal.aborted && !isOutage(error)) throw error;
  }
}
await lease?.release();
