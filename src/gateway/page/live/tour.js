// Runs the tour: sends the commands of a step, and points at what they caused.

/** How long a result stays, unless it lasts as long as a fault or has an `outcome`. */
const RESULT_SECONDS = 10;

/** By step: when its button was pressed, and with which values. */
const begun = new Map();
/** The request of the last button, `{ key, afterUs }` until a trace shows it; then the `followed` request. */
const wanted = { request: null, followed: null };

/** @type {(list: HTMLSelectElement) => boolean} Its options must not move then. `:is` tolerates a browser without `:open`. */
const isDroppedDown = (list) => list.matches(":is(:open)");

/** Has a node carry out a command. Returns whether it did, and what to say about it. */
async function order(node, command) {
  try {
    const response = await request("do", { method: "POST", headers: { "X-Synod": "page" }, body: `${node} ${command}` });
    if (!response.ok) return { isDone: false, text: (await response.text()).trim() };
    const { code, text, reply } = await response.json();
    return code ? { isDone: false, text: `${code}: ${text}` } : { isDone: true, text: answerOf(reply ?? {}), reply };
  } catch {
    return { isDone: false, text: "The node did not answer." };
  }
}

function answerOf(reply) {
  if (reply.faults) return reply.faults.length > 0 ? "The fault has begun." : "There are no faults.";
  if (reply.answer === "not_found") return "There is no such key.";
  if (reply.answer === "found") return `The value is ${shorten(reply.value ?? `base64:${reply.value_base64}`, 200)}`;
  return reply.slot ? `Written in slot ${reply.slot}.` : (reply.outcome ?? "Done.");
}

function startTour() {
  byId("steps").replaceChildren(...TOUR.map(stepOf));
  // The detail panel takes space from the guide, which must go on showing the open step.
  new ResizeObserver(revealStep).observe(byId("guide"));
  byId("steps").addEventListener("toggle", revealStep, true);
  const clear = { commands: () => seen.trace.nodes.filter(({ up }) => up).map(({ id }) => [id, "fault clear"]) };
  byId("clear").addEventListener("click", () => {
    for (const output of byId("steps").querySelectorAll("output")) Object.assign(output, { textContent: "", complete: null });
    carryOut(clear, {}, byId("clear").nextElementSibling);
  });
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
  // The second click of a double click does not submit the form.
  const onclick = (event) => void (event.detail > 1 && event.preventDefault());
  const buttons = step.buttons.map((button, at) =>
    make("button", { value: at, class: at === 0 ? "primary" : undefined, onclick }, button.name));
  const onsubmit = async (event) => {
    event.preventDefault();
    const pressed = event.submitter ?? buttons[0];
    if (pressed.ariaDisabled === "true") return;

    pressed.ariaDisabled = "true";
    await pressButton(step, step.buttons[pressed.value], valuesOf(number), output);
    pressed.ariaDisabled = null;
  };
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
  begun.set(step, { afterUs: nowUs(), values });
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

/** What a reader should watch for can be shown as soon as it has happened. */
function findWatched(step, item) {
  const { afterUs = Infinity, values } = begun.get(step) ?? {};
  const fresh = [...seen.messages, ...seen.notes].filter((record) => (record.at_us ?? timeOfMessage(record)) > afterUs);
  const context = { ...values, winner: fresh.find((message) => isFromNewLeader(message, values)), notes: fresh.filter(({ text }) => text) };
  step.watch.forEach(([, isIt], at) => {
    const found = isIt ? fresh.filter((record) => isIt(record, context)) : [];
    const button = item.querySelectorAll(".show")[at];
    button.record = found.find(({ state }) => state !== "unmatched") ?? found[0];
    button.hidden = !button.record;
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
    const caution = step.caution?.();
    item.querySelector(".caution").hidden = !caution;
    say(item.querySelector(".caution"), caution || "");
    findWatched(step, item);
    item.querySelector("output").complete?.();
  });
  byId("no-faults").hidden = trace.allow_faults;
  for (const control of byId("try").querySelectorAll("button:not(.show), input, select")) control.disabled = !trace.allow_faults;
  followWanted();
}

/** Sends the commands of a button, and shows what came of them. */
async function carryOut(button, values, output) {
  const send = (commands) => Promise.all(commands.map(([node, command]) => order(node, command)));
  clearTimeout(output.timer);
  Object.assign(output, { className: "", textContent: "…", complete: null });
  showNewest();
  wanted.request = button.follows ? { key: values.key, afterUs: nowUs() } : null;
  let results = await send(button.commands(values));
  if (button.next && results.every((result) => result.isDone)) results = await send(button.next(values));
  const failed = results.find((result) => !result.isDone);
  Object.assign(output, { className: failed ? "failed" : "done", textContent: (failed ?? results[0])?.text ?? "" });
  if (!failed && button.outcome) {
    // The trace that explains the reply may take long to arrive, so this result stays.
    const [{ text, reply }] = results;
    output.complete = () => {
      const outcome = button.outcome(reply);
      if (outcome) Object.assign(output, { textContent: `${text} ${outcome}`, complete: null });
    };
  } else {
    output.timer = setTimeout(() => say(output, ""), 1_000 * ((!failed && button.seconds) || RESULT_SECONDS));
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
