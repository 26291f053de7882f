// Things to try, in the order of a tour: what to do, and what to watch for.

const quote = (word) => `'${word.replaceAll("'", "'\\''")}'`;

/**
 * Each step has fields, buttons with their commands as [node, command], and what to watch for: a sentence, and the message
 * or note that shows it. `values` are those of the fields, and `leader` led when the button was pressed.
 */
const TOUR = [
  {
    title: "Write a key",
    about: "Ask this page's node. If another one leads, it forwards the write.",
    fields: [{ name: "key", value: "color" }, { name: "value", value: "blue" }],
    buttons: [
      { name: "Write", key: "key", commands: ({ key, value }) => [[seen.trace.viewpoint, `put ${quote(key)} ${quote(value)}`]] },
      { name: "Read", key: "key", commands: ({ key }) => [[seen.trace.viewpoint, `get ${quote(key)}`]] },
    ],
    watch: [
      ["The leader sends ACCEPT to all others at once, and all disks sync at the same time.", ({ kind }) => kind === "ACCEPT"],
      ["The answer leaves as soon as a majority has the entry on disk. Later votes change nothing.", ({ kind }) => kind === "ACCEPTED"],
      ["A read takes no slot and no sync: a heartbeat confirms that the leader still leads."],
    ],
  },
  {
    title: "Fail an acceptor",
    about: "The part of a node that votes fails for 10 s, and forgets what it had in memory.",
    fields: [{ name: "node", choose: (others) => others[0] }],
    buttons: [{ name: "Fail it", commands: ({ node }) => [[node, "fault acceptor down 10s"]] }],
    watch: [
      [
        "Write a key meanwhile. The failed acceptor gets ACCEPT and does not vote. The others are a majority without it.",
        ({ kind, to }, { node }) => kind === "ACCEPT" && to === Number(node),
      ],
      ["Then it reads its promises and votes back from the disk. Without them, it could vote twice."],
      ["Fail a second one of three, and writes wait: no majority, no answer."],
    ],
  },
  {
    title: "Cut a link",
    about: "For 10 s, all messages between the leader and another node are lost.",
    fields: [{ name: "node", choose: (others) => others.at(-1) }],
    buttons: [{ name: "Cut it", commands: ({ node }) => [["leader", `fault drop ${node} 10s`]] }],
    watch: [
      [
        "Write a key: its arrow breaks, and a gap opens in the log of the node.",
        ({ kind, state }) => kind === "ACCEPT" && state === "lost",
      ],
      [
        "The node misses its leader and asks the others with PREVOTE. They still hear the leader, so nothing changes.",
        ({ kind, from }, { node }) => kind === "PREVOTE" && from === Number(node),
      ],
      [
        "At the end, it asks for the missing slots with FETCH, and the gap closes.",
        ({ kind, from }, { node }) => kind === "FETCH" && from === Number(node),
      ],
    ],
  },
  {
    title: "Stop the leader for 5 s",
    about: "It neither reads nor answers, like a machine that hangs.",
    buttons: [{ name: "Stop it", commands: () => [["leader", "fault pause 5s"]] }],
    warning: () => leaderOf(seen.trace) === seen.trace.viewpoint &&
      "This page comes from the leader, so it stands still, too, and then shows what happened. To watch live, open the page of another node.",
    watch: [
      [
        "After 300 to 600 ms without heartbeats, a node asks with PREVOTE whether the others miss the leader, too.",
        ({ kind }) => kind === "PREVOTE",
      ],
      [
        "Then it sends PREPARE with a higher ballot. A majority promises it, and the node leads. It serves clients once " +
          "it has applied a no-op, its barrier.",
        ({ kind }) => kind === "PREPARE",
      ],
      [
        "The old leader wakes up and still believes that it leads. The higher ballot shows it that it does not.",
        ({ text, node }, { leader }) => node === leader && text?.startsWith("steps down"),
      ],
    ],
  },
  {
    title: "Start a duel",
    about: "For 5 s, two nodes want to lead and never wait for each other.",
    buttons: [{ name: "Start it", commands: () => seen.trace.nodes.slice(0, 2).map(({ id }) => [id, "fault duel 5s"]) }],
    watch: [
      ["Ballots climb. Each PREPARE takes back the promises that the other node has just got.", ({ kind }) => kind === "PREPARE"],
      ["So its ACCEPT is answered by NACK. Nothing goes wrong, but little gets done.", ({ kind }) => kind === "NACK"],
      ["Without the fault, a node that lost an election waits for a random time. That ends every duel."],
    ],
  },
];

/** By step: when its button was pressed, and with which values. */
const begun = new Map();

