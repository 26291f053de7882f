// What a selected item means: a message in two sentences, a request as steps with their times.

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

const HINT = "Select a message to see what it means, and why it was safe to send.";

/** Each sentence begins with a capital letter. */
const capitalized = (text) => text.replace(/(^|\. )(\p{Ll})/gu, (_, before, letter) => before + letter.toUpperCase());

/** A read has no proposal of its own. Nor has a retry whose first attempt was chosen, or a write that changes nothing. */
const hasProposal = (request) => request.steps.some((step) => step.what === "accept sent");

/** A name for screen readers, and the title of the details. */
function nameOf({ kind, message, sync, note, requests }) {
  if (kind === "message") return `${message.kind} from ${nodeName(message.from)} to ${nodeName(message.to)}`;
  if (kind === "sync") return `Disk sync of ${nodeName(sync.node)}`;
  if (kind === "note") return note.node === CLIENTS ? note.text : `Node ${note.node}: ${note.text}`;
  return requests.length > 1 ? `${requests.length} requests: ${requests[0].op}` : requestName(requests[0]);
}

/** If the focus is in the panel, it stays on the button of the same name, or returns to the diagram. */
function showDetail(item) {
  const box = byId("detail");
  const focused = box.contains(document.activeElement) ? document.activeElement.textContent : null;
  box.replaceChildren(...(item ? detailOf(item) : [make("p", { class: "about" }, HINT)]));
  box.scrollTop = 0;
  if (focused === null) return;
  const same = [...box.querySelectorAll("button:enabled")].find((button) => button.textContent === focused);
  (same ?? byId("diagram")).focus({ preventScroll: true });
}

function detailOf(item) {
  const record = item.requests?.[0] ?? recordOf(item);
  const [facts, ...rest] = { message: messageDetail, sync: syncDetail, note: noteDetail, request: requestDetail }[item.kind](item);
  const fields = record.fields ?? (item.message ? fieldsOf(item.message) : []);
  return [
    make("button", { type: "button", class: "small close", "aria-label": "Close", onclick: () => choose(null) }, "×"),
    make("h2", {}, nameOf(item)),
    make("p", { class: "about" }, facts),
    record.actions?.length > 0 && showActions(make("div", { class: "actions" }), record.actions),
    fields.length > 0 && fieldList(fields),
    record.why && make("p", { class: "why" }, record.why),
    ...rest,
  ].filter(Boolean);
}

const fieldList = (fields) =>
  make("dl", { class: "fields" }, ...fields.flatMap(([name, text]) => [make("dt", {}, name), make("dd", {}, text ?? "–")]));

const fieldsOf = ({ ballot, slot, last_slot: last, value }) =>
  [["ballot", ballot], ["slot", last ? `${slot} to ${last}` : slot], ["says", value]].filter(([, text]) => text !== null && text !== undefined);

function fateOf({ state, reason, sent_us: sent, received_us: received }) {
  if (state === "lost") return `Lost${reason ? `: ${reason}` : ""}.`;
  if (state === "flying") return "In flight.";
  if (sent === null || received === null) return "The record shows only one end of it.";
  return scene.isStepped ? `Delivered in step ${Math.floor(received)}.` : `${duration(received - sent)} on the way.`;
}

function messageDetail({ message }) {
  const words = scene.words?.[message.kind];
  const filled = (text) => capitalized(text.replace(/\{(from|to|ballot|slot)\}/g, (_, name) =>
    name === "from" || name === "to" ? nodeName(message[name]) : String(message[name] ?? "–")));
  const request = ABOUT_A_SLOT.has(message.kind) && scene.requests.find((other) => other.steps && other.slot === message.slot && hasProposal(other));
  return [
    `${clock(timeOfMessage(message))}. ${fateOf(message)}`,
    words && make("p", {}, filled(words.means)),
    words?.safe && make("p", {}, make("strong", {}, "Why it was safe: "), filled(words.safe)),
    words?.invariants.length > 0 && make("p", { class: "about" }, `Invariants: ${words.invariants.join(", ")}`),
    request && followButton(request, "Follow "),
  ];
}

const followButton = (request, verb = "") =>
  make("button", { type: "button", class: "small", onclick: () => showRecord(request) }, verb + shorten(requestName(request), 32));

function syncDetail({ sync, to }) {
  const took = to === null ? "Running" : scene.isStepped ? `Finished in step ${Math.floor(to)}` : `It took ${duration(to - sync.from_us)}`;
  return [
    `${clock(sync.from_us)}. ${took}${sync.records ? `, for ${plural(sync.records, "record")}` : ""}.`,
    make("p", {}, "Whatever claims something about this disk waits for the sync: promises, votes, and the answer to a client."),
  ];
}

const noteDetail = ({ note }) => [`${clock(note.at_us)}.`];

function requestDetail({ requests, to }) {
  const [request, ...others] = requests;
  const path = request.forwarded_to ? `, which forwarded it to ${nodeName(request.forwarded_to)}, the leader` : "";
  const asked = `The client asked ${nodeName(request.node)}${path}.`;
  if (!request.steps) return [`${clock(request.at_us)}. ${asked} ${to === null ? "It has no answer yet." : `The answer: ${request.outcome}.`}`];
  const end = request.outcome === "done" ? "Done in" : "Ended after";
  const more = others.length > 0 && make("details", {},
    make("summary", {}, `${plural(others.length, "other request")} of the same batch`),
    make("div", { class: "actions" }, ...others.slice(0, 50).map((other) => followButton(other))));
  return [`${end} ${duration(request.took_us)}. ${slotText(request)}${asked}`, waterfall(request), more];
}

/** @type {(request: object) => string} */
function slotText(request) {
  if (request.slot === null) return "";
  if (request.isRead) return `It saw all slots up to ${request.slot}. `;
  return hasProposal(request) ? `Slot ${request.slot}. ` : `Its answer is that of slot ${request.slot}. `;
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
      make("span", { class: "what" }, `${capitalized(STEPS[step.what]?.(nodeName(step.node)) ?? `${nodeName(step.node)}: ${step.what}`)}${isLate ? " (later)" : ""}`),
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
