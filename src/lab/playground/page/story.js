// The story: a text and a picture for each step, with only Next and Back. The server has played all of it already, so no
// step waits for the network.

const RULES = ["Majority", "Ballots", "Promises", "Adoption"];
const CUSTOMER_STATES = { absent: "wants the seat", waiting: "is waiting", booked: "has a ticket", refused: "is too late" };
/** How a chapter ends, by the number of tickets. */
const OUTCOMES = [["Stuck: nobody gets the seat", "failed"], ["The seat is sold once", "done"], ["The seat is sold twice", "failed"]];
/** Time between two messages of one step. */
const MESSAGE_MS = 350;

/** `steps`: { chapter, number, title, paragraphs, picture }, where `number` counts within the chapter. */
const story = { steps: [], at: 0, onEnd: () => {} };

const paragraphsOf = (lines) => lines.map((line) => line || "\n").join(" ").split("\n").map((text) => text.trim());

function stepsOfStory(chapters) {
  const steps = chapters.flatMap((chapter) => chapter.steps.map(({ comment }, number) => ({
    chapter, number, title: chapter.steps[0].comment[0], paragraphs: paragraphsOf(comment.slice(number === 0 ? 1 : 0)), picture: chapter.pictures[number],
  })));
  const chapter = chapters.at(-1);
  const [title, ...summary] = chapter.conclusion;
  return [...steps, { chapter, title, paragraphs: paragraphsOf(summary) }];
}

/** Words between asterisks are stressed. */
const stressed = (text) => text.split("*").map((part, at) => (at % 2 ? make("strong", {}, part) : part));

/** A name stays in one line with its ballot. */
const unbroken = (text) => text.replace(" at ", "\u00a0at\u00a0");

const withName = (text) => unbroken(text).split(/(Ann|Bob)/).map((part, at) => (at % 2 ? make("span", { class: `name ${part}` }, part) : part));

function showStory(at) {
  const isForward = at > story.at;
  story.at = Math.max(0, Math.min(at, story.steps.length - 1));
  const step = story.steps[story.at];
  const isLast = story.at === story.steps.length - 1;
  showPlace("story", story.at === 0 ? "" : `#story/${story.at + 1}`);
  byId("story-rules").replaceChildren(...RULES.map((name, rule) =>
    make("li", { class: step.chapter.rules[rule] ? "kept" : undefined }, step.chapter.rules[rule] ? name : `Rule ${rule + 1}`)));
  say(byId("story-title"), step.title);
  byId("story-text").replaceChildren(...step.paragraphs.map((text) => make("p", {}, ...stressed(text))));
  say(byId("story-place"), `${story.at + 1} of ${story.steps.length}`);
  say(byId("story-next"), isLast ? "Next: try it yourself" : "Next");
  if (story.at === 0 || !byId("story").contains(document.activeElement)) byId("story-next").focus({ preventScroll: true });
  byId("story-back").disabled = story.at === 0;
  byId("picture").hidden = !step.picture;
  if (step.picture) showPicture(step, isForward && !isCalm.matches);
  scrollTo(0, 0);
}

function showPicture({ chapter, number, picture: { customers, servers } }, isAnimated) {
  const before = chapter.pictures[number - 1];
  byId("customers").replaceChildren(...customers.map(({ name, server, state }) =>
    make("li", { class: `${state} at-${server}` }, make("span", {}, ...withName(name)), " ", make("span", {}, CUSTOMER_STATES[state]))));
  // A card names a role only after the text has introduced it.
  const roles = { hasVotes: chapter.rules[0], hasLearner: story.steps.slice(0, story.at + 1).some((step) => step.paragraphs.join().includes("*learner*")) };
  byId("servers").replaceChildren(...servers.map((server, at) => serverCard(server, before?.servers[at], roles)));

  const sent = chapter.messages.filter((message) => message.sent <= number);
  const isNew = (message) => message.sent === number || message.arrived === number;
  const rows = sent.map((message) => messageRow(message, message.arrived > number, isNew(message)));
  byId("exchange").replaceChildren(...rows);
  if (isAnimated && number > 0) {
    rows.filter((_, at) => isNew(sent[at])).forEach((row, at) => {
      const hidden = row.classList.contains("leftwards") ? "inset(-9px -9px -9px 100%)" : "inset(-9px 100% -9px -9px)";
      row.firstChild.animate({ clipPath: [hidden, "inset(-9px)"] }, { duration: MESSAGE_MS, delay: at * MESSAGE_MS, fill: "backwards" });
    });
  }
  const tickets = customers.filter(({ state }) => state === "booked").length;
  showText("outcome", ...(number === chapter.pictures.length - 1 ? OUTCOMES[tickets] : [null]));
}

/** What differs from the step before is marked. */
function serverCard(server, before, { hasVotes, hasLearner }) {
  const part = (role, field, lines) => {
    const isChanged = before && server.is_up && String(before[field]) !== String(server[field]);
    return make("div", { class: `${field}${isChanged ? " changed" : ""}` }, make("dt", {}, role),
      make("dd", {}, ...lines.map((line) => make("p", {}, ...withName(line)))));
  };
  return make("li", { class: server.is_up ? undefined : "down" },
    make("h3", {}, `Server ${server.id}`, server.is_up ? null : make("span", {}, " crashed")),
    make("dl", {}, ...(hasVotes ? [part("Proposer", "proposer", server.proposer), part("Acceptor", "acceptor", server.acceptor)] : []),
      part(hasLearner ? "Learner" : "Data", "seat", [`seat: ${server.seat ?? "free"}`])));
}

function messageRow({ from, to, tone, text }, isFlying, isNew) {
  const classes = [tone, `between-${Math.min(from, to)}-${Math.max(from, to)}`, to < from && "leftwards", isFlying && "flying", isNew && "new"];
  return make("li", { class: classes.filter(Boolean).join(" ") },
    make("div", {}, make("span", { class: "unseen" }, `Server ${from} to server ${to}: `), make("span", { class: "says" }, unbroken(text)),
      make("i", {}), isFlying ? make("span", { class: "way" }, " on the way") : null));
}

const storyNext = () => (story.at === story.steps.length - 1 ? story.onEnd() : showStory(story.at + 1));
const storyBack = () => showStory(story.at - 1);

byId("story-next").addEventListener("click", storyNext);
byId("story-back").addEventListener("click", storyBack);
