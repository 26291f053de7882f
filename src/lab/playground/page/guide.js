// The guide beside the diagram: what this scenario is about, what the last step did, and what to do next.

const GOAL = "Your goal: get two different values for one slot. A value counts if it is chosen, which means that a majority has accepted it at one ballot, or if a node takes it as chosen.";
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
  // After the first step, an exercise or a solution needs the space for its instructions.
  const isBrief = ["exercise", "challenge"].includes(scenario.kind) && course.isGuided && course.at > 0;
  const isOpen = scenario.kind === "challenge" && !run.conflict;
  const intro = isBrief ? [] : [...scenario.intro, isOpen && GOAL, isOpen && guide.showsHint && scenario.hint];
  byId("intro").replaceChildren(...intro.filter(Boolean).map(paragraph));
  showText("verdict", run.conflict && `${scenario.kind === "challenge" ? "Solved: " : ""}${run.conflict}`);
  showHappened();
  showText("task", ...task());
  showActions(byId("offers"), offers().filter(Boolean));
}

function showHappened() {
  const delivered = course.run.messages.filter((message) => message.why && Math.floor(message.received_us) === course.at && course.at > 0);
  const isMany = delivered.length > EXPLAINED_MAX;
  const texts = isMany ? [`${delivered.length} messages were delivered. Select one to see how its receiver reacted.`] : delivered.map(({ why }) => why);
  byId("happened").replaceChildren(...texts.map(paragraph));
  byId("happened").hidden = texts.length === 0;
}

/** The instruction, and its class. */
function task() {
  const { scenario, at, isGuided, run } = course;
  if (run.conflict && scenario.kind === "challenge") return [scenario.conclusion.join(" "), "finished"];
  if (!isGuided) return [null];
  if (!isOnPlan()) return ["You have taken another course. Explore as you like.", "astray"];
  if (at === scenario.plan.length) return [scenario.conclusion.join(" "), "finished"];
  const { comment, command } = scenario.plan[at];
  if (scenario.kind === "lesson") return [`Next: ${comment.join(" ")}`];
  return [scenario.kind === "script" ? `${comment.join(" ")} Next: ${command}` : comment.join(" ")];
}

function offers() {
  const { scenario, commands, at, isGuided, attempt, run } = course;
  const isChallenge = scenario.kind === "challenge";
  const isFinished = isChallenge ? run.conflict : hasFewControls(scenario) && isOnPlan() && at === scenario.plan.length;
  const following = guide.scenarios[guide.scenarios.indexOf(scenario) + 1];
  const offer = (name, run, isPrimary) => ({ name, run: byHand(run), isPrimary });
  const lastOnPlan = () => stepsOnPlan(scenario, commands);
  return [
    isFinished && following && offer(`Next: ${following.title}`, () => open(following), true),
    !isFinished && isGuided && !isOnPlan() && offer(`Return to step ${lastOnPlan()}`, () => goTo(lastOnPlan()), true),
    !isFinished && isChallenge && !isGuided && offer(guide.showsHint ? "Hide the hint" : "Show a hint", () => {
      guide.showsHint = !guide.showsHint;
      showGuide();
    }),
    isChallenge && !isGuided && offer("Show a solution", () => change({ isGuided: true, commands: [], at: 0, attempt: { commands, at } })),
    isChallenge && isGuided && offer(attempt.at > 0 ? "Return to your moves" : "Try it yourself", () => change({ isGuided: false, ...attempt })),
    at > 0 && (isFinished || !isGuided) && offer("Start again", () => goTo(0)),
    hasFewControls(scenario) && !scenario.scenes && offer(controls.showsAll ? "Show fewer controls" : "Show all controls", () => {
      controls.showsAll = !controls.showsAll;
      course.onChange(null);
    }),
    scenario.kind === "lesson" && offer("All lessons", openLessons),
  ];
}
