// The learner's place. The address names a screen of the story or a scenario, and each of these is an entry in the browser's
// history. The course within a scenario is kept in the tab's storage, so that a reload and Back return to the same step.
//
// The steps are not in the address, because browsers limit how often a page may change its history.

/**
 * What the tab keeps of a scenario. `loaded` is the scenario itself, if it came from a file.
 * @typedef {{ commands: string[], at: number }} Moves
 * @typedef {Moves & { isGuided: boolean, attempt: ?Moves, showsAll: boolean, write: string, loaded: ?object }} KeptCourse
 */

/** Maximum length of an address that a notice quotes. */
const QUOTED_MAX = 60;

/**
 * Shows the story or another kind of scenario, and gives a new place its entry in the history.
 * @param {string} kind
 * @param {string} id
 */
function showPlace(kind, id) {
  document.body.dataset.kind = kind;
  if (location.hash !== `#${id}`) history.pushState(null, "", `#${id}`);
}

/**
 * @param {string} name
 * @param {object} value
 */
function keep(name, value) {
  try {
    sessionStorage.setItem(name, JSON.stringify(value));
  } catch {
    // The storage is full, or the browser forbids it. The page works without it.
  }
}

/** @type {(name: string) => ?object} */
function kept(name) {
  try {
    return JSON.parse(sessionStorage.getItem(name));
  } catch {
    return null;
  }
}

function keepCourse() {
  const { scenario, commands, at, isGuided, attempt } = course;
  const loaded = scenario.kind === "script" ? scenario : null;
  keep(`course ${scenario.id}`, { commands, at, isGuided, attempt, showsAll: controls.showsAll, write: byId("write").value, loaded });
}

/** @type {(id: string) => ?KeptCourse} */
const keptCourse = (id) => kept(`course ${id}`);

/**
 * Opens a scenario where the learner has left it, whether the way there is the menu, a link or a button.
 * @param {object} scenario
 */
async function open(scenario) {
  if (scenario.kind === "story") return openStory(story.at);
  const left = keptCourse(scenario.id);
  return left ? resume(scenario, left) : begin(scenario);
}

/** @param {object} scenario */
async function begin(scenario) {
  byId("write").value = "x=1";
  await enter({ scenario, commands: [], at: 0, isGuided: scenario.kind !== "challenge" && scenario.kind !== "free", attempt: null });
}

/**
 * @param {object} scenario
 * @param {KeptCourse} left
 */
async function resume(scenario, { commands, at, isGuided, attempt, showsAll, write }) {
  controls.showsAll = showsAll;
  byId("write").value = write;
  const ticket = course.ticket + 1;
  if ((await enter({ scenario, commands, at, isGuided, attempt })) || course.refusedTicket !== ticket) return;

  // Another version of the playground may not be able to play these steps.
  await begin(scenario);
  if (course.scenario === scenario && course.at === 0) course.onChange("Your earlier steps cannot be played, so this run begins again.");
}

/**
 * @param {object} changes A whole course.
 * @returns {Promise<boolean>} Whether it is shown.
 */
async function enter(changes) {
  halt();
  guide.showsHint = false;
  usedRows.clear();
  choose(null);
  if (!(await change(changes))) return false;

  showNewest();
  scrollTo(0, 0);
  return true;
}

/** @param {number} at The screen, from 0. */
function openStory(at) {
  halt();
  course.ticket += 1; // a scene that is on its way must not replace the story
  byId("main").ariaBusy = "false";
  showStory(at);
}

/** A scenario could not be opened. Its link and its entry in the menu must work again, so they must not count as the place. */
function stayInStory() {
  history.replaceState(null, "", `#story/${story.at + 1}`);
  byId("scenario").value = "story";
  scrollTo(0, 0);
}

/** The story's last screen, with its list of lessons in view. */
function openLessons() {
  byId("all-lessons").open = true;
  openStory(story.screens.length - 1);
  byId("all-lessons").scrollIntoView();
}

/** Opens the place that the address names: `#story/7`, `#exercises`, or the id of a scenario. */
async function openLinked() {
  const linked = location.hash.slice(1);
  const id = new Map([["", "story/1"], ["story", "story/1"], ["exercises", guide.scenarios[1].id]]).get(linked) ?? linked;
  if (id !== linked) history.replaceState(null, "", `#${id}`);

  const screen = story.screens.findIndex((_, at) => id === `story/${at + 1}`);
  if (screen >= 0) return openStory(screen);

  const loaded = keptCourse(id)?.loaded;
  if (loaded) listLoaded(loaded);
  const scenario = scenarioNamed(id);
  return scenario ? open(scenario) : openUnknown(id);
}

/**
 * The story takes the place of a wrong address in the history, so that Back leads past it.
 * @param {string} id
 */
function openUnknown(id) {
  const isLesson = id.startsWith("lesson/");
  history.replaceState(null, "", `#story/${isLesson ? story.screens.length : 1}`);
  if (isLesson) openLessons();
  else openStory(0);

  const instead = isLesson ? "All lessons are listed here." : "This is the start of the story.";
  showText("unknown-place", `This page has no “${shorten(id, QUOTED_MAX)}”. ${instead}`, "notice");
  scrollTo(0, 0);
}
