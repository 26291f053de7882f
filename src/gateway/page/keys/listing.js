// Which keys the tree shows. Each open folder holds one page, and a search reads in small pages, so neither this tab nor
// the node ever handles more than a few thousand keys at once.

const PAGE_KEYS = 100;
const SCAN_KEYS = 1_000;
/** A search stops after this many pages, until the user asks for more. */
const SCAN_PAGES = 100;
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

/** The folders whose rows are in the tree, parents first. */
function visibleFolders(folder = listing.folders.get(listing.prefix)) {
  const open = (folder.page?.folders ?? []).map((prefix) => listing.folders.get(prefix)).filter(Boolean);
  return [folder, ...open.flatMap((child) => visibleFolders(child))];
}

/** Only a refusal concerns the folder alone. After other errors, the last page stays. */
async function loadFolder(folder) {
  const start = folder.starts.at(-1);
  const loading = (folder.loading = {});
  try {
    const page = await listKeys({ prefix: folder.prefix, start, delimiter: listing.delimiter, limit: PAGE_KEYS, keys_only: true });
    if (folder.loading === loading) Object.assign(folder, { page, problem: null });
  } catch (error) {
    if (error.code !== "forbidden" && error.code !== "bad_request") throw error;
    Object.assign(folder, { page: null, problem: error.message });
  }
}

/** Reads one page at a time until it has a page of matches. `onProgress` is called after each. */
async function runSearch(search, onProgress) {
  const wanted = listing.contains.toLowerCase();
  search.isRunning = true;
  try {
    for (let pages = 0; pages < SCAN_PAGES && search.next !== undefined && search.matches.length < PAGE_KEYS; pages += 1) {
      const page = await listKeys({ prefix: listing.prefix, start: search.next, limit: SCAN_KEYS, keys_only: true });
      if (listing.search !== search || browser.visit.signal.aborted) return;
      const matches = page.entries.filter((entry) => escaped(entry.key).toLowerCase().includes(wanted));
      search.matches.push(...matches);
      Object.assign(search, { next: page.next, scanned: search.scanned + page.entries.length });
      onProgress();
    }
  } catch (error) {
    if (error.code !== "forbidden") throw error;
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
    for (const folder of visibleFolders()) await loadFolder(folder);
  } else if (!search.isRunning && search.scanned === 0 && search.next !== undefined) {
    await runSearch(search, onProgress);
  } else if (isSearchLive(search)) {
    // The old matches stay in view until the new ones are complete.
    const fresh = (listing.search = { ...newSearch(), shown: search });
    await runSearch(fresh, () => {}).finally(() => (fresh.shown = null));
  }
}
