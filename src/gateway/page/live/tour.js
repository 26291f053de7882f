// Runs the tour: sends the commands of a step, and points at what they caused.

/** How long a success stays, unless it lasts as long as a fault or has an `outcome`. A failure stays until the next press. */
const RESULT_SECONDS = 10;
/** A node answers within 8 s, and a fault of the tour may stop it for 5 s before. */
const ORDER_TIMEOUT_MS = 15_000;
/** A node that has not ended its faults after this time is named. */
const CLEAR_TIMEOUT_MS = 2_000;
/** What a command does, by its first word. */
const DONE_WORDS = { put: "written", get: "read", fault: "started" };

/**
 * By step: the `values` with which its button was pressed, the time of its events from `afterUs` to `untilUs`, and the record
 * that was `found` for each line to watch for.
 */
const begun = new Map();
/** The request of the last button, `{ key, afterUs }` until a trace shows it; then the `followed` request. */
const wanted = { request: null, followed: null };

/** @type {(list: HTMLSelectElement) => boolean} Its options must not move then. `:is` tolerates a browser without `:open`. */
const isDroppedDown = (list) => list.matches(":is(:open)");

/**
 * Has a node carry out a command.
 * @param {number | "leader"} node
 * @param {string} command
 * @param {number} [timeoutMs]
 * @returns {Promise<{ isDone: boolean, text: string, reply?: object }>} whether it did, and a sentence about that
 */
async function order(node, command, timeoutMs = ORDER_TIMEOUT_MS) {
  const [verb] = command.split(" ");
  // A read without an answer has simply not happened.
  const failed = (message, mayHaveRun) => ({ isDone: false, text: failureText(DONE_WORDS[verb], { message, isUnknown: mayHaveRun && verb !== "get" }) });
  try {
    const options = { method: "POST", headers: { "X-Synod": "page" }, body: `${node} ${command}`, signal: AbortSignal.timeout(timeoutMs) };
    const response = await request("do", options);
    if (!response.ok) {
      // A node refuses a command before it runs it, except with 504. A proxy may have passed the command on.
      const isRefusal = response.status < 500 || (response.status === 503 && response.headers.has("Synod-User"));
      return failed(shorten((await response.text()).trim(), 200), !isRefusal);
    }

    const { code, text, reply } = await response.json();
    if (!code || code === "not_found") return { isDone: true, text: answerOf(reply ?? {}), reply };
    if (reply?.outcome !== "unknown") return failed(text || reasonOf(code), false);
    return failed(reply.token ? `${reasonOf(code)}. To decide it, run: synod settle ${reply.token}` : reasonOf(code), true);
  } catch (error) {
    if (error instanceof Refusal) return failed("the node does not accept this user", false);
    return failed("this page's node does not answer", true);
  }
}

function answerOf(reply) {
  if (reply.faults) return "The fault has begun.";
  if (reply.answer === "not_found") return "There is no such key.";
  if (reply.answer === "found") return `The value is ${shorten(reply.value ?? `base64:${reply.value_base64}`, 200)}`;
  return reply.slot ? `Written in slot ${reply.slot}.` : "Done.";
}

function startTour() {
  byId("steps").replaceChildren(...TOUR.map(stepOf));
  // The detail panel takes space from the guide, which must go on showing the open step.
  new ResizeObserver(revealStep).observe(byId("guide"));
  byId("steps").addEventListener("toggle", revealStep, true);
  onPress(byId("clear"), endFaults);
}

