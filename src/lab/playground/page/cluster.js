// The cluster at the current step: cards, the diagram, and the messages in flight, each with its moves. The button of the
// planned move is highlighted.

const MESSAGE_MOVES = [["Deliver", "deliver"], ["Drop", "drop"], ["Duplicate", "repeat"], ["Delay", "hold"]];
const NETWORK_MOVES = [["Deliver all", "settle"], ["Wait 10 ms", "wait 10ms"]];
const TITLES = {
  Timeout: "Let time pass at this node until its next timer fires",
  Write: "The client sends its write to this node",
  Read: "The client reads its key at this node",
  Crash: "The node loses its memory, its unsynced records and its connections",
  "Fail acceptor": "The node stops promising and voting, but still proposes and learns",
  "Restart acceptor": "The acceptor reads its promise and votes from the disk",
  "Slow disk": "From now on, the node's syncs wait until you finish them",
  "Cut off": "All messages from and to this node are lost",
  Duplicate: "Put a copy into the network",
  Delay: "Step, Play and Deliver all skip this message until you release it",
  "Deliver all": "Deliver the messages in flight and their answers, until none is left",
  "Wait 10 ms": "Let 10 ms pass at all nodes, without delivering anything",
};

/** A learner presses these several times in a row. Any other button may turn into its opposite, so a double click counts once. */
const REPEATED_MOVES = new Set(["Timeout", "Deliver", "Deliver all", "Wait 10 ms"]);

/** The position of the timer among a card's facts. */
const TIMER_FACT = 2;

const usedRows = new Set();
let words = {};
let pickedCard = null;

/** The reasons why a message is safe assume all rules, so a run that breaks one does not give them. */
function wordsFor({ setup }) {
  if (!/ (?!pre_vote|backoff)\S+=off/.test(setup)) return words;
  return Object.fromEntries(Object.entries(words).map(([kind, { means }]) => [kind, { means, invariants: [] }]));
}

