// The key browser: keeps what is shown up to date.
//
// It does not apply changes one by one. It reads what is in view, waits for the next change, and reads again, at most once
// a second and for at most a fifth of the time. So a burst of any size costs the node a few small reads.

const REST_MS = 1_000;
/** Renewals of leases are no changes of keys, so locks and leases are read at this interval. */
const HOLDERS_MS = 2_000;
const TYPING_MS = 250;
/** Without a majority, a read fails only after the node's timeout. The bar does not wait for that. */
const OVERDUE_MS = 3_000;

/**
 * `visit`: aborted when the view closes. `wait`: aborted to read again now. `readable`: the prefixes in the user's rights.
 * `isListed`: whether the last read of the tree has worked.
 */
const browser = { visit: null, wait: null, about: null, readable: [], typing: null, isListed: true };

const keysTab = {
  element: byId("keys"),
  open() {
    browser.visit = new AbortController();
    showState(session.clusterName, "Asking this node…", "paused");
    visit(browser.visit.signal);
  },
  close() {
    browser.visit?.abort();
    wake();
    byId("confirm").close();
  },
};

const wake = () => browser.wait?.abort();

/** Ends early at the signal. */
const rest = (ms, signal) =>
  new Promise((resolve) => {
    const end = () => {
      clearTimeout(timer);
      signal.removeEventListener("abort", end);
      resolve();
    };
    const timer = setTimeout(end, signal.aborted ? 0 : ms);
    signal.addEventListener("abort", end);
  });

/** Runs requests, and shows in the bar if they fail. Returns whether they have worked. */
async function guarded(work) {
  const { signal } = browser.visit;
  try {
    await work();
    return true;
  } catch (error) {
    if (signal.aborted) return false;
    if (error instanceof Refusal) askForSecret(error.message);
    else if (error.code === "api_off") showApiOff(true);
    else showOutdated(error.message);
    return false;
  }
}

/** @type {(reason: string) => void} */
const showOutdated = (reason) => showState(session.clusterName, `Not up to date: ${shorten(reason, 120)}`, "gone");

function showApiOff(isOff) {
  byId("keys").classList.toggle("off", isOff);
  byId("api-off").hidden = !isOff;
  byId("keys").hidden = false;
  if (isOff) showState(session.clusterName, "The HTTP API is off", "paused");
}

/** Makes the children of `box` look like `fresh`, and keeps the elements that can stay, with their focus and selection. */
function update(box, fresh) {
  while (box.childNodes.length > fresh.length) box.lastChild.remove();
  fresh.forEach((node, at) => {
    const old = box.childNodes[at];
    if (!old) box.append(node);
    else if (old.isEqualNode(node)) return;
    else if (node.childNodes.length > 0 && node.nodeName !== "BUTTON" && old.cloneNode().isEqualNode(node.cloneNode())) update(old, [...node.childNodes]);
    else old.replaceWith(node);
  });
}

async function visit(signal) {
  while (!(await guarded(async () => (browser.about = await call(""))))) {
    await rest(HOLDERS_MS, signal);
    if (signal.aborted) return;
  }
  if (signal.aborted) return;
  setClusterName(browser.about.cluster);
  showApiOff(false);
  offerReadable();
  followAddress();
  followKeys(signal);
  followHolders(signal);
  countDown(signal);
}

const mayRead = (prefix) => browser.about.readable.some((right) => prefix.startsWith(bytesOf(right, "prefix")));

/** A user who may not read everything starts at the first prefix of their rights. */
function offerReadable() {
  const prefixes = browser.about.readable.map((right) => bytesOf(right, "prefix"));
  browser.readable = prefixes.includes("") ? [] : prefixes;
  byId("readable").replaceChildren(...browser.readable.map((prefix) => make("option", { value: escaped(prefix) })));
  if (byId("prefix").value === "" && browser.readable.length > 0) byId("prefix").value = escaped(browser.readable[0]);
  applyFilter();
}

async function followKeys(signal) {
  while (!signal.aborted) {
    const wait = (browser.wait = new AbortController());
    const [began, { prefix }] = [performance.now(), listing];
    let revision;
    const read = async () => {
      // The watch begins before all reads, so it misses nothing. Without the right to read the prefix, there is no watch.
      revision = await listKeys({ prefix, limit: 1, keys_only: true }).then((page) => page.revision, () => undefined);
      await loadListing(showTree);
      await loadKey();
    };
    if (!document.hidden) browser.isListed = await guarded(read);
    const isRead = !document.hidden && browser.isListed;
    showTree();
    const rested = rest(isRead ? Math.min(10 * REST_MS, Math.max(REST_MS, 4 * (performance.now() - began))) : REST_MS, wait.signal);
    // A watch that fails only makes the next read come sooner.
    if (isRead && revision !== undefined) await nextChange(prefix, revision, wait.signal).catch(() => {});
    await rested;
    wait.abort();
  }
}

/**
 * The selected key may be outside the watched prefix, or renewed by its lease, so it is read here too. Only these regular
 * reads make the bar say "Live": a watch stays silent when the majority is lost.
 */
async function followHolders(signal) {
  while (!signal.aborted) {
    if (!document.hidden) {
      const overdue = setTimeout(() => signal.aborted || showOutdated("the cluster is slow to answer"), OVERDUE_MS);
      const isRead = await guarded(() => loadHolders().then(loadQuota).then(loadKey));
      clearTimeout(overdue);

      const { node, user } = browser.about;
      if (isRead && browser.isListed && !signal.aborted) showState(session.clusterName, `Live from node ${node}${user ? `, as ${user}` : ""}`, "live");
      if (tree.rows.some((row) => row.entry?.expiresAt && row.entry.expiresAt < performance.now() + HOLDERS_MS)) wake();
      showHolders();
      showMembers();
    }
    await rest(HOLDERS_MS, signal);
  }
}

/** Keeps the TTLs in view running. */
async function countDown(signal) {
  while (!signal.aborted) {
    showHolders();
    showTree();
    if (editor.key !== null) showEditor();
    showElements();
    await rest(REST_MS, signal);
  }
}

function applyFilter() {
  clearTimeout(browser.typing);
  const inputs = [byId("prefix"), byId("contains")];
  const [prefix, contains] = inputs.map((input) => {
    try {
      input.setCustomValidity("");
      return unescaped(input.value);
    } catch (error) {
      input.setCustomValidity(error.message);
      return null;
    }
  });
  if (!inputs.every((input) => input.reportValidity())) return;
  setListing(prefix, byId("delimiter").value, contains);
  report("prefix-outcome", "");
  byId("tree").scrollTop = 0;
  wake();
}

function startKeys() {
  setListing("", "/", "");
  startActions();
  startTree();
  startValueArea();
  startEditor();
  startElements();
  startChanges();
  startDeleted();
  startHolders();
  startMembers();
  startSizes();
  byId("filter").addEventListener("input", () => {
    clearTimeout(browser.typing);
    browser.typing = setTimeout(applyFilter, TYPING_MS);
  });
  byId("filter").addEventListener("keydown", (event) => {
    if (event.key !== "Enter" || event.target.type !== "search") return;
    applyFilter();
    byId("tree").focus();
  });
  document.addEventListener("visibilitychange", wake);
  addEventListener("popstate", claimAddress);
}
