// One load of `make bench TABLES=event-loops`: load.mjs synod|etcd HOST:PORT put|get TASKS SECONDS
//
// It prints the calls per second, and the microseconds of CPU time that each took in this process.
import assert from 'node:assert/strict';
import { createRequire } from 'node:module';
import { Client } from '../../clients/javascript/src/index.js';

const KEYS = Array.from({ length: 256 }, (_, number) => `bench/${number}`);
const VALUE = 'x'.repeat(256);
// A load runs for so long before it is measured, because a call takes up to twice the CPU time until V8 has optimized it.
const WARM_UP_SECONDS = 4;

/** @type {(store: string, address: string) => Record<'put' | 'get', (key: string) => Promise<unknown>>} */
function callsOf(store, address) {
  if (store === 'synod') {
    const client = new Client(`http://${address}`);
    return {
      put: (key) => client.put(key, VALUE),
      get: async (key) => assert.equal((await client.get(key)).value, VALUE),
    };
  }
  const { Etcd3 } = createRequire(import.meta.url)('etcd3'); // `import` ignores NODE_PATH
  const client = new Etcd3({ hosts: address });
  return {
    put: (key) => client.put(key).value(VALUE).exec(),
    get: async (key) => assert.equal(await client.get(key).string(), VALUE),
  };
}

const [store, address, load, tasks, seconds] = process.argv.slice(2);
const calls = callsOf(store, address);
await Promise.all(KEYS.map(calls.put));

/** Returns the number of calls. @type {(span: number) => Promise<number>} */
async function run(span) {
  const until = performance.now() + span * 1000;
  let done = 0;
  async function repeat() {
    while (performance.now() < until) {
      await calls[load](KEYS[Math.floor(Math.random() * KEYS.length)]);
      done++;
    }
  }
  await Promise.all(Array.from({ length: Number(tasks) }, repeat));
  return done;
}

await run(WARM_UP_SECONDS);
const began = performance.now();
const cpu = process.cpuUsage();
const done = await run(Number(seconds));
const { user, system } = process.cpuUsage(cpu);
console.log(`${(done * 1000) / (performance.now() - began)} ${(user + system) / done}`);
process.exit(0);
