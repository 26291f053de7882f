// What a chosen item means: a message in two sentences, a request as steps with their times.

/** What happened, for the name of the node. */
const STEPS = {
  received: (node) => `The request arrived at ${node}`,
  forwarded: (node) => `${node} passed it on to the leader`,
  "forward received": (node) => `${node}, the leader, received it`,
  "accept sent": (node) => `${node} sent ACCEPT to all others`,
  "accept received": (node) => `${node} received ACCEPT`,
  synced: (node) => `${node} has the entry on its disk`,
  "vote received": (node) => `The vote of ${node} reached the leader`,
  chosen: (node) => `${node} knows that it is chosen`,
  applied: (node) => `${node} applied the entry`,
  answered: (node) => `${node} answered the client`,
};

const HINT = "Choose a message to learn what it means and why it was safe to send. Choose a request of a client to follow it to its answer.";

const nodeName = (node) => `node ${node}`;

/** Each sentence begins with a capital letter. */
const sentence = (text) => text.replace(/(^|\. )(\p{Ll})/gu, (_, before, letter) => before + letter.toUpperCase());

/** A name for screen readers, and the title of the details. */
function nameOf({ kind, message, sync, note, requests }) {
  if (kind === "message") {
    const slot = message.slot === null ? "" : `, slot ${message.slot}`;
    return `${message.kind} from ${nodeName(message.from)} to ${nodeName(message.to)}${slot}`;
  }
  if (kind === "sync") return `Sync of the disk of ${nodeName(sync.node)}`;
  if (kind === "note") return `${nodeName(note.node)}: ${note.text}`;
  const [first] = requests;
  return requests.length > 1 ? `${requests.length} requests: ${first.op}` : `${first.op} ${keyOf(first)}`;
}

const keyOf = (request) => request.key ?? (request.key_base64 ? `base64:${request.key_base64}` : "");

function showDetail(item) {
  const box = byId("detail");
  if (!item) return box.replaceChildren(make("p", { class: "about" }, HINT));
  const close = make("button", { type: "button", class: "close", "aria-label": "Close", onclick: () => choose(null) }, "×");
  const parts = { message: messageDetail, sync: syncDetail, note: () => [], request: requestDetail }[item.kind](item);
  box.replaceChildren(close, make("h3", {}, nameOf(item)), ...parts);
}

function messageDetail({ message }) {
  const words = seen.trace.words?.[message.kind];
  const fill = (text) => text.replace(/\{(from|to|ballot|slot)\}/g, (_, name) => {
    const value = message[name];
    return name === "from" || name === "to" ? nodeName(value) : String(value ?? "–");
  });
  const ballot = message.ballot === null ? "" : `Ballot ${message.ballot}. `;
  const time = message.state === "lost"
    ? `Lost${message.reason ? `: ${message.reason}` : ""}.`
    : message.sent_us === null || message.received_us === null
      ? "The record shows only one end of it."
      : `${duration(message.received_us - message.sent_us)} on the way.`;
  const request = seen.requests.find((other) => message.slot !== null && other.slot === message.slot);
  const follow = request && make(
    "button", { type: "button", onclick: () => followRequest(request) }, `Follow ${request.op} ${shorten(keyOf(request), 30)}`,
  );
  return [
    make("p", { class: "facts" }, `${clock(records.messages.at(message))}. ${ballot}${time}`),
    words && make("p", {}, sentence(fill(words.means))),
    words && make("p", {}, make("strong", {}, "Why it was safe: "), sentence(fill(words.safe))),
    words?.invariants.length > 0 && make("p", { class: "facts" }, `Invariants: ${words.invariants.join(", ")}`),
    follow,
  ].filter(Boolean);
}

const syncDetail = ({ sync }) => [
  make("p", { class: "facts" }, `${clock(sync.from_us)}. ${duration(sync.to_us - sync.from_us)} for ${plural(sync.records, "record")}.`),
  make("p", {}, "Whatever claims something about this disk waits for the sync: promises, votes, and the answer to a client."),
];

function requestDetail({ requests }) {
  const [request, ...others] = requests;
  const path = request.forwarded_to ? `, which forwarded it to ${nodeName(request.forwarded_to)}, the leader` : "";
  const isWrite = request.steps.some((step) => step.what === "accept sent");
  const slot = request.slot === null ? "" : isWrite ? `Slot ${request.slot}. ` : `It saw all slots up to ${request.slot}. `;
  const facts = `${request.outcome} in ${duration(request.took_us)}. ${slot}The client asked ${nodeName(request.node)}${path}.`;
  const more = others.length > 0 && make("details", {},
    make("summary", {}, `${plural(others.length, "other request")} of the same batch`),
    make("ul", {}, ...others.slice(0, 50).map((other) => make("li", {},
      make("button", { type: "button", onclick: () => followRequest(other) }, `${other.op} ${shorten(keyOf(other), 40)}`)))));
  return [make("p", { class: "facts" }, facts), waterfall(request), more].filter(Boolean);
}

/** A row for each step. Its bar begins with the step that it waited for. */
function waterfall(request) {
  const steps = [...request.steps].sort((a, b) => a.at_us - b.at_us);
  const end = Math.max(request.at_us + request.took_us, steps.at(-1)?.at_us ?? 0);
  const share = (us) => (100 * Math.max(0, us - request.at_us)) / Math.max(1, end - request.at_us);
  const answered = steps.find((step) => step.what === "answered")?.at_us ?? end;
  const rows = steps.map((step, place) => {
    const cause = causeOf(step, steps.slice(0, place));
    const bar = make("i", { class: `${step.what.replace(" ", "-")}` });
    bar.style.left = `${share(cause)}%`;
    bar.style.width = `${Math.max(0.6, share(step.at_us) - share(cause))}%`;
    const isLate = step.at_us > answered;
    return make("li", { class: isLate ? "late" : undefined },
      make("span", { class: "when" }, `+${duration(step.at_us - request.at_us)}`),
      make("span", { class: "what" }, `${sentence(STEPS[step.what]?.(nodeName(step.node)) ?? `${nodeName(step.node)}: ${step.what}`)}${isLate ? " (later)" : ""}`),
      make("span", { class: "track" }, bar));
  });
  return make("ol", { class: "waterfall" }, ...rows);
}

const CAUSES = {
  forwarded: ["received"], "forward received": ["forwarded"], "accept sent": ["forward received", "received"],
  "accept received": ["accept sent"], synced: ["accept received", "accept sent"],
  "vote received": ["synced"], chosen: ["vote received", "synced"], applied: ["chosen"], answered: ["applied", "received"],
};

/** When the step that this one waited for was done: at the same node, if there is one. */
function causeOf(step, before) {
  const causes = before.filter((other) => CAUSES[step.what]?.includes(other.what));
  const own = causes.filter((other) => other.node === step.node);
  return (own.at(-1) ?? causes.at(-1) ?? before.at(-1) ?? step).at_us;
}