/** Asks every node, and claims only what each has answered. */
async function endFaults() {
  const output = byId("clear").nextElementSibling;
  showResult(output, "…");
  const ids = seen.trace.nodes.filter(({ status }) => status?.role !== "removed").map(({ id }) => id);
  const results = await Promise.all(ids.map((id) => order(id, "fault clear", CLEAR_TIMEOUT_MS)));

  const unconfirmed = ids.filter((_, at) => !results[at].isDone);
  const random = ids.filter((_, at) => results[at].reply?.faults.length > 0);
  const problems = [
    unconfirmed.length > 0 && `There may still be a fault on ${nodesText(unconfirmed)}, from which no confirmation has come.`,
    random.length > 0 && `The random failures of ${nodesText(random)} go on.`,
  ].filter(Boolean);
  if (problems.length > 0) {
    showResult(output, problems.join(" "), "failed", RESULT_SECONDS);
  } else {
    for (const other of byId("steps").querySelectorAll("output")) showResult(other, "");
    showResult(output, "There are no faults.", "done", RESULT_SECONDS);
  }
  refresh();
}

/**
 * @param {HTMLOutputElement} output
 * @param {string} text
 * @param {"" | "done" | "failed"} [className]
 * @param {number} [seconds] how long it stays, if not until the next result
 */
function showResult(output, text, className = "", seconds = 0) {
  clearTimeout(output.timer);
  Object.assign(output, { className, textContent: text, complete: null });
  if (seconds > 0) output.timer = setTimeout(() => say(output, ""), 1_000 * seconds);
}

function revealStep() {
  const guide = byId("guide");
  const step = byId("steps").querySelector("details[open]")?.getBoundingClientRect();
  const { top, bottom } = guide.getBoundingClientRect();
  if (step && step.bottom > bottom) guide.scrollTop += Math.min(step.bottom - bottom, step.top - top);
}

function stepOf(step, number) {
  const fields = (step.fields ?? []).map((field) => fieldOf(field, number));
  const output = make("output");
  const buttons = step.buttons.map((button, at) => {
    const onclick = (event) => event.target.form.reportValidity() && pressButton(step, button, valuesOf(number), output);
    return make("button", { class: at === 0 ? "primary" : undefined, onclick }, button.name);
  });
  const onsubmit = (event) => event.preventDefault();
  return make("li", {}, make("details", { name: "step", open: number === 0 },
    make("summary", {}, step.title), make("p", {}, step.about), make("form", { onsubmit }, ...fields, ...buttons),
    make("p", { class: "caution", hidden: true }), output, make("ul", { "aria-label": "Watch for" }, ...step.watch.map(watchedLine))));
}

/** @type {(step: object, button: object, fields: object, output: HTMLOutputElement) => Promise<void>} */
async function pressButton(step, button, fields, output) {
  // This page's node may be the one that fails, and then knows no leader. The trace has the views of all nodes.
  const leader = leaderOf(seen.trace);
  if (button.isAside) {
    // A write beside a fault is that of the first step. Without a leader, it waits for one at this page's node.
    return carryOut({ commands: (values) => [put(leader ?? seen.trace.viewpoint, values)] }, valuesOf(0), output);
  }

  const values = { ...fields, leader: leader ?? "leader" };
  // A new fault ends the events of the earlier steps. A write does not, because it is meant to meet their faults.
  if (step.isFault) for (const earlier of begun.values()) earlier.untilUs = Math.min(earlier.untilUs, nowUs());
  begun.set(step, { afterUs: nowUs(), untilUs: Infinity, values, found: [] });
  byId("clear").nextElementSibling.textContent = "";
  byId("heartbeats").checked = button.name === "Read";
  return carryOut(button, values, output);
}

const valuesOf = (number) => Object.fromEntries(TOUR[number].fields?.map(({ name }) => [name, byId(`field-${number}-${name}`).value]) ?? []);

function fieldOf({ name, value }, number) {
  const id = `field-${number}-${name}`;
  const input = name === "node"
    ? make("select", { id })
    : make("input", { id, value, required: true, maxlength: 1000, autocomplete: "off", spellcheck: "false" });
  return make("label", { for: id }, `${name} `, input);
}

function watchedLine([text]) {
  const button = make("button", { type: "button", class: "show", hidden: true, "aria-label": `Show: ${text}` }, "Show");
  button.addEventListener("click", () => {
    showRecord(button.record);
    byId("diagram").scrollIntoView({ block: "nearest" });
  });
  return make("li", {}, `${text} `, button);
}

