// The shapes of the sequence diagram. Each painter adds those of one item to the layers.

const FAMILIES = {
  PREVOTE: "election", PREVOTE_ANSWER: "election", PREPARE: "election", PROMISE: "election", HAND_OVER: "election",
  ACCEPT: "accept", ACCEPTED: "vote", NACK: "refusal", FORWARD: "forward", FORWARD_REPLY: "forward",
};

const familyOf = (kind) => (HEARTBEATS.has(kind) ? "beat" : (FAMILIES[kind] ?? "other"));

/** `choice` groups shapes so that the reader can select their item. */
const painters = {
  quiet(item, { lines }, { width, gutter, isNarrow }) {
    const y = item.y1 + 14;
    const beats = item.heartbeats > 0 && !isNarrow ? `, ${plural(item.heartbeats, "heartbeat")}` : "";
    const what = item.isGap ? "with a gap in the record" : `quiet${beats}`;
    const text = item.wait > 0 ? `${duration(item.wait)} ${what}` : "the record begins";
    lines.push(
      draw("rect", { class: "quiet", x: 0, y: y - 10, width, height: 20 }),
      draw("text", { class: "quiet-text", x: gutter + (width - gutter) / 2, y: y + 4 }, text),
    );
    if (!item.isLast) lines.push(draw("text", { class: "clock", x: 6, y: y + 4 }, clock(item.from).slice(0, isNarrow ? 8 : 12)));
  },

  note(item, { labels }, columns, choice) {
    const x = columns.x.get(item.column);
    const tone = item.note.tone ?? "";
    const { lines = [], isLeft, left, right } = item.label ?? {};
    const texts = lines.map((line, at) =>
      draw("text", { class: `note ${tone}`, x: x + (isLeft ? -8 : 8), y: item.y1 + 4 + at * LINE_HEIGHT, "text-anchor": isLeft ? "end" : "start" }, line));
    const paper = item.label && draw("rect", { class: "note-paper", x: left, y: item.y1 - 7, width: right - left, height: 1 + lines.length * LINE_HEIGHT, rx: 4 });
    labels.push(choice(item, paper, draw("circle", { class: `note-dot ${tone}`, cx: x, cy: item.y1, r: 3.5 }), ...texts));
  },

  sync(item, { bars }, columns, choice) {
    const x = columns.x.get(item.column);
    const height = Math.max(4, item.y2 - item.y1);
    const { from_us: from, to_us: to } = item.sync;
    const group = choice(item, draw("rect", { class: item.to === null ? "sync running" : "sync", x: x - 4, y: item.y1, width: 8, height, rx: 2 }));
    if (height > 22 && !columns.isNarrow && !scene.isStepped) {
      group.append(draw("text", { class: "sync-text", x: x + 8, y: item.y1 + height / 2 + 4 }, duration(to - from)));
    }
    bars.push(group);
  },

  message(item, { arrows, labels }, columns, choice) {
    const { message } = item;
    const family = familyOf(message.kind);
    const path = arrowPath(item, columns.x.get(message.from), columns.x.get(message.to));
    const look = { lost: "lost", unmatched: `${family} cut`, flying: `${family} flying` }[message.state] ?? family;
    arrows.push(choice(item, draw("path", { class: "hit", d: path }), draw("path", { class: `arrow ${look}`, d: path })));
    if (item.isLabelled) labels.push(choice(item, ...pill(item.label, columns.x.get(item.column), item.y1, family)));
    if (item.token) labels.push(choice(item, ...pill(item.token, null, item.y2, `${family} token`)));
  },

  request(item, { arrows, labels }, columns, choice) {
    const { node, outcome } = item.requests[0];
    const [x1, x2] = [columns.x.get(CLIENTS), columns.x.get(node)];
    const family = outcome === "done" || item.to === null ? "client" : "client refused";
    const head = (x, y, side) => `M${x - side * 7} ${y - 4}L${x} ${y}L${x - side * 7} ${y + 4}`;
    const answer = item.to === null ? "" : `M${x2} ${item.y2}H${x1 + 3}${head(x1 + 3, item.y2, -1)}`;
    const path = `M${x1} ${item.y1}H${x2 - 5}${head(x2 - 5, item.y1, 1)}${answer}`;
    arrows.push(choice(item, draw("path", { class: "hit", d: path }), draw("path", { class: `arrow ${family}`, d: path })));
    labels.push(choice(item, ...pill(item.label, x1, item.y1, family)));
  },
};

/** A whole arrow, or the part of it that is known. */
function arrowPath({ message, y1, y2 }, x1, x2) {
  if (message.state === "lost") {
    const [x, y] = [x1 + (x2 - x1) * 0.8, message.received_us === null ? y1 + 16 : y2];
    return `M${x1} ${y1}L${x} ${y}M${x} ${y}l5 5M${x} ${y}l-5 5M${x} ${y}l5 -5M${x} ${y}l-5 -5`;
  }
  if (message.state === "flying") return `M${x1} ${y1}L${x2} ${y2 - 6}`;
  if (message.received_us === null) return `M${x1} ${y1}L${x1 + (x2 - x1) * 0.6} ${y1 + 9}`;
  const [fromX, fromY, toY] = message.sent_us === null ? [x2 + (x1 - x2) * 0.4, y1 - 7, y1] : [x1, y1, y2];
  const length = Math.hypot(x2 - fromX, toY - fromY) || 1;
  const [dx, dy] = [((x2 - fromX) / length) * 8, ((toY - fromY) / length) * 8];
  const [endX, endY] = [x2 - dx / 2, toY - dy / 2];
  const wing = (side) => `${endX - dx - side * dy * 0.5} ${endY - dy + side * dx * 0.5}`;
  return `M${fromX} ${fromY}L${endX} ${endY}M${wing(1)}L${endX} ${endY}L${wing(-1)}`;
}

/** The shapes of a label. Without one, a dot at `x` stands for it. */
function pill(label, x, y, family) {
  if (!label) return [draw("circle", { class: `pill ${family}`, cx: x, cy: y, r: 3 })];
  const { lines, left, right } = label;
  return [
    draw("rect", { class: `pill ${family}`, x: left, y: y - 8, width: right - left, height: 3 + lines.length * LINE_HEIGHT, rx: 8 }),
    ...lines.map((line, at) =>
      draw("text", { class: at === 0 ? `pill-text ${family}` : "pill-text value", x: (left + right) / 2, y: y + 3.5 + at * LINE_HEIGHT }, line)),
  ];
}
