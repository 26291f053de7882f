// The course of a run: the commands so far, those that were undone, and the plan of an exercise or a solution.
//
// The server has no state. It replays the commands up to the current step for each request, and returns the scene.

const PLAY_MS = 900;
const RETRY_MS = 1_000;

/**
 * scenario  { kind, id, title, intro, setup, plan: [{ command, comment }], conclusion }; a lesson has `lesson` instead
 * commands  the course, of which the first `at` are done
 * isGuided  the plan is shown, and Step follows it
 * run       the server's scene after `at` commands
 */
const course = { scenario: null, commands: [], at: 0, isGuided: false, run: null, timer: null, ticket: 0, onChange: () => {} };

async function post(path, body) {
  const options = { method: "POST", headers: { "X-Synod": "page" }, body, cache: "no-store" };
  const response = await fetch(path, options).catch(() => {
    throw new Error("The playground does not answer. Start it again with `synod playground`; your run is kept in this tab.");
  });
  if (!response.ok) throw Object.assign(new Error((await response.text()).trim()), { status: response.status });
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
    const run = next.scenario.lesson ? await lessonRun(next, ticket) : await post("/run", scriptOf(next));
    if (ticket !== course.ticket) return false;
    const { scenario, commands, at, isGuided } = next;
    Object.assign(course, { scenario, commands, at, isGuided, run });
  } catch (error) {
    if (ticket !== course.ticket) return false;
    problem = explain(error.message);
    pause();
  }
  course.onChange(problem);
  byId("main").ariaBusy = "false";
  return problem === null;
}

/** A lesson is fetched once, and opens at its end. Its scene at a step is the part that has happened by then. */
async function lessonRun(next, ticket) {
  const { scenario } = next;
  while (!scenario.whole) {
    scenario.whole = await post("/lesson", scenario.lesson.name).catch(async (error) => {
      // The server looks for one lesson's run at a time.
      await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
      if (error.status !== 503 || ticket !== course.ticket) throw error;
    });
  }
  next.commands = scenario.whole.steps.map((step) => step.text);
  next.at = Math.min(next.at, next.commands.length);
  const sent = scenario.whole.messages.filter((message) => message.sent_us <= next.at);
  return {
    messages: sent.map((message) => (message.received_us > next.at ? { ...message, received_us: null, state: "flying" } : message)),
    notes: scenario.whole.notes.filter((note) => note.at_us <= next.at),
    syncs: [], waiting: [], next: null,
  };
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
    else course.timer = setTimeout(advance, isOnPlan() ? 3 * PLAY_MS : course.scenario.lesson ? PLAY_MS / 2 : PLAY_MS);
  };
  say(byId("play"), "Pause");
  course.timer = setTimeout(advance);
}

/** A control that the learner uses stops Play. */
const byHand = (action) => (...values) => {
  pause();
  return action(...values);
};
