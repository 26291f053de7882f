// Keys and values are bytes. Here they are strings with one character for each byte, which sort as the store sorts them.
// They become text only to be shown, and nothing is lost on the way there and back.

/** A call takes a limited number of arguments. */
const CHUNK_BYTES = 8_192;
const UTF8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** @type {(bytes: string) => Uint8Array} */
function toArray(bytes) {
  const array = new Uint8Array(bytes.length);
  for (let at = 0; at < bytes.length; at += 1) array[at] = bytes.charCodeAt(at);
  return array;
}

/** @type {(text: string) => string} */
function fromText(text) {
  if (!/[^\0-\x7f]/.test(text)) return text;
  const array = new TextEncoder().encode(text);
  const chunks = [];
  for (let at = 0; at < array.length; at += CHUNK_BYTES) chunks.push(String.fromCharCode.apply(null, array.subarray(at, at + CHUNK_BYTES)));
  return chunks.join("");
}

/**
 * Moves a position back to the start of the UTF-8 character that it is in, if it is in one.
 * @type {(bytes: string, at: number) => number}
 */
function characterStart(bytes, at) {
  const unfinished = /(?:[\xc2-\xf4]|[\xe0-\xf4][\x80-\xbf]|[\xf0-\xf4][\x80-\xbf]{2})$/.exec(bytes.slice(Math.max(0, at - 3), at));
  return unfinished && /[\x80-\xbf]/.test(bytes.charAt(at)) ? at - unfinished[0].length : at;
}

/** The text in `bytes`, or null if they are not UTF-8. */
function toText(bytes) {
  if (!/[\x80-\xff]/.test(bytes)) return bytes;
  try {
    return UTF8.decode(toArray(bytes));
  } catch {
    return null;
  }
}

/** A field of the API, which has bytes under `name` or under `name_base64`. Undefined if it has neither. */
function bytesOf(object, name) {
  if (object[name] !== undefined) return fromText(object[name]);
  return object[`${name}_base64`] === undefined ? undefined : atob(object[`${name}_base64`]);
}

const hexOf = (byte) => byte.charCodeAt(0).toString(16).padStart(2, "0");

const percentEncoded = (bytes) => bytes.replace(/[^\w.~-]/g, (byte) => `%${hexOf(byte)}`);

/** Controls, and characters that are invisible or change the direction of text. */
const UNPRINTABLE = /[\p{Cc}\u200b\u200e\u200f\u2028-\u202e\u2066-\u2069\ufeff]/u;
const UNPRINTABLE_IN_VALUE = new RegExp(`(?![\\n\\t])${UNPRINTABLE.source}`, "u");
/** A backslash, a byte that is not printable ASCII, or what may be one character of UTF-8. */
const SPECIAL = /[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}|[^ -[\]-~]/g;

/** Text in which `\xNN` stands for a byte that is not printable, and `\\` for a backslash. `keepsLines`: except newlines. */
const escaped = (bytes, keepsLines = false) =>
  bytes.replace(SPECIAL, (part) => {
    if (part === "\\") return "\\\\";
    if (part === "\n" && keepsLines) return part;
    if (part.length === 1) return `\\x${hexOf(part)}`;
    const text = toText(part);
    return text !== null && !UNPRINTABLE.test(text) ? text : part.replace(/[^]/g, (byte) => `\\x${hexOf(byte)}`);
  });

const grouped = (number) => number.toLocaleString("en");

const counted = (count, noun) => `${grouped(count)} ${noun}${count === 1 ? "" : "s"}`;

const EXCERPT_BYTES = 2_000;

/** A value that is shown but not edited. */
function excerpt(bytes) {
  const beginning = bytes.slice(0, EXCERPT_BYTES);
  const text = isPlain(beginning) ? toText(beginning) : escaped(beginning, true);
  return bytes.length > EXCERPT_BYTES ? `${text}… (${counted(bytes.length, "byte")})` : text;
}

/** The reverse of `escaped`. Throws an error for any other backslash. */
const unescaped = (text) =>
  fromText(text).replace(/\\(\\|x[\da-fA-F]{2})?/g, (_, rest) => {
    if (rest === undefined) throw new Error("A backslash must begin \\xNN, which is a byte, or \\\\, which is a backslash.");
    return rest === "\\" ? rest : String.fromCharCode(parseInt(rest.slice(1), 16));
  });

/** Whether a text area shows these bytes truly and gives them back unchanged. It would drop a carriage return. */
function isPlain(bytes) {
  const text = toText(bytes);
  return text !== null && !UNPRINTABLE_IN_VALUE.test(text);
}

const UNIT_MS = { ms: 1, s: 1_000, m: 60_000, h: 3_600_000, d: 86_400_000 };

/** The milliseconds in a text such as 1h30m. Throws an error for any other. */
function parseDuration(text) {
  const part = /(\d{1,12})(ms|[smhd]) */g;
  const ms = [...text.matchAll(part)].reduce((sum, [, count, unit]) => sum + count * UNIT_MS[unit], 0);
  if (text.replace(part, "").trim() !== "" || ms === 0) throw new Error("enter a time with its unit, such as 90s, 1h30m or 7d.");
  return Math.min(ms, Number.MAX_SAFE_INTEGER);
}

/** The two largest units: 45s, 9m59s, 3d4h. */
function timeLeft(ms) {
  const seconds = Math.max(0, Math.ceil(ms / 1000));
  const parts = [[Math.floor(seconds / 86_400), "d"], [Math.floor(seconds / 3600) % 24, "h"], [Math.floor(seconds / 60) % 60, "m"], [seconds % 60, "s"]];
  const first = parts.findIndex(([count]) => count > 0);
  return first < 0 ? "0s" : parts.slice(first, first + 2).filter(([count]) => count > 0).flat().join("");
}
