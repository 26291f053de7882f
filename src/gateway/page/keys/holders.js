// Who holds each lock and who waits for it, and the leases, which can be granted, renewed and revoked.
//
// A lock is the key `lock/NAME`, and its lease is `lock/NAME/HEX`. A waiter is the key `lock-queue/NAME/HEX`, with a lease
// of the same name. The value of each says who it is. Waiters are served in the order in which their keys were created.
// A lock for several holders has the value `holders=N`, and each holder has a seat, the key `lock/NAME,seat=NUMBER`.

const LOCKS = "lock/";
const WAITERS = "lock-queue/";
const HOLDERS_MAX = 100;
const WAITERS_MAX = 1_000;
const WAITERS_SHOWN = 10;
/** A user's locks are read from at most this many of their rights. */
const RIGHTS_READ_MAX = 16;
const SEAT = /,seat=(\d+)$/;

/** `inspected`: the id of the lease that the inspector shows. A list that the user may not read is null. */
const holders = { locks: null, waiters: null, leases: null, members: null, inspected: null };

/** The name of a lock, from the key of a waiter or from the id of a holder's lease. */
const lockNameIn = (id, prefix) => id.slice(prefix.length, id.lastIndexOf("/"));

/** Without the random id that makes each claim unique, and without the TTL of a seat. */
const holderIn = (entry) =>
  shorten(escaped((entry.value ?? "").slice(0, 400)).replace(/,?id=[\da-f]{16}-\d*/, "").replace(/(^|,)ttl_ms=\d+/, ""), 100) || "an unnamed client";

/**
 * The first keys in all parts of a folder that the user may read. Asking for other parts would fill the node's log with refusals.
 * @param {string} folder
 * @param {number} limit
 * @returns {Promise<{ entries: object[], hasMore: boolean } | null>} null if there is no such part
 */
async function listReadable(folder, limit) {
  const rights = [...new Set(browser.readable)].filter((right) => right.startsWith(folder)).sort();
  const prefixes = mayRead(folder) ? [folder] : rights.filter((right) => !rights.some((wider) => wider !== right && right.startsWith(wider)));
  if (prefixes.length === 0) return null;

  const entries = [];
  for (const [at, prefix] of prefixes.entries()) {
    if (at === RIGHTS_READ_MAX || entries.length === limit) return { entries, hasMore: true };
    const page = await listKeys({ prefix, limit: limit - entries.length });
    entries.push(...page.entries);
    if (page.next !== undefined) return { entries, hasMore: true };
  }
  return { entries, hasMore: false };
}

/** After an error, the last lists stay, like the tree. */
async function loadHolders() {
  // The node knows the members even without a majority, which is when they matter most.
  holders.members = await call("/members");
  if (holders.members.leader === null) throw new Error("no leader has answered");

  holders.locks = await listReadable(LOCKS, HOLDERS_MAX);
  holders.waiters = await listReadable(WAITERS, WAITERS_MAX);
  holders.leases = mayRead(listing.prefix) ? await listLeases({ prefix: listing.prefix, limit: HOLDERS_MAX }) : null;
  if (holders.inspected !== null) await loadLease();
}

const titleOf = (link, expiresAt) =>
  make("div", { class: "title" }, link, make("span", {}, expiresAt ? `${timeLeft(expiresAt - performance.now())} left` : ""));

/** @type {(entry: { value?: string, created: number }) => string} */
function claimText(entry) {
  const isKept = entry.value?.endsWith(",done");
  return `${isKept ? "Kept after the work of" : "Held by"} ${holderIn(entry).replace(/,done$/, "")}, token ${entry.created}`;
}

/** @type {(entry: object | null, seats: object[]) => string[]} */
function lockLines(entry, seats) {
  const seatOf = (seat) => Number(SEAT.exec(seat.key)[1]);
  const lines = seats.toSorted((a, b) => seatOf(a) - seatOf(b)).map((seat) => `Seat ${seatOf(seat)}: ${claimText(seat)}`);
  if (entry === null) return [seats.length === 0 ? "Free" : "Broken, but these holders may still be working", ...lines];
  const [, admitted] = /^holders=(\d+)$/.exec(entry.value) ?? [];
  return [admitted === undefined ? claimText(entry) : `Admits ${counted(Number(admitted), "holder")}`, ...lines];
}

function lockItems() {
  const locks = new Map();
  const lockOf = (name) => locks.get(name) ?? locks.set(name, { entry: null, seats: [], waiters: [] }).get(name);
  for (const entry of holders.locks.entries) {
    const lock = lockOf(entry.key.slice(LOCKS.length).replace(SEAT, ""));
    if (SEAT.test(entry.key)) lock.seats.push(entry);
    else lock.entry = entry;
  }
  for (const waiter of (holders.waiters?.entries ?? []).toSorted((a, b) => a.created - b.created)) {
    const name = lockNameIn(waiter.key, WAITERS);
    // A lock that is not listed is free only if it would have been listed.
    if (locks.has(name) || (!holders.locks.hasMore && mayRead(LOCKS + name))) lockOf(name).waiters.push(waiter);
  }

  return [...locks].map(([name, { entry, seats, waiters }]) => {
    const queue = waiters.slice(0, WAITERS_SHOWN).map((waiter, at) => `${at + 1}. ${holderIn(waiter)} waits`);
    if (waiters.length > WAITERS_SHOWN) queue.push(`and ${waiters.length - WAITERS_SHOWN} more`);
    return make("li", {}, titleOf(linkTo(name, () => inspectKey(LOCKS + name)), entry?.expiresAt),
      ...lockLines(entry, seats).map((line) => make("p", {}, line)),
      ...queue.map((line) => make("p", { class: "about" }, line)));
  });
}

