// The list of scenarios, the controls of time, saving and loading, and the keys.

const FREE = "Nothing happens until you say so. Each node and each message in flight has its buttons. Step and Play do what a real cluster would do next.";
const FREE_PLAY = [
  ["three-nodes", "Three nodes", "cluster 3 plain pre_vote=off", FREE],
  ["five-nodes", "Five nodes", "cluster 5 plain pre_vote=off", FREE],
  ["pre-vote", "Five nodes with pre-votes and housekeeping", "cluster 5 led by n1",
    "As in a real Synod cluster, a node asks the others before it takes a ballot. They say no while they hear a leader, so a node that was cut off disturbs nobody. Each new leader begins with a no-op."],
];
const GROUPS = { story: "Story", exercise: "Exercises", challenge: "Challenges", free: "Free play", script: "Loaded" };

const TITLE = "Paxos, one rule at a time";
const STATE = `${RECORDING ? "Recorded runs of the" : "The"} real code, on a simulated network`;

let scriptBytesMax = 0;

const isInStory = () => document.body.dataset.kind === "story";

/** A scenario from the steps of a script. The first step creates the cluster. */
function scripted(kind, id, { steps: [first, ...plan], conclusion, scenes }) {
  const [title, ...rest] = first.comment;
  const [intro, hint] = rest.join(" ").split(/(?=Hint:)/);
  return { kind, id, title, intro: [intro], hint, header: first.comment, setup: first.command, plan, conclusion, scenes: scenes && expanded(scenes) };
}

function scenariosOf({ exercises = [], challenges = [], lessons }) {
  // An exercise whose name continues that of the one before is its second part.
  let number = 0;
  const numbers = exercises.map(({ name }, at) => {
    if (name.startsWith(exercises[at - 1]?.name)) return `${number}b`;
    number += 1;
    return exercises[at + 1]?.name.startsWith(name) ? `${number}a` : number;
  });
  return [
    { kind: "story", id: "story", title: "Why Paxos? A story with questions", plan: [] },
    ...exercises.map((script, at) => ({
      ...scripted("exercise", script.name, script), number: numbers[at], label: `Exercise ${numbers[at]} of ${number}`,
    })),
    ...challenges.map((script, at) => ({
      ...scripted("challenge", `challenge/${script.name}`, script), number: at + 1,
      label: `Challenge ${at + 1} of ${challenges.length}`,
    })),
    ...(RECORDING ? [] : FREE_PLAY).map(([id, title, command, intro]) => ({
      ...scripted("free", id, { steps: [{ command, comment: [title, intro] }], conclusion: [] }), label: "Free play", header: [title],
    })),
    ...lessons.map((lesson, at) => {
      const scenario = scripted("lesson", `lesson/${lesson.name}`, lesson);
      const intro = [`The rule: ${lesson.rule}`, `This run breaks it. ${scenario.intro}`];
      return { ...scenario, topic: lesson.topic, rule: lesson.rule, label: `Lesson ${at + 1} of ${lessons.length}: ${lesson.topic}`, intro };
    }),
  ];
}

function listScenarios() {
  const option = ({ id, number, title }) => make("option", { value: id }, number ? `${number}. ${title}` : title);
  const groups = groupBy(guide.scenarios, ({ kind, topic }) => GROUPS[kind] ?? `Lessons: ${topic}`);
  byId("scenario").replaceChildren(...[...groups].map(([label, scenarios]) => make("optgroup", { label }, ...scenarios.map(option))));
}

/**
 * The menu has one script from a file at a time.
 * @param {object} scenario
 */
function listLoaded(scenario) {
  guide.scenarios = [...guide.scenarios.filter((other) => other.kind !== "script"), scenario];
  listScenarios();
}

const scenarioNamed = (id) => guide.scenarios.find((scenario) => scenario.id === id);

