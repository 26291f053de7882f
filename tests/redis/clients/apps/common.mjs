// What the Node.js applications share. tests/redis/applications.rs runs them.

import assert from 'node:assert/strict'
import { createRequire } from 'node:module'
import { setTimeout as sleep } from 'node:timers/promises'

const PATIENCE_MS = 240000

/** A package from the folder in `NODE_PACKAGES`. */
export const load = createRequire(`${process.env.NODE_PACKAGES}/`)

export const nodes = process.env.NODES.split(',').map(address => {
  const [host, port] = address.split(':')
  return { host, port: Number(port) }
})

export async function waitUntil(what, isTrue) {
  const deadline = Date.now() + PATIENCE_MS
  while (!(await isTrue())) {
    assert(Date.now() < deadline, `timed out: ${what}`)
    await sleep(20)
  }
}
