// A BullMQ producer, or with the argument `work` a worker. tests/support/jobs.rs describes what they read and print.

import { createRequire } from 'node:module'
import process from 'node:process'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'

const { NODE_PACKAGES, REDIS_URL, SETTINGS } = process.env
const { Queue, Worker } = createRequire(`${NODE_PACKAGES}/`)('bullmq')
const { connection } = SETTINGS ? await import(SETTINGS) : { connection: { url: REDIS_URL } }
const report = (...words) => process.stdout.write(`${words.join(' ')}\n`)

if (process.argv[2] === 'work') {
  const run = job => sleep(20).then(() => report('ran', job.data.number))
  new Worker('jobs', run, { connection, concurrency: 5 }).on('error', error => report(error))
} else {
  const queue = new Queue('jobs', { connection }).on('error', error => report(error))
  for await (const line of createInterface({ input: process.stdin })) {
    const number = Number(line)
    await queue.add('job', { number }).then(() => report('sent', number), error => report('failed', number, error))
  }
  // If the reply to a fetch is lost, the job stays active until BullMQ finds it stalled, and then waits again.
  for (const job of await queue.getJobs(['active', 'waiting'])) report('kept', job.data.number)
  await queue.close()
}
