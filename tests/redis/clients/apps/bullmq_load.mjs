// Enqueues as many BullMQ jobs as its argument says, while a worker processes them. Prints the jobs per second.

import { load, nodes, waitUntil } from './common.mjs'

const JOBS = Number(process.argv[2])
const AT_ONCE = 50

const { Queue, Worker } = load('bullmq')
const name = `load-${process.pid}`
const processed = new Set()

const queue = new Queue(name, { connection: nodes[0] })
const worker = new Worker(name, async job => void processed.add(job.data.n), { connection: nodes[1], concurrency: AT_ONCE })
await Promise.all([queue.waitUntilReady(), worker.waitUntilReady()])

const started = performance.now()
let next = 0
const add = async () => {
  while (next < JOBS) await queue.add('job', { n: next++ })
}
await Promise.all(Array.from({ length: AT_ONCE }, add))

await waitUntil('every job is processed', () => processed.size === JOBS)
console.log(Math.round((1000 * JOBS) / (performance.now() - started)))
await Promise.all([worker.close(), queue.close()])
process.exit(0)
