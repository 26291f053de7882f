// The HTTP API, as the key browser uses it. Keys, values and ids are bytes, as in `bytes.js`.

const API_TIMEOUT_MS = 15_000;
/** From this protocol version on, deleting a prefix is one write. Before it, the node deletes keys for up to 30 s. */
const PREFIX_DELETE_PROTOCOL = 9;
const DELETION_TIMEOUT_MS = 45_000;
/** A watch without any event for this long is dead. */
const WATCH_SILENCE_MS = 30_000;
const KEY_BYTES_MAX = 1_024;
const RECENT_ATTEMPTS = 6;

/** An error of the API. `code`: its name there. `isUnknown`: a write may have run. */
class ApiError extends Error {
  constructor({ error, message, outcome, oldest_revision }) {
    // The advice is for programs. The page has its own words for an unknown outcome.
    super(message.replace(/: the write may have run.*/, ""));
    Object.assign(this, { code: error, isUnknown: outcome === "unknown", oldest: oldest_revision });
  }
}

/** Whether the request itself is refused, so that repeating it would not help. */
const isLasting = (error) => ["forbidden", "bad_request", "too_large"].includes(error.code);

/** A parameter is bytes, a number, or `true` for a flag. One that is empty or false is left out, except that a watch needs its prefix. */
function queryOf(parameters) {
  const given = Object.entries(parameters).filter(([name, value]) => value || value === 0 || (name === "prefix" && value === ""));
  return given.length === 0 ? "" : `?${given.map(([name, value]) => `${name}=${percentEncoded(String(value))}`).join("&")}`;
}

/** @type {(message: string) => ApiError} */
const unanswered = (message) => new ApiError({ error: "no_answer", message, outcome: "unknown" });

async function send(path, parameters, options) {
  let response;
  try {
    response = await request(`v1${path}${queryOf(parameters)}`, { signal: AbortSignal.timeout(API_TIMEOUT_MS), ...options });
  } catch (error) {
    if (error instanceof Refusal) throw error;
    throw unanswered(error.constructor === Error ? error.message : "the node does not answer");
  }
  if (response.ok) return response;
  const body = await response.json().catch(() => null);
  throw body?.error ? new ApiError(body) : unanswered(`the answer has the HTTP status ${response.status}`);
}

async function call(path, parameters = {}, options = {}) {
  const response = await send(path, parameters, options);
  return response.json().catch(() => Promise.reject(unanswered("the node's answer was cut off")));
}

const post = (path, body) => call(path, {}, { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(body) });

/** `expiresAt` is on the clock of `performance.now()`. */
const entryOf = (row) => ({
  key: bytesOf(row, "key"), value: bytesOf(row, "value"), lease: bytesOf(row, "lease"), type: row.type, version: row.version,
  created: row.created, expiresAt: row.ttl_ms === undefined ? null : performance.now() + row.ttl_ms, time: row.time, user: row.user,
});

/** @type {(entry: { version: number } | null) => number} */
const versionOf = (entry) => entry?.version ?? 0;

/** One page: `entries`, the `folders` at a delimiter, and where the `next` page starts, if there is one. */
async function listKeys(parameters) {
  const page = await call("/keys", parameters);
  const folders = (page.prefixes ?? []).map((row) => bytesOf(row, "prefix"));
  return { entries: page.entries.map(entryOf), folders, next: bytesOf(page, "next"), searched: page.searched, revision: page.revision };
}

async function countKeys(prefix) {
  let count = 0;
  for (let start = ""; start !== undefined; ) {
    const page = await call("/keys", { prefix, start, count_only: true });
    [count, start] = [count + page.count, bytesOf(page, "next")];
  }
  return count;
}

/** Returns the `count` of deleted keys, and the `revision`. */
const deleteKeys = (prefix) => call("/keys", { prefix }, { method: "DELETE", signal: AbortSignal.timeout(DELETION_TIMEOUT_MS) });

/** A bound may not be longer than a key. No other key begins with one of the maximum length. */
const rangeOfKey = (key) => (key.length < KEY_BYTES_MAX ? { start: key, end: `${key}\0` } : { prefix: key });

/** The entry without its value, or null. */
const peekKey = async (key) => (await listKeys({ ...rangeOfKey(key), keys_only: true })).entries[0] ?? null;

/** The entry with its value and lease, or null. */
async function getKey(key) {
  // A URL cannot have these two as its last segment.
  if (key === "." || key === "..") return (await listKeys(rangeOfKey(key))).entries[0] ?? null;
  try {
    return entryOf(await call(`/keys/${percentEncoded(key)}`));
  } catch (error) {
    if (error.code === "not_found") return null;
    throw error;
  }
}