/** A lease has no owner but its id, unless it belongs to a lock. */
function holderOfLease({ id }) {
  const lock = holders.locks?.entries.find((entry) => entry.lease === id && !/^holders=\d+$/.test(entry.value));
  if (lock) return holderIn(lock);
  const waiter = holders.waiters?.entries.find((entry) => entry.lease === id);
  return waiter ? `${holderIn(waiter)}, who waits` : null;
}

const leaseItems = () =>
  holders.leases.leases.map((lease) => make("li", {},
    titleOf(linkTo(lease.id, () => inspectLease(lease.id)), lease.expiresAt),
    make("p", { class: "about" }, [holderOfLease(lease), plural(lease.keyCount, "key"), `TTL ${timeLeft(lease.ttlMs)}`].filter(Boolean).join(", "))));

/** @type {(id: string, items: HTMLElement[], notes: (string | false | undefined)[]) => void} */
const fillList = (id, items, notes) => update(byId(id), [...items, ...notes.filter(Boolean).map((note) => make("li", { class: "about" }, note))]);

/** A list that the user may not read is left out, like an empty one. The style sheet hides its panel. */
function showHolders() {
  const { locks, waiters, leases } = holders;
  const lockList = locks ? lockItems() : [];
  fillList("locks", lockList, [
    locks?.hasMore && `These are the first ${lockList.length}. The folder ${LOCKS} has all.`,
    lockList.length > 0 && waiters === null && `Waiters are not shown. That needs the right to read their keys in ${WAITERS}`,
    waiters?.hasMore && `Some waiters are not shown. The folder ${WAITERS} has all.`,
  ]);
  fillList("leases", leases ? leaseItems() : [], [
    leases?.hasMore && `These are the first ${leases.leases.length}. Enter a prefix to see others.`,
  ]);
}

/** @type {(exists: boolean) => void} */
function offerLeaseActions(exists) {
  for (const id of ["renew", "revoke"]) byId(id).disabled = !exists;
}

async function inspectLease(id) {
  holders.inspected = id;
  byId("lease-facts").replaceChildren();
  say(byId("lease-name"), `Lease ${escaped(id)}`);
  offerLeaseActions(false);
  report("lease-outcome", "");
  showInspector("lease");
  await guarded(loadLease);
  byId("inspector").scrollIntoView({ block: "nearest" });
}

async function loadLease() {
  const id = holders.inspected;
  let [parts, exists] = [null, true];
  try {
    const lease = leaseOf(await callLease("GET", id));
    const keys = lease.keys.slice(0, HOLDERS_MAX);
    const holder = holderOfLease(lease);
    parts = [
      fieldList([...(holder ? [["holder", holder]] : []), ["TTL", timeLeft(lease.ttlMs)], ["left", timeLeft(lease.expiresAt - performance.now())], ["keys", lease.keyCount]]),
      make("ul", {}, ...keys.map((key) => make("li", {}, linkTo(key, () => inspectKey(key))))),
      make("p", { class: "about" }, `${lease.keyCount > keys.length ? `These are the first ${keys.length}. ` : ""}The keys are removed when the lease ends.`),
    ];
  } catch (error) {
    if (error.code !== "no_lease" && error.code !== "forbidden") throw error;
    exists = false;
    parts = [make("p", { class: "about" }, error.code === "no_lease" ? "This lease has ended." : error.message)];
  }
  if (holders.inspected !== id) return;
  update(byId("lease-facts"), parts);
  offerLeaseActions(exists);
}

async function changeLease(output, subject, done, work) {
  await attempt(output, subject, done, work);
  await guarded(loadHolders);
  showHolders();
}

/** The id begins with the prefix of the tree, where the user has rights, and where the list shows it. */
const grantLease = () =>
  changeLease("grant-outcome", "New lease", "granted", async () => {
    const lease = await post("/leases", { ttl_ms: parseDuration(byId("lease-ttl").value), prefix_base64: btoa(listing.prefix) });
    const id = bytesOf(lease, "id");
    if (!byId("granting").hidden) await inspectLease(id);
    if (holders.inspected === id) report("lease-outcome", "Granted.", "done");
    return "Granted.";
  });

/** @type {(id: string) => Promise<void>} */
const renewLease = (id) =>
  changeLease("lease-outcome", id, "renewed", async () => `Renewed for ${timeLeft((await callLease("PUT", id)).ttl_ms)}.`);

/** @type {(id: string) => Promise<void>} */
const revokeLease = (id) =>
  changeLease("lease-outcome", id, "revoked", async () => {
    const { key_count } = await whenApproved({ op: "revoke", subject: id, verb: "Revoke", what: "this lease" }, () => callLease("DELETE", id));
    return `Revoked, and deleted ${counted(key_count, "key")}.`;
  });

function startHolders() {
  onPress(byId("new-lease"), () => {
    report("grant-outcome", "");
    showInspector("granting");
    byId("lease-ttl").focus();
  });
  onPress(byId("grant"), grantLease);
  onEnter("lease-ttl", () => byId("grant").click());
  onPress(byId("renew"), () => renewLease(holders.inspected));
  onPress(byId("revoke"), () => revokeLease(holders.inspected));
}
