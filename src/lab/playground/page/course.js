// The course of a run: the commands so far, those that were undone, and the plan of an exercise or a solution.
//
// The server has no state. It replays the commands up to the current step for each request, and returns the scene.

/** Time between two steps of Play at normal speed: without an instruction to read, and with one. */
const [PLAY_MS, READ_MS] = [600, 3_000];
const REQUEST_TIMEOUT_MS = 30_000;
const SCENES_MAX = 16;
const QUEUED_MAX = 16;

/**
 * scenario  { kind, id, title, intro, setup, plan: [{ command, comment }], conclusion }, and `scenes` if it is recorded
 * commands  the course, of which the first `at` are done
 * isGuided  the plan is shown, and Step follows it
 * attempt   the learner's own { commands, at } in a challenge, while its solution is shown
 * run       the server's scene after `at` commands
 * queue     presses of Step and Back that wait for the change under way
 * refusedTicket  the number of the last change that could not be played
 */
const course = {
  scenario: null, commands: [], at: 0, isGuided: false, attempt: null, run: null, timer: null, ticket: 0, queue: [], onChange: () => {},
  refusedTicket: null,
};

/** The latest requests for scenes, by their scripts. */
const scenes = new Map();

const isBusy = () => byId("main").ariaBusy === "true";

/** The steps cannot be played, so asking again would not help. */
class Refusal extends Error {}

async function post(path, body) {
  const options = { method: "POST", headers: { "X-Synod": "page" }, body, cache: "no-store", signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS) };
  const response = await fetch(path, options).catch(() => {
    throw new Error("The playground does not answer. Start it again with `synod playground`; your run is kept in this tab.");
  });
  if (!response.ok) throw new Refusal((await response.text()).trim());
  return response.json();
}

const planOf = (scenario) => scenario.plan.map((step) => step.command);

/** How many of the commands agree with the plan, from the start. */
function stepsOnPlan(scenario, commands) {
  const first = commands.findIndex((command, at) => command !== scenario.plan[at]?.command);
  return first < 0 ? commands.length : first;
}

const isOnPlan = () => course.isGuided && stepsOnPlan(course.scenario, course.commands) >= course.at;
const plannedCommand = () => (isOnPlan() ? course.scenario.plan[course.at]?.command : undefined);

/** Comments are kept as far as the commands follow the plan, so that they stay true. */
function scriptOf({ scenario, commands, at, isGuided }) {
  const commented = isGuided ? stepsOnPlan(scenario, commands) : 0;
  const comment = (lines) => lines.map((line) => `# ${line}`);
  const steps = commands.slice(0, at).flatMap((command, step) => [...comment(step < commented ? scenario.plan[step].comment : []), `> ${command}`]);
  const conclusion = commented >= at && at === scenario.plan.length ? scenario.conclusion : [];
  return [...comment(scenario.header), `> ${scenario.setup}`, ...steps, ...comment(conclusion), ""].join("\n");
}

function sceneOf(state) {
  if (state.scenario.scenes) {
    if (stepsOnPlan(state.scenario, state.commands) < state.at) throw new Refusal("These steps are not recorded.");
    return state.scenario.scenes[state.at];
  }
  const script = scriptOf(state);
  if (!scenes.has(script)) {
    if (scenes.size >= SCENES_MAX) scenes.delete(scenes.keys().next().value);
    scenes.set(script, post("/run", script));
    scenes.get(script).catch(() => scenes.delete(script));
  }
  return scenes.get(script);
}

/** Asks for the likely next scene while the learner reads, so that a slow link does not delay it. */
function prefetch() {
  const { commands, at } = course;
  if (nextCommand() !== null) sceneOf({ ...course, commands: [...commands.slice(0, at), nextCommand()], at: at + 1 });
}

/** Changes the course, if the server can play it. Of several changes under way, the last one counts. */
async function change(changes, explain = (text) => text) {
  const ticket = ++course.ticket;
  const next = { ...course, ...changes };
  // Whoever goes back to the plan finds the rest of it ahead again.
  if (next.isGuided && next.at < next.scenario.plan.length && stepsOnPlan(next.scenario, next.commands) >= next.at) {
    next.commands = planOf(next.scenario);
  }
  byId("main").ariaBusy = "true";
  let problem = null;
  try {
    const run = await sceneOf(next);
    if (ticket !== course.ticket) return false;
    const { scenario, commands, at, isGuided, attempt } = next;
    Object.assign(course, { scenario, commands, at, isGuided, attempt, run });
    prefetch();
  } catch (error) {
    if (ticket !== course.ticket) return false;
    problem = explain(error.message);
    if (error instanceof Refusal) course.refusedTicket = ticket;
    halt();
  }
  course.onChange(problem);
  byId("main").ariaBusy = "false";
  while (!isBusy() && course.queue.length > 0) course.queue.shift()();
  return problem === null;
}

const goTo = (at) => change({ at: Math.max(0, Math.min(at, course.commands.length)) });

/** Takes a step. Unless it is the one that was undone, the old future is dropped. */
function take(command) {
  const { commands, at } = course;
  const refusal = (text) => text.replace(/^line \d+: (.*)/s, "That step is not possible: $1.");
  return change({ commands: commands[at] === command ? commands : [...commands.slice(0, at), command], at: at + 1 }, refusal);
}

/** The step that was undone or is planned, or else what a real cluster would do next. */
const nextCommand = () => course.commands[course.at] ?? course.run?.next ?? null;

const step = () => nextCommand() !== null && take(nextCommand());

function pause() {
  clearTimeout(course.timer);
  course.timer = null;
  say(byId("play"), "Play");
}

/** Plays to the end of a known course. Beyond one, it plays until only heartbeats would follow. */
function play() {
  const isKnown = course.at < course.commands.length;
  const advance = async () => {
    const timer = course.timer;
    const hasStepped = await step();
    if (course.timer !== timer) return;
    if (!hasStepped || (isKnown ? course.at === course.commands.length : course.run.is_idle)) pause();
    else course.timer = setTimeout(advance, (isOnPlan() ? READ_MS : PLAY_MS) / byId("speed").value);
  };
  say(byId("play"), "Pause");
  course.timer = setTimeout(advance);
}

/** Stops Play, and drops the presses that wait. */
function halt() {
  pause();
  course.queue = [];
}

/** A control that the learner uses takes over. */
const byHand = (action) => (...values) => {
  halt();
  return action(...values);
};

/** Each press counts, even if the server has not answered the last one. */
const inTurn = (action) => () => {
  pause();
  if (!isBusy()) action();
  else if (course.queue.length < QUEUED_MAX) course.queue.push(action);
};

/**
 * Like `Map.groupBy`, which Safari has only from version 17.4 on.
 * @template T
 * @param {T[]} items
 * @param {(item: T) => string} nameOf
 * @returns {Map<string, T[]>}
 */
function groupBy(items, nameOf) {
  const groups = new Map();
  for (const item of items) groups.set(nameOf(item), [...(groups.get(nameOf(item)) ?? []), item]);
  return groups;
}
