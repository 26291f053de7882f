// node-redis 4 with a cluster of three nodes. It keeps the cursor of SCAN in a double, and has no Sentinel mode.

import assert from 'node:assert/strict'
import { addresses, countUp, holdALock, load, runAllCommands } from './common.mjs'

const { createClient } = load('redis4')
const nodes = addresses('NODES')
let client
let connections = 0

/** The client of one node. After that node is lost, of the next. */
async function connected() {
  if (!client?.isReady) {
    client = createClient({ socket: { ...nodes[connections++ % nodes.length], reconnectStrategy: false } })
    client.on('error', () => {}) // the commands have their own
    await client.connect()
  }
  return client
}
const call = async words => (await connected()).sendCommand(words)

await connected()
const keys = Array.from({ length: 500 }, (_, number) => `key:${number}`)
await client.mSet(keys.map(key => [key, 'v']))
const scanned = []
for await (const key of client.scanIterator({ MATCH: 'key:*', COUNT: 10 })) {
  assert.ok(scanned.push(key) <= keys.length, 'the scan has begun again')
}
assert.deepEqual(scanned.sort(), keys.sort())
assert.deepEqual(await client.multi().incr('n').get('n').exec(), [1, '1'])
await client.flushAll()
// It cannot read RESP3.
await runAllCommands(words => call(words[0] === 'HELLO' ? ['HELLO', '2'] : words))
await holdALock(call)
await countUp(call)
process.exit()
