// Enqueues jobs with BullMQ while a worker at another node processes them, and checks that no acknowledged job is lost.
//
// Arguments: the number of jobs, and how often to print `kill` on the way. After each `kill`, the test kills the leader
// and writes a line when it is back. The last line has the acknowledged jobs, the repeated ones, and jobs per second.

import assert from 'node:assert/strict'
import { createInterface } from 'node:readline'
import { load, nodes, waitUntil } from './common.mjs'

const [JOBS, KILLS] = process.argv.slice(2).map(Number)
const AT_ONCE = 50

const { Queue, Worker } = load('bullmq')
const name = `load-${process.pid}`
const acknowledged = []
const processed = new Set()
let repeated = 0

const queue = new Queue(name, { connection: nodes[0] })
const work = async job => void (processed.has(job.data.n) ? repeated++ : processed.add(job.data.n))
const worker = new Worker(name, work, { connection: nodes[1], concurrency: AT_ONCE })
for (const part of [queue, worker]) part.on('error', error => assert(KILLS > 0, error))
await Promise.all([queue.waitUntilReady(), worker.waitUntilReady()])

// Jobs are added during a kill, but not beyond the next one.
const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]()
const started = performance.now()
let next = 0
for (let round = 0; round <= KILLS; round++) {
  const end = Math.round((JOBS * (round + 1)) / (KILLS + 1))
  const adders = Array.from({ length: AT_ONCE }, async () => {
    while (next < end) {
      const n = next++
      await queue.add('job', { n }).then(() => acknowledged.push(n), error => assert(KILLS > 0, error))
    }
  })
  if (round > 0) console.log('kill')
  await Promise.all([...adders, round > 0 && lines.next()])
}

await waitUntil('every acknowledged job is processed', () => processed.size >= acknowledged.length && acknowledged.every(n => processed.has(n)))
console.log(acknowledged.length, repeated, Math.round((1000 * processed.size) / (performance.now() - started)))
await Promise.all([worker.close(), queue.close()])
process.exit(0)
