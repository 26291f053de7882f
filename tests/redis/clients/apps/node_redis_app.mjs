// node-redis: its client-side cache, and sharded Pub/Sub.

import assert from 'node:assert/strict'
import { load, nodes, waitUntil } from './common.mjs'

const { BasicClientSideCache, createClient } = load('redis')
const cache = new BasicClientSideCache()
const writer = await createClient({ socket: nodes[0] }).connect()
const reader = await createClient({ socket: nodes[1], RESP: 3, clientSideCache: cache }).connect()

for (const value of ['blue', 'green', 'red']) {
  await writer.set('color', value)
  await waitUntil('the cache is invalidated', async () => (await reader.get('color')) === value)
  await waitUntil('a read comes from the cache', async () => {
    const hits = cache.stats().hitCount
    assert.equal(await reader.get('color'), value)
    return cache.stats().hitCount > hits
  })
}

const messages = []
await reader.sSubscribe('room', message => messages.push(message))
await writer.sPublish('room', 'hello')
await waitUntil('the message arrives', () => messages.length > 0)
assert.deepEqual(messages, ['hello'])
process.exit()
