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

const compactJson = (text) => jsonTokens(text).join("");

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