/** Why an action of a transaction has failed. */
const ACTION_ERRORS = {
  no_lease: "there is no such lease.", not_a_number: "the value is not a whole number of 64 bits.", overflow: "the sum would not fit into 64 bits.",
  held_lock: "the key is a held lock, which ends with its holder's lease.",
};

/**
 * Runs an action on a key if the test holds.
 * @param {string} key
 * @param {object | null} test
 * @param {object} action
 * @returns {Promise<number | null>} the revision, or null if the test has failed
 */
async function writeKey(key, test, action) {
  const key_base64 = btoa(key);
  const transaction = { if: test === null ? [] : [{ key_base64, ...test }], then: [{ key_base64, ...action }] };
  const { held, revision } = await post("/txn", transaction).catch((error) => {
    throw error.code in ACTION_ERRORS ? new Error(ACTION_ERRORS[error.code]) : error;
  });
  return held ? revision : null;
}

const leaseOf = (row) => ({
  id: bytesOf(row, "id"), ttlMs: row.ttl_ms, expiresAt: performance.now() + row.remaining_ms, keyCount: row.key_count,
  keys: row.keys?.map((key) => bytesOf(key, "key")),
});

async function listLeases(parameters) {
  const page = await call("/leases", parameters);
  return { leases: page.leases.map(leaseOf), hasMore: bytesOf(page, "next") !== undefined };
}

const callLease = (method, id, parameters = {}) => call(`/leases/${percentEncoded(id)}`, parameters, { method });

/** The data of each event of a watch. Its `end` event is thrown. */
async function* watchEvents(parameters) {
  const reader = (await send("/watch", parameters)).body.pipeThrough(new TextDecoderStream()).getReader();
  try {
    for (let tail = "", read; !(read = await reader.read()).done; ) {
      const lines = read.value.split("\n");
      lines[0] = tail + lines[0];
      tail = lines.pop();
      for (const data of lines.filter((line) => line.startsWith("data:")).map((line) => JSON.parse(line.slice(5)))) {
        if (data.error) throw new ApiError(data);
        yield data;
      }
    }
  } finally {
    await reader.cancel();
  }
}

/**
 * The changes of a watch up to the revision `end`, each with its `revision`. `write` names the write that has made it, by the
 * last of its revisions.
 * @param {number} end
 * @param {object} parameters
 * @returns {AsyncGenerator<object>}
 */
async function* changesUpTo(end, parameters) {
  for await (const { revision, last_revision, changes = [] } of watchEvents(parameters)) {
    for (const change of changes) yield { ...change, revision, write: last_revision ?? revision };
    if (revision >= end) return;
  }
  throw new Error("the node has closed the connection.");
}

/**
 * Calls `read` with the oldest revision after which the node has all changes, and with the current one.
 * @template Row
 * @param {string} prefix of keys that the user may read
 * @param {(after: number, end: number) => Promise<Row[]>} read
 * @returns {Promise<{ after: number, end: number, rows: Row[] }>}
 */
async function readRecent(prefix, read) {
  const { revision: end } = await listKeys({ prefix, limit: 1, keys_only: true });
  for (let [after, tries] = [0, 0]; ; tries += 1) {
    try {
      return { after, end, rows: await read(after, end) };
    } catch (error) {
      if (error.oldest === undefined || tries === RECENT_ATTEMPTS) throw error;
      // A busy node keeps dropping its oldest changes, so each further attempt leaves more of them out.
      after = error.oldest + Math.floor((Math.max(0, end - error.oldest) * tries) / 16);
    }
  }
}

/**
 * Resolves when a key with this prefix changes after the revision, or when the watch ends. Fails at the `signal`, and when
 * the connection is dead. The watch is closed at its first change, so a burst costs the node and this page no more than a
 * single write.
 */
async function nextChange(prefix, after, signal) {
  const silence = new AbortController();
  const awaitEvent = () => setTimeout(() => silence.abort(), WATCH_SILENCE_MS);
  let timer = awaitEvent();
  try {
    const options = { signal: AbortSignal.any([signal, silence.signal]) };
    const response = await send("/watch", { prefix, after, keys_only: true }, options);
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    for (let tail = ""; ; ) {
      const { done, value } = await reader.read();
      if (done || /event: ?(change|end)/.test(tail + value)) return reader.cancel();
      tail = value.slice(-16);
      clearTimeout(timer);
      timer = awaitEvent();
    }
  } finally {
    clearTimeout(timer);
  }
}
