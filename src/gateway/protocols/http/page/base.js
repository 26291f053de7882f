// Elements, numbers and times. Text enters the document only as text: `append` and `textContent` parse nothing.

const byId = (id) => document.getElementById(id);

function fill(node, attributes, children) {
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (value === undefined || value === null || value === false) continue;
    if (name.startsWith("on")) node.addEventListener(name.slice(2), value);
    else node.setAttribute(name, value === true ? "" : value);
  }
  node.append(...children.filter((child) => child !== undefined && child !== null));
  return node;
}

const make = (name, attributes, ...children) => fill(document.createElement(name), attributes, children);

const draw = (name, attributes, ...children) =>
  fill(document.createElementNS("http://www.w3.org/2000/svg", name), attributes, children);

/** Sets the text only if it changes, so that screen readers and selections are left alone. */
function say(node, text) {
  if (node.textContent !== text) node.textContent = text;
}

/** Three digits at most: 140 µs, 0.93 ms, 12 ms, 1.8 s. */
function duration(us) {
  if (us === undefined || us === null) return "–";
  const digits = (number) => (number < 9.95 ? number.toFixed(number < 0.995 ? 2 : 1) : String(Math.round(number)));
  if (us < 100) return `${Math.round(us)} µs`;
  if (us < 999_500) return `${digits(us / 1000)} ms`;
  return `${digits(us / 1_000_000)} s`;
}

const shorten = (text, length) => (text.length > length ? `${text.slice(0, Math.max(1, length - 1))}…` : text);

const plural = (count, noun) => `${count} ${noun}${count === 1 ? "" : "s"}`;

const isCalm = matchMedia("(prefers-reduced-motion: reduce)");
