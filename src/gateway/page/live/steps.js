// Things to try, in the order of a tour: what to do, and what to watch for.

const quote = (word) => `'${word.replaceAll("'", "'\\''")}'`;

const put = (node, { key, value }) => [node, `put -- ${quote(key)} ${quote(value)}`];

/** @type {(trace: object) => number[]} Those that answer. */
const votersOf = (trace) =>
  trace.nodes.filter(({ up, status }) => up && status.role !== "learner" && status.role !== "removed").map(({ id }) => id);

/** @type {(message: object) => boolean} Whether an ACCEPT or ACCEPTED is about a write, and not only about no-ops. */
function concernsWrite({ slot: first, last_slot: last }) {
  return seen.trace.slots.some(({ slot, entry }) => entry === "data" && first <= slot && slot <= (last ?? first));
}

/** @type {(record: object) => boolean} */
const proposesWrite = (record) => record.kind === "ACCEPT" && concernsWrite(record);

/** @type {(record: object, values: object) => boolean} Only a node that has won an election sends ACCEPT. */
const isFromNewLeader = ({ kind, from }, { leader }) => kind === "ACCEPT" && from !== leader;

/** @type {(message: object, notes: object[]) => boolean} Whether the receiver's acceptor was down when it arrived. */
function meetsFailedAcceptor({ to, received_us: receivedUs }, notes) {
  const last = notes.findLast(({ node, text, at_us: at }) => node === to && text.startsWith("acceptor ") && at <= receivedUs);
  return last?.text === "acceptor failed";
}

/** How the write of the rescue reached its slot. Empty until a trace shows that slot as applied. */
function rescueOf(reply) {
  const slot = seen.slots.get(reply.slot);
  if (!slot?.ballot || !Object.values(slot.nodes).includes("applied")) return "";
  const proposer = slot.ballot.split(".").at(-1);
  return slot.taken_over
    ? `Node ${proposer} rescued it: it found the write in phase 1, and proposed it again at ballot ${slot.ballot}.`
    : `There was no rescue: node ${proposer} proposed it at ballot ${slot.ballot}, and got a majority itself.`;
}

/**
 * Each step has fields, buttons, and what to watch for: a sentence, and a test for the message or note that shows it.
 * A button sends its `commands`, each `[node, command]`, together, and then those of `next`. Both, and the tests, get the
 * values of the fields and the `leader` at the time of the click. The tests also get the `notes` since then, and the first
 * ACCEPT of the `winner` of an election. `seconds`: how long its fault lasts. `follows`: the diagram follows its request.
 * `outcome`: what the trace shows of the reply, as a sentence. A step that `isFault` needs a second voter.
 */
