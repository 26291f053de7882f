// Calls the JavaScript library for the tests. `harness.Driver` describes the protocol.
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import * as synod from 'synod-client';

const client = new synod.Client({ timeoutMs: Number(process.argv[2]) });
const hexed = (text) => (text === undefined ? null : synod.toBytes(text).toString('hex'));
const hexedPairs = (pairs) => Object.fromEntries([...pairs].map((pair) => pair.map(hexed)));
const say = (reply) => console.log(JSON.stringify(reply ?? null));
const isReasonOf = (signal, promise) => promise.then(Boolean, (error) => error === signal.reason);
const failure = (error) => ({ error: KINDS[error.name], code: error.code });
let kept;
const many = [];
let seen = 0;
const resumed = Promise.withResolvers();

async function get(key, options) {
  const entry = await client.get(key, options);
  return entry && [hexed(entry.value), entry.version, entry.ttlMs !== undefined];
}

async function seat(asking) {
  kept = await asking;
  return kept && [kept.token, kept.seat];
}

async function list(prefix, options) {
  const keys = [];
  for await (const { key } of client.list(prefix, options)) keys.push(hexed(key));
  return keys;
}

async function getMany(count, get) {
  let next = 0;
  const work = async () => {
    for (let number = next++; number < Number(count); number = next++) many[number] = await get(number);
  };
  await Promise.all(Array.from({ length: 20 }, work));
  return many.length;
}

async function noteEvents(events, stall) {
  try {
    for (; !(await events.next()).done; await stall) seen++;
  } catch (error) {
    if (!(error instanceof synod.CompactedError)) throw error;
  }
}

async function release(lease) {
  try {
    await lease.release();
  } catch (error) {
    if (!(error instanceof synod.LockLostError)) throw error;
  }
}

