// The text area: how it shows the bytes of a value, and which bytes its text stands for.
//
// Bytes that the user has not touched stay as they were. So two things are kept beside the text: the kind of its line ends, because
// browsers turn each into a line feed, and the white space of JSON that is shown indented.
// For the same reason, the clipboard carries bytes, and the page has its own Undo: the browser's would take back only the text.

/** The type under which the clipboard has copied bytes, with escapes. */
const CLIPBOARD_BYTES = "text/x-synod-bytes";
/** Keystrokes of one kind are one step of Undo, unless this time lies between them. */
const TYPING_PAUSE_MS = 1_000;
const UNDO_STEPS_MAX = 200;
const UNDO_CHARS_MAX = 64 * 1024 * 1024;

/**
 * @typedef {object} Writing
 * @property {string} text
 * @property {"plain" | "escapes" | "json"} form
 * @property {boolean} isCrlf whether each line end of the text stands for a carriage return and a line feed
 * @property {string} [line] in the form `json`: the JSON as it was on one line
 * @property {boolean} [wantsEscapes] whether the user has turned on escapes, and so writes them in pasted text too
 */

/** @typedef {{ writing: Writing, caret: number }} Insertion */

/**
 * `writing`: what the text area shows, as of its last change. `earlier`, `later`: the writings for Undo and Redo. `typing`: the
 * `inputType` and `timeStamp` of the last edit. `copied`: the bytes that are being pasted, if this page has copied them.
 * `insertion`: the result of the paste that the browser is making.
 */
const valueArea = {
  writing: { text: "", form: "plain", isCrlf: false }, prefersJson: true, earlier: [], later: [], typing: null, copied: null, insertion: null,
};

/** @type {(text: string) => boolean} */
const endsLinesWithCrlf = (text) => text.includes("\r\n") && !/(?<!\r)\n/.test(text);

/**
 * The most readable form that shows these bytes truly.
 * @param {string} bytes
 * @param {{ hasEscapes?: boolean, isIndented?: boolean }} wishes
 * @returns {Writing}
 */
function writingOf(bytes, { hasEscapes = false, isIndented = false }) {
  const isCrlf = endsLinesWithCrlf(bytes);
  const lines = isCrlf ? bytes.replaceAll("\r\n", "\n") : bytes;
  if (hasEscapes || !isPlain(lines)) return { text: escaped(lines, true), form: "escapes", isCrlf };

  const text = toText(lines);
  const json = isIndented ? indentedJson(text) : null;
  return json === null ? { text, form: "plain", isCrlf } : { text: json, form: "json", isCrlf, line: text };
}

/**
 * Throws an error if the text is not valid in its form.
 * @type {(writing: Writing) => string}
 */
function bytesIn({ text, form, isCrlf, line }) {
  const damage = form === "json" ? jsonError(text) : null;
  if (damage !== null) throw new Error(`${damage}. Turn off Format JSON to save the text as it is.`);

  const lines = form === "json" ? jsonLaidOutLike(line, text) : text;
  const ended = isCrlf ? lines.replaceAll("\n", "\r\n") : lines;
  return form === "escapes" ? unescaped(ended) : fromText(ended);
}

/** @type {(writing: Writing) => string | null} */
function validBytesIn(writing) {
  try {
    return bytesIn(writing);
  } catch {
    return null;
  }
}

/** @type {(writing: Writing) => void} */
function showWriting(writing) {
  const { text, form, isCrlf } = writing;
  valueArea.writing = writing;
  if (byId("value").value !== text) byId("value").value = text;

  byId("escapes").checked = form === "escapes";
  byId("json").checked = form === "json";
  byId("crlf").checked = isCrlf;
  byId("escapes-field").hidden = form === "json";
  byId("json-field").hidden = form === "escapes" || (form === "plain" && indentedJson(text) === null);
  byId("crlf-field").hidden = form === "json" || !text.includes("\n");
}

/**
 * Shows the same bytes in another form.
 * @type {(writing: Writing) => void}
 */
const changeForm = (writing) => (drafts.has(editor.key) ? keepDraft(writing) : showWriting(writing));

