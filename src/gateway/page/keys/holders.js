// Who holds each lock and who waits for it, and the leases, which can be granted, renewed and revoked.
//
// A lock is the key `lock/NAME`, and its lease is `lock/NAME/HEX`. A waiter is the key `lock-queue/NAME/HEX`, with a lease
// of the same name. The value of each says who it is. Waiters are served in the order in which their keys were created.

const LOCKS = "lock/";
const WAITERS = "lock-queue/";
const HOLDERS_MAX = 100;
const WAITERS_MAX = 1_000;
const WAITERS_SHOWN = 10;

/** `inspected`: the id of the lease that the inspector shows. `problems`: the error for each list that is missing. */
const holders = { locks: null, waiters: null, leases: null, members: null, problems: {}, inspected: null };

/** The name of a lock, from the key of a waiter or from the id of a holder's lease. */
const lockNameIn = (id, prefix) => id.slice(prefix.length, id.lastIndexOf("/"));

/** Without the random id that makes each claim unique. */
const holderIn = (entry) => shorten(escaped((entry.value ?? "").slice(0, 400)).replace(/,?id=[\da-f]{16}-\d*/, ""), 100) || "an unnamed client";

/** Lists all that has the prefix. The node's own refusal would name the end of a range, such as `lock0`, and fill its log. */
function listIfReadable(list, prefix, limit) {
  if (mayRead(prefix)) return list({ prefix, limit });
  throw new ApiError({ error: "forbidden", message: `This needs the right to read ${prefix === "" ? "all keys" : escaped(prefix)}` });
}

async function loadHolders() {
  const lists = {
    locks: () => listIfReadable(listKeys, LOCKS, HOLDERS_MAX),
    waiters: () => listIfReadable(listKeys, WAITERS, WAITERS_MAX),
    leases: () => listIfReadable(listLeases, listing.prefix, HOLDERS_MAX),
    members: () => call("/members"),
  };
  for (const [name, load] of Object.entries(lists)) {
    try {
      [holders[name], holders.problems[name]] = [await load(), null];
    } catch (error) {
      if (!(error instanceof ApiError) || error.code === "no_answer") throw error;
      [holders[name], holders.problems[name]] = [null, error];
    }
  }
  if (holders.inspected !== null) await loadLease();
}

const titleOf = (link, expiresAt) =>
  make("div", { class: "title" }, link, make("span", {}, expiresAt ? `${timeLeft(expiresAt - performance.now())} left` : ""));

function lockItems() {
  const locks = new Map(holders.locks.entries.map((entry) => [entry.key.slice(LOCKS.length), { entry, waiters: [] }]));
  for (const waiter of [...(holders.waiters?.entries ?? [])].sort((a, b) => a.created - b.created)) {
    const name = lockNameIn(waiter.key, WAITERS);
    if (!locks.has(name) && holders.locks.next === undefined) locks.set(name, { entry: null, waiters: [] });
    locks.get(name)?.waiters.push(waiter);
  }
  return [...locks].map(([name, { entry, waiters }]) => {
    const isKept = entry?.value?.endsWith(",done");
    const state = entry ? `${isKept ? "Kept after the work of" : "Held by"} ${holderIn(entry).replace(/,done$/, "")}, token ${entry.created}` : "Free";
    const lines = waiters.slice(0, WAITERS_SHOWN).map((waiter, at) => `${at + 1}. ${holderIn(waiter)} waits`);
    if (waiters.length > WAITERS_SHOWN) lines.push(`and ${waiters.length - WAITERS_SHOWN} more`);
    return make("li", {}, titleOf(linkTo(name, () => inspectKey(LOCKS + name)), entry?.expiresAt), make("p", {}, state),
      ...lines.map((line) => make("p", { class: "about" }, line)));
  });
}

/** A lease has no owner but its id, unless it belongs to a lock. */
function holderOfLease({ id, keyCount }) {
  const waiter = holders.waiters?.entries.find((entry) => entry.key === id);
  if (waiter) return `${holderIn(waiter)}, who waits`;
  if (!id.startsWith(LOCKS) || keyCount === 0) return null;
  const key = LOCKS + lockNameIn(id, LOCKS);
  // The lease of a waiter of the HTTP API is named like that of the holder.
  const isRival = (other) => other.id !== id && other.keyCount > 0 && other.id.startsWith(`${key}/`);
  const lock = !holders.leases?.leases.some(isRival) && holders.locks?.entries.find((entry) => entry.key === key);
  return lock ? holderIn(lock) : null;
}

const leaseItems = () =>
  holders.leases.leases.map((lease) => make("li", {},
    titleOf(linkTo(lease.id, () => inspectLease(lease.id)), lease.expiresAt),
    make("p", { class: "about" }, [holderOfLease(lease), plural(lease.keyCount, "key"), `TTL ${timeLeft(lease.ttlMs)}`].filter(Boolean).join(", "))));

/** @type {(id: string, items: HTMLElement[], notes: (string | false | undefined)[]) => void} */
const fillList = (id, items, notes) => update(byId(id), [...items, ...notes.filter(Boolean).map((note) => make("li", { class: "about" }, note))]);

/** A list that the user may not read is left out, like an empty one. The style sheet hides its panel. */
function showHolders() {
  const { locks, waiters, leases, problems } = holders;
  const failure = (name) => problems[name]?.code !== "forbidden" && problems[name]?.message;
  const lockList = locks ? lockItems() : [];
  fillList("locks", lockList, [
    failure("locks"),
    locks?.next !== undefined && `These are the first ${locks.entries.length}. The folder ${LOCKS} has all.`,
    lockList.length > 0 && problems.waiters && `Waiters are not shown. ${problems.waiters.message}`,
    waiters?.next !== undefined && `Some waiters are not shown. The folder ${WAITERS} has all.`,
  ]);
  fillList("leases", leases ? leaseItems() : [], [
    failure("leases"),
    leases?.hasMore && `These are the first ${leases.leases.length}. Enter a prefix to see others.`,
  ]);
}

async function inspectLease(id) {
  holders.inspected = id;
  byId("lease-facts").replaceChildren();
  byId("lease-actions").hidden = true;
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
  update(byId("lease-facts"), [make("h2", {}, `Lease ${escaped(id)}`), ...parts]);
  byId("lease-actions").hidden = !exists;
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
    await approve({ op: "revoke", subject: id, verb: "Revoke", what: "this lease" });
    return `Revoked, and deleted ${counted((await callLease("DELETE", id)).key_count, "key")}.`;
  });

function startHolders() {
  byId("new-lease").addEventListener("click", () => {
    report("grant-outcome", "");
    showInspector("granting");
    byId("lease-ttl").focus();
  });
  onButtonOrEnter("grant", "lease-ttl", grantLease);
  byId("renew").addEventListener("click", () => renewLease(holders.inspected));
  byId("revoke").addEventListener("click", () => revokeLease(holders.inspected));
}