const ops = {
  get: (key) => get(key),
  get_at: (key, _, at) => get(key, { at }),
  get_stale: (key) => get(key, { stale: true }),
  get_size: async (key) => (await client.get(key)).value.length,
  put_size: (key, _, size) => client.put(key, 'x'.repeat(size)),
  why: (key) => client.get(key).catch(({ message }) => message),
  gets(keys) {
    const names = keys.toString('latin1').split(' ');
    return Promise.all(names.map((name) => ops.get(Buffer.from(name, 'latin1')).catch(failure)));
  },
  type: async (key, _, at) => (await client.get(key, { at: at || undefined })).type,
  async list_types(prefix) {
    const types = {};
    for await (const { key, type } of client.list(prefix)) types[key] = type;
    return types;
  },
  async watch_types(prefix, _, after) {
    for await (const { changes } of client.watch(prefix, { prefix: true, after })) {
      say(Object.fromEntries(changes.map((it) => [it.key, it.type ?? ''])));
    }
  },
  async follow_types(prefix) {
    for await (const { collections } of client.follow(prefix)) say(Object.fromEntries(collections));
  },
  put: (key, value, n) => client.put(key, value, { ttlMs: n || undefined }),
  cas: (key, value, version) => client.compareAndSet(key, value, { version }),
  cas_ttl: (key, value, ttlMs) => client.compareAndSet(key, value, { version: 0, ttlMs }),
  cas_lease: (key, value) => client.compareAndSet(key, value, { version: 0, lease: kept.id }),
  expire: (key, _, ttlMs) => client.expire(key, ttlMs),
  persist: (key) => client.persist(key),
  delete_prefix: (prefix) => client.deletePrefix(prefix),
  count_keys: (prefix, _, at) => client.count(prefix, { at: at || undefined }),
  list_limit: (prefix, _, limit) => list(prefix, { limit }),
  list_stale: (prefix, _, limit) => list(prefix, { limit, stale: true }),
  list_names: (prefix) => Array.fromAsync(client.list(prefix, { keysOnly: true }), (it) => [it.key, it.value].map(hexed)),
  list_at: (prefix, _, at) => list(prefix, { at }),
  async burst(key, _, length) {
    const results = await Promise.allSettled(Array.from({ length }, () => client.incr(key)));
    return results.filter(({ status }) => status === 'fulfilled').length;
  },
  async puts(key, value, length) {
    const results = await Promise.allSettled(Array.from({ length }, () => client.put(key, value)));
    return results.filter(({ status }) => status === 'fulfilled').length;
  },
  delete: (key) => client.delete(key),
  incr: (key, _, n) => client.incr(key, n),
  async count(key, value) {
    return (await client.txn({ then: [{ op: 'incr', key }, { op: 'append', key: `${key}/log`, value }] })).held;
  },
  pay(key) {
    const paying = client.txn({ then: [{ op: 'put', key: `${key}/paid`, value: '' }, { op: 'incr', key }] });
    return paying.then(({ held }) => held, (error) => ({ ...failure(error), message: error.message }));
  },
  async txn(key, value, version) {
    const [number, none] = [`${key}/n`, `${key}/none`];
    const conditions = [{ key, exists: true }, { key: none, exists: false }, { key, value }, { key, version }];
    const { held, answers } = await client.txn({
      if: [...conditions, { key: number, number: { lt: 1 } }],
      then: [{ op: 'incr', key: number, by: 2 }, { op: 'get', key }, { op: 'delete', key: none }],
      else: [{ op: 'get', key: number }],
    });
    return [held, ...answers.map((it) => [it.found, hexed(it.value), it.number, Boolean(it.error)])];
  },
  async list(prefix, value) {
    const keys = [];
    for await (const { key } of client.list(prefix)) {
      if (keys.push(hexed(key)) === 1) await client.delete(value);
    }
    return keys;
  },
  async watch(key, value, after) {
    for await (const { revision, changes } of client.watch(key, { prefix: value.length > 0, after })) {
      say([revision, hexedPairs(changes.map((it) => [it.key, it.value]))]);
    }
  },
  async watch_initial(key, _, after) {
    for await (const event of client.watch(key, { prefix: true, initial: true, after: after || undefined })) {
      say([event.revision, hexedPairs(event.changes.map((it) => [it.key, it.value])), event.isInitial ?? false]);
    }
  },
  watch_many(key, after, count) {
    for (let opened = 0; opened < count; opened++) noteEvents(client.watch(key, { after: Number(after) }));
  },
  stalled_watch(key, _, after) {
    noteEvents(client.watch(key, { prefix: true, after }), resumed.promise);
  },
  resume: () => resumed.resolve(),
  wait_many(key, count, ttlMs) {
    for (let begun = 0; begun < Number(count); begun++) client.withLock(String(key), { ttlMs }, () => seen++);
  },
  seen: () => seen,
  async follow_stale(prefix) {
    for await (const { revision, values, isStale = false } of client.follow(prefix, { stale: true })) {
      say([revision, hexedPairs(values), isStale]);
    }
  },
  follow: (prefix) => ops.slow_follow(prefix),
  async slow_follow(prefix, _, ms) {
    for await (const { revision, values } of client.follow(prefix)) {
      say([revision, hexedPairs(values)]);
      if (ms) await sleep(ms);
    }
  },
  cancel_watch(key, _, n) {
    const signal = AbortSignal.timeout(n);
    return isReasonOf(signal, client.watch(key, { signal }).next().then(() => false));
  },
  cancel_lock(key, _, n) {
    const signal = AbortSignal.timeout(n);
    return isReasonOf(signal, client.lock(String(key), { signal }).then(() => false));
  },
  async lease(key, _, ttlMs) {
    kept = await client.lease({ ttlMs, prefix: String(key) });
  },
  attach: (key, value) => client.put(key, value, { lease: kept.id }),
  lock: async (key, value, ttlMs) => (kept = await client.lock(String(key), { ttlMs, holder: String(value) })).token,
  async try_lock(key, value, ttlMs) {
    kept = await client.tryLock(String(key), { ttlMs, holder: String(value) });
    return kept?.token;
  },
  seat: (key, holders, ttlMs) => seat(client.lock(String(key), { ttlMs, holders: Number(holders) })),
  try_seat: (key, holders, ttlMs) => seat(client.tryLock(String(key), { ttlMs, holders: Number(holders) })),
  lock_many: (key, count, ttlMs) => getMany(count, (number) => client.lock(`${key}/${number}`, { ttlMs })),
  lease_many: (key, count, ttlMs) => getMany(count, (number) => client.lease({ prefix: `${key}/${number}/`, ttlMs })),
  lost: () => [...many.keys()].filter((number) => !many[number].held),
  release_many: async () => (await Promise.all(many.map(release))).length,
  holder: (key) => client.lockHolder(String(key)).then((holder) => holder && [holder.name, holder.token]),
  async locked(key, value, ttlMs) {
    await client.withLock(String(key), { ttlMs }, () => client.delete(value));
    return true;
  },
  hold: (_key, _value, n) => sleep(n, undefined, { signal: kept.signal }).then(() => kept.held, () => false),
  fenced: async (key) => (await client.txn({ if: [kept.fence], then: [{ op: 'incr', key }] })).held,
  release: () => release(kept).then(() => kept.held),
};

const KINDS = {
  UnknownOutcomeError: 'unknown',
  UnavailableError: 'unavailable',
  CompactedError: 'compacted',
  LockLostError: 'lock_lost',
  NotDoneError: 'not_done',
};

for await (const line of createInterface({ input: process.stdin })) {
  const [op, key, value, n] = line.split(' ');
  try {
    say(await ops[op](Buffer.from(key, 'hex'), Buffer.from(value, 'hex'), Number(n)));
  } catch (error) {
    if (!(error instanceof synod.SynodError)) throw error;
    say(failure(error));
  }
}
