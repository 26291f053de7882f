// The HTTP API, as the key browser uses it. Keys, values and ids are bytes, as in `bytes.js`.

const API_TIMEOUT_MS = 15_000;
/** A watch without any event for this long is dead. */
const WATCH_SILENCE_MS = 30_000;
const KEY_BYTES_MAX = 1_024;

/** An error of the API. `code`: its name there. `isUnknown`: a write may have run. */
class ApiError extends Error {
  constructor({ error, message, outcome }) {
    super(message);
    Object.assign(this, { code: error, isUnknown: outcome === "unknown" });
  }
}

/** A parameter is bytes, a number, or `true` for a flag. One that is empty or false is left out. */
function queryOf(parameters) {
  const given = Object.entries(parameters).filter(([, value]) => value || value === 0);
  return given.length === 0 ? "" : `?${given.map(([name, value]) => `${name}=${percentEncoded(String(value))}`).join("&")}`;
}

async function send(path, parameters, options) {
  const unanswered = (message) => new ApiError({ error: "no_answer", message, outcome: "unknown" });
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

const call = async (path, parameters = {}, options = {}) => (await send(path, parameters, options)).json();

/** `expiresAt` is on the clock of `performance.now()`. */
const entryOf = (row) => ({
  key: bytesOf(row, "key"), value: bytesOf(row, "value"), lease: bytesOf(row, "lease"), type: row.type, version: row.version,
  created: row.created, expiresAt: row.ttl_ms === undefined ? null : performance.now() + row.ttl_ms,
});

/** One page: `entries`, the `folders` at a delimiter, and where the `next` page starts, if there is one. */
async function listKeys(parameters) {
  const page = await call("/keys", parameters);
  const folders = (page.prefixes ?? []).map((row) => bytesOf(row, "prefix"));
  return { entries: page.entries.map(entryOf), folders, next: bytesOf(page, "next"), revision: page.revision };
}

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

/** Runs an action on a key if it still has this version, or is absent for null. Returns the new revision, or null if not. */
async function changeKey(key, version, action) {
  const key_base64 = btoa(key);
  const body = { if: [version === null ? { key_base64, exists: false } : { key_base64, version }], then: [{ key_base64, ...action }] };
  const { held, answers, revision } = await call("/txn", {}, { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(body) });
  if (answers[0]?.error) throw new ApiError({ error: answers[0].error, message: answers[0].error });
  return held ? revision : null;
}

/** The key keeps its TTL or lease. */
const putKey = (key, version, value) => changeKey(key, version, { op: "put", value_base64: btoa(value), keep_ttl: true });

const deleteKey = (key, version) => changeKey(key, version, { op: "delete" });

const leaseOf = (row) => ({
  id: bytesOf(row, "id"), ttlMs: row.ttl_ms, expiresAt: performance.now() + row.remaining_ms, keyCount: row.key_count,
  keys: row.keys?.map((key) => bytesOf(key, "key")),
});

async function listLeases(parameters) {
  const page = await call("/leases", parameters);
  return { leases: page.leases.map(leaseOf), hasMore: bytesOf(page, "next") !== undefined };
}

const getLease = async (id) => leaseOf(await call(`/leases/${percentEncoded(id)}`));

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
    const response = await send(`/watch?prefix=${percentEncoded(prefix)}&after=${after}&keys_only`, {}, options);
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