/** What a reader should watch for can be shown as soon as it has happened. The record that is found for a line stays. */
function findWatched(step, item) {
  const { afterUs = Infinity, untilUs, values, found = [] } = begun.get(step) ?? {};
  const isDuring = (us) => afterUs < us && us <= untilUs;
  const fresh = [...seen.messages, ...seen.notes].filter((record) => isDuring(record.at_us ?? timeOfMessage(record)));
  const context = { ...values, winner: fresh.find((message) => isFromNewLeader(message, values)), notes: fresh.filter(({ text }) => text) };
  step.watch.forEach(([, isIt], at) => {
    const matches = fresh.filter((record) => record === found[at] || isIt?.(record, context));
    const whole = matches.filter(({ state }) => state !== "unmatched");
    found[at] = whole.includes(found[at]) ? found[at] : (whole[0] ?? matches[0]);
    Object.assign(item.querySelectorAll(".show")[at], { record: found[at], hidden: !found[at] });
  });
}

/** Nodes come and go, and so do leaders. The lists offer the other voters that answer. */
function showTour() {
  const { trace } = seen;
  const leader = leaderOf(trace);
  const others = votersOf(trace).filter((id) => id !== leader);
  [...byId("steps").children].forEach((item, number) => {
    const step = TOUR[number];
    const list = item.querySelector("select");
    if (list && !isDroppedDown(list) && list.dataset.nodes !== `${others}`) {
      list.dataset.nodes = `${others}`;
      const chosen = others.find((id) => id === Number(list.value)) ?? step.fields[0].choose(others);
      list.replaceChildren(...others.map((id) => make("option", { value: id, selected: id === chosen }, id)));
    }
    const lacksVoter = Boolean(step.isFault) && votersOf(trace).length < 2;
    for (const control of item.querySelector("form").elements) control.disabled = lacksVoter || !trace.allow_faults;
    const caution = lacksVoter ? "This step needs at least two voters that answer." : step.caution?.();
    item.querySelector(".caution").hidden = !caution;
    say(item.querySelector(".caution"), caution || "");
    findWatched(step, item);
    item.querySelector("output").complete?.();
  });
  byId("no-faults").hidden = trace.allow_faults;
  byId("clear").disabled = !trace.allow_faults;
  seen.pinned = new Set([...begun.values()].flatMap(({ found }) => found));
  followWanted();
}

/** Sends the commands of a button, and shows what came of them. */
async function carryOut(button, values, output) {
  const send = (commands) => Promise.all(commands.map(([node, command]) => order(node, command)));
  showResult(output, "…");
  showNewest();
  wanted.request = button.follows ? { key: values.key, afterUs: nowUs() } : null;
  let results = await send(button.commands(values));
  if (button.next && results.every((result) => result.isDone)) results = await send(button.next(values));
  const failed = results.find((result) => !result.isDone);
  const [{ text, reply }] = results;
  if (failed) {
    showResult(output, failed.text, "failed");
  } else if (button.outcome) {
    // The trace that explains the reply may take long to arrive, so this result stays.
    showResult(output, text, "done");
    output.complete = () => {
      const outcome = button.outcome(reply);
      if (outcome) showResult(output, `${text} ${outcome}`, "done");
    };
  } else {
    showResult(output, text, "done", button.seconds ?? RESULT_SECONDS);
  }
  refresh();
}

/** The diagram stays at the request of a button until an election begins, unless the reader has selected something else. */
function followWanted() {
  const { request: sent, followed } = wanted;
  const found = sent && seen.requests.findLast(({ key, at_us: at }) => key === sent.key && at > sent.afterUs);
  if (found) {
    Object.assign(wanted, { request: null, followed: found });
    showRecord(found);
  } else if (followed && chosenRecord() === followed) {
    const isElection = (message) => familyOf(message.kind) === "election" && timeOfMessage(message) > followed.at_us + followed.took_us;
    if (seen.messages.some(isElection)) showNewest();
  } else {
    wanted.followed = null;
  }
}
