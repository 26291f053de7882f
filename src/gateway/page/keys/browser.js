// The key browser: keeps what is shown up to date.
//
// It does not apply changes one by one. It reads what is in view, waits for the next change, and reads again, at most once
// a second and for at most a fifth of the time. So a burst of any size costs the node a few small reads.

const REST_MS = 1_000;
/** Renewals of leases are no changes of keys, so locks and leases are read at this interval. */
const HOLDERS_MS = 2_000;
const TYPING_MS = 250;

/** `visit`: aborted when the view closes. `wait`: aborted to read again now. `readable`: the prefixes in the user's rights. */
const browser = { visit: null, wait: null, about: null, readable: [], typing: null };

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

/** Runs requests, and shows in the bar whether they work. Returns whether they did. */
async function guarded(work) {
  const { signal } = browser.visit;
  try {
    await work();
    const { node, user } = browser.about;
    if (!signal.aborted) showState(session.clusterName, `Live from node ${node}${user ? `, as ${user}` : ""}`, "live");
    return true;
  } catch (error) {
    if (signal.aborted) return false;
    if (error instanceof Refusal) askForSecret(error.message);
    else if (error.code === "api_off") showApiOff(true);
    else showState(session.clusterName, `Not up to date: ${shorten(error.message, 120)}`, "gone");
    return false;
  }
}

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
    const isRead = !document.hidden && (await guarded(read));
    showTree();
    const rested = rest(Math.min(10 * REST_MS, Math.max(REST_MS, 4 * (performance.now() - began))), wait.signal);
    // A watch that fails only makes the next read come sooner.
    if (isRead && revision !== undefined) await nextChange(prefix, revision, wait.signal).catch(() => {});
    await rested;
    wait.abort();
  }
}

/** Also counts down the TTLs. The selected key may be outside the watched prefix, or renewed by its lease. */
async function followHolders(signal) {
  for (let tick = 0; !signal.aborted; tick += 1) {
    if (!document.hidden && tick % (HOLDERS_MS / REST_MS) === 0) {
      await guarded(() => loadHolders().then(loadQuota));
      await guarded(loadKey);
      if (tree.rows.some((row) => row.entry?.expiresAt && row.entry.expiresAt < performance.now() + HOLDERS_MS)) wake();
    }
    showHolders();
    showMembers();
    showTree();
    if (editor.key !== null) showEditor();
    showElements();
    await rest(REST_MS, signal);
  }
}

function applyFilter() {
  clearTimeout(browser.typing);
  const [prefix, contains] = [byId("prefix"), byId("contains")].map((input) => {
    try {
      input.setCustomValidity("");
      return unescaped(input.value);
    } catch (error) {
      input.setCustomValidity(error.message);
      return null;
    }
  });
  if (!byId("filter").reportValidity()) return;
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
}
