// A worker with ioredis or node-redis. tests/redis/jobs/healthy.rs runs it, and describes what it does.

import { load } from './common.mjs'

const [library, port, queue] = process.argv.slice(2)

async function connect() {
  if (library === 'ioredis') {
    const client = new (load(library))(Number(port), '127.0.0.1')
    return { pop: async () => (await client.blpop(queue, 0))[1], close: () => client.disconnect() }
  }
  const client = load(library).createClient({ url: `redis://127.0.0.1:${port}` })
  await client.connect()
  return { pop: async () => (await client.blPop(queue, 0)).element, close: () => client.disconnect() }
}

for (const jobs of [1, 1, 1, 3]) {
  const client = await connect()
  for (let job = 0; job < jobs; job++) {
    console.log((await client.pop()).length)
  }
  await client.close()
}
process.exit()
