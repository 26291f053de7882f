// The story's picture: the customers, the nodes inside their majorities, and their messages or a table of their ballots.

const CUSTOMER_STATES = { absent: "wants the seat", waiting: "is waiting", booked: "has a ticket", refused: "is too late" };
/** How a chapter ends, by the number of tickets. */
const OUTCOMES = [["The seat is not sold", "failed"], ["The seat is sold once", "done"], ["The seat is sold twice", "failed"]];
/** How far an arrow reaches. A lost one passes the middle node, so that it does not seem to end there. */
const REACH = { unsent: "0%", flying: "70%", lost: "80%", arrived: "100%" };
const MOVE_MS = 600;

/** Counts the pictures that were asked for, so that an older one stops moving. */
let pictureTicket = 0;

/** A name stays in one line with its ballot, and a node with its number. */
const unbroken = (text) => text.replaceAll(" at ", "\u00a0at\u00a0").replaceAll("Node ", "Node\u00a0");

/** Stresses the values in a text: a customer's name, or a write such as x=1. */
const withName = (text) => unbroken(text).split(/(Ann|Bob|\w=\d)/).map((part, at) => (at % 2 ? make("span", { class: `name ${part}` }, part) : part));

/** Shows the end of a step, and if `isMoving` the way there. What differs from the step before is marked. */
async function showPicture(chapter, step, { hasLearner, isMoving }) {
  const ticket = ++pictureTicket;
  const { pictures, ends } = chapter;
  const [first, last] = [ends[step - 1] ?? ends[step], ends[step]];
  const show = (picture, moved) => {
    showCustomers(picture.customers);
    showStoryNodes(picture, pictures[first], { hasVotes: chapter.has_votes, hasLearner });
    showExchange(picture.messages, moved.messages, pictures[first].messages, chapter);
    showBallots(picture.ballots, pictures[first].ballots);
  };
  // The nodes get the space that the chapter's messages leave.
  byId("picture").style.setProperty("--messages", pictures.at(-1).messages.length);
  showText("outcome", null);
  byId("picture").ariaBusy = "true";
  let shown = pictures[first];
  for (const picture of isMoving ? pictures.slice(first + 1, last + 1).flatMap((next, at) => between(pictures[first + at], next)) : []) {
    show(picture, shown);
    const hasMoved = picture.messages.some(({ state }, at) => state !== shown.messages[at]?.state);
    await new Promise((resolve) => setTimeout(resolve, hasMoved ? MOVE_MS : MOVE_MS / 3));
    if (ticket !== pictureTicket) return;
    shown = picture;
  }
  show(pictures[last], pictures[last]);
  const tickets = pictures[last].customers.filter(({ state }) => state === "booked").length;
  if (step === ends.length - 1) showText("outcome", ...OUTCOMES[tickets]);
  byId("picture").ariaBusy = "false";
}

/** The pictures on the way to the next one: messages arrive, and only then do their receivers change, and answer. */
function between(before, after) {
  const known = after.messages.slice(0, before.messages.length);
  const hasArrivals = known.some(({ state }, at) => state !== before.messages[at].state);
  const passing = after.messages.flatMap(({ state }, at) => (at >= known.length && state === "arrived" ? [at + 1] : []));
  const counts = [...(hasArrivals ? [known.length] : []), ...passing];
  return [...counts.map((count) => ({ ...before, messages: after.messages.slice(0, count) })), after];
}

function showCustomers(customers) {
  byId("customers").hidden = customers.length === 0;
  for (const { name, node, state } of customers) {
    const element = byId(`customer-${node}`);
    element.className = `customer ${state}`;
    element.replaceChildren(...withName(name), " ", make("span", {}, CUSTOMER_STATES[state]));
  }
}

function inColumns(element, first, last = first) {
  element.style.gridColumn = `${first} / ${last + 1}`;
  return element;
}

function showStoryNodes({ nodes, majorities }, before, roles) {
  const shared = majorities[1]?.members.filter((id) => majorities[0].members.includes(id));
  const isShared = ({ id }) => shared?.length === 1 && shared[0] === id;
  const cards = nodes.map((node, at) => inColumns(nodeCard(node, before.nodes[at], isShared(node), roles), node.id));
  byId("story-nodes").replaceChildren(...cards, ...majorities.flatMap(majorityFrames));
}