/** A write or read takes its key from the input field. */
function completed(command) {
  const text = byId("write").value.trim();
  if (/^put n\d$/.test(command)) return /^[^\s=;"'\\]+=[^\s;"'\\]+$/.test(text) ? `${command} ${text}` : null;
  if (/^get n\d$/.test(command)) return /^[^\s=;"'\\]+(=|$)/.test(text) ? `${command} ${text.split("=")[0]}` : null;
  return command;
}

function actionOf([name, command]) {
  const run = async () => {
    const whole = completed(command);
    if (whole === null) {
      course.onChange("Type a key and a value such as x=1, without spaces, quotes, backslashes or semicolons.");
      return byId("write").focus();
    }
    // The next write gets another value, so that the two can be told apart.
    const next = byId("write").value.replace(/(?<==\D*)\d{1,9}$/, (number) => Number(number) + 1);
    if (!(await take(whole)) || !whole.startsWith("put") || plannedWrite()) return;
    byId("write").value = next;
    keepCourse();
  };
  return { name, title: TITLES[name], run: byHand(run), repeats: REPEATED_MOVES.has(name), isPrimary: completed(command) === plannedCommand() };
}

const plannedWrite = () => /^put n\d (\S+)$/.exec(plannedCommand() ?? "")?.[1];

function showCluster() {
  const { run, at, scenario } = course;
  if (plannedWrite()) byId("write").value = plannedWrite();
  showControls();
  showNodes(run);
  // The diagram comes last, since it takes the space that the others leave.
  showWaiting();
  showMessages(run, at, wordsFor(scenario));
}

/**
 * A lesson's cards begin with few rows. A row appears once a node has something in it, and then stays. Timers always run, so
 * only a lesson that lets time pass shows them.
 * @param {object[]} cards
 * @returns {object[]}
 */
function withUsedRows(cards) {
  const { scenario, at } = course;
  if (scenario.kind !== "lesson" || controls.showsAll) return cards;
  if (at === 0) usedRows.clear();
  for (const { facts, rows } of cards) {
    facts.forEach(([, text], place) => text !== "–" && usedRows.add(`fact ${place}`));
    rows.forEach(({ tone }, place) => tone !== "empty" && usedRows.add(`slot ${place}`));
  }
  if (!planOf(scenario).some((command) => /(^|; )wait /.test(command))) usedRows.delete(`fact ${TIMER_FACT}`);
  const used = (kind, list) => list.filter((_, place) => usedRows.has(`${kind} ${place}`));
  return cards.map((card) => ({ ...card, facts: used("fact", card.facts), rows: used("slot", card.rows) }));
}

function showNodes({ cards }) {
  showCards(withUsedRows(cards).map((card) => ({
    ...card, tone: card.role === "down" ? "down" : card.problem ? "warning" : card.role, actions: offered(card.moves).map(actionOf),
    rows: card.rows.map((row) => (row.text.startsWith("setup") ? { ...row, tone: `${row.tone} setup` } : row)),
  })));
  pickCard(byId("nodes").querySelector("li:has(.primary)"));
}

function showMessages(run, at, words) {
  byId("legend").hidden = run.messages.length === 0;
  const messages = run.messages.map((message) => {
    const waiting = run.waiting.find((other) => other.id === message.id);
    const why = waiting?.is_delayed ? "It is delayed until you release it." : message.why;
    return { ...message, why, actions: waiting && offered(waiting.moves).map(actionOf) };
  });
  const leaders = run.cards.filter((card) => card.role === "leader");
  showDiagram({
    nodes: run.cards.map((card) => card.id), leader: leaders.length === 1 ? leaders[0].id : null, isStepped: true, untilUs: at,
    words, messages, syncs: run.syncs, notes: run.notes,
  });
}

/** A phone has space for the buttons of one card only. */
function pickCard(card) {
  const cards = [...byId("nodes").children];
  pickedCard = [card, pickedCard, ...cards].find((it) => cards.includes(it) && it.querySelector("button"));
  for (const other of cards) other.classList.toggle("picked", other === pickedCard);
}

// The card is picked before its button acts, because the step may pick another card for the next move.
for (const type of ["click", "focusin"]) {
  byId("nodes").addEventListener(type, ({ target }) => pickCard(target.closest("li")), { capture: true });
}

const isDueNext = (waiting) => waiting.moves.some(([, command]) => command === nextCommand());

/** The list preselects the message of the planned move, or else the one that is selected in the diagram. */
function showWaiting() {
  const { waiting, messages } = course.run;
  const list = byId("waiting");
  const name = ({ id, is_delayed: isDelayed }) => {
    const { from, to, kind, ballot, slot, value } = messages[id];
    const parts = [`${from}→${to}`, kind, !kind.startsWith("PREVOTE") && ballot, kind.startsWith("ACCEPT") && `slot ${slot}`, value];
    return [...parts, isDelayed && "(delayed)"].filter(Boolean).join(" ");
  };
  const selected = waiting.find((other) => other.id === chosenRecord()?.id);
  const first = (plannedCommand() && waiting.find(isDueNext)) || selected || waiting[0];
  list.replaceChildren(...waiting.map((other) => make("option", { value: other.id, selected: other === first }, name(other))));
  list.disabled = waiting.length === 0;
  say(byId("waiting-count"), `${waiting.length} in flight`);
  showMessageMoves();
  const isStuck = waiting.every((other) => other.is_delayed);
  showActions(byId("network-moves"), offered(NETWORK_MOVES).map((move) => ({ ...actionOf(move), disabled: move[1] === "settle" && isStuck })));
}

function showMessageMoves() {
  const waiting = course.run.waiting.find((other) => String(other.id) === byId("waiting").value);
  const idle = offered(MESSAGE_MOVES).map(([name]) => ({ name, disabled: true }));
  showActions(byId("message-moves"), waiting ? offered(waiting.moves).map(actionOf) : idle);
}

byId("waiting").addEventListener("change", (event) => showRecord({ id: Number(event.target.value) }));

byId("diagram").addEventListener("choose", ({ detail: record }) => {
  if (!course.run?.waiting.some((waiting) => waiting.id === record?.id)) return;
  byId("waiting").value = record.id;
  showMessageMoves();
});
