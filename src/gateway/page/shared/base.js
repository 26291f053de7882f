// Elements, buttons, numbers and times. Text enters the document only as text: `append` and `textContent` parse nothing.

const byId = (id) => document.getElementById(id);

/**
 * Makes `run` the action of a button. While the promise that it returns is pending, the button ignores further presses. It is
 * not disabled meanwhile, because it would lose the focus.
 * @param {HTMLButtonElement} button
 * @param {(event: MouseEvent) => unknown} run
 */
function onPress(button, run) {
  button.onclick = async (event) => {
    if (button.ariaDisabled) return;
    const work = run(event);
    if (!(work instanceof Promise)) return;

    button.ariaDisabled = "true";
    try {
      await work;
    } finally {
      button.ariaDisabled = null;
    }
  };
}

/**
 * A double click or a held Enter is one press, even if the first one has ended, or has brought another button to that place.
 * The exception is a control within an element that has the attribute `data-repeats`.
 * @param {MouseEvent | KeyboardEvent} event
 */
function dropRepeatedPress(event) {
  const isRepeated = event.type === "click" ? event.detail > 1 : event.repeat && event.key === "Enter";
  const control = isRepeated && event.target.closest("button, input:not([type=checkbox]), [role=tree]");
  if (!control || control.closest("[data-repeats]")) return;
  event.preventDefault();
  event.stopImmediatePropagation();
}

function fill(node, attributes, children) {
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (value === undefined || value === null || value === false) continue;
    if (name === "onclick" && node.localName === "button") onPress(node, value);
    else if (name.startsWith("on")) node.addEventListener(name.slice(2), value);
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

/** @type {(text: string) => string} */
const sentence = (text) => (/[.!?…]$/.test(text) ? text : `${text}.`);

/**
 * Says whether an action has happened, and why it has failed.
 * @param {string} done a word such as "saved"
 * @param {{ message: string, isUnknown?: boolean }} failure
 * @returns {string}
 */
function failureText(done, { message, isUnknown = false }) {
  const outcome = isUnknown ? `It is unknown whether this was ${done}` : `Not ${done}`;
  return sentence(message === "" ? outcome : `${outcome}: ${message}`);
}

const isCalm = matchMedia("(prefers-reduced-motion: reduce)");

/** A ballot is `round.node` in the first configuration, and `config:round.node` in later ones. */
function isAbove(ballot, other) {
  const numbers = (text) => ["1", ...String(text).split(/[:.]/)].slice(-3).map(Number);
  const [own, others] = [numbers(ballot), numbers(other)];
  const place = own.findIndex((number, at) => number !== others[at]);
  return place >= 0 && own[place] > others[place];
}

/** The top bar: the name of the page, a line about its state, and `live`, `paused`, `gone` or `locked` for the light. */
function showState(name, text, tone) {
  say(byId("page-name"), name);
  say(byId("state-text"), text);
  document.body.dataset.state = tone;
}

/**
 * Fills `box` with a button for each action `{ name, title, run, disabled, isPrimary, repeats }`. Buttons are reused, so
 * that the keyboard focus survives an update.
 */
function showActions(box, actions = []) {
  while (box.children.length > actions.length) box.lastChild.remove();
  actions.forEach((action, at) => {
    const button = box.children[at] ?? box.appendChild(make("button", { type: "button" }));
    say(button, action.name);
    const className = action.isPrimary ? "small primary" : "small";
    Object.assign(button, { className, title: action.title ?? "", disabled: Boolean(action.disabled) });
    button.toggleAttribute("data-repeats", Boolean(action.repeats));
    onPress(button, () => action.run());
  });
  return box;
}

for (const type of ["click", "keydown"]) addEventListener(type, dropRepeatedPress, { capture: true });

for (const template of document.querySelectorAll("template[data-into]")) {
  const { into } = template.dataset;
  (into === "body" ? document.body : byId(into)).append(template.content);
}
