// Refuses the arguments that JavaScript would silently ignore.

/** The types that each option may have. @type {Record<string, string[]>} */
const TYPES = {
  after: ['Number', 'BigInt', 'String'],
  at: ['Number'],
  attemptTimeoutMs: ['Number'],
  else: ['Array'],
  holder: ['String'],
  if: ['Array'],
  limit: ['Number'],
  onRetry: ['Function', 'AsyncFunction'],
  secret: ['String'],
  strict: ['Boolean'],
  then: ['Array'],
  timeoutMs: ['Number'],
  tls: ['Object'],
  ttlMs: ['Number'],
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
 * Returns the options, if they are an object that sets only these names.
 * @template {object} T
 * @param {T} options
 * @param {string[]} names
 * @returns {T}
 */
export function checked(options, ...names) {
  if (typeOf(options) !== 'Object') throw new TypeError(`expected { ${names.join(', ')} }, not ${typeOf(options)}`);
  for (const [name, value] of Object.entries(options)) {
    if (value === undefined || value === null) continue;
    if (!names.includes(name)) throw new TypeError(`unknown option '${name}': expected { ${names.join(', ')} }`);
    if (name === 'signal' && typeof value.aborted !== 'boolean') checkType(name, value, 'AbortSignal');
    if (name in TYPES) checkType(name, value, ...TYPES[name]);
  }
  return options;
}

/** @type {(surplus: unknown[], advice: string) => void} */
export function refuseSurplus(surplus, advice) {
  if (surplus.length > 0) throw new TypeError(`too many arguments: ${advice}`);
}
