// The scene: the data that the diagram and the detail panel draw, whatever its source.
//
// nodes     the ids, from left to right. Node 0 stands for the clients.
// leader    the node that leads now, or null
// messages  { from, to, kind, ballot, slot, value, sent_us, received_us, state, reason }. `value` is the text on the arrow.
//           `state` is "ok", "lost", "flying", or "unmatched" if only one end is known.
// syncs     { node, from_us, to_us, records }. `to_us` is null while the sync runs.
// requests  { node, op, key, value, at_us, took_us, outcome, slot, steps, isRead, attempt }. `took_us` is null without an
//           answer. `attempt` counts the retries of one request, from 1.
// notes     { node, at_us, text, tone }
// gaps      { from_us, to_us }: times of which records are missing. Before `heartbeatsFromUs`, heartbeats are missing too.
// untilUs   the present. `startUnixMs`: the time of day at time 0.
// words     by kind of message: what it `means`, why it is `safe` (optional), and its `invariants`
// isStepped times are numbers of steps, not microseconds
//
// Any record may have an `id` that identifies it across scenes, a `mark` that highlights it, and for the detail panel
// `fields: [[name, text]]`, a sentence `why`, and `actions`.

const CLIENTS = 0;
/** Messages that are always there, including those for this page. They are drawn only on request. */
const HEARTBEATS = new Set(["HEARTBEAT", "HEARTBEAT_ACK", "PING", "PONG", "DEBUG", "DEBUG_REPLY"]);
/** Records that are older than this no longer change their times. */
const SETTLED_US = 300_000;

const EMPTY_SCENE = {
  nodes: [], leader: null, messages: [], syncs: [], requests: [], notes: [], gaps: [], untilUs: 0, startUnixMs: 0, words: {},
  isStepped: false, showsHeartbeats: false, heartbeatsFromUs: -Infinity,
};
let scene = EMPTY_SCENE;

const timeOfMessage = (message) => message.sent_us ?? message.received_us;

const isSameRecord = (a, b) => a === b || (a?.id !== undefined && a.id === b?.id);

const nodeName = (node) => (node === CLIENTS ? "a client" : `node ${node}`);

const keyOf = (record) => record.key ?? (record.key_base64 ? `base64:${record.key_base64}` : "");

/** Such as `put color=blue`. */
const requestName = (request) =>
  `${request.op} ${keyOf(request)}${request.value === undefined || request.value === null ? "" : `=${request.value}`}`.trim();

/** A moment of the scene: the time of day with milliseconds, or the step. */
function clock(us) {
  if (scene.isStepped) return `Step ${Math.floor(us)}`;
  const date = new Date(scene.startUnixMs + us / 1000);
  const two = (number) => String(number).padStart(2, "0");
  const time = [date.getHours(), date.getMinutes(), date.getSeconds()].map(two).join(":");
  return `${time}.${String(date.getMilliseconds()).padStart(3, "0")}`;
}
