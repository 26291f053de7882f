// Whether a change needs a question: it harms a lock, or `synod undo` could not reverse it. Every button that changes keys
// calls `approve` first.

const BREAKS_LOCK = "This breaks the lock: its holder may still be working when the next one starts.";
const ENDS_WAIT = "A client that waits for the lock loses its place in the queue.";
/** The page cannot know whether these keys would fit into the history, or be locks. */
const UNSEEN_KEYS = "All keys that begin with this are deleted, also those that are written meanwhile.";

/**
 * @typedef {object} Change
 * @property {"put" | "restore" | "incr" | "expire" | "delete" | "delete prefix" | "revoke"} op
 * @property {string} subject the key, the prefix, or the id of the lease
 * @property {string} verb the first word of the question, and its button
 * @property {string} what the rest of the question
 * @property {number} [version] the one that the key must have; 0 if it must be absent
 * @property {string} [unmet] the message if it has another one
 * @property {boolean} [hasLease] whether a put attaches the key to a lease
 * @property {number | null} [expiresAt] of the version that a restore brings back
 */

/** @type {(key: string) => boolean} */
const isLockKey = (key) => key.startsWith(LOCKS) || key.startsWith(WAITERS);

/**
 * Whether a client owns the key, as the holder of a lock or as a waiter. To `synod undo` too, one that never expires is plain data.
 * @type {(entry: { key: string, expiresAt: number | null }) => boolean}
 */
const isClaim = ({ key, expiresAt }) => isLockKey(key) && expiresAt !== null;

/** @type {(key: string) => string} */
const harmTo = (key) => (key.startsWith(LOCKS) ? BREAKS_LOCK : ENDS_WAIT);

/** @type {(what: string, why: string) => string} */
const lossText = (what, why) => `synod undo cannot restore ${what}, because ${why}. To keep a copy, run synod export first.`;

/**
 * Returns when the change may run. Throws a `Cancellation` if the user declines, and another error if it must not run at all.
 * @param {Change} change
 * @returns {Promise<boolean>} whether it needed no question
 */
async function approve(change) {
  const agreed = new Set();
  // The store changes while the user reads. A waiter may become the holder of its lock, for example.
  for (;;) {
    const warnings = await risksOf(change).catch(asNotWritten);
    if (warnings.every((warning) => agreed.has(warning))) return agreed.size === 0;
    if (!(await isAgreed(change, warnings))) throw new Cancellation();
    for (const warning of warnings) agreed.add(warning);
  }
}

/**
 * The warnings before a change, from what the node has now. Throws an error if the change is refused.
 * @param {Change} change
 * @returns {Promise<string[]>}
 */
async function risksOf({ op, subject, version, unmet = "the key has changed.", hasLease = false, expiresAt = null }) {
  if (op === "revoke") return revocationRisks(subject);
  if (op === "delete prefix") return [UNSEEN_KEYS, ...(await harmsBelow(subject)), ...(await lossOf("all of them", { prefix: subject }))];

  const entry = await peekKey(subject);
  if (version !== undefined && version !== (entry?.version ?? 0)) throw new Error(unmet);

  if (isLockKey(subject)) {
    if (op === "restore" && isClaim({ key: subject, expiresAt })) throw new Error("only its holder can take a lock again.");
    if (op !== "restore" && entry === null && !hasLease) throw new Error("a lock without a lease would block everyone. Take it with synod lock.");
    if (entry !== null && isClaim(entry)) {
      if (op === "expire") throw new Error("only its owner can renew a lock, or a place in its queue. You can delete the key.");
      return [harmTo(subject)];
    }
    if (op === "expire") return [lossText("this key", "it takes it for a lock once it has a TTL")];
  }

  // A new key replaces nothing.
  if (entry === null) return [];
  if (op === "expire" && entry.type !== "string") return [`synod undo cannot take back a change to the TTL of a ${entry.type}, or its expiry.`];
  return lossOf(`this ${entry.type}`, { prefix: subject, start: subject, limit: 1 });
}

/**
 * The name of a lease does not tell a holder from a waiter, so its keys decide.
 * @param {string} id
 * @returns {Promise<string[]>}
 */
async function revocationRisks(id) {
  const harms = [];
  for (const start of [LOCKS, WAITERS]) {
    const [first] = leaseOf(await callLease("GET", id, { start })).keys;
    if (first?.startsWith(start)) harms.push(harmTo(first));
  }
  return ["All its keys are deleted.", ...harms, "synod undo cannot restore a lease or its keys."];
}

/**
 * What deleting all keys with this prefix does to locks and their waiters.
 * @param {string} prefix
 * @returns {Promise<string[]>}
 */
async function harmsBelow(prefix) {
  const harms = [];
  for (const folder of [LOCKS, WAITERS]) {
    if (!folder.startsWith(prefix) && !prefix.startsWith(folder)) continue;
    if (await hasClaim(prefix.length > folder.length ? prefix : folder)) harms.push(harmTo(folder));
  }
  return harms;
}

/** @type {(prefix: string) => Promise<boolean>} */
async function hasClaim(prefix) {
  for (let start = ""; start !== undefined; ) {
    const page = await listKeys({ prefix, start, keys_only: true });
    if (page.entries.some(isClaim)) return true;
    start = page.next;
  }
  return false;
}

/**
 * The warning before keys are deleted or overwritten. There is none if the node's history would keep them all.
 * @param {string} what
 * @param {{ prefix: string, start?: string, limit?: number }} keys all keys with the prefix, or only one page of `limit` keys
 * @returns {Promise<string[]>}
 */
async function lossOf(what, keys) {
  const tooLarge = (limit) => [lossText(what, limit === 0 ? "this node keeps no history" : `the history keeps only ${sizeText(limit)}`)];
  let changeBytes = 0;
  let collectionBytes = 0;
  try {
    for (let start = keys.start ?? ""; start !== undefined; ) {
      const page = await call("/sizes", { ...keys, start });
      const { changes, collections } = page;
      changeBytes += changes.history_bytes;
      collectionBytes += collections.history_bytes;

      if (changeBytes > changes.history_limit_bytes) return tooLarge(changes.history_limit_bytes);
      if (collectionBytes > collections.history_limit_bytes) return tooLarge(collections.history_limit_bytes);
      if (collections.unrestorable > 0) return [lossText(what, "of a lease or Redis functions")];
      start = keys.limit ? undefined : bytesOf(page, "next");
    }
    return [];
  } catch (error) {
    if (error instanceof Refusal) throw error;
    return [`It is not known whether synod undo could restore ${what}: ${error.message}.`];
  }
}
