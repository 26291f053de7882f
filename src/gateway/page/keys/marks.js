// Draws the difference between two values: the removed and added lines, a mark on what differs within a line, and a few
// unchanged lines around them.

const CONTEXT_LINES = 3;
/** Adjacent removed or added lines are shown up to these limits. */
const RUN_LINES_SHOWN = 50;
const RUN_BYTES_SHOWN = 10_000;
/** A difference ends at the first unchanged line beyond one of these limits. */
const DIFFERENCE_ROWS_SHOWN = 200;
const DIFFERENCE_CHARS_SHOWN = 20_000;
/** A long line shows `EXCERPT_BYTES` of its marked part, and this much on each side of it. */
const SIDE_BYTES_SHOWN = 200;
/** A mark grows to whole words, by at most this much on each side. */
const WORD_BYTES_MAX = 24;

/** @type {(lines: string) => number} */
function lineCount(lines) {
  let count = 0;
  for (let at = 0; at < lines.length; at += 1) count += Number(lines.charCodeAt(at) === 10);
  return count;
}

/** @type {(lines: string, count: number) => string[]} */
const firstLines = (lines, count) => lines.split("\n", count + 1).slice(0, -1);

/** @type {(lines: string, count: number) => string[]} */
function lastLines(lines, count) {
  let start = lines.length;
  for (let found = 0; found < count && start > 0; found += 1) start = lines.slice(0, start - 1).lastIndexOf("\n") + 1;
  return firstLines(lines.slice(start), count);
}

/**
 * The part of a line from the first to the last word that its counterpart lacks. It is empty if they share nothing.
 * @param {string} line
 * @param {string} counterpart
 * @returns {{ start: number, end: number }}
 */
function markedPart(line, counterpart) {
  const { head, tail } = commonEnds(line, counterpart);
  const isInWord = (at) => /\w/.test(line.charAt(at));
  let start = head;
  while (head - start < WORD_BYTES_MAX && isInWord(start - 1)) start -= 1;
  let kept = tail;
  while (tail - kept < WORD_BYTES_MAX && isInWord(line.length - kept)) kept -= 1;
  return { start, end: start === 0 && kept === 0 ? 0 : line.length - kept };
}

/**
 * Writes characters that take no space, such as a soft hyphen, as `\u{ad}`.
 * @type {(text: string) => string}
 */
const withVisibleCharacters = (text) =>
  text.replace(/\p{Default_Ignorable_Code_Point}/gu, (character) => `\\u{${character.codePointAt(0).toString(16)}}`);

/**
 * @param {"div" | "del" | "ins"} tag
 * @param {string} line
 * @param {(bytes: string) => string} asText
 * @param {string} [counterpart] the line that it replaces, or that replaces it
 * @returns {HTMLElement}
 */
function lineRow(tag, line, asText, counterpart = "") {
  const { start, end } = markedPart(line, counterpart);
  const reveal = tag === "div" ? (text) => text : withVisibleCharacters;
  const part = (from, to) => reveal(asText(line.slice(characterStart(line, from), characterStart(line, to))));
  // Lines differ at both ends of a mark, and a line without one may differ anywhere.
  const ends = (from, to) =>
    to - from > EXCERPT_BYTES ? `${part(from, from + EXCERPT_BYTES / 2)}…${part(to - EXCERPT_BYTES / 2, to)}` : part(from, to);
  const rest = line.length - end > SIDE_BYTES_SHOWN ? `${part(end, end + SIDE_BYTES_SHOWN)}…` : part(end, line.length);
  const before = start > SIDE_BYTES_SHOWN ? `…${part(start - SIDE_BYTES_SHOWN, start)}` : part(0, start);
  const marked = ends(start, end);
  const after = end === 0 ? ends(0, line.length) : rest;
  return make(tag, {}, before, marked === "" ? null : make("mark", {}, marked), after);
}

/** @type {(text: string) => HTMLElement} */
const gapRow = (text) => make("div", { class: "gap" }, text);

/**
 * The rows of one run. Removed lines are paired in order with the lines that are added directly after them.
 * @param {Run[]} runs
 * @param {number} at
 * @param {(bytes: string) => string} asText
 * @returns {HTMLElement[]}
 */
function runRows(runs, at, asText) {
  const { kind, lines } = runs[at];
  const count = lineCount(lines);
  if (kind === "same") {
    const plain = (list) => list.map((line) => lineRow("div", line, asText));
    const leading = at === 0 ? 0 : CONTEXT_LINES;
    const trailing = at === runs.length - 1 ? 0 : CONTEXT_LINES;
    if (count <= leading + trailing + 1) return plain(firstLines(lines, count));
    return [...plain(firstLines(lines, leading)), gapRow(counted(count - leading - trailing, "unchanged line")), ...plain(lastLines(lines, trailing))];
  }
  const other = runs[kind === "removed" ? at + 1 : at - 1];
  const counterparts = other && other.kind !== "same" ? firstLines(other.lines, RUN_LINES_SHOWN) : [];
  const rows = [];
  let bytes = 0;
  for (const line of firstLines(lines, RUN_LINES_SHOWN)) {
    if (bytes > RUN_BYTES_SHOWN) break;
    rows.push(lineRow(kind === "removed" ? "del" : "ins", line, asText, counterparts[rows.length]));
    bytes += Math.min(line.length, EXCERPT_BYTES);
  }
  return count > rows.length ? [...rows, gapRow(counted(count - rows.length, `more ${kind} line`))] : rows;
}

/**
 * JSON on one line is compared as the editor shows it. The exceptions: that would hide the whole difference, or the other
 * value is one line that cannot be indented, as after a typo.
 * @param {(string | null)[]} values
 * @returns {(string | null)[]}
 */
function comparedForms(values) {
  const indented = values.map((value) => value && indentedJson(value));
  const isBrokenLine = (value, at) => value && !indented[at] && !value.trimEnd().includes("\n");
  const forms = values.map((value, at) => (indented[at] ? indented[at] + value.slice(value.trimEnd().length) : value));
  return forms[0] === forms[1] || values.some(isBrokenLine) ? values : forms;
}

/**
 * @param {string | null} oldValue null if the key was absent
 * @param {string | null} newValue
 * @returns {HTMLElement}
 */
function differenceView(oldValue, newValue) {
  const values = [oldValue, newValue];
  const { runs, isCoarse } = differenceOf(...comparedForms(values));
  const asText = values.every((value) => isPlain(value ?? "")) ? toText : escaped;
  const rows = isCoarse ? [gapRow("Too much has changed to match the lines, so unchanged ones may be marked too.")] : [];
  let chars = 0;
  for (const at of runs.keys()) {
    // An addition stays with the removal that it replaces.
    if ((rows.length > DIFFERENCE_ROWS_SHOWN || chars > DIFFERENCE_CHARS_SHOWN) && runs[at].kind === "same" && at < runs.length - 1) {
      rows.push(gapRow("Further differences are not shown."));
      break;
    }
    for (const row of runRows(runs, at, asText)) {
      rows.push(row);
      chars += row.textContent.length;
    }
  }
  return make("div", { class: "difference" }, ...rows);
}
