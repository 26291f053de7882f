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
/** Within a long mark of up to this size, the first few differences are shown. */
const COMPARED_BYTES_MAX = 256 * 1024;
const SPANS_SHOWN = 10;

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
 * Where some bytes differ from others, word by word.
 * @param {string} bytes
 * @param {string} others
 * @returns {{ start: number, end: number }[] | null} null if they are too long or too different
 */
function changedSpans(bytes, others) {
  if (Math.max(bytes.length, others.length) > COMPARED_BYTES_MAX) return null;
  const [before, after] = [others, bytes].map((text) => text.match(/\w{1,24}|\W/g)?.join("\n") ?? null);
  const { runs, isCoarse } = differenceOf(before, after);
  if (isCoarse) return null;

  const spans = [];
  let start = 0;
  for (const { kind, lines } of runs) {
    const end = kind === "removed" ? start : start + lines.length - lineCount(lines);
    if (kind !== "same" && spans.at(-1)?.end === start) spans.at(-1).end = end;
    else if (kind !== "same") spans.push({ start, end });
    start = end;
  }
  return spans;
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
  const ends = (from, to, bytes) => (to - from > bytes ? `${part(from, from + (bytes >> 1))}…${part(to - (bytes >> 1), to)}` : part(from, to));

  // A long part may differ anywhere, so it is shortened between its differences.
  const excerptOf = (from, to) => {
    if (to - from <= EXCERPT_BYTES || counterpart === "") return [ends(from, to, EXCERPT_BYTES)];
    const spans = changedSpans(line.slice(from, to), counterpart.slice(from, counterpart.length - (line.length - to)));
    if (spans === null) return [ends(from, to, EXCERPT_BYTES), gapNote("more may differ in the part that is left out")];

    const shown = spans.slice(0, SPANS_SHOWN);
    const pieces = [];
    let at = from;
    for (const span of shown) {
      pieces.push(ends(at, from + span.start, SIDE_BYTES_SHOWN));
      pieces.push(make("mark", {}, ends(from + span.start, from + span.end, EXCERPT_BYTES / shown.length)));
      at = from + span.end;
    }
    const unshown = spans.length - shown.length;
    return [...pieces, unshown === 0 ? ends(at, to, SIDE_BYTES_SHOWN) : gapNote(counted(unshown, "more difference"))];
  };

  if (end === 0) return make(tag, {}, ...excerptOf(0, line.length));
  const before = start > SIDE_BYTES_SHOWN ? `…${part(start - SIDE_BYTES_SHOWN, start)}` : part(0, start);
  const after = line.length - end > SIDE_BYTES_SHOWN ? `${part(end, end + SIDE_BYTES_SHOWN)}…` : part(end, line.length);
  return make(tag, {}, before, start === end ? null : make("mark", {}, ...excerptOf(start, end)), after);
}

/** @type {(text: string) => HTMLElement} */
const gapNote = (text) => make("span", { class: "gap" }, ` (${text}) `);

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
 * @returns {{ difference: HTMLElement, places: number }} with the number of places that differ, also those that are not shown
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
  const places = runs.filter((run, at) => run.kind !== "same" && (at === 0 || runs[at - 1].kind === "same")).length;
  return { difference: make("div", { class: "difference" }, ...rows), places };
}

/**
 * What a key has become, in a sentence and as a difference.
 * @param {string | null} oldValue null if it was absent, or a collection
 * @param {{ type: string, version: number, value?: string } | null} entry
 * @returns {{ text: string, difference: HTMLElement | null }}
 */
function changeSince(oldValue, entry) {
  if (entry === null) return { text: "It was deleted, or has expired.", difference: null };
  const { type, version, value } = entry;
  if (value === undefined) return { text: `Version ${version} is a ${type}.`, difference: null };
  if (value === oldValue) return { text: `Version ${version} has the same value as before.`, difference: null };

  const { difference, places } = differenceView(oldValue, value);
  return { text: `Version ${version} differs in ${counted(places, "place")}.`, difference };
}
