// Waits for a lock in the cluster's queue.
import { hostname } from 'node:os';
import { wait } from './abort.js';
import { encode, fromJson, toBytes, toJson } from './data.js';
import { NotDoneError, SynodError, UnavailableError } from './errors.js';
import { LANE } from './lanes.js';
import { FOREVER_MS, Lock, grant } from './lease.js';
import { RENEW_AFTER } from './renewals.js';

/** @import { Json } from './data.js' */
/** @import { LockOptions } from './lease.js' */
/** @import { Renewals } from './renewals.js' */
/** @import { Request } from './transport.js' */

// How long a caller that has given up is kept waiting for the revocation of its place in the queue.
const WITHDRAWAL_MS_MAX = 1000;

/**
 * Asks for a lock with one lease. It throws an `UnavailableError` if that has expired.
 * @type {(renewals: Renewals, name: string, options: LockOptions, waits: boolean) => Promise<Lock | undefined>}
 */
export async function claim(renewals, name, { ttlMs = 10_000, holder = hostname(), holders, strict, signal }, waits) {
  const subject = toBytes(name);
  const fields = encode({ holder, holders, keep_place: waits, wait_ms: waits ? FOREVER_MS : 0 });
  const granted = await grant(renewals, `lock/${name}/`, ttlMs, signal);
  const body = toJson({ ...fields, ...encode({ lease: granted.id }) });
  const request = renewals.within(ttlMs, { method: 'POST', path: '/v1/locks/', subject, body, waits, signal });

  do {
    try {
      const { answer, sent } = await ask(renewals, request, ttlMs);
      const held = { ...granted, hold: answer.hold, sent, strict: strict ?? true };
      if (answer.held) return new Lock(renewals, held, answer);
    } catch (error) {
      if (waits && error instanceof UnavailableError && !signal?.aborted) continue;
      await withdraw(renewals, granted.id);
      if (!(error instanceof SynodError && error.code === 'no_lease')) throw error;
      throw new UnavailableError(error.code, 'the lease expired during the wait for the lock');
    }
  } while (waits);
  await withdraw(renewals, granted.id);
  return undefined;
}

/**
 * Sends one lock request. If that gets the lock, `sent` is a time before the lock's TTL began.
 * @type {(renewals: Renewals, request: Request, ttlMs: number) => Promise<{ answer: Json, sent: number }>}
 */
async function ask(renewals, request, ttlMs) {
  const reply = await renewals.transport.send(request);
  const answer = fromJson(reply);
  const { sent } = reply.call.times;
  if (!answer.held || performance.now() - sent <= RENEW_AFTER * ttlMs) return { answer, sent };

  // The node has renewed the lease during the wait, but the client cannot know when.
  const renewal = await renewals.send([answer.hold], ttlMs, request.signal);
  if (renewal.lost.length > 0) throw new NotDoneError('no_lease', 'the lock has ended');
  return { answer, sent: renewal.sent };
}

/**
 * Revokes a lease, which also defeats a lock request that is still on its way. In an outage, that goes on in the
 * background, or the lease expires.
 * @type {(renewals: Renewals, id: string) => Promise<unknown>}
 */
function withdraw({ transport }, id) {
  const revoking = transport.send({ method: 'DELETE', path: '/v1/leases/', subject: toBytes(id), lane: LANE.leases });
  return wait(WITHDRAWAL_MS_MAX, undefined, revoking.catch(() => {}));
}
