// A card for each node, above its lifeline.

/**
 * Shows these cards: `{ id, role, tone, href, problem, facts: [[label, text]], rows: [{ label, text, tone }], children,
 * actions }`. `tone` is `leader`, `warning` or `down`. Everything but `id` is optional.
 */
function showCards(cards) {
  const list = byId("nodes");
  const ids = cards.map((card) => card.id);
  if ([...list.children].map((item) => item.dataset.node).join() !== ids.join()) list.replaceChildren(...ids.map(newCard));
  cards.forEach((card, at) => fillCard(list.children[at], card));
}

const newCard = (id) =>
  make("li", { "data-node": id },
    make("h2", {}, make("a", {}, `Node ${id}`), make("span", { class: "role" })),
    make("dl", { class: "facts" }), make("dl", { class: "rows" }), make("div", { class: "more" }),
    make("p", { class: "problem" }), make("div", { class: "actions", role: "group", "aria-label": `Node ${id}` }));

function fillCard(item, { role, tone, href, problem, facts = [], rows = [], children = [], actions }) {
  const part = (selector) => item.querySelector(selector);
  const pair = (label, text, tone) => make("div", { class: tone, title: text }, make("dt", {}, label), make("dd", {}, text));
  item.className = tone ?? "";
  say(part(".role"), role ?? "");
  say(part(".problem"), problem ?? "");
  part(".problem").title = problem ?? "";
  if (href) part("h2 a").href = href;
  else part("h2 a").removeAttribute("href");
  part(".facts").replaceChildren(...facts.map(([label, text]) => pair(label, String(text ?? "–"))));
  part(".rows").replaceChildren(...rows.map((row) => pair(row.label, row.text, row.tone)));
  part(".rows").scrollTop = part(".rows").scrollHeight;
  part(".more").replaceChildren(...children);
  showActions(part(".actions"), actions);
}
