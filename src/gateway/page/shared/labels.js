// The columns of the sequence diagram, and the text and extent of each label. The font is monospaced.

const LETTER_WIDTH = 6.65;
const LINE_HEIGHT = 13;
/** The margin and the column of the clients together are as wide as `#corner`, so that each card is above its lifeline. */
const CORNER_WIDTH = 170;
/** Messages whose slot is the subject. In the others, it only says where the sender's log ends. */
const ABOUT_A_SLOT = new Set(["ACCEPT", "ACCEPTED", "FETCH", "CHOSEN"]);

function columnsFor(width) {
  const isNarrow = width < 640;
  // A time such as "+120 ms" needs more space than the number of a step.
  const narrowGutter = scene.isStepped ? 38 : 52;
  const gutter = isNarrow ? narrowGutter : 62;
  const corner = isNarrow ? gutter + (width - gutter) / (scene.nodes.length + 1) : CORNER_WIDTH;
  const step = (width - corner) / Math.max(1, scene.nodes.length);
  const x = new Map([[CLIENTS, (gutter + corner) / 2], ...scene.nodes.map((node, at) => [node, corner + step * (at + 0.5)])]);
  return { x, step, gutter, corner, width, isNarrow };
}

/** The label of an item: its `lines`, and its extent from `left` to `right`. */
function labelOf(item, columns) {
  if (item.note) return noteLabel(item.note, columns);
  const room = Math.floor((Math.min(260, Math.max(columns.step, 132)) - 16) / LETTER_WIDTH);
  const [head, tail] = item.message ? messageText(item.message, room) : requestText(item.requests);
  const whole = `${head} ${tail}`.trim();
  const lines = whole.length <= room || tail === "" ? [shorten(whole, room + 6)] : [head, shorten(tail, room + 2)];
  return pillLabel(lines, columns.x.get(item.column), columns);
}

function pillLabel(lines, center, { gutter, width }) {
  const extent = Math.max(...lines.map(lettersOf)) * LETTER_WIDTH + 12;
  const left = Math.max(gutter - 2, Math.min(center - extent / 2, width - extent - 1));
  return { lines, left, right: left + extent };
}

/** East Asian characters and emoji take two cells. */
const lettersOf = (text) => [...text].reduce((sum, letter) => sum + (letter.codePointAt(0) >= 0x2e80 ? 2 : 1), 0);

/** The ballot of a pre-vote is only the highest one that its sender knows. */
const kindAndBallot = ({ kind, ballot }) => (ballot && !kind.startsWith("PREVOTE") ? `${kind} ${ballot}` : kind);

/** The value matters more than the slot, if only one of them fits. */
function messageText(message, room) {
  const { kind, slot, last_slot: last, value } = message;
  const slots = ABOUT_A_SLOT.has(kind) && slot ? (last ? `slots ${slot}–${last}` : `slot ${slot}`) : "";
  const both = slots && value ? `${slots}: ${value}` : (value ?? slots);
  return [kindAndBallot(message), both.length > room + 2 && value ? value : both];
}

/** The label of a message in flight, on its receiver's lifeline: as much as fits, and the value rather than the ballot. */
function tokenOf(message, columns) {
  const { kind, from, to, value } = message;
  const room = Math.floor((Math.max(columns.step, 132) - 14) / LETTER_WIDTH);
  const names = value ? [`${kindAndBallot(message)} ${value}`, `${kind} ${value}`] : [kindAndBallot(message), kind];
  const texts = names.map((name) => `${from === CLIENTS ? "" : `${from}→`}${name}`);
  return pillLabel([texts.find((text) => text.length <= room) ?? shorten(texts[1], room + 3)], columns.x.get(to), columns);
}

function requestText(requests) {
  const [first] = requests;
  return [first.attempt > 1 ? `retry ${first.op}` : first.op, requests.length > 1 ? `×${requests.length}` : requestName(first).slice(first.op.length + 1)];
}

/** A note stands on the side of its lifeline that has more space. */
function noteLabel(note, { x, step, gutter, width }) {
  const center = x.get(note.node);
  const isLeft = center - gutter > width - center;
  const space = Math.min(isLeft ? center - gutter : width - center, Math.max(step * 2, 300)) - 12;
  const lines = wrap(note.text, Math.max(12, Math.floor(space / LETTER_WIDTH)));
  const extent = Math.max(...lines.map(lettersOf)) * LETTER_WIDTH + 10;
  return { lines, isLeft, left: isLeft ? center - extent : center - 4, right: isLeft ? center + 4 : center + extent };
}

function wrap(text, room) {
  const lines = [""];
  for (const word of text.match(new RegExp(`\\S{1,${room}}`, "gu")) ?? []) {
    const line = `${lines.at(-1)} ${word}`.trim();
    if (line.length <= room) lines[lines.length - 1] = line;
    else lines.push(word);
  }
  return lines;
}
