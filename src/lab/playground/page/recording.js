// Recorded runs. The page in `docs` carries the story and the lessons with it, and asks no server.

/** The catalog in this document; null if a server has sent the page. */
const RECORDING = JSON.parse(byId("recording")?.textContent ?? "null");

const isContainer = (value) => typeof value === "object" && value !== null;

/** The reverse of `changes` in recording.rs. */
function changed(old, changes) {
  if (!isContainer(old) || !isContainer(changes) || Array.isArray(changes)) return changes;
  const next = Array.isArray(old) ? [...old] : { ...old };
  for (const [key, part] of Object.entries(changes)) next[key] = changed(key in old ? old[key] : next[key - 1], part);
  return next;
}

/** All values of a list that has only their changes. */
function expanded(changes) {
  let value = null;
  return changes.map((change) => (value = changed(value, change)));
}
