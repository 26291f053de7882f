// What is special to the JavaScript library, against scripted nodes.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { getEventListeners } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { test } from 'node:test';
import { setImmediate as nextIteration, setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { EVENT } from '../../javascript/src/frames.js';
import { Client, LockLostError } from '../../javascript/src/index.js';
import { CLUSTER, done, entry, event, node } from './scripted.mjs';

const PATIENT = { timeoutMs: 55_000, attemptTimeoutMs: 55_000, clusterId: CLUSTER };
const LIBRARY = new URL('../../javascript/src/index.js', import.meta.url);
const times = (length, make) => Array.from({ length }, (_, index) => make(index));

async function outputOf(program) {
  return (await promisify(execFile)(process.execPath, ['--input-type=module', '-e', program])).stdout;
}

test('an aborted call leaves a silent node', async (t) => {
  const stop = new AbortController();
  const client = new Client([await node(t, () => sleep(300).then(() => stop.abort())), await node(t)], PATIENT);
  await assert.rejects(client.get('a', { signal: stop.signal }), { name: 'AbortError' });
  assert.equal((await client.get('a')).value, 'blue');
});

test('a deadline that passes as an attempt begins makes no timer negative', async (t) => {
  const url = await node(t);
  let now = 0;
  t.mock.method(performance, 'now', () => (now += 10));
  const timers = t.mock.method(globalThis, 'setTimeout');
  for (const timeoutMs of [15, 25, 35, 45, 55]) await new Client([url], { timeoutMs }).get('a').catch(() => {});
  const delays = timers.mock.calls.map((call) => call.arguments[1]);
  assert.equal(Math.min(...delays), 0); // Node.js prints a warning for less
});

test('a timer that fires early does not hide the cause behind a timeout', async (t) => {
  const url = await node(t, done, { delayMs: 2000, refusals: 1 });
  const now = performance.now.bind(performance);
  t.mock.method(performance, 'now', () => 0.99 * now());
  await assert.rejects(new Client([url], { timeoutMs: 1000 }).get('a'), { code: 'http' });
});

test('an aborted call keeps a healthy node', async (t) => {
  t.mock.method(performance, 'now', () => 0);
  const stop = new AbortController();
  const healthy = await node(t, (call) => (call.subject === 'b' ? stop.abort() : done(call)));
  const client = new Client([healthy, await node(t, () => entry('strayed'))], PATIENT);
  await client.get('a');
  await assert.rejects(client.get('b', stop), { name: 'AbortError' });
  assert.equal((await client.get('a')).value, 'blue');
});

test('an aborted get spares the others', async (t) => {
  const stop = new AbortController();
  const answers = times(2, (version) => ({ answer: 'found', value: 'blue', version }));
  const client = new Client(await node(t, () => stop.abort() ?? { answers, revision: 7 }), PATIENT);
  const [first, second] = await Promise.allSettled([client.get('a', stop), client.get('b')]);
  assert.equal(first.reason, stop.signal.reason);
  assert.deepEqual(second.value, { key: 'b', value: 'blue', version: 1, ttlMs: undefined, revision: 7 });
});

test('a later get joins no request under way', { timeout: 30_000 }, async (t) => {
  const stop = new AbortController();
  let isUnderWay = false;
  const url = await node(t, (call) => (call.method === 'GET' ? done(call) : void (isUnderWay = true)));
  const client = new Client(url, { ...PATIENT, callsMax: 2 });
  const earlier = Promise.allSettled(times(2, () => client.get('a', stop)));
  while (!isUnderWay) await sleep(1);
  assert.equal((await client.get('a')).value, 'blue');

  // The shared request ends with its gets, and gives back its turn.
  const unanswered = new AbortController();
  t.after(() => unanswered.abort());
  client.incr('a', 1, unanswered).catch(() => {});
  stop.abort();
  await Promise.all([earlier, client.get('a')]);
});

test('turns have limits', async (t) => {
  const stop = new AbortController();
  const url = await node(t, (call) => call.method !== 'GET' && done(call));
  const client = new Client(url, { ...PATIENT, callsMax: 1, turnTimeoutMs: 20 });
  const first = client.count('a', stop);
  const calls = [client.incr('a'), client.get('a'), client.get('b')];
  await Promise.all(calls.map((call) => assert.rejects(call, { name: 'UnavailableError', message: /its turn/ })));
  stop.abort();
  await assert.rejects(first, { name: 'AbortError' });
  assert.equal(await client.put('a', ''), 1);
  assert.throws(() => new Client(url, { callsMax: 0 }), RangeError);
});

test('waiters that give up leave the queue of a busy client', { timeout: 30_000 }, async (t) => {
  const calls = { '/v1/locks/': 0, '/v1/leases/': 0 };
  const url = await node(t, (call) => {
    calls[call.path]++;
    return call.path.startsWith('/v1/leases') && done(call);
  });
  const client = new Client(url, { ...PATIENT, callsMax: 4 });
  const [stop, busy] = times(2, () => new AbortController());
  const options = { ttlMs: 600_000, signal: stop.signal };
  const waiters = times(100, () => assert.rejects(client.lock('a', options), { name: 'AbortError' }));
  while (calls['/v1/locks/'] < 100) await sleep(1);

  t.after(() => busy.abort());
  times(4, () => client.count('unanswered', busy).catch(() => {}));
  stop.abort();
  await Promise.all(waiters);
  while (calls['/v1/leases/'] < 100) await sleep(1);
});

test('fake timers at the import stop no get', { timeout: 60_000 }, async (t) => {
  const program = `
    import { mock } from 'node:test';
    mock.timers.enable();
    const { Client } = await import('${LIBRARY}');
    console.log((await new Client(['${await node(t)}', '${await node(t)}']).get('a')).value);`;
  assert.match(await outputOf(program), /blue/);
});

test('idle channels and released locks let the process end', { timeout: 30_000 }, async (t) => {
  const program = `
    const client = new (await import('${LIBRARY}')).Client('${await node(t)}');
    await client.withLock('a', { ttlMs: 3_600_000 }, () => new Promise((resolve) => setTimeout(resolve, 400)));
    console.log((await client.get('a')).value);`;
  assert.match(await outputOf(program), /blue/);
});

test('a blocked event loop is no silent node', async (t) => {
  const url = await node(t, (call) => sleep(50, done(call)));
  const program = `
    const client = new (await import('${LIBRARY}')).Client('${url}', { attemptTimeoutMs: 1000, onRetry: console.log });
    await client.put('a', '');
    setImmediate(() => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1500));
    await client.put('a', '');`;
  assert.equal(await outputOf(program), '');
});

test('a caller may reuse its buffer during a put', async (t) => {
  let sent;
  const client = new Client(await node(t, (call) => done((sent = call))), PATIENT);
  const value = Buffer.from('blue');
  await Promise.all([client.put('a', value), value.fill(0)]);
  assert.equal(sent.body, 'blue');
});

test('a damaged frame ends its channel', async (t) => {
  const damaged = Buffer.from('0000000c' + '00'.repeat(16), 'hex');
  const client = new Client(await node(t, (_, socket) => void socket.write(damaged)), { timeoutMs: 1000 });
  await assert.rejects(client.get('a'), { name: 'UnavailableError', message: /checksum/ });
});

test('a secret file is found after chdir', async (t) => {
  const url = await node(t, done, { secret: 'new' });
  const home = process.cwd();
  const folder = mkdtempSync(`${tmpdir()}/synod-`);
  t.after(() => rmSync(folder, { recursive: true }));
  process.chdir(folder);
  process.env.SYNOD_SECRET_FILE = 'secret';
  writeFileSync('secret', 'old');
  const client = new Client(url);
  writeFileSync('secret', 'new');
  delete process.env.SYNOD_SECRET_FILE;
  process.chdir(home);
  assert.equal((await client.get('a')).value, 'blue');
});

test('a lock wait that ends in an outage lets the process end', { timeout: 30_000 }, async (t) => {
  const url = await node(t, (call) => call.path === '/v1/leases' && done(call));
  const program = `
    const client = new (await import('${LIBRARY}')).Client('${url}', { timeoutMs: 55_000 });
    await client.lock('a', { signal: AbortSignal.timeout(1000) }).catch(({ name }) => console.log(name));`;
  assert.match(await outputOf(program), /TimeoutError/);
});

test('a waiter that gives up passes a silent node', { timeout: 30_000 }, async (t) => {
  const stop = new AbortController();
  const revoked = Promise.withResolvers();
  const silent = await node(t, (call) => (call.path === '/v1/leases' ? done(call) : stop.abort()));
  const client = new Client([silent, await node(t, (call) => revoked.resolve(call) ?? done(call))], PATIENT);
  await assert.rejects(client.lock('a', { ttlMs: 3_600_000, signal: stop.signal }), { name: 'AbortError' });
  assert.deepEqual(await revoked.promise, { method: 'DELETE', path: '/v1/leases/', subject: 'lease', body: '' });
});

test('calls begin at the leader, and watches at the first URL', async (t) => {
  t.mock.method(globalThis, 'setTimeout', () => setInterval(() => {}, 60_000).unref()); // no patience ends
  const first = await node(t, () => event(EVENT.change, 7), { delayMs: 20 });
  const follower = await node(t, () => event(EVENT.change, 8));
  const client = new Client([first, follower, await node(t, () => entry('leader'), { leads: true })]);
  assert.equal((await client.get('a')).value, 'leader');

  const events = client.watch('a');
  assert.equal((await events.next()).value.revision, 7);
  await events.return();
});

test('a write with a short timeout is settled', async (t) => {
  const client = new Client([await node(t, () => {}), await node(t)], { ...PATIENT, timeoutMs: 2000 });
  assert.equal(await client.put('a', ''), 1);
});

test('aborted writes leave no backlog', async (t) => {
  t.mock.method(performance, 'now', () => 0); // the node never counts as silent
  const channels = new Set();
  const client = new Client(await node(t, (_, socket) => void channels.add(socket.pause())), PATIENT);
  for (let sent = 0; channels.size < 2; sent += 64 * 8000) {
    assert.ok(sent < 100e6);
    const signal = AbortSignal.timeout(5);
    await Promise.allSettled(times(64, () => client.put('a', 'x'.repeat(8000), { signal })));
  }
});

test('a large request borrows no channel', async (t) => {
  const full = await node(t, done, { channelsMax: 1 });
  const client = new Client([full, await node(t, () => Buffer.from('0000000000000007', 'hex'))], PATIENT);
  const lease = await client.lease();
  assert.equal(await client.put('a', 'small'), 1);
  assert.equal(await client.put('a', 'x'.repeat(100_000)), 7);
  await lease.release();
});

test('an endpoint needs its port', (t) => {
  t.mock.property(process, 'env', { SYNOD_ENDPOINTS: '127.0.0.1:7001, 127.0.0.1' });
  assert.throws(() => new Client(), /SYNOD_ENDPOINTS/);
});

test('a renewal passes a burst', async (t) => {
  let gets = 0;
  let onRenewal;
  const renewed = new Promise((resolve) => (onRenewal = resolve));
  const url = await node(t, async (call) => {
    if (call.method === 'GET') {
      gets++;
      await renewed;
    } else if (gets === 64) onRenewal();
    return done(call);
  });
  const client = new Client(url, PATIENT);
  const lease = await client.lease({ ttlMs: 4000 });
  await Promise.all(times(200, () => client.get('a', { signal: lease.signal })));
  await lease.release();
});

test('calls share one listener on a signal', async (t) => {
  const client = new Client(await node(t, (it) => (it.subject === 'b' || it.path === '/v1/txn') && done(it)), PATIENT);
  const stop = new AbortController();
  const options = { signal: stop.signal };
  await client.get('b', options);
  assert.equal(getEventListeners(stop.signal, 'abort').length, 0);
  const calls = [...times(200, () => client.get('a', options)), ...times(20, () => client.follow('a', options).next())];
  await nextIteration();
  assert.equal(getEventListeners(stop.signal, 'abort').length, 1);
  stop.abort();
  for (const { reason } of await Promise.allSettled(calls)) assert.equal(reason, stop.signal.reason);
  await Promise.all(times(200, () => client.get('b'))); // the aborted calls have left their places
});

/** A watch whose changes 1 to 300 arrive together. */
function backlog() {
  return Buffer.concat(times(301, (revision) => event(revision ? EVENT.change : EVENT.progress, revision)));
}

test('follow frees the event loop between copies', async (t) => {
  t.mock.method(performance, 'now', () => 0); // the consumer keeps up on any machine
  let turns = 0;
  for await (const { revision } of new Client(await node(t, backlog)).follow('')) {
    assert.equal(revision, turns);
    if (revision === 300) break;
    setImmediate(() => turns++);
  }
});

test('follow skips copies for a consumer that blocks', async (t) => {
  let now = 0;
  t.mock.method(performance, 'now', () => now);
  for await (const { revision } of new Client(await node(t, backlog)).follow('')) {
    if (revision === 300) break;
    now += 30;
  }
  assert.ok(now < 1000);
});

test('a lost lock replaces only an error that the loss has caused', async (t) => {
  const client = new Client(await node(t, (call) => (call.path.startsWith('/v1/holds/') ? { held: false } : done(call))));
  const run = (work) => client.withLock('a', { ttlMs: 3000 }, work);
  await assert.rejects(run(({ signal }) => sleep(60_000, undefined, { signal })), LockLostError);
  await assert.rejects(run(() => Promise.reject(new RangeError())), RangeError);
});

test('a sum beyond 2 ** 53 is not rounded', async (t) => {
  let number = Number.MAX_SAFE_INTEGER;
  const client = new Client(await node(t, () => ({ held: true, answers: [{ answer: 'number', number }] })));
  assert.equal(await client.incr('a'), number);

  for (number of [2 ** 53, -(2 ** 53)]) {
    await assert.rejects(client.incr('a'), { name: 'RangeError', message: /the key was changed/ });
    const { held, answers } = await client.txn({ then: [{ op: 'incr', key: 'a' }] });
    assert.ok(held);
    assert.throws(() => answers[0].number, RangeError);
  }
});

test('the URLs can be the first argument', async (t) => {
  const url = await node(t);
  for (const urls of [url, `${url},${url}`, [url], new URL(url)]) {
    assert.equal((await new Client(urls).get('a')).value, 'blue');
  }
});

test('options can be part of a larger object', async (t) => {
  const urls = await node(t);
  const client = new Client({ urls, tls: false, attemptTimeoutMs: '55000', logLevel: 'debug' });
  await client.withLock('a', { ttlMs: 3_600_000 }, (lock) => client.get('a', lock));
  await client.get('a', new Request(urls));
  await client.delete('a', { ttlMs: 5000, signal: undefined });
  await new Client(await import(`data:text/javascript,export const urls = '${urls}'`)).get('a');
  assert.throws(() => new Client(Object.create({ urls: 'inherited' })), /'inherited' is not a URL/);
});

test('what is no misspelled option is ignored', async (t) => {
  const client = new Client(await node(t), { logLevel: 'info' });
  await client.get('a', { requestId: 7 });
  await client.put('a', '', false);
  await Promise.all([...['a', 'b'].map(client.get, client), ...Array.from('ab', client.delete, client)]);
  for (const lock of await Promise.all(['a', 'b'].map(client.lock, client))) await lock.release();
  const watcher = new Client(await node(t, backlog));
  for (const items of [watcher.follow('a', { prefix: true }), watcher.watch('a', { prefix: 'a' })]) {
    assert.equal((await items.next()).done, false);
    await items.return();
  }
});

test('an entry stands only for its version', async (t) => {
  let sent;
  const client = new Client(await node(t, (call) => done((sent = call))), PATIENT);
  await client.compareAndSet('a', 'new', { key: 'a', value: 'old', version: 7, ttlMs: 5, revision: 9 });
  assert.deepEqual(sent, { method: 'PUT', path: '/v1/keys/?if_version=7', subject: 'a', body: 'new' });
  await client.compareAndSet('a', 'new', { key: 'a', value: 'old', version: 7, ttlMs: 5, revision: 9, lease: 'mine' });
  assert.equal(sent.path, '/v1/keys/?lease=mine&if_version=7');
});

test('harmless mistakes get one warning', async (t) => {
  const url = await node(t);
  const client = new Client(url, PATIENT);
  const { mock } = t.mock.method(process, 'emitWarning', () => {});
  for (const [message, call] of [
    [/'timeout' is ignored: did you mean 'timeoutMs'/, () => new Client({ urls: url, timeout: 5 }).get('a')],
    [/onRetry must be/, () => new Client(Object.create({ urls: url, onRetry: false })).get('a')],
    [/tls must be/, () => new Client({ urls: url, tls: true }).get('a')],
    [/second argument/, () => new Client({ urls: url }, { timeoutMs: 1 }).get('a')],
    [/not AbortSignal/, () => client.get('a', AbortSignal.abort())],
    [/deletePrefix/, () => client.delete('a', { prefix: true })],
    [/every key/, () => client.watch('', { prefix: 'a' })],
    [/not Number/, async () => (await client.lease(5000)).release()],
    [/'ttl' is ignored/, () => client.withLock('a', { ttl: 5000 }, () => {})],
  ]) {
    mock.resetCalls();
    await call();
    await call();
    assert.equal(mock.callCount(), 1, String(message));
    assert.match(mock.calls[0].arguments[0], message);
  }
});

test('wrong arguments are refused before a request', async (t) => {
  let requests = 0;
  const url = await node(t, (call) => ++requests && done(call));
  const client = new Client(url);
  for (const [message, call] of [
    [/urls must be/, () => new Client(7501)],
    [/given twice/, () => new Client(url, { urls: url, timeoutMs: 1 })],
    [/timeoutMs must be/, () => new Client(url, { timeoutMs: '1000' })],
    [/signal must be/, () => client.get('a', { signal: new AbortController() })],
    [/not Number/, () => client.put('a', 'b', 5000)],
    [/unknown option 'ttl'/, () => client.compareAndSet('a', 'b', { version: 0, ttl: 5 })],
    [/version must be/, () => client.compareAndSet('a', 'b', {})],
    [/version must be/, () => client.compareAndSet('a', 'b', 0)],
    [/not object/, () => client.put('a', 'b', { lease: null })],
    [/not undefined/, () => client.get()],
    [/not undefined/, () => client.deletePrefix()],
    [/ttlMs must be/, () => client.expire('a')],
    [/not Array/, () => client.txn([])],
    [/not Function/, () => client.watch('a', () => {})],
    [/for await/, () => client.follow('a', {}, () => {})],
    [/only `withLock`/, () => client.lock('a', {}, () => {})],
    [/options and a function/, () => client.withLock('a', () => {})],
  ]) {
    await assert.rejects(async () => call(), { name: 'TypeError', message });
  }
  assert.equal(requests, 0);
});
