// Whether a change needs a question: the key has changed since the user saw it, the change harms a lock, or `synod undo` could
// not reverse it. Every button that changes keys goes through `whenApproved`.

const BREAKS_LOCK = "This breaks the lock: its holder may still be working when the next one starts.";
const ENDS_WAIT = "A client that waits for the lock loses its place in the queue.";
/** The page cannot know whether these keys would fit into the history, or be locks. */
const UNSEEN_KEYS = "All keys that begin with this are deleted, also those that are written meanwhile.";
const COVERS_LATER_CHANGES = "It keeps changing, so your answer also holds for its further changes, which you have not seen.";
/** A key that changes again within this time is busy. No answer could name its version in time. */
const BUSY_MS = 500;

/**
 * @typedef {object} Change
 * @property {"put" | "restore" | "incr" | "expire" | "delete" | "delete prefix" | "revoke"} op
 * @property {string} subject the key, the prefix, or the id of the lease
 * @property {string} verb the first word of the question, and its button
 * @property {string} what the rest of the question
 * @property {object | null} [seen] the entry that the user knows, or null for an absent key. Without it, any version will do
 * @property {boolean} [showsConflict] whether the caller shows a change of the key itself, and so gets an `Outdated` error
 * @property {boolean} [hasLease] whether a put attaches the key to a lease
 * @property {number | null} [expiresAt] of the version that a restore brings back
 */

/**
 * @typedef {object} Conflict
 * @property {object | null} seen
 * @property {object | null} entry what the key has become
 * @property {boolean} isBusy
 */

/** The key has changed. `entry`: what it has become. */
class Outdated extends Error {
  constructor(entry) {
    super("the key has changed.");
    this.entry = entry;
  }
}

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

/** @type {(warning: string) => boolean} */
const isLoss = (warning) => ![UNSEEN_KEYS, BREAKS_LOCK, ENDS_WAIT].includes(warning);

/**
 * Calls `write` once the user has agreed to all that needs it. Throws a `Cancellation` if the user declines, and another error if
 * the change must not run at all.
 * @template Outcome
 * @param {Change} change
 * @param {(seen: object | null | undefined) => Promise<Outcome | null>} write returns null if the key is no longer as `seen`
 * @returns {Promise<Outcome & { warnings: string[] }>} with the warnings that the user has agreed to
 */
async function whenApproved(change, write) {
  const agreed = new Set();
  let { seen } = change;
  // The store changes while the user reads. A waiter may become the holder of its lock, for example.
  for (;;) {
    const warnings = await risksOf(change).catch(asNotWritten);
    const conflict = await conflictOf(change, seen).catch(asNotWritten);
    if (conflict === null && warnings.every((warning) => agreed.has(warning))) {
      const outcome = await write(seen);
      if (outcome !== null) return { ...outcome, warnings: [...agreed] };
      continue;
    }

    if (!(await isAgreed(change, warnings, conflict))) throw new Cancellation();
    for (const warning of warnings) agreed.add(warning);
    if (conflict !== null) seen = conflict.isBusy ? undefined : conflict.entry;
  }
}

/**
 * Runs an action on a key, as `whenApproved` allows.
 * @param {Change} change
 * @param {() => object} actionNow
 * @returns {Promise<{ revision: number, replaced: object | null | undefined, warnings: string[] }>}
 */
const changeKey = (change, actionNow) =>
  whenApproved(change, async (seen) => {
    const anyVersion = mayCreate(change.op) ? null : { exists: true };
    const revision = await writeKey(change.subject, seen === undefined ? anyVersion : { version: versionOf(seen) }, actionNow());
    return revision === null ? null : { revision, replaced: seen };
  });

/** @type {(op: Change["op"]) => boolean} */
const mayCreate = (op) => op === "put" || op === "restore";

/**
 * @param {Change} change
 * @param {object | null | undefined} seen
 * @returns {Promise<Conflict | null>} null if the key is as it was seen
 */
async function conflictOf(change, seen) {
  const hasChanged = async (entry) => versionOf(await peekKey(change.subject)) !== versionOf(entry);
  if (seen === undefined || !(await hasChanged(seen))) return null;

  const entry = await getKey(change.subject);
  if (change.showsConflict) throw new Outdated(entry);
  // The key has also outrun the last question. That is not enough to replace a value unseen.
  if (seen !== change.seen && !mayCreate(change.op)) return { seen, entry, isBusy: true };
  await rest(BUSY_MS, browser.visit.signal);
  return { seen, entry, isBusy: await hasChanged(entry) };
}

/**
 * The warnings before a change, from what the node has now. Throws an error if the change is refused.
 * @param {Change} change
 * @returns {Promise<string[]>}
 */
async function risksOf({ op, subject, hasLease = false, expiresAt = null }) {
  if (op === "revoke") return revocationRisks(subject);
  if (op === "delete prefix") return [UNSEEN_KEYS, ...(await harmsBelow(subject)), ...(await lossOf("all of them", { prefix: subject }))];

  const entry = await peekKey(subject);
  if (entry === null && !mayCreate(op)) throw new Error("the key no longer exists.");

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
