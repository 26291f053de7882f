// Refuses the arguments that JavaScript would silently ignore.

/** The types that each option may have. @type {Record<string, string[]>} */
const TYPES = {
  after: ['Number', 'BigInt', 'String'],
  at: ['Number'],
  attemptTimeoutMs: ['Number', 'String'],
  callsMax: ['Number'],
  holder: ['String'],
  limit: ['Number'],
  onRetry: ['Function', 'AsyncFunction'],
  secret: ['String'],
  strict: ['Boolean'],
  timeoutMs: ['Number'],
  tls: ['Object'],
  ttlMs: ['Number'],
  turnTimeoutMs: ['Number'],
  urls: ['String', 'URL', 'Array'],
  version: ['Number'],
};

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
 * signal. So another name is refused only if it looks misspelled.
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
  if (isMistaken && !('signal' in Object(options))) throw new TypeError(`${expected()}, not ${typeOf(options)}`);
  for (const [name, value] of Object.entries(options)) {
    if (value === undefined || value === null || names.includes(name)) continue;
    const isMisspelled = names.some((known) => !(known in options) && stemOf(known) === stemOf(name));
    if (isMisspelled) throw new TypeError(`unknown option '${name}': ${expected()}`);
  }
  for (const name of names) {
    const value = /** @type {Record<string, any>} */ (options)[name];
    if (value === undefined || value === null || (name === 'tls' && !value)) continue;
    if (name === 'signal' && typeof value.aborted !== 'boolean') checkType(name, value, 'AbortSignal');
    if (name in TYPES) checkType(name, value, ...TYPES[name]);
  }
  return options;
}

/** The name without its case, unit and plural. @type {(name: string) => string} */
function stemOf(name) {
  return name.toLowerCase().replace(/_|(ms|millis|sec(ond)?s?|s)$/g, '');
}

/** @type {(surplus: unknown[], advice: string) => void} */
export function refuseCallback(surplus, advice) {
  if (surplus.some((it) => typeof it === 'function')) throw new TypeError(`too many arguments: ${advice}`);
}
