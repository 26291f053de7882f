// The list of scenarios, the controls of time, saving and loading, and the keys.

const FREE = "Nothing happens until you say so. Use the buttons of the nodes and of the messages in flight. Step does what a real cluster would do next.";
const FREE_PLAY = [
  ["three-nodes", "Three nodes", "cluster 3 version=2 pre_vote=off", FREE],
  ["five-nodes", "Five nodes", "cluster 5 version=2 pre_vote=off", FREE],
  ["pre-vote", "Five nodes with pre-votes", "cluster 5 led by n1 version=2",
    "As in a real Synod cluster, a node asks the others before it takes a ballot. They say no while they hear a leader, so a node that was cut off disturbs nobody."],
];
const GROUPS = { exercise: "Exercises", challenge: "Challenges", free: "Free play", script: "Loaded" };

let scriptBytesMax = 0;

/** A scenario from the steps of a script. The first step creates the cluster. */
function scripted(kind, id, { steps: [first, ...plan], conclusion }) {
  const [title, ...rest] = first.comment;
  const [intro, hint] = rest.join(" ").split(/(?=Hint:)/);
  return { kind, id, title, intro: [intro], hint, header: first.comment, setup: first.command, plan, conclusion };
}

function scenariosOf({ exercises, challenges, lessons }) {
  // An exercise whose name continues that of the one before is its second part.
  let number = 0;
  const numbers = exercises.map(({ name }, at) => {
    if (name.startsWith(exercises[at - 1]?.name)) return `${number}b`;
    number += 1;
    return exercises[at + 1]?.name.startsWith(name) ? `${number}a` : number;
  });
  return [
    ...exercises.map((script, at) => ({
      ...scripted("exercise", script.name, script), number: numbers[at], label: `Exercise ${numbers[at]} of ${number}`,
    })),
    ...challenges.map((script, at) => ({
      ...scripted("challenge", `challenge/${script.name}`, script), number: at + 1,
      label: `Challenge ${at + 1} of ${challenges.length}: ${script.name} is off`,
    })),
    ...FREE_PLAY.map(([id, title, command, intro]) => ({
      ...scripted("free", id, { steps: [{ command, comment: [title, intro] }], conclusion: [] }), label: "Free play", header: [title],
    })),
    ...lessons.map((lesson) => ({
      kind: "lesson", id: `lesson/${lesson.name}`, lesson, title: lesson.name, label: "Lesson: the smallest run that fails", plan: [],
      intro: [`The rule: ${lesson.rule}`, `Here instead: ${lesson.broken}`],
    })),
  ];
}

function listScenarios() {
  const option = ({ id, number, title }) => make("option", { value: id }, number ? `${number}. ${title}` : title);
  const groups = Map.groupBy(guide.scenarios, ({ kind, lesson }) => GROUPS[kind] ?? `Lessons: ${lesson.topic}`);
  byId("scenario").replaceChildren(...[...groups].map(([label, scenarios]) => make("optgroup", { label }, ...scenarios.map(option))));
}

const scenarioNamed = (id) => guide.scenarios.find((scenario) => scenario.id === id);

course.onChange = (problem) => {
  showText("problem", problem, "notice failed");
  if (problem) byId("problem").scrollIntoView({ block: "nearest" });
  showState("playground", "The real code, on a simulated network", "paused");
  if (course.scenario === null) return;
  const { scenario, at, commands } = course;
  const focused = document.activeElement;
  document.body.dataset.kind = scenario.kind;
  byId("scenario").value = scenario.id;
  if (location.hash !== `#${scenario.id}`) history.replaceState(null, "", `#${scenario.id}`);
  Object.assign(byId("position"), { max: commands.length, value: at });
  say(byId("position-text"), `step ${at} of ${commands.length}`);
  byId("rewind").disabled = byId("back").disabled = at === 0;
  byId("step").disabled = byId("play").disabled = nextCommand() === null;
  byId("step").title = `${nextCommand() ?? "Nothing"} (→)`;
  byId("save").disabled = Boolean(scenario.lesson);
  // A refused step must not reset what the learner has typed.
  if (!problem) showCluster();
  showGuide();
  // The keyboard is not left on a control that has gone.
  if (focused.disabled || !focused.isConnected) (document.querySelector("main button.primary") ?? byId("diagram")).focus({ preventScroll: true });
};

function save() {
  const href = URL.createObjectURL(new Blob([course.run.script], { type: "text/plain" }));
  make("a", { href, download: `${course.scenario.id.split("/").at(-1).replace(/\.script$/, "")}.script` }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}

/** The current run stays if the file is refused. A file opens at its end, unless comments lead through it. */
async function load(file) {
  try {
    if (file.size > scriptBytesMax) throw new Error(`the script is too long: the maximum is ${scriptBytesMax} bytes`);
    const outline = await post("/load", file);
    const { header, ...script } = scripted("script", `file/${file.name}`, outline);
    const scenario = { ...script, header: header.length > 0 ? header : ["A run of the playground"], title: file.name, intro: [header.join(" ")], label: "Script" };
    guide.scenarios = [...guide.scenarios.filter((other) => other.kind !== "script"), scenario];
    listScenarios();
    const at = scenario.plan.some((step) => step.comment.length > 0) ? 0 : scenario.plan.length;
    choose(null);
    await change({ scenario, commands: planOf(scenario), at, isGuided: true });
  } catch (error) {
    course.onChange(`Cannot load ${file.name}: ${error.message.replace(/\.?$/, ".")}`);
  }
}

const togglePlay = () => (course.timer === null ? play() : pause());
const back = byHand(() => goTo(course.at - 1));

function onKey(event) {
  const action = { ArrowLeft: back, ArrowRight: byHand(step), p: togglePlay }[event.key];
  if (!action || !course.run || event.target.matches("input, select") || event.ctrlKey || event.metaKey || event.altKey) return;
  event.preventDefault();
  action();
}

async function start() {
  const catalog = await (await fetch("/catalog.json")).json();
  ({ words, script_bytes_max: scriptBytesMax } = catalog);
  guide.scenarios = scenariosOf(catalog);
  listScenarios();
  const clicks = { rewind: byHand(() => goTo(0)), back, play: togglePlay, step: byHand(step), save, load: () => byId("file").click() };
  for (const [id, action] of Object.entries(clicks)) byId(id).addEventListener("click", () => course.run && action());
  byId("position").addEventListener("input", byHand((event) => goTo(Number(event.target.value))));
  byId("scenario").addEventListener("change", (event) => open(scenarioNamed(event.target.value)));
  byId("file").addEventListener("change", byHand(async ({ target }) => {
    if (target.files.length > 0) await load(target.files[0]);
    target.value = "";
  }));
  document.addEventListener("keydown", onKey);
  const linked = () => scenarioNamed(location.hash.slice(1));
  addEventListener("hashchange", () => linked() && open(linked()));
  // A lesson takes a while, so the page shows the first exercise meanwhile.
  const first = linked() ?? guide.scenarios[0];
  if (first.lesson) await open(guide.scenarios[0]);
  await open(first);
}

start().catch((error) => course.onChange(`The playground does not answer: ${error.message}`));
