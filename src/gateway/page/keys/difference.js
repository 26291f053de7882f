// Which lines differ between two values. A value may have 16 MiB, so all work is either linear in its size or has a limit.

/** The search for common lines gives up beyond these limits. A comparison of lines is one step for each `STEP_BYTES`. */
const SEARCH_LINES_MAX = 200_000;
const SEARCH_EDITS_MAX = 1_000;
const SEARCH_STEPS_MAX = 5_000_000;
const STEP_BYTES = 64;

/** @typedef {{ kind: "same" | "removed" | "added", lines: string }} Run Each of the lines ends with a newline. */

/**
 * The numbers of bytes that two strings share at their start and at their end. The two parts do not overlap.
 * @param {string} one
 * @param {string} other
 * @returns {{ head: number, tail: number }}
 */
function commonEnds(one, other) {
  const shorter = Math.min(one.length, other.length);
  let head = 0;
  while (head < shorter && one.charCodeAt(head) === other.charCodeAt(head)) head += 1;
  let tail = 0;
  while (head + tail < shorter && one.charCodeAt(one.length - 1 - tail) === other.charCodeAt(other.length - 1 - tail)) tail += 1;
  return { head, tail };
}

/**
 * Myers' algorithm. Diagonal `k` has the positions at which `k` more lines of `before` than of `after` are used up. Round `d`
 * finds how far `d` edits reach into `before` on each diagonal, and stores that at the index `(k + d) / 2`.
 * @param {string[]} before
 * @param {string[]} after
 * @returns {Int32Array[] | null} the rounds up to the one that reaches both ends, or null at a limit
 */
function searchRounds(before, after) {
  const rounds = [];
  let steps = 0;
  for (let edits = 0; edits <= SEARCH_EDITS_MAX; edits += 1) {
    const round = new Int32Array(edits + 1);
    rounds.push(round);
    for (let at = 0; at <= edits; at += 1) {
      const diagonal = 2 * at - edits;
      let reach = edits === 0 ? 0 : editInto(rounds[edits - 1], at).reach;
      while (reach < before.length && reach - diagonal < after.length) {
        steps += 1 + Math.min(before[reach].length, after[reach - diagonal].length) / STEP_BYTES;
        if (steps > SEARCH_STEPS_MAX) return null;
        if (before[reach] !== after[reach - diagonal]) break;
        reach += 1;
      }
      round[at] = reach;
      if (reach === before.length && reach - diagonal === after.length) return rounds;
    }
  }
  return null;
}

/**
 * The better of the two edits that lead from a round to an index of the next one.
 * @param {Int32Array} round
 * @param {number} at
 * @returns {{ isAdded: boolean, reach: number }}
 */
function editInto(round, at) {
  const isAdded = at === 0 || (at < round.length && round[at - 1] < round[at]);
  return { isAdded, reach: isAdded ? round[at] : round[at - 1] + 1 };
}

/**
 * The fewest removals and additions that turn some lines into others, or null at a limit.
 * @param {string} oldLines
 * @param {string} newLines
 * @returns {Run[] | null}
 */
function shortestEdit(oldLines, newLines) {
  const [before, after] = [oldLines, newLines].map((lines) => lines.split("\n", SEARCH_LINES_MAX + 2).slice(0, -1));
  const rounds = Math.max(before.length, after.length) > SEARCH_LINES_MAX ? null : searchRounds(before, after);
  if (rounds === null) return null;
  const run = (kind, lines) => ({ kind, lines: lines.map((line) => `${line}\n`).join("") });
  const backwards = [];
  let at = (before.length - after.length + rounds.length - 1) / 2;
  for (let edits = rounds.length - 1; edits > 0; edits -= 1) {
    const { isAdded, reach } = editInto(rounds[edits - 1], at);
    backwards.push(run("same", before.slice(reach, rounds[edits][at])));
    backwards.push(isAdded ? run("added", [after[reach - (2 * at - edits) - 1]]) : run("removed", [before[reach - 1]]));
    if (!isAdded) at -= 1;
  }
  return [run("same", before.slice(0, rounds[0][0])), ...backwards.reverse()];
}

/**
 * Compares two values. `isCoarse`: the search has given up, so all from the first to the last difference counts as replaced.
 * @param {string | null} oldValue null if the key was absent
 * @param {string | null} newValue
 * @returns {{ runs: Run[], isCoarse: boolean }} no run is empty, or has the kind of its neighbour
 */
function differenceOf(oldValue, newValue) {
  const [before, after] = [oldValue, newValue].map((value) => (value === null ? "" : `${value}\n`));
  const { head, tail } = commonEnds(before, after);
  const start = before.slice(0, head).lastIndexOf("\n") + 1;
  const ending = before.slice(before.length - tail);
  const footer = ending.slice(ending.indexOf("\n") + 1);
  const [removed, added] = [before, after].map((lines) => lines.slice(start, lines.length - footer.length));
  const replaced = [{ kind: "removed", lines: removed }, { kind: "added", lines: added }];
  const middle = removed === "" || added === "" ? replaced : shortestEdit(removed, added);
  const runs = [];
  for (const run of [{ kind: "same", lines: before.slice(0, start) }, ...(middle ?? replaced), { kind: "same", lines: footer }]) {
    if (runs.at(-1)?.kind === run.kind) runs.at(-1).lines += run.lines;
    else if (run.lines !== "") runs.push(run);
  }
  return { runs, isCoarse: middle === null };
}