/**
 * Runs what a check box does. If the text does not allow that, the box goes back.
 * @type {(toggle: () => void) => void}
 */
function tryToggle(toggle) {
  try {
    toggle();
  } catch (error) {
    showWriting(valueArea.writing);
    report("outcome", error.message, "failed");
  }
}

function toggleEscapes() {
  const hasEscapes = byId("escapes").checked;
  const writing = writingOf(bytesIn(valueArea.writing), { hasEscapes });
  if (!hasEscapes && writing.form === "escapes") throw new Error("This value is not plain text, so it needs escapes.");
  changeForm({ ...writing, wantsEscapes: hasEscapes });
}

function toggleCrlf() {
  const { wantsEscapes } = valueArea.writing;
  const bytes = bytesIn(valueArea.writing).replace(/\r?\n/g, byId("crlf").checked ? "\r\n" : "\n");
  edit({ ...writingOf(bytes, { hasEscapes: wantsEscapes }), wantsEscapes });
}

function toggleJson() {
  const { writing } = valueArea;
  valueArea.prefersJson = byId("json").checked;
  // Broken JSON has no form on one line, so its text stays as it is.
  const isBroken = jsonError(writing.text) !== null;
  changeForm(isBroken ? { ...writing, form: "plain" } : writingOf(bytesIn(writing), { isIndented: valueArea.prefersJson }));
}

/**
 * Changes the draft as one step of Undo.
 * @param {Writing} writing
 * @param {InputEvent | null} typing the keystroke, if it may join the step before
 */
function edit(writing, typing = null) {
  const { earlier, typing: last } = valueArea;
  const isSameStep = typing && last?.inputType === typing.inputType && typing.timeStamp - last.timeStamp < TYPING_PAUSE_MS;
  if (!isSameStep) earlier.push(valueArea.writing);
  const chars = () => earlier.reduce((sum, { text }) => sum + text.length, 0);
  while (earlier.length > UNDO_STEPS_MAX || (earlier.length > 1 && chars() > UNDO_CHARS_MAX)) earlier.shift();

  Object.assign(valueArea, { later: [], typing });
  keepDraft(writing);
}

const forgetEdits = () => Object.assign(valueArea, { earlier: [], later: [], typing: null });

/** @type {(event: Event, direction: "undo" | "redo") => void} */
function takeBack(event, direction) {
  event.preventDefault();
  const { writing: shown, earlier, later } = valueArea;
  const [from, to] = direction === "undo" ? [earlier, later] : [later, earlier];
  if (from.length === 0 || byId("value").readOnly) return;

  const writing = from.pop();
  to.push(shown);
  valueArea.typing = null;
  keepDraft(writing);
  const caret = writing.text.length - commonEnds(shown.text, writing.text).tail;
  byId("value").setSelectionRange(caret, caret);
}

/** @type {() => { before: string, selected: string, after: string }} */
function selectionParts() {
  const { value, selectionStart: start, selectionEnd: end } = byId("value");
  return { before: value.slice(0, start), selected: value.slice(start, end), after: value.slice(end) };
}

/**
 * What other programs get for copied bytes: their text, or else escapes.
 * @type {(bytes: string) => string}
 */
const clipboardText = (bytes) => (bytes.includes("\0") ? null : toText(bytes)) ?? escaped(bytes, true);

/** @type {(event: ClipboardEvent) => void} */
function copyBytes(event) {
  const { writing } = valueArea;
  const { before, selected, after } = selectionParts();
  // A part of indented JSON stands for nothing but its text.
  const bytes = writing.form === "json" && before + after !== "" ? null : validBytesIn({ ...writing, text: selected });
  if (bytes === null || selected === "") return;

  event.preventDefault();
  event.clipboardData.setData("text/plain", clipboardText(bytes));
  event.clipboardData.setData(CLIPBOARD_BYTES, escaped(bytes));
  if (event.type !== "cut" || byId("value").readOnly) return;
  edit({ ...writing, text: before + after });
  byId("value").setSelectionRange(before.length, before.length);
}

