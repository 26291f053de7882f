// The guide beside the diagram: what this scenario is about, what the last step did, and what to do next.

const GOAL = "Your goal: make two nodes choose different values for one slot. A no-op counts as a value.";
/** Deliveries of one step that the guide explains. */
const EXPLAINED_MAX = 2;

const guide = { showsHint: false, scenarios: [] };

const paragraph = (text) => make("p", {}, text);

function showText(id, text, className = "") {
  say(byId(id), text ?? "");
  Object.assign(byId(id), { hidden: !text, className });
}

function showGuide() {
  const { scenario, run } = course;
  say(byId("kind"), scenario.label);
  say(byId("title"), scenario.title);
  // After the first step, an exercise needs the space for its instructions.
  const isBrief = scenario.kind === "exercise" && course.at > 0;
  const isOpen = scenario.kind === "challenge" && !run.conflict;
  const omitted = scenario.whole?.omitted > 0 && `${plural(scenario.whole.omitted, "earlier line")} of the run are left out.`;
  const intro = [...(isBrief ? [] : scenario.intro), omitted, isOpen && GOAL, isOpen && guide.showsHint && scenario.hint];
  byId("intro").replaceChildren(...intro.filter(Boolean).map(paragraph));
  showText("verdict", run.conflict && `${scenario.kind === "challenge" ? "Solved" : "Agreement is broken"}: ${run.conflict}`);
  showHappened();
  showText("task", ...task());
  showActions(byId("offers"), offers().filter(Boolean));
  showDecisive();
}

function showHappened() {
  const delivered = course.run.messages.filter((message) => message.why && Math.floor(message.received_us) === course.at && course.at > 0);
  const isMany = delivered.length > EXPLAINED_MAX;
  const texts = isMany ? [`${delivered.length} messages were delivered. Select one to see how its receiver reacted.`] : delivered.map(({ why }) => why);
  byId("happened").replaceChildren(...texts.map(paragraph));
  byId("happened").hidden = texts.length === 0 || Boolean(course.scenario.lesson);
}

/** The instruction, and its class. */
function task() {
  const { scenario, at, isGuided, run } = course;
  if (run.conflict && scenario.kind === "challenge") return [scenario.conclusion.join(" "), "finished"];
  if (!isGuided) return [null];
  if (!isOnPlan()) return ["You have taken another course. Explore as you like.", "astray"];
  if (at === scenario.plan.length) return [scenario.conclusion.join(" "), "finished"];
  const { comment, command } = scenario.plan[at];
  return [scenario.kind === "script" ? `${comment.join(" ")} Next: ${command}` : comment.join(" ")];
}

function offers() {
  const { scenario, at, isGuided, run } = course;
  const isChallenge = scenario.kind === "challenge";
  const isFinished = isChallenge ? run.conflict : scenario.kind === "exercise" && isOnPlan() && at === scenario.plan.length;
  const following = guide.scenarios[guide.scenarios.indexOf(scenario) + 1];
  const offer = (name, run, isPrimary) => ({ name, run: byHand(run), isPrimary });
  const lastOnPlan = () => stepsOnPlan(scenario, course.commands);
  return [
    isFinished && offer(`Next: ${following.title}`, () => open(following), true),
    !isFinished && isGuided && !isOnPlan() && offer(`Return to step ${lastOnPlan()}`, () => goTo(lastOnPlan()), true),
    !isFinished && isChallenge && !isGuided && offer(guide.showsHint ? "Hide the hint" : "Show a hint", () => {
      guide.showsHint = !guide.showsHint;
      showGuide();
    }),
    isChallenge && !isGuided && offer("Show a solution", () => change({ isGuided: true, commands: [], at: 0 })),
    isChallenge && isGuided && offer("Try it yourself", () => change({ isGuided: false, commands: [], at: 0 })),
  ];
}

/** The decisive steps of a lesson. Each button goes to its step. */
function showDecisive() {
  const list = byId("decisive");
  const { scenario } = course;
  if (list.scenario !== scenario) {
    const steps = (scenario.whole?.steps ?? []).map((step, at) => ({ ...step, number: at + 1 })).filter((step) => step.decisive !== null);
    const visit = async (number) => (await goTo(number)) && showRecord({ id: number });
    const button = ({ number, text, decisive }) =>
      make("button", { type: "button", "data-step": number, onclick: byHand(() => visit(number)) },
        make("strong", {}, `Step ${number}. `), decisive, make("code", {}, shorten(text.replace(/^[\s\d.]+s\s+/, ""), 120)));
    list.replaceChildren(...steps.map((step) => make("li", {}, button(step))));
    list.scenario = scenario;
  }
  for (const button of list.querySelectorAll("button")) button.ariaCurrent = Number(button.dataset.step) === course.at ? "step" : null;
}

/** Opens a scenario at its start, and a lesson at its end. */
async function open(scenario) {
  pause();
  if (scenario.lesson && !scenario.whole) {
    showText("problem", `The simulator is looking for the smallest run that fails without ${scenario.title}. That can take a minute…`, "notice");
  }
  guide.showsHint = false;
  byId("write").value = "x=1";
  choose(null);
  const isGuided = scenario.kind === "exercise" || scenario.kind === "script";
  if (await change({ scenario, commands: [], at: scenario.lesson ? Infinity : 0, isGuided })) showNewest();
}
