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
    if (isCurrent()) report(output, failureText(done, error), "failed");
    else showLateFailure(`${shorten(escaped(subject), 200)}: ${failureText(done, error)}`);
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

/**
 * Reports a failed read, which has no outcome that could be unknown.
 * @type {(output: string, done: string, error: Error) => void}
 */
function reportUnread(output, done, error) {
  report(output, failureText(done, { message: error.message }), "failed");
  if (error instanceof Refusal) askForSecret(error.message);
}

/**
 * Bytes as one word for a shell.
 * @type {(bytes: string) => string}
 */
function shellWord(bytes) {
  if (/^[\w@%+:,./-]+$/.test(bytes)) return bytes;
  if (isPlain(bytes) && !/[\n\t]/.test(bytes)) return `'${toText(bytes).replaceAll("'", "'\\''")}'`;
  return `$'${escaped(bytes).replaceAll("'", "\\'")}'`;
}

/**
 * Names the command that takes back a write. With its scope, it needs no right to other keys.
 * @param {number} revision
 * @param {"--key" | "--prefix"} flag
 * @param {string} name the key or prefix
 * @returns {string}
 */
function undoAdvice(revision, flag, name) {
  // No argument of a program can have a zero byte.
  const [start] = name.split("\0");
  return `To take that back, run synod undo ${revision} ${start === name ? flag : "--prefix"} ${shellWord(start)}`;
}

/** @type {(text: string) => void} */
function showLateFailure(text) {
  byId("late-failures").append(make("li", {}, text));
  byId("late-failure").hidden = false;
}

/**
 * Whether the user agrees. Questions wait for each other, and those of a closed view are answered with no.
 * @type {(change: Change, warnings: string[], conflict: Conflict | null) => Promise<boolean>}
 */
const isAgreed = (...question) => (lastQuestion = lastQuestion.then(() => !browser.visit.signal.aborted && ask(...question)));

/** @type {(change: Change, warnings: string[], conflict: Conflict | null) => Promise<boolean>} */
async function ask({ verb, what, subject }, warnings, conflict) {
  const dialog = byId("confirm");
  const news = conflict && changeSince(conflict.seen?.value ?? null, conflict.entry);
  const texts = [conflict && `The key has changed since you saw it. ${news.text}`, conflict?.isBusy && COVERS_LATER_CHANGES, ...warnings];
  say(byId("confirm-title"), `${verb} ${what}?`);
  say(byId("confirm-key"), escaped(subject));
  say(byId("confirm-text"), texts.filter(Boolean).join(" "));
  byId("confirm-difference").replaceChildren(news?.difference ?? "");
  byId("confirm-difference").hidden = !news?.difference;
  say(byId("confirm-yes"), conflict ? `${verb} anyway` : verb);

  dialog.returnValue = "";
  dialog.showModal();
  byId("confirm-no").focus();

  await new Promise((resolve) => dialog.addEventListener("close", resolve, { once: true }));
  return dialog.returnValue === "yes";
}

/** @type {(field: string, action: () => void) => void} */
function onEnter(field, action) {
  byId(field).addEventListener("keydown", (event) => {
    if (event.key !== "Enter" || event.isComposing) return;
    event.preventDefault();
    action();
  });
}

function startActions() {
  onPress(byId("confirm-yes"), () => byId("confirm").close("yes"));
  onPress(byId("confirm-no"), () => byId("confirm").close());
  onPress(byId("hide-failures"), () => {
    byId("late-failures").replaceChildren();
    byId("late-failure").hidden = true;
  });
}