/** @type {(event: ClipboardEvent) => void} */
function noteCopiedBytes({ clipboardData }) {
  const bytes = validBytesIn({ text: clipboardData.getData(CLIPBOARD_BYTES), form: "escapes", isCrlf: false });
  // Windows changes the line ends of the text. If more has changed, the text is what the user expects.
  const [own, offered] = [clipboardText(bytes ?? ""), clipboardData.getData("text/plain")].map((text) => text.replaceAll("\r", ""));
  valueArea.copied = bytes && own === offered ? bytes : null;
}

/**
 * Replaces the selection with bytes. The form and the line ends follow from the result.
 * @param {string} bytes
 * @returns {Insertion | null} null if the browser may insert them as text
 */
function insertionOf(bytes) {
  const { writing } = valueArea;
  const { form, isCrlf, wantsEscapes } = writing;
  const { before, after } = selectionParts();
  const isWhole = before + after === "";
  if (form === "json" && !isWhole) return null;

  const [head, tail] = isWhole ? ["", ""] : [before, after].map((text) => validBytesIn({ ...writing, text }));
  // Lines without carriage returns end like those around them.
  const lines = isCrlf && !isWhole && !bytes.includes("\r") ? bytes.replaceAll("\n", "\r\n") : bytes;
  if (head === null || tail === null) {
    // The text around it has a broken escape, which stays as it is.
    const start = before + escaped(isCrlf ? lines.replaceAll("\r\n", "\n") : lines, true);
    return { writing: { ...writing, text: start + after }, caret: start.length };
  }

  const result = writingOf(head + lines + tail, { hasEscapes: isWhole ? wantsEscapes : form === "escapes" });
  const tailLines = result.isCrlf ? tail.replaceAll("\r\n", "\n") : tail;
  const tailText = result.form === "escapes" ? escaped(tailLines, true) : toText(tailLines);
  return { writing: { ...result, wantsEscapes }, caret: result.text.length - tailText.length };
}

/**
 * Sees pasted or dropped text before the browser takes the carriage returns out of it.
 * @param {InputEvent} event
 */
function prepareInput(event) {
  const { inputType, data } = event;
  const { copied, writing } = valueArea;
  Object.assign(valueArea, { copied: null, insertion: null });
  if (inputType === "historyUndo") return takeBack(event, "undo");
  if (inputType === "historyRedo") return takeBack(event, "redo");
  if (!data || (inputType !== "insertFromPaste" && !data.includes("\r"))) return;

  const spelled = writing.wantsEscapes ? validBytesIn({ text: data, form: "escapes", isCrlf: false }) : null;
  valueArea.insertion = insertionOf(copied ?? spelled ?? fromText(data));
}

/** @type {(event: InputEvent) => void} */
function acceptInput(event) {
  const { writing, insertion } = valueArea;
  valueArea.insertion = null;
  if (insertion === null) return edit({ ...writing, text: byId("value").value }, event.inputType === "insertFromPaste" ? null : event);
  edit(insertion.writing);
  byId("value").setSelectionRange(insertion.caret, insertion.caret);
}

/**
 * The browser sends no Undo of its own once the page has replaced the text.
 * @param {KeyboardEvent} event
 */
function onUndoKey(event) {
  if (event.altKey || !(event.ctrlKey || event.metaKey)) return;
  const key = event.key.toLowerCase();
  if (key === "z") takeBack(event, event.shiftKey ? "redo" : "undo");
  else if (key === "y" && event.ctrlKey) takeBack(event, "redo");
}

function startValueArea() {
  const listeners = { beforeinput: prepareInput, input: acceptInput, keydown: onUndoKey, copy: copyBytes, cut: copyBytes, paste: noteCopiedBytes };
  for (const [type, listener] of Object.entries(listeners)) byId("value").addEventListener(type, listener);
  for (const [id, toggle] of Object.entries({ crlf: toggleCrlf, escapes: toggleEscapes, json: toggleJson })) {
    byId(id).addEventListener("change", () => tryToggle(toggle));
  }
}