/** A frame around the members, with its label above them for one proposer and below them for the other. */
function majorityFrames({ proposer, members: [first, last], tone, text }) {
  const look = `${tone} ${proposer === 1 ? "above" : "below"}`;
  const spans = last - first > 1 ? [[first], [last]] : [[first, last]];
  const members = make("span", { class: spans.length === 1 && "unseen" }, ` (nodes ${first} and ${last})`);
  const label = make("p", { class: `majority ${look}` }, unbroken(text), members);
  return [...spans.map((span) => inColumns(make("div", { class: `frame ${look}` }), ...span)), inColumns(label, first, last)];
}

/** A card names a role only after the text has introduced it. A crash leaves only the disk. */
function nodeCard(node, before, isShared, { hasVotes, hasLearner }) {
  const part = (field, role, lines) => {
    const isChanged = node.is_up && String(before[field]) !== String(node[field]);
    return make("div", { class: `${field}${isChanged ? " changed" : ""}` }, make("dt", {}, role),
      make("dd", {}, ...lines.map((line) => make("p", {}, ...withName(line)))));
  };
  const votes = [part("proposer", "Proposer", node.proposer), part("acceptor", "Acceptor, on disk", node.acceptor)];
  const state = isShared ? make("span", { class: "shared" }, "in both") : node.is_up ? null : make("span", { class: "failed" }, "crashed");
  return make("section", { class: node.is_up ? "node" : "node down" },
    make("h3", {}, `Node ${node.id} `, state),
    make("dl", {}, ...(hasVotes ? votes : []), part("learner", hasLearner ? "Learner" : "Data", [node.learner])));
}

/** A row for each message, in the order in which they arrive or are lost. Arrows move on from where `shown` has them. */
function showExchange(messages, shown, ofStepBefore, { pictures }) {
  const end = (at) => (messages[at].state === "flying" ? pictures.length : pictures.findIndex((it) => (it.messages[at]?.state ?? "flying") !== "flying"));
  const order = [...messages.keys()].sort((a, b) => end(a) - end(b));
  const rows = order.map((at) => messageRow(messages[at], messages[at].state === "flying" || messages[at].state !== ofStepBefore[at]?.state));
  byId("exchange").replaceChildren(...rows);
  showLastRows();
  order.forEach((at, place) => {
    const [arrow, from, to] = [rows[place].querySelector("i"), REACH[shown[at]?.state ?? "unsent"], REACH[messages[at].state]];
    arrow.style.width = to;
    if (from === to) return;
    rows[place].classList.add("moving");
    arrow.animate({ width: [from, to] }, { duration: MOVE_MS, easing: "ease-in-out" });
  });
}

/**
 * The table takes the place of the messages. Rows that differ from the step before are marked.
 * @typedef {{ ballot: string, reports: string[], name: ?string, result: string }} BallotRow
 * @param {BallotRow[]} ballots
 * @param {BallotRow[]} ofStepBefore
 */
function showBallots(ballots, ofStepBefore) {
  byId("ballots").hidden = ballots.length === 0;
  byId("exchange").hidden = ballots.length > 0;
  byId("ballot-rows").replaceChildren(...ballots.map((row, at) => {
    const [highest, ...lower] = row.reports;
    const reports = highest ? [...withName(highest), ...lower.map((text) => make("span", { class: "lower" }, `, ${unbroken(text)}`))] : ["no vote"];
    const isChanged = JSON.stringify(row) !== JSON.stringify(ofStepBefore[at]);
    return make("tr", { class: isChanged && "changed" },
      make("th", {}, row.ballot), make("td", {}, ...reports), make("td", {}, ...withName(row.name ?? "?")),
      make("td", { class: row.result === "chosen" && "chosen" }, row.name ? row.result : ""));
  }));
}

function showLastRows() {
  byId("exchange").scrollTop = byId("exchange").scrollHeight;
  hideCutRows();
}

/** A row that has begun to scroll out of view would show half of its label. */
function hideCutRows() {
  const { children, scrollTop } = byId("exchange");
  for (const row of children) row.classList.toggle("cut", row.offsetTop < scrollTop - 1);
}

byId("exchange").addEventListener("scroll", hideCutRows);
new ResizeObserver(showLastRows).observe(byId("exchange"));

function messageRow({ from, to, tone, text, state }, isNew) {
  const classes = [tone, state, `between-${Math.min(from, to)}-${Math.max(from, to)}`, to < from && "leftwards", isNew && "new"];
  const fate = { flying: "on the way", lost: "lost" }[state];
  return make("li", { class: classes.filter(Boolean).join(" ") },
    make("div", {}, make("span", { class: "unseen" }, `Node ${from} to node ${to}: `),
      make("span", { class: "says" }, ...(tone === "report" ? withName(text) : [unbroken(text)]), fate && make("span", { class: "fate" }, ` ${fate}`)), make("i", {})));
}
