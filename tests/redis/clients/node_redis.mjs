// node-redis with a cluster of three nodes.

import assert from 'node:assert/strict'
import { addresses, countUp, holdALock, load, runAllCommands } from './common.mjs'

const { createClient, createSentinel } = load('redis')
const single = createClient({ socket: addresses('NODES')[0] })
await single.connect()
await single.set('color', 'blue', { EX: 100 })
assert.equal(await single.get('color'), 'blue')
assert.deepEqual(await single.multi().incr('n').get('n').exec(), [1, '1'])
await single.flushAll()
await runAllCommands(words => single.sendCommand(words))
single.destroy()

const impatient = { socket: { socketTimeout: 3000 }, pingInterval: 1000 }
const client = createSentinel({
  name: 'synod',
  sentinelRootNodes: addresses('SENTINELS'),
  nodeClientOptions: impatient,
  sentinelClientOptions: impatient,
  maxCommandRediscovers: 0
})
client.on('error', () => {}) // the commands have their own
await client.connect()
const call = words => client.sendCommand(false, words)
await holdALock(call)
await countUp(call)
process.exit()
