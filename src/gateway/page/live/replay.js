// Plays the newest activity on the map, so slowly that the eye can follow: a dot for each message, a ring for each sync.

/** Milliseconds for each pixel of the sequence diagram: there, long waits are short already. */
const MS_PER_PIXEL = 13;
const HEIGHT_MAX = 420;
const REPLAYED_MAX = 150;

const replay = { isRunning: false, untilUs: -Infinity };

/** Starts with what happened after the last replay, if anything did. */
function startReplay() {
  if (replay.isRunning || isCalm.matches || document.hidden) return;
  const rows = view.layout.items;
  const last = rows.findLast((item) => item.kind === "message" && item.to !== null && !HEARTBEATS.has(item.message.kind));
  if (!last || last.from <= replay.untilUs) return;
  const start = rows.findLast((item) => item.kind === "quiet" && !item.isLast && item.y1 < last.y1);
  const top = Math.max(start?.y2 ?? 0, last.y2 - HEIGHT_MAX);
  const played = rows.filter((item) => (item.message || item.sync) && item.y1 >= top && item.y1 <= last.y2).slice(0, REPLAYED_MAX);
  replay.untilUs = last.from;
  if (played.length > 1) play(played, top, Math.max(...played.map((item) => item.y2)));
}

function play(items, top, bottom) {
  const took = (bottom - top) * MS_PER_PIXEL;
  const realUs = Math.max(...items.map((item) => item.to ?? item.from)) - Math.min(...items.map((item) => item.from));
  const slower = Math.max(1, Math.round((took * 1000) / Math.max(1, realUs)));
  say(byId("replay"), slower > 1 ? `Replay at 1/${slower.toLocaleString("en")} speed` : "");
  const shapes = items.map((item) => [item, shapeOf(item)]);
  const dots = byId("dots");
  dots.replaceChildren(...shapes.map(([, shape]) => shape));
  const begin = performance.now();
  replay.isRunning = true;
  const step = (now) => {
    const y = top + (now - begin) / MS_PER_PIXEL;
    for (const [item, shape] of shapes) move(item, shape, (y - item.y1) / Math.max(1, item.y2 - item.y1));
    if (y < bottom) return requestAnimationFrame(step);
    dots.replaceChildren();
    say(byId("replay"), "");
    replay.isRunning = false;
  };
  requestAnimationFrame(step);
}

function shapeOf({ message, sync }) {
  if (sync) {
    const { x, y } = mapPlaces.get(sync.node);
    return draw("circle", { class: "ring", cx: x, cy: y, r: 27, visibility: "hidden" });
  }
  const family = message.state === "lost" ? "lost" : familyOf(message.kind);
  return draw("circle", { class: `dot ${family}`, r: 8, visibility: "hidden" });
}

/** `part`: 0 when the item begins, 1 when it ends. */
function move({ message }, shape, part) {
  const isVisible = part >= 0 && part <= 1;
  shape.setAttribute("visibility", isVisible ? "visible" : "hidden");
  if (!isVisible || !message) return;
  const [a, b] = [mapPlaces.get(message.from), mapPlaces.get(message.to)];
  if (!a || !b) return shape.remove();
  const way = message.state === "lost" ? part * 0.5 : part;
  shape.setAttribute("cx", a.x + (b.x - a.x) * way);
  shape.setAttribute("cy", a.y + (b.y - a.y) * way);
}
