// What all buttons that change something share: the question before, and the report afterwards.

/** The user has answered a question with no. */
class Cancellation extends Error {}

/** By the id of an output: how often it was written. Selecting something else clears the output, which counts too. */
const reportCounts = new Map();
/** Resolves when all questions are answered. */
let lastQuestion = Promise.resolve(false);

function report(output, text, tone = "") {
  reportCounts.set(output, (reportCounts.get(output) ?? 0) + 1);
  Object.assign(byId(output), { className: tone, textContent: text });
}

/**
 * Reports the text that `work` returns, or why it has failed. If the output has come to belong to something else meanwhile,
 * only a failure is reported, in a notice that names the subject.
 * @param {string} output
 * @param {string} subject the key, prefix or id
 * @param {string} done a word such as "saved"
 * @param {() => Promise<string>} work
 */
async function attempt(output, subject, done, work) {
  report(output, "");
  const count = reportCounts.get(output);
  const isCurrent = () => reportCounts.get(output) === count && byId(output).parentElement.checkVisibility();

  try {
    const text = await work();
    if (isCurrent()) report(output, text, "done");
  } catch (error) {
    if (error instanceof Cancellation) return;
    const lead = error.isUnknown ? `It is unknown whether this was ${done}` : `Not ${done}`;
    if (isCurrent()) report(output, `${lead}: ${error.message}`, "failed");
    else showLateFailure(`${shorten(escaped(subject), 200)}: ${lead}: ${error.message}`);
    if (error instanceof Refusal) return askForSecret(error.message);
  }

  await guarded(loadKey);
  wake();
}

/**
 * For the error of a read before a change: nothing was written, whatever has become of that read.
 * @type {(error: Error) => never}
 */
function asNotWritten(error) {
  throw Object.assign(error, { isUnknown: false });
}

/** @type {(text: string) => void} */
function showLateFailure(text) {
  byId("late-failures").append(make("li", {}, text));
  byId("late-failure").hidden = false;
}

/**
 * Whether the user agrees. Questions wait for each other, and those of a closed view are answered with no.
 * @type {(change: Change, warnings: string[]) => Promise<boolean>}
 */
const isAgreed = (change, warnings) => (lastQuestion = lastQuestion.then(() => !browser.visit.signal.aborted && ask(change, warnings)));

/** @type {(change: Change, warnings: string[]) => Promise<boolean>} */
async function ask({ verb, what, subject }, warnings) {
  const dialog = byId("confirm");
  say(byId("confirm-title"), `${verb} ${what}?`);
  say(byId("confirm-key"), escaped(subject));
  say(byId("confirm-text"), warnings.join(" "));
  say(byId("confirm-yes"), verb);
  dialog.returnValue = "";
  dialog.showModal();
  byId("confirm-no").focus();

  await new Promise((resolve) => dialog.addEventListener("close", resolve, { once: true }));
  return dialog.returnValue === "yes";
}

/** Enter in the field does what the button does, instead of submitting the form around them. */
function onButtonOrEnter(button, field, action) {
  byId(button).addEventListener("click", action);
  byId(field).addEventListener("keydown", (event) => {
    if (event.key !== "Enter") return;
    event.preventDefault();
    action();
  });
}

function startActions() {
  byId("confirm-yes").addEventListener("click", () => byId("confirm").close("yes"));
  byId("confirm-no").addEventListener("click", () => byId("confirm").close());
  byId("hide-failures").addEventListener("click", () => {
    byId("late-failures").replaceChildren();
    byId("late-failure").hidden = true;
  });
}
