// Which controls are shown. An exercise, a challenge or a lesson has only those that it needs, until the learner asks for all.

/** Commands that share a button with the command that they undo. */
const UNDOING = { start: "crash", heal: "cut", release: "hold", "hold-sync": "sync", "finish-sync": "sync" };
/** These are needed at particular nodes. */
const FAULTS = new Set(["crash", "cut", "sync", "acceptor"]);

const controls = { showsAll: false };

const hasFewControls = ({ kind }) => ["exercise", "challenge", "lesson"].includes(kind);

/** Such as `deliver`, or `crash n2`. */
function controlOf(command) {
  const [word, node] = command.split(" ");
  const verb = UNDOING[word] ?? word;
  return FAULTS.has(verb) ? `${verb} ${node}` : verb;
}

/** A challenge has the controls of its solution. In an exercise, each appears with the first step that needs it. */
function neededControls() {
  const { scenario, commands, at } = course;
  if (scenario.kind === "lesson") return ["play"];
  if (scenario.kind === "challenge") return ["deliver", "settle", ...planOf(scenario).map(controlOf)];
  const reached = planOf(scenario).slice(0, Math.min(at, stepsOnPlan(scenario, commands)) + 1).map(controlOf);
  return reached.includes("settle") ? ["deliver", ...reached] : reached;
}

/** Whether to show the button of a command, or an element with this `data-with`. */
function isOffered(command) {
  if (controls.showsAll || !hasFewControls(course.scenario)) return true;
  const writer = /^put n(\d)$/.exec(command)?.[1];
  const isFollower = writer && course.run.cards.find((card) => card.id === Number(writer)).role !== "leader";
  if (isFollower && !plannedCommand()?.startsWith(command)) return false;
  return neededControls().includes(controlOf(command));
}

const offered = (moves) => moves.filter(([, command]) => isOffered(command));

function showControls() {
  for (const element of document.querySelectorAll("[data-with]")) element.hidden = !isOffered(element.dataset.with);
  byId("main").classList.toggle("all-controls", controls.showsAll);
  document.querySelector(".zoom").hidden = !isOffered("all");
}
