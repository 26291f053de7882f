// The workload of `workload_driver.py`, with the JavaScript library.
import { createInterface } from 'node:readline';
import { Client } from 'synod-client';

const PATIENT = { timeoutMs: 55_000, attemptTimeoutMs: 20_000 };
const client = new Client(PATIENT);

/** @type {Record<string, (name: string) => unknown>} */
const steps = {
  waiters: (name) => void client.withLock(name, { ttlMs: 8000 }, () => client.incr(name)),
  gets: (name) => Promise.all(Array.from({ length: 8 }, () => client.get(name))),
  writes: (name) => client.incr(name),
  async copies(name) {
    for await (const copy of client.follow(name)) return copy;
  },
  clients: (name) => new Client(PATIENT).get(name),
};

for await (const line of createInterface({ input: process.stdin })) {
  const [step, name, count] = line.split(' ');
  for (let done = 0; done < Number(count); done++) await steps[step](name);
  console.log('done');
}
