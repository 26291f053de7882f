// node register.mjs NAME ADDRESS
import { once } from 'node:events';
import { Client, isOutage } from '../../clients/javascript/src/index.js';

const [client, stop] = [new Client(), new AbortController()];
for (const name of ['SIGTERM', 'SIGINT']) process.once(name, () => stop.abort());
const [{ signal }, [name, value]] = [stop, process.argv.slice(2)];
// Serve requests beside this loop.
while (!signal.aborted) {
  let lease;
  try {
    lease = await client.lease({ ttlMs: 5000, prefix: 'services/', signal });
    const put = { op: 'put', key: `services/web/${name}`, value, lease: lease.id };
    const { held } = await client.txn({ if: [lease.fence], then: [put] }, { signal });
    if (held && lease.held) await once(lease.signal, 'abort', { signal });
  } catch (error) {
    if (!signal.aborted && !isOutage(error)) throw error;
  } finally {
    await lease?.release();
  }
}
