// ioredis with a cluster of three nodes.

import assert from 'node:assert/strict'
import { addresses, countUp, holdALock, load, runAllCommands } from './common.mjs'

const Redis = load('ioredis')
const once = { autoResendUnfulfilledCommands: false, maxRetriesPerRequest: 0 }

const single = new Redis({ ...addresses('NODES')[0], ...once })
await single.set('color', 'blue', 'EX', 100)
assert.equal(await single.get('color'), 'blue')
assert.deepEqual(await single.multi().incr('n').get('n').exec(), [[null, 1], [null, '1']])
await single.flushall()
await runAllCommands(([name, ...words]) => single.call(name, ...words))
single.disconnect()

const client = new Redis({ sentinels: addresses('SENTINELS'), name: 'synod', commandTimeout: 3000, failoverDetector: true, sentinelCommandTimeout: 1000, ...once })
client.on('error', () => {}) // the commands have their own
const call = ([name, ...words]) => client.call(name, ...words)
await holdALock(call)
await countUp(call)
process.exit()