const TOUR = [
  {
    title: "Write a key",
    about: "Ask this page's node. If another one leads, it forwards the write.",
    fields: [{ name: "key", value: "color" }, { name: "value", value: "blue" }],
    buttons: [
      { name: "Write", follows: true, commands: (values) => [put(seen.trace.viewpoint, values)] },
      { name: "Read", follows: true, commands: ({ key }) => [[seen.trace.viewpoint, `get -- ${quote(key)}`]] },
    ],
    watch: [
      ["The leader sends ACCEPT to all others at once, and all disks sync at the same time.", proposesWrite],
      [
        "The answer leaves as soon as a majority has the entry on disk. Later votes change nothing.",
        (record) => record.kind === "ACCEPTED" && concernsWrite(record),
      ],
      [
        "A read takes no slot and no sync: it only confirms that the leader still leads. Read turns on Heartbeats, which " +
          "carry that confirmation.",
      ],
    ],
  },
  {
    title: "Fail an acceptor",
    isFault: true,
    about: "The part of a node that votes fails for 10 s, and forgets what it had in memory.",
    fields: [{ name: "node", choose: (others) => others[0] }],
    buttons: [{ name: "Fail it", seconds: 10, commands: ({ node }) => [[node, "fault acceptor down 10s"]] }, { name: "Write", isAside: true }],
    watch: [
      [
        "Write meanwhile. The failed acceptor gets ACCEPT and does not vote. The others are a majority without it.",
        (record, { notes }) => proposesWrite(record) && meetsFailedAcceptor(record, notes),
      ],
      ["Then it reads its promises and votes back from the disk. Without them, it could vote twice."],
      ["Fail more acceptors until no majority is left, and writes wait until one returns, or until their time is up."],
    ],
  },
  {
    title: "Cut a link",
    isFault: true,
    about: "For 10 s, all messages between the leader and another node are lost.",
    fields: [{ name: "node", choose: (others) => others.at(-1) }],
    buttons: [{ name: "Cut it", seconds: 10, commands: ({ node, leader }) => [[leader, `fault drop ${node} 10s`]] }, { name: "Write", isAside: true }],
    watch: [
      [
        "Write meanwhile: the arrow breaks, and the node's log falls behind.",
        (record, { node }) => proposesWrite(record) && record.state === "lost" && record.to === Number(node),
      ],
      [
        "The node misses its leader and asks the others with PREVOTE. They still hear the leader, and answer no.",
        ({ says, to }, { node }) => says?.granted === false && to === Number(node),
      ],
      [
        "At the end, it asks for the missing slots with FETCH, and catches up.",
        ({ kind, from, state }, { node }) => kind === "FETCH" && from === Number(node) && state !== "lost",
      ],
    ],
  },
  {
    title: "Stop the leader for 5 s",
    isFault: true,
    about: "It neither reads nor answers, like a machine that hangs.",
    buttons: [{ name: "Stop it", seconds: 5, commands: ({ leader }) => [[leader, "fault pause 5s"]] }],
    caution: () => leaderOf(seen.trace) === seen.trace.viewpoint &&
      "This page comes from the leader, so it stands still, too, and then shows what happened. To watch live, open another node's page.",
    watch: [
      [
        "When the heartbeats stop, a node asks with PREVOTE whether the others miss the leader, too.",
        ({ kind, from, to }, { leader, winner }) => kind === "PREVOTE" && from === winner?.from && to !== leader,
      ],
      [
        "Then it sends PREPARE with a higher ballot. A majority promises it, and the node leads. It serves clients once " +
          "it has applied a no-op, its barrier.",
        ({ kind, ballot, to }, { leader, winner }) => kind === "PREPARE" && ballot === winner?.ballot && to !== leader,
      ],
      [
        "The old leader wakes up and still believes that it leads. The higher ballot shows it that it does not.",
        ({ text, node }, { leader }) => node === leader && text?.startsWith("steps down"),
      ],
    ],
  },
  {
    title: "Rescue an accepted write",
    isFault: true,
    about: "The leader proposes a write, and from that moment hears nothing for 3 s.",
    fields: [{ name: "key", value: "color" }, { name: "value", value: "green" }],
    buttons: [{
      name: "Lose the votes",
      commands: ({ leader }) => [[leader, "fault lose-votes 3s"]],
      next: (values) => [put(values.leader, values)],
      outcome: rescueOf,
    }],
    watch: [
      [
        "The others accept the write, but their votes are lost. It is chosen, and no node knows that.",
        (record) => record.kind === "ACCEPTED" && record.state === "lost" && concernsWrite(record),
      ],
      [
        "Another node runs for leader. The promises report the write, with its old ballot.",
        ({ says, ballot }, { winner }) => says?.reported > 0 && ballot === winner?.ballot,
      ],
      [
        "So the new leader must propose that same write in that slot, at its own ballot, before anything new. The client " +
          "gets its answer, and the write ran once.",
        (record, { winner }) => proposesWrite(record) && record.ballot === winner?.ballot && seen.slots.get(record.slot).taken_over,
      ],
    ],
  },
  {
    title: "Start a duel",
    isFault: true,
    about: "For 3 s, two nodes want to lead and never wait for each other.",
    buttons: [{ name: "Start it", seconds: 3, commands: () => votersOf(seen.trace).slice(0, 2).map((id) => [id, "fault duel 3s"]) }],
    watch: [
      ["Ballots climb. Each PREPARE takes back the promises that the other node has just got.", ({ kind }) => kind === "PREPARE"],
      ["So its ACCEPT is answered by NACK. Nothing goes wrong, but little gets done.", ({ kind }) => kind === "NACK"],
      ["Without the fault, a node that lost an election waits for a random time. That ends every duel."],
    ],
  },
];
