// What the scripts for Node.js share. tests/redis/programs.rs runs them, and describes what they print and read.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'

// After the end of a connection, a command that was on the way may still run for this time.
const FATE_OPEN_MS = 3000
const PATIENCE_MS = 30000
// A client that waits for ever must not hold up the test.
const SCRIPT_MS_MAX = 180000
const NOT_DONE = /^(LOADING|TRYAGAIN|NOTDONE|MISCONF) /

setTimeout(() => assert.fail('the script hangs'), SCRIPT_MS_MAX).unref()

const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]()

/** A package from the folder in `NODE_PACKAGES`. */
export const load = createRequire(`${process.env.NODE_PACKAGES}/`)

export const addresses = name =>
  process.env[name].split(',').map(address => {
    const [host, port] = address.split(':')
    return { host, port: Number(port) }
  })

/** Runs every command once. `call` takes its words, and returns the plain reply. */
export async function runAllCommands(call) {
  for (const [words, expected] of JSON.parse(readFileSync(process.env.COMMANDS, 'utf8'))) {
    const reply = await call(words)
    if (expected !== '*') assert.deepEqual(reply, expected, words.join(' '))
  }
}

/** Takes a lock, waits while the test kills the leader, and looks whether it still holds. */
export async function holdALock(call) {
  const lock = token => ['SET', 'lock', token, 'NX', 'PX', '60000']
  assert.equal(await call(lock('a')), 'OK')
  console.log('locked')
  await lines.next()
  // Any command can fail, because ioredis closes its connection at `+switch-master` even if it has already moved.
  assert.equal(await patiently(call, lock('b')), null)
  assert.equal(await patiently(call, ['DELIFEQ', 'lock', 'b']), 0)
  assert.equal(await patiently(call, ['GET', 'lock']), 'a')
  // A write that has failed may have run, so only the first attempt has a certain reply.
  const write = (words, expected) => call(words).then(reply => assert.equal(reply, expected), () => patiently(call, words))
  await write(['DELIFEQ', 'lock', 'a'], 1)
  assert.equal(await patiently(call, ['GET', 'lock']), null)
  await write(lock('b'), 'OK')
  assert.equal(await patiently(call, ['GET', 'lock']), 'b')
}

/** Increments until the test says a word. Every reply must be the next number. */
export async function countUp(call) {
  let [total, breaks, isOver] = [0, 0, false]
  lines.next().then(() => (isOver = true))
  console.log('counting')
  while (!isOver) {
    let now
    try {
      now = await call(['INCR', 'sum'])
    } catch (error) {
      if (NOT_DONE.test(error.message)) {
        await sleep(50)
        continue
      }
      breaks += 1
      await sleep(FATE_OPEN_MS)
      now = Number(await patiently(call, ['GET', 'sum']))
      assert.ok(now === total || now === total + 1, `${now} after ${total}`)
      total = now
      continue
    }
    total += 1
    assert.equal(now, total)
  }
  console.log(`${total} ${breaks}`)
}

/** Sends a command, and tries again until the client has found a node that serves. */
async function patiently(call, words) {
  const deadline = performance.now() + PATIENCE_MS
  for (;;) {
    try {
      return await call(words)
    } catch (error) {
      if (performance.now() > deadline) throw error
      await sleep(50)
    }
  }
}
