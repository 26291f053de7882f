// Which keys the tree shows. Each open folder holds one page, and so does a search, which the node runs.

const PAGE_KEYS = 100;
/** A search stops after this many requests, which cover about a million keys, until the user asks for more. */
const SCAN_PAGES = 16;
/** A search of at most this many keys is repeated after each change. */
const LIVE_SCAN_KEYS = 5_000;

/** `folders`: the open ones, by prefix. `search`: the search for `contains`, if that is not empty. */
const listing = { prefix: "", delimiter: "/", contains: "", folders: new Map(), search: null };

/** `starts`: where each page up to the one shown begins. */
const newFolder = (prefix) => ({ prefix, starts: [""], page: null, problem: null });

const newSearch = (start = "") => ({ start, next: start, matches: [], scanned: 0, isRunning: false, problem: null });

function setListing(prefix, delimiter, contains) {
  Object.assign(listing, { prefix, delimiter, contains, folders: new Map([[prefix, newFolder(prefix)]]) });
  listing.search = contains === "" ? null : newSearch();
}

/** Only a refusal concerns the folder alone. After other errors, the last page stays. */
async function loadFolder(folder) {
  const start = folder.starts.at(-1);
  const loading = (folder.loading = {});
  try {
    const page = await listKeys({ prefix: folder.prefix, start, delimiter: listing.delimiter, limit: PAGE_KEYS, keys_only: true });
    if (folder.loading === loading) Object.assign(folder, { page, problem: null });
  } catch (error) {
    if (!isLasting(error)) throw error;
    Object.assign(folder, { page: null, problem: error.message });
  }
}

/** Also reads the open folders in it. */
async function loadFolders(folder) {
  await loadFolder(folder);
  for (const prefix of folder.page?.folders ?? []) {
    if (listing.folders.has(prefix)) await loadFolders(listing.folders.get(prefix));
  }
}

/** Asks until it has a page of matches. `onProgress` is called after each. */
async function runSearch(search, onProgress) {
  const { prefix, contains } = listing;
  search.isRunning = true;
  try {
    for (let pages = 0; pages < SCAN_PAGES && search.next !== undefined && search.matches.length < PAGE_KEYS; pages += 1) {
      const page = await listKeys({ prefix, contains, start: search.next, limit: PAGE_KEYS - search.matches.length, keys_only: true });
      if (listing.search !== search || browser.visit.signal.aborted) return;
      search.matches.push(...page.entries);
      Object.assign(search, { next: page.next, scanned: search.scanned + page.searched });
      onProgress();
    }
  } catch (error) {
    if (!isLasting(error)) throw error;
    search.problem = error.message;
  } finally {
    search.isRunning = false;
  }
}

const isSearchLive = (search) => search.start === "" && search.next === undefined && search.scanned <= LIVE_SCAN_KEYS;

/** Reads again what the tree shows. */
async function loadListing(onProgress) {
  const { search } = listing;
  if (!search) {
    await loadFolders(listing.folders.get(listing.prefix));
  } else if (!search.isRunning && search.scanned === 0 && search.next !== undefined) {
    await runSearch(search, onProgress);
  } else if (isSearchLive(search)) {
    // The old matches stay in view until the new ones are complete.
    const fresh = (listing.search = { ...newSearch(), shown: search });
    await runSearch(fresh, () => {}).finally(() => (fresh.shown = null));
  }
}