course.onChange = (problem) => {
  showText("problem", problem, "notice failed");
  if (problem && (course.scenario === null || isInStory())) {
    showState(TITLE, problem, "gone");
    if (isInStory()) stayInStory();
    return;
  }
  if (problem) byId("problem").scrollIntoView({ block: "nearest" });
  showState(TITLE, STATE, "paused");
  const { scenario, at, commands } = course;
  const focused = document.activeElement;
  const wasPrimary = focused.matches(".primary");
  showPlace(scenario.kind, scenario.id);
  byId("scenario").value = scenario.id;
  Object.assign(byId("position"), { max: commands.length, value: at });
  say(byId("position-text"), `step ${at} of ${commands.length}`);
  byId("rewind").disabled = byId("back").disabled = at === 0;
  byId("step").disabled = byId("play").disabled = nextCommand() === null;
  byId("step").title = `${hasFewControls(scenario) ? "Take the next step" : nextCommand() ?? "Nothing"} (→)`;
  showGuide();
  // A refused step must not reset what the learner has typed.
  if (!problem) showCluster();
  keepCourse();
  byId("step").classList.toggle("primary", Boolean(plannedCommand()) && !document.querySelector(":is(#nodes, #network) .primary"));
  // The keyboard follows the highlighted button, and is not left on a control that has gone.
  if (wasPrimary || focused.disabled || focused.getClientRects().length === 0) (document.querySelector("main button.primary") ?? byId("diagram")).focus({ preventScroll: true });
};

function save() {
  const href = URL.createObjectURL(new Blob([course.run.script], { type: "text/plain" }));
  const name = decodeURIComponent(course.scenario.id.split("/").at(-1));
  make("a", { href, download: `${name.replace(/\.script$/, "")}.script` }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}

/** The current run stays if the file is refused. A file opens at its end, unless comments lead through it. */
async function load(file) {
  try {
    if (file.size > scriptBytesMax) throw new Error(`the script is too long: the maximum is ${scriptBytesMax} bytes`);
    const outline = await post("/load", file);
    const { header, ...script } = scripted("script", `file/${encodeURIComponent(file.name)}`, outline);
    const scenario = { ...script, header: header.length > 0 ? header : ["A run of the playground"], title: file.name, intro: [header.join(" ")], label: "Script" };
    listLoaded(scenario);
    const at = scenario.plan.some((step) => step.comment.length > 0) ? 0 : scenario.plan.length;
    await enter({ scenario, commands: planOf(scenario), at, isGuided: true, attempt: null });
  } catch (error) {
    course.onChange(`Cannot load ${file.name}: ${error.message.replace(/\.?$/, ".")}`);
  }
}

const togglePlay = () => (course.timer === null ? play() : pause());
const back = inTurn(() => goTo(course.at - 1));
const forward = inTurn(step);

/** A menu keeps ↑ and ↓, but not these keys: after picking an exercise, they step through it. */
function onKey(event) {
  const actions = isInStory() ? { ArrowLeft: storyBack, ArrowRight: storyNext } : course.run && { ArrowLeft: back, ArrowRight: forward, p: togglePlay };
  const action = actions?.[event.key];
  if (!action || event.target.matches("input") || event.ctrlKey || event.metaKey || event.altKey) return;
  event.preventDefault();
  action();
}

async function start() {
  document.title = TITLE;
  // A place is drawn only after the browser would have scrolled to it.
  history.scrollRestoration = "manual";
  showState(TITLE, "Loading…", "paused");
  const catalog = RECORDING ?? await (await fetch("/catalog.json", { signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS) })).json();
  showState(TITLE, STATE, "paused");
  ({ words, script_bytes_max: scriptBytesMax } = catalog);
  guide.scenarios = scenariosOf(catalog);
  startStory(catalog.story, guide.scenarios.filter(({ kind }) => kind === "lesson"), () => open(guide.scenarios[1]));
  listScenarios();
  const clicks = { rewind: byHand(() => goTo(0)), back, play: togglePlay, step: forward, save, load: () => byId("file").click() };
  for (const [id, action] of Object.entries(clicks)) byId(id).addEventListener("click", () => course.run && action());
  byId("position").addEventListener("input", byHand((event) => goTo(Number(event.target.value))));
  byId("scenario").addEventListener("change", (event) => open(scenarioNamed(event.target.value)));
  byId("file").addEventListener("change", byHand(async ({ target }) => {
    if (target.files.length > 0) await load(target.files[0]);
    target.value = "";
  }));
  document.addEventListener("keydown", onKey);
  byId("write").addEventListener("input", keepCourse);
  addEventListener("hashchange", openLinked);
  await openLinked();
  // The step from the story to the first exercise does not wait for the network either.
  sceneOf({ scenario: guide.scenarios[1], commands: [], at: 0, isGuided: true });
}

start().catch((error) => course.onChange(`The page could not start: ${error.message}`));
