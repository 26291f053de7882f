// Indents JSON and puts it back on one line. Only white space changes: parsing and printing would round large numbers,
// reorder some fields and drop repeated ones.

const JSON_CHARS_MAX = 256 * 1024;
/** Deeper levels are indented no further, so that the text stays small. */
const JSON_DEPTH_MAX = 20;
const JSON_TOKEN = /"(?:[^"\\]|\\.)*"|[{}[\],:]|[^\s"{}[\],:]+/g;

/** Throws a `SyntaxError` unless the text is JSON. */
function jsonTokens(text) {
  JSON.parse(text);
  return text.match(JSON_TOKEN);
}

/**
 * For each new token, the index of the old token in whose place it stands, or -1.
 * @param {string[]} oldTokens
 * @param {string[]} newTokens
 * @returns {number[]}
 */
function tokenOrigins(oldTokens, newTokens) {
  const origins = [];
  let next = 0;
  let removed = 0;
  for (const { kind, lines } of differenceOf(oldTokens.join("\n"), newTokens.join("\n")).runs) {
    const count = lineCount(lines);
    if (kind !== "added") next += count;
    const isInPlace = kind === "same" || count === removed;
    if (kind !== "removed") for (let at = 0; at < count; at += 1) origins.push(isInPlace ? next - count + at : -1);
    removed = kind === "removed" ? count : 0;
  }
  return origins;
}

/**
 * The JSON in `text` on one line. Tokens that were neighbours in `line` keep the white space between them. Other ones get
 * what `line` first has after a comma, after a colon, or inside a bracket.
 * @param {string} line
 * @param {string} text
 * @returns {string}
 */
function jsonLaidOutLike(line, text) {
  const oldTokens = jsonTokens(line);
  const gaps = line.split(JSON_TOKEN);
  const placeOf = (tokens, at) => `${/^[{[,:]/.exec(tokens[at - 1]) ?? ""} ${/^[}\],:]/.exec(tokens[at]) ?? ""}`;
  const usual = new Map();
  for (let at = oldTokens.length - 1; at > 0; at -= 1) usual.set(placeOf(oldTokens, at), gaps[at]);

  const tokens = jsonTokens(text);
  const origins = tokenOrigins(oldTokens, tokens);
  const gapBefore = (at) => (origins[at] > 0 && origins[at - 1] === origins[at] - 1 ? gaps[origins[at]] : usual.get(placeOf(tokens, at)));
  return tokens.map((token, at) => (at === 0 ? token : (gapBefore(at) ?? "") + token)).join("") + gaps.at(-1);
}

/** Null unless the text is a JSON object or array on one line. Someone has chosen the layout of a longer one. */
function indentedJson(text) {
  if (text.length > JSON_CHARS_MAX || !/^[{[][^\n]*\n?$/.test(text)) return null;
  let [tokens, depth] = [null, 0];
  try {
    tokens = jsonTokens(text);
  } catch {
    return null;
  }
  const [opens, closes] = [(token) => token === "{" || token === "[", (token) => token === "}" || token === "]"];
  return tokens.map((token, at) => {
    const previous = tokens[at - 1];
    depth += Number(opens(previous)) - Number(closes(token));
    const beginsLine = previous === "," || opens(previous) !== closes(token);
    return (beginsLine ? `\n${"  ".repeat(Math.min(depth, JSON_DEPTH_MAX))}` : previous === ":" ? " " : "") + token;
  }).join("");
}

/** Why the bytes `after` are not JSON, if the bytes `before` are a JSON object or array. Otherwise null. */
function jsonDamage(before, after) {
  const [old, typed] = [before, after].map((bytes) => (toText(bytes) ?? bytes).replace(/^\ufeff/, ""));
  return /^\s*[{[]/.test(old) && jsonError(old) === null ? jsonError(typed) : null;
}

function jsonError(text) {
  try {
    JSON.parse(text);
    return null;
  } catch (error) {
    return error.message;
  }
}
