// BullMQ: priorities, delays, retries, flows, schedulers and events.

import assert from 'node:assert/strict'
import { load, nodes, waitUntil } from './common.mjs'

const { FlowProducer, Queue, QueueEvents, Worker } = load('bullmq')
const queue = new Queue('jobs', { connection: nodes[0] })
const flows = new FlowProducer({ connection: nodes[0] })
const events = new QueueEvents('jobs', { connection: nodes[2] })
await events.waitUntilReady()

const processed = []
const processors = {
  square: job => job.data.n ** 2,
  sum: async job => Object.values(await job.getChildrenValues()).reduce((a, b) => a + b),
  flaky: job => (job.attemptsMade < 2 ? assert.fail('not yet') : job.attemptsMade),
  tick: job => job.updateProgress(50),
}
const prioritized = await queue.addBulk([3, 1, 2].map(n => ({ name: 'square', data: { n }, opts: { priority: n } })))
const worker = new Worker('jobs', async job => processed.push(job) && processors[job.name](job), { connection: nodes[1] })
const result = job => job.waitUntilFinished(events, 60000)

assert.deepEqual(await Promise.all(prioritized.map(result)), [9, 1, 4])
assert.deepEqual(processed.map(job => job.data.n), [1, 2, 3])
assert.equal(await result(await queue.add('square', { n: 5 }, { delay: 500 })), 25)
assert.equal(await result(await queue.add('flaky', {}, { attempts: 3, backoff: 100 })), 2)
await assert.rejects(result(await queue.add('flaky', {})), /not yet/)
const children = [1, 2, 3].map(n => ({ name: 'square', queueName: 'jobs', data: { n } }))
assert.equal(await result((await flows.add({ name: 'sum', queueName: 'jobs', children })).job), 14)
assert.deepEqual(await queue.getJobCounts('completed', 'failed'), { completed: 9, failed: 1 })

await queue.upsertJobScheduler('clock', { every: 200 }, { name: 'tick' })
await waitUntil('three ticks', () => processed.filter(job => job.name === 'tick').length >= 3)
assert(await queue.removeJobScheduler('clock'))

await worker.close()
await queue.obliterate({ force: true })
assert.equal(await queue.getCompletedCount(), 0)
await Promise.all([queue.close(), flows.close(), events.close()])