function startTour() {
  const steps = TOUR.map((step, number) => {
    const fields = (step.fields ?? []).map((field) => fieldOf(field, number));
    const output = make("output", { for: fields.map(({ id }) => id).join(" ") });
    const buttons = step.buttons.map((button, at) =>
      make("button", { type: "submit", value: at, class: at === 0 ? "primary" : undefined }, button.name));
    const form = make("form", {}, ...fields.map(({ label }) => label), ...buttons);
    form.addEventListener("submit", (event) => {
      event.preventDefault();
      const values = Object.fromEntries(fields.map(({ name, input }) => [name, input.value]));
      begun.set(step, { afterUs: seen.untilUs, values: { ...values, leader: leaderOf(seen.trace) } });
      carryOut(step.buttons[event.submitter?.value ?? 0], values, output);
    });
    return make("li", {}, make("h3", {}, step.title), make("p", {}, step.about), form,
      make("p", { class: "warning", hidden: true }), output,
      make("p", { class: "watch" }, "Watch for"), make("ul", {}, ...step.watch.map(watchedLine)));
  });
  const clear = make("button", { type: "button", id: "clear" }, "End all faults");
  const output = make("output", {});
  clear.addEventListener("click", () =>
    carryOut({ commands: () => seen.trace.nodes.filter(({ up }) => up).map(({ id }) => [id, "fault clear"]) }, {}, output));
  byId("steps").replaceChildren(...steps);
  byId("steps").after(make("p", { class: "end" }, clear, output));
}

function watchedLine([text]) {
  const show = make("button", { type: "button", class: "show", hidden: true, "aria-label": `Show: ${text}` }, "Show");
  show.addEventListener("click", () => {
    showRecord(show.record);
    byId("messages").scrollIntoView({ block: "nearest" });
  });
  return make("li", {}, `${text} `, show);
}

/** What a reader should watch for can be shown as soon as it has happened. */
function findWatched() {
  [...byId("steps").children].forEach((item, number) => {
    const step = TOUR[number];
    const begin = begun.get(step);
    step.watch.forEach(([, isIt], at) => {
      if (!begin || !isIt) return;
      const isNew = (record) => (record.at_us ?? records.messages.at(record)) > begin.afterUs;
      const found = [...seen.messages, ...seen.notes].filter((record) => isNew(record) && isIt(record, begin.values));
      const record = found.find(({ state }) => state !== "unmatched") ?? found[0];
      const show = item.querySelectorAll(".show")[at];
      if (record) show.record = record;
      show.hidden = !record;
    });
  });
}

function fieldOf({ name, value }, number) {
  const id = `field-${number}-${name}`;
  const input = name === "node"
    ? make("select", { id })
    : make("input", { id, value, required: true, maxlength: 1000, autocomplete: "off", spellcheck: "false" });
  return { name, id, input, label: make("label", { for: id }, `${name} `, input) };
}

/** Nodes come and go, and so do leaders. A list that is in use stays as it is. */
function showTour() {
  const { trace } = seen;
  const leader = leaderOf(trace);
  const others = trace.nodes.map((node) => node.id).filter((id) => id !== leader);
  [...byId("steps").children].forEach((item, number) => {
    const step = TOUR[number];
    const select = item.querySelector("select");
    if (select && select !== document.activeElement && select.dataset.nodes !== `${leader}/${others}`) {
      select.dataset.nodes = `${leader}/${others}`;
      const chosen = step.fields[0].choose(others);
      select.replaceChildren(...others.map((id) => make("option", { value: id, selected: id === chosen }, id)));
    }
    const warning = step.warning?.();
    item.querySelector(".warning").hidden = !warning;
    say(item.querySelector(".warning"), warning || "");
  });
  findWatched();
  const isOff = trace.allow_faults === false;
  byId("no-faults").hidden = !isOff;
  for (const control of byId("try").querySelectorAll("button:not(.show), input, select")) control.disabled = isOff;
  if (isOff && !byId("no-faults").hasChildNodes()) {
    byId("no-faults").append(
      "This node runs without ", make("code", {}, "--allow-faults"), ", so the page changes nothing here. For a cluster to play with, run ",
      make("code", {}, "synod cluster"), ", and open the address that it prints.");
  }
}

/** Sends the commands at the same time, and shows what came of them. */
async function carryOut(button, values, output) {
  const commands = button.commands(values);
  output.className = "";
  output.textContent = "…";
  if (button.key) wanted = { key: values[button.key], afterUs: seen.untilUs };
  const results = await Promise.all(commands.map(([node, command]) => order(node, command)));
  const failed = results.find((result) => !result.isDone);
  output.className = failed ? "failed" : "done";
  output.textContent = (failed ?? results[0])?.text ?? "";
  refresh();
}

/** The request of the button that was pressed last. The diagram follows it once the trace shows it. */
let wanted = null;

function followWanted() {
  if (!wanted) return;
  const request = seen.requests.findLast(({ key, at_us: at }) => key === wanted.key && at > wanted.afterUs);
  if (!request) return;
  wanted = null;
  followRequest(request);
}
