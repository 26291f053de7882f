// The text area: how it shows the bytes of a value, and which bytes its text stands for.
//
// Bytes that the user has not touched stay as they were. So two things are kept beside the text: the kind of its line ends, because
// browsers turn each into a line feed, and the white space of JSON that is shown indented.

/**
 * @typedef {object} Writing
 * @property {string} text
 * @property {"plain" | "escapes" | "json"} form
 * @property {boolean} isCrlf whether each line end of the text stands for a carriage return and a line feed
 * @property {string} [line] in the form `json`: the JSON as it was on one line
 */

/** `writing`: what the text area shows, as of its last change. */
const valueArea = { writing: { text: "", form: "plain", isCrlf: false }, prefersJson: true };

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

function toggleEscapes() {
  const hasEscapes = byId("escapes").checked;
  try {
    const writing = writingOf(bytesIn(valueArea.writing), { hasEscapes });
    if (!hasEscapes && writing.form === "escapes") throw new Error("This value is not plain text, so it needs escapes.");
    changeForm(writing);
  } catch (error) {
    showWriting(valueArea.writing);
    report("outcome", error.message, "failed");
  }
}

function toggleJson() {
  const { writing } = valueArea;
  valueArea.prefersJson = byId("json").checked;
  // Broken JSON has no form on one line, so its text stays as it is.
  const isBroken = jsonError(writing.text) !== null;
  changeForm(isBroken ? { ...writing, form: "plain" } : writingOf(bytesIn(writing), { isIndented: valueArea.prefersJson }));
}

/**
 * Sees pasted or dropped text before the browser takes the carriage returns out of it.
 * @param {InputEvent} event
 */
function keepLineEnds(event) {
  const pasted = event.data ?? "";
  const hasReturns = pasted.includes("\r");
  if (pasted === "" || (!hasReturns && event.inputType !== "insertFromPaste")) return;

  const { value, selectionStart, selectionEnd } = byId("value");
  const before = value.slice(0, selectionStart);
  const after = value.slice(selectionEnd);
  const { writing } = valueArea;
  // Text that replaces the whole value brings its own layout and line ends.
  const isWhole = before + after === "";
  if (writing.form === "json" && !isWhole) return;
  const form = writing.form === "escapes" ? "escapes" : "plain";
  const isCrlf = writing.isCrlf && !isWhole;

  // The browser's Undo would take back only the text. So the page inserts whatever also changes the form or the line ends.
  const insert = (head, tail, kind) => {
    event.preventDefault();
    keepDraft({ text: head + tail, ...kind });
    byId("value").setSelectionRange(head.length, head.length);
  };

  const keepsOneKind = !/\r(?!\n)/.test(pasted) && endsLinesWithCrlf(pasted) && (isCrlf || !(before + after).includes("\n"));
  if (!hasReturns || keepsOneKind) {
    const kind = { form, isCrlf: isCrlf || hasReturns };
    if (kind.form !== writing.form || kind.isCrlf !== writing.isCrlf) insert(before + pasted.replaceAll("\r\n", "\n"), after, kind);
    return;
  }

  // Only escapes can show line ends of several kinds.
  const withEscapes = (text) => (form === "escapes" ? text : text.replaceAll("\\", "\\\\")).replaceAll("\r", "\\x0d");
  const kept = (text) => withEscapes(isCrlf ? text.replaceAll("\n", "\r\n") : text);
  insert(kept(before) + withEscapes(pasted), kept(after), { form: "escapes", isCrlf: false });
}

function startValueArea() {
  byId("value").addEventListener("beforeinput", keepLineEnds);
  byId("value").addEventListener("input", () => keepDraft({ ...valueArea.writing, text: byId("value").value }));
  byId("crlf").addEventListener("change", () => keepDraft({ ...valueArea.writing, isCrlf: byId("crlf").checked }));
  byId("escapes").addEventListener("change", toggleEscapes);
  byId("json").addEventListener("change", toggleJson);
}
