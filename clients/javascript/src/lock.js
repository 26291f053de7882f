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
// An attempt of that revocation at a node nearby. Two pass a silent node, and more would keep the process alive.
const WITHDRAWAL_ATTEMPT_MS = 500;

/**
 * Asks for a lock with one lease. It throws an `UnavailableError` if that has expired.
 * @type {(renewals: Renewals, name: string, options: LockOptions, waits: boolean) => Promise<Lock | undefined>}
 */
export async function claim(renewals, name, { ttlMs = 10_000, holder = hostname(), holders, strict, signal }, waits) {
  const subject = toBytes(name);
  const fields = encode({ holder, holders, keep_place: waits, wait_ms: waits ? FOREVER_MS : 0 });
  const granted = await grant(renewals, `lock/${name}/`, ttlMs, signal);
  const roundTripMs = performance.now() - granted.sent;
  const body = toJson({ ...fields, ...encode({ lease: granted.id }) });
  const request = renewals.within(ttlMs, { method: 'POST', path: '/v1/locks/', subject, body, waits, signal });

  do {
    try {
      const { answer, sent } = await ask(renewals, request, ttlMs);
      const held = { ...granted, hold: answer.hold, sent, strict: strict ?? true };
      if (answer.held) return new Lock(renewals, held, answer);
    } catch (error) {
      if (waits && error instanceof UnavailableError && !signal?.aborted) continue;
      await withdraw(renewals, granted.id, roundTripMs);
      if (!(error instanceof SynodError && error.code === 'no_lease')) throw error;
      throw new UnavailableError(error.code, 'the lease expired during the wait for the lock');
    }
  } while (waits);
  await withdraw(renewals, granted.id, roundTripMs);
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
 * Revokes a lease, which also defeats a lock request that is still on its way. In an outage, the lease expires instead.
 * @type {(renewals: Renewals, id: string, roundTripMs: number) => Promise<unknown>}
 */
function withdraw({ transport }, id, roundTripMs) {
  // An attempt may need a new connection with TLS first.
  const attemptTimeoutMs = WITHDRAWAL_ATTEMPT_MS + Math.min(3 * roundTripMs, transport.settings.attemptTimeoutMs);
  const options = { subject: toBytes(id), lane: LANE.leases, attemptTimeoutMs, timeoutMs: 2 * attemptTimeoutMs };
  const revoking = transport.send({ method: 'DELETE', path: '/v1/leases/', ...options });
  return wait(WITHDRAWAL_MS_MAX, undefined, revoking.catch(() => {}));
}
