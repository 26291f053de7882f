// Reports the arguments that JavaScript would silently ignore. A call that can still do its job gets a warning, because
// programs depend on that. Only one that cannot is refused.

/** The types that each option may have. @type {Record<string, string[]>} */
const TYPES = {
  after: ['Number', 'BigInt', 'String'],
  at: ['Number'],
  attemptTimeoutMs: ['Number', 'String'],
  callsMax: ['Number'],
  clusterId: ['String'],
  holder: ['String'],
  holders: ['Number'],
  initial: ['Boolean'],
  keysOnly: ['Boolean'],
  limit: ['Number'],
  onRetry: ['Function', 'AsyncFunction'],
  secret: ['String'],
  stale: ['Boolean'],
  strict: ['Boolean'],
  timeoutMs: ['Number'],
  tls: ['Object'],
  ttlMs: ['Number'],
  turnTimeoutMs: ['Number'],
  urls: ['String', 'URL', 'Array'],
  version: ['Number'],
};
// A call works without these options, so a value of another type is ignored.
const DISPENSABLE = ['callsMax', 'keysOnly', 'onRetry', 'stale', 'strict', 'turnTimeoutMs'];

/** @type {Set<string>} */
const warnings = new Set();

/** Emits each message once. @param {string} message */
export function warn(message) {
  if (!warnings.has(message)) process.emitWarning(message, 'SynodWarning');
  warnings.add(message);
}

/**
 * Unlike `instanceof`, this also knows the values of another realm, such as that of a test under Jest.
 * @type {(value: unknown) => string}
 */
export function typeOf(value) {
  return Object.prototype.toString.call(value).slice('[object '.length, -1);
}

/** @type {(name: string, value: unknown, ...types: string[]) => void} */
export function checkType(name, value, ...types) {
  if (types.includes(typeOf(value))) return;
  throw new TypeError(`${name} must be of type ${types.join(' or ')}, not ${typeOf(value)}`);
}

/**
 * Checks the options with these names. Callers also pass objects that serve other purposes too, such as a lock for its
 * signal. So another name gets a warning only if it looks misspelled.
 * @template {object} T
 * @param {T} options
 * @param {string[]} names
 * @returns {T}
 */
export function checked(options, ...names) {
  const expected = () => `expected { ${names.join(', ')} }`;
  // `map` and `forEach` pass an index or a key to their callback. But where a TTL fits, a number is meant as one.
  const isIndex = ['number', 'string'].includes(typeof options) && !names.includes('ttlMs');
  if (!options || isIndex) return /** @type {T} */ ({});
  const isMistaken = typeof options !== 'object' || ['AbortSignal', 'Array'].includes(typeOf(options));
  if (isMistaken && !('signal' in Object(options))) {
    if (typeof options === 'function') throw new TypeError(`${expected()}, not ${typeOf(options)}`); // it never runs
    warn(`the options are ignored: ${expected()}, not ${typeOf(options)}`);
    return /** @type {T} */ ({});
  }
  for (const [name, value] of Object.entries(options)) {
    if (value === undefined || value === null || names.includes(name)) continue;
    const meant = names.find((known) => !(known in options) && stemOf(known) === stemOf(name));
    if (meant) warn(`the unknown option '${name}' is ignored: did you mean '${meant}'?`);
  }
  let usable = options;
  for (const name of names) {
    if (isUsable(name, /** @type {Record<string, any>} */ (options)[name])) continue;
    // A spread would lose inherited options.
    const known = names.map((other) => [other, other === name ? undefined : Reflect.get(usable, other)]);
    usable = Object.fromEntries(known);
  }
  return usable;
}

/** @type {(name: string, value: any) => boolean} */
function isUsable(name, value) {
  if (value === undefined || value === null || (name === 'tls' && !value)) return true;
  if (name === 'signal' && typeof value.aborted !== 'boolean') checkType(name, value, 'AbortSignal');
  if (!(name in TYPES) || TYPES[name].includes(typeOf(value))) return true;
  const mistake = `${name} must be of type ${TYPES[name].join(' or ')}, not ${typeOf(value)}`;
  if (name !== 'tls' && !DISPENSABLE.includes(name)) throw new TypeError(mistake);
  warn(`${mistake}, so it is ignored`);
  return name === 'tls'; // it has no effect, but still overrides the variables
}

/** The name without its case, unit and plural. @type {(name: string) => string} */
export function stemOf(name) {
  return name.toLowerCase().replace(/_|(ms|millis|sec(ond)?s?|s)$/g, '');
}

/** @type {(surplus: unknown[], advice: string) => void} */
export function refuseCallback(surplus, advice) {
  if (surplus.some((it) => typeof it === 'function')) throw new TypeError(`too many arguments: ${advice}`);
}
