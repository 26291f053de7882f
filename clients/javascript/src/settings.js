// A client's options, with the defaults from its environment.
import { checked } from './arguments.js';
import { Credentials } from './credentials.js';

/** @import { SynodError } from './errors.js' */
/** @typedef {string | URL | (string | URL)[]} Urls */

/**
 * @typedef {object} ClientOptions The files that the variables name are read again after a failed connection.
 * @property {Urls | undefined} [urls] The nodes' HTTP API. The default is `SYNOD_URLS`, else the nodes in
 *   `SYNOD_ENDPOINTS`, and else the local cluster.
 * @property {string | undefined} [secret] A user's secret. The default is `SYNOD_SECRET`, or the content of
 *   `SYNOD_SECRET_FILE`.
 * @property {import('node:tls').SecureContextOptions | undefined} [tls] The default uses `SYNOD_TLS_CA`, `_CERT` and
 *   `_KEY`.
 * @property {number | undefined} [timeoutMs] How long an operation is retried: 10 s by default, and at most 55 s.
 * @property {number | undefined} [attemptTimeoutMs] How long a node may take before the next one is tried: 2 s by
 *   default.
 * @property {((error: SynodError) => void) | undefined} [onRetry] Gets each failure after which the client tries
 *   another node.
 * @property {number | undefined} [callsMax] How many calls run at once: 64 by default. Further ones wait for their
 *   turn.
 * @property {number | undefined} [turnTimeoutMs] How long a call may wait for its turn: by default, while other calls
 *   get answers.
 * @property {string | undefined} [clusterId] The only cluster to use: by default `SYNOD_CLUSTER_ID`, or the one that
 *   the addresses lead to.
 */

const OPTIONS = [
  'urls', 'secret', 'tls', 'timeoutMs', 'attemptTimeoutMs', 'onRetry', 'callsMax', 'turnTimeoutMs', 'clusterId',
];
const DEFAULT_URLS = 'http://127.0.0.1:7501,http://127.0.0.1:7502,http://127.0.0.1:7503';
// The name of a write is valid for at most 60 s.
const TIMEOUT_MS_MAX = 55_000;

/** @param {ClientOptions} options */
export function settingsOf(options) {
  options = checked(options, ...OPTIONS);
  const { secret, tls, timeoutMs = 10_000, onRetry } = options;
  const attemptTimeoutMs = Math.min(options.attemptTimeoutMs ?? 2000, TIMEOUT_MS_MAX);
  const turnTimeoutMs = options.turnTimeoutMs ?? Infinity;
  const callsMax = options.callsMax ?? 64;
  if (!(timeoutMs > 0 && timeoutMs <= TIMEOUT_MS_MAX && attemptTimeoutMs > 0 && turnTimeoutMs > 0)) {
    throw new RangeError(`timeouts must be positive, and timeoutMs at most ${TIMEOUT_MS_MAX}`);
  }
  if (!(Number.isInteger(callsMax) && callsMax > 0)) throw new RangeError('callsMax must be a positive whole number');

  const given = options.urls ?? (process.env.SYNOD_URLS || undefined);
  const endpoints = given === undefined ? process.env.SYNOD_ENDPOINTS : '';
  const urls = endpoints ? parseEndpoints(endpoints, tls) : parseUrls(given ?? DEFAULT_URLS);
  const credentials = new Credentials(urls, secret, tls, Boolean(endpoints));
  const pin = parsePin(options.clusterId ?? pinOfEnvironment());
  return { urls, credentials, pin, timeoutMs, attemptTimeoutMs, turnTimeoutMs, callsMax, onRetry };
}

/** @type {(urls: Urls) => URL[]} */
function parseUrls(urls) {
  const texts = Array.isArray(urls) ? urls.map(String) : String(urls).split(',');
  if (texts.length === 0) throw new TypeError('the list of URLs is empty');
  return texts.map((text) => {
    if (text.includes('@')) throw new TypeError("a node's URL has no user or password: set SYNOD_SECRET");
    if (/^\s*https?:\/\/[^/?#][^?]*$/.test(text)) return new URL(text);
    throw new TypeError(`'${text}' is not a URL such as http://127.0.0.1:7501`);
  });
}

/** @type {(endpoints: string, tls: unknown) => URL[]} */
function parseEndpoints(endpoints, tls) {
  return endpoints.split(',').map((text) => {
    const url = URL.parse(`${tls || process.env.SYNOD_TLS_CA ? 'https' : 'http'}://${text.trim()}`);
    if (url && /^[^/?#@]+:\d+\s*$/.test(text)) return url;
    throw new TypeError('SYNOD_ENDPOINTS is not a list such as db1:7001,db2:7001');
  });
}

/** @type {(pin: string) => string} */
function parsePin(pin) {
  if (!pin || /^[0-9a-f]{16}$/i.test(pin)) return pin.toLowerCase();
  throw new TypeError(`clusterId or SYNOD_CLUSTER_ID is '${pin}', not the 16 hex digits of \`synod status\``);
}

/** A command such as `synod lock` passes on the cluster that it has found, but `SYNOD_URLS` may name another. */
function pinOfEnvironment() {
  const { SYNOD_CLUSTER_ID: pin = '', SYNOD_CLUSTER_FOUND: found = '' } = process.env;
  return found.startsWith(`${pin}@`) ? '' : pin;
}
