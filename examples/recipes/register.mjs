// node register.mjs NAME ADDRESS
import * as synod from './synod.mjs';

const [name, address] = process.argv.slice(2);
await synod.lease('services/', async (lease) => {
  const { held } = await synod.txn([{ lease }], [{ op: 'put', key: `services/web/${name}`, value: address, lease }]);
  if (!held) throw new Error('the lease has expired');
  await new Promise(() => {}); // serve requests here
});
