// The story: a text and a picture for each screen, and a question in each chapter. All of it is played already, so no screen
// waits for the network.

/**
 * screens  { chapter, step, name, title, paragraphs, question }. `step` counts within the chapter, and only a screen that
 *          begins a part of the story has a `name`.
 * answers  what the learner has picked, by the number of the screen that asked
 * left     how far the page and the list of lessons were scrolled when the learner opened a lesson from it
 */
const story = { screens: [], at: 0, answers: new Map(), left: null, onEnd: () => {} };

/** The lessons that the last screen suggests. */
const SUGGESTED = ["lesson/majority", "lesson/sync-before-promise", "lesson/confirm-reads"];

const isLastScreen = () => story.at === story.screens.length - 1;

/** The paragraphs and the question of a comment. story.rs describes its form. */
function textOf(lines) {
  const marked = (marks) => lines.filter((line) => marks.includes(line[0]) && line[1] === " ").map((line) => line.slice(2));
  const start = lines.findIndex((line) => line.startsWith("? "));
  const prose = (start < 0 ? lines : lines.slice(0, start)).map((line) => line || "\n").join(" ");
  const paragraphs = prose.split("\n").map((text) => text.trim()).filter(Boolean);
  return { paragraphs, question: start < 0 ? null : { text: marked("?")[0], answers: marked("+-"), right: marked("+")[0] } };
}

function screensOf({ steps, conclusion, pictures, ...rest }) {
  const chapter = { ...rest, pictures: expanded(pictures) };
  const opening = ([heading, ...lines], step) => {
    const [name, title] = heading.split(" | ");
    return { chapter, step, name, title, ...textOf(lines) };
  };
  const first = opening(steps[0].comment, 0);
  const others = steps.slice(1).map(({ comment }, at) => ({ chapter, step: at + 1, title: first.title, ...textOf(comment) }));
  return [first, ...others, ...(conclusion.length > 0 ? [opening(conclusion, steps.length - 1)] : [])];
}

/**
 * A tab for each part of the story. A caption names each rule, and the problem before it that the rule solves.
 * @returns {HTMLElement[]}
 */
function chapterLinks() {
  const parts = story.screens.map((screen, at) => ({ ...screen, at, rule: /^Rule \d/.exec(screen.title)?.[0] })).filter(({ name }) => name);
  return parts.map(({ name, title, at, rule }, place) =>
    make("a", { href: `#story/${at + 1}`, title, "data-at": at, class: rule && "rule" },
      make("small", {}, rule ?? (parts[place + 1]?.rule ? "Problem" : "")), make("span", {}, name)));
}

function startStory(chapters, lessons, onEnd) {
  const { at = 0, answers = [] } = kept("story") ?? {};
  Object.assign(story, { screens: chapters.flatMap(screensOf), at, answers: new Map(answers), onEnd });
  byId("chapters").replaceChildren(...chapterLinks());
  byId("suggested").replaceChildren(...lessons.filter(({ id }) => SUGGESTED.includes(id)).map(({ id, topic, title, rule }) =>
    make("a", { href: `#${id}` }, make("small", {}, topic), make("strong", {}, title), make("span", {}, `The rule: ${rule}`))));
  byId("topics").replaceChildren(...[...groupBy(lessons, ({ topic }) => topic)].map(([topic, members]) =>
    make("section", {}, make("h3", {}, topic), ...members.map(({ id, title }) => make("a", { href: `#${id}` }, title)))));
}

/** Words between asterisks are stressed. */
const stressed = (text) => text.split("*").map((part, at) => (at % 2 ? make("strong", {}, part) : part));

function showStory(at) {
  const isBack = !isInStory();
  const isNext = at === story.at + 1 && !isBack;
  story.at = Math.max(0, Math.min(at, story.screens.length - 1));
  const { chapter, step, name, title, paragraphs, question } = story.screens[story.at];
  showPlace("story", `story/${story.at + 1}`);
  keep("story", { at: story.at, answers: [...story.answers] });
  showText("unknown-place", null);
  byId("scenario").value = "story";
  showChapters();
  say(byId("story-title"), title);
  byId("story-text").replaceChildren(...paragraphs.map((text) => make("p", {}, ...stressed(text))));
  showVerdict();
  showQuestion(question);
  say(byId("story-place"), `${story.at + 1} of ${story.screens.length}`);
  say(byId("story-next"), isLastScreen() ? `Next: ${RECORDING ? "lesson 1" : "try it yourself"}` : question ? "Skip" : "Next");
  byId("story-next").classList.toggle("primary", !question);
  byId("story-back").disabled = story.at === 0;
  if (story.at === 0 || !byId("story").contains(document.activeElement)) byId("story-next").focus({ preventScroll: true });

  byId("story-more").hidden = !(isLastScreen() && RECORDING);
  byId("lessons").hidden = !isLastScreen();
  byId("picture").hidden = isLastScreen();
  const hasLearner = story.screens.slice(0, story.at + 1).some((screen) => screen.paragraphs.join().includes("*learner*"));
  showPicture(chapter, step, { hasLearner, isMoving: isNext && !name && !isCalm.matches });
  const { page = 0, list = 0 } = (isBack && isLastScreen() && story.left) || {};
  scrollTo(0, page);
  byId("lessons").scrollTop = list;
  byId("story-words").scrollTop = 0;
}

function showChapters() {
  const links = [...byId("chapters").children];
  const current = links.findLast((link) => Number(link.dataset.at) <= story.at);
  for (const link of links) {
    link.ariaCurrent = link === current ? "step" : null;
    link.classList.toggle("reached", Number(link.dataset.at) <= story.at);
  }
  current.scrollIntoView({ block: "nearest", inline: "center" });
}

/** An answer leads to the next screen, whose run shows what happens. */
function showQuestion(question) {
  byId("question").hidden = !question;
  say(byId("question-text"), question?.text ?? "");
  const pick = (answer) => () => {
    story.answers.set(story.at, answer);
    storyNext();
  };
  byId("answers").replaceChildren(...(question?.answers ?? []).map((answer) => make("button", { type: "button", onclick: pick(answer) }, answer)));
}

/** The question of the screen before, with its answer. */
function showVerdict() {
  const [question, picked] = [story.screens[story.at - 1]?.question, story.answers.get(story.at - 1)];
  byId("story-verdict").hidden = !question;
  if (!question) return;
  const [className, opening] = !picked ? ["", "The answer:"] : picked === question.right ? ["right", "Right:"] : ["wrong", "Not quite. The answer:"];
  byId("story-verdict").className = className;
  byId("story-verdict").replaceChildren(make("span", { class: "asked" }, `${question.text} `), make("strong", {}, opening), ` ${question.right}.`);
}

const storyNext = () => (isLastScreen() ? story.onEnd() : showStory(story.at + 1));
const storyBack = () => showStory(story.at - 1);

byId("lessons").addEventListener("click", () => (story.left = { page: scrollY, list: byId("lessons").scrollTop }));
byId("story-next").addEventListener("click", storyNext);
byId("story-back").addEventListener("click", storyBack);
