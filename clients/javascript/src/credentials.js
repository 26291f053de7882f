// The secret and the TLS settings, with the connections that use them.
import { readFileSync, statSync } from 'node:fs';
import http from 'node:http';
import https from 'node:https';
import { resolve } from 'node:path';
import { createSecureContext } from 'node:tls';
import { isDeepStrictEqual } from 'node:util';

/**
 * @typedef {object} Identity The credentials at one time.
 * @property {Record<string, string>} files The contents, by the name of the variable.
 * @property {string} secret
 * @property {http.Agent[]} agents One for each node.
 */

// A node closes an idle connection after 75 s. Idle connections do not keep the process alive.
const IDLE_MS_MAX = 60_000;
// Renewals and lock requests need connections beside those of the calls.
const SPARE_CONNECTIONS = 192;

export class Credentials {
  #urls;
  #secret;
  #tls;
  #paths;
  #pool;

  /**
   * @param {URL[]} urls
   * @param {string | undefined} secret
   * @param {import('node:tls').SecureContextOptions | undefined} tls
   * @param {number} callsMax
   */
  constructor(urls, secret, tls, callsMax) {
    this.#pool = { keepAlive: true, maxFreeSockets: callsMax + SPARE_CONNECTIONS, timeout: IDLE_MS_MAX };
    this.#urls = urls;
    this.#secret = secret ?? (process.env.SYNOD_SECRET || undefined);
    this.#tls = tls;
    const variables = this.#secret === undefined ? ['SYNOD_SECRET_FILE'] : [];
    if (!tls && urls.some(isTls)) variables.push('SYNOD_TLS_CA', 'SYNOD_TLS_CERT', 'SYNOD_TLS_KEY');
    // The paths are absolute, because the program may change its directory before the files are read again.
    this.#paths = variables.filter((name) => process.env[name]).map((name) => [name, resolve(process.env[name] ?? '')]);
    this.current = this.#identityOf(this.#read());
  }

  /** Replaces `current` if the files have changed. */
  reload() {
    const previous = this.current;
    try {
      const files = this.#read(previous.files);
      const isBeingWritten = Object.keys(files).some((name) => previous.files[name] && !files[name]);
      if (isBeingWritten || isDeepStrictEqual(files, previous.files)) return;
      this.current = this.#identityOf(files);
    } catch {
      return; // in the middle of a rotation, a file can be missing or not fit the others
    }
    previous.agents.forEach(closeIdle);
  }

  /**
   * @param {Record<string, string>} [previous] The contents at the last read.
   * @returns {Record<string, string>}
   */
  #read(previous) {
    const entries = this.#paths.map(([variable, path]) => {
      try {
        // A second read of a pipe could block the event loop for good.
        if (previous && !statSync(path).isFile()) return [variable, previous[variable]];
        return [variable, readFileSync(path, 'utf8')];
      } catch (cause) {
        throw new Error(`cannot read ${variable}=${path}`, { cause });
      }
    });
    return Object.fromEntries(entries);
  }

  /**
   * @param {Record<string, string>} files
   * @returns {Identity}
   */
  #identityOf(files) {
    // An empty file must not count as none: without a CA, for example, Node.js trusts all public ones.
    for (const [variable, path] of this.#paths) {
      if (!files[variable].trim()) throw new Error(`${variable}=${path} is empty`);
    }
    const secret = (this.#secret ?? files.SYNOD_SECRET_FILE ?? '').trim(); // also without a byte-order mark
    if (/[^ -~]/.test(secret)) throw new TypeError('the secret must be one line of ASCII');
    const { SYNOD_TLS_CA: ca, SYNOD_TLS_CERT: cert, SYNOD_TLS_KEY: key } = files;
    const agents = this.#urls.map((url) => {
      if (isTls(url)) {
        const tls = this.#tls ?? { secureContext: createSecureContext({ ca, cert, key }) };
        return new https.Agent({ ...this.#pool, ...tls });
      }
      if (secret && !['localhost', '127.0.0.1', '[::1]'].includes(url.hostname)) {
        throw new TypeError(`${url.origin} would get the secret unencrypted: use https://`);
      }
      return new http.Agent(this.#pool);
    });
    return { files, secret, agents };
  }
}

/** @type {(url: URL) => boolean} */
export function isTls(url) {
  return url.protocol === 'https:';
}

/** @type {(agent: http.Agent) => void} */
export function closeIdle(agent) {
  for (const socket of Object.values(agent.freeSockets).flat()) socket?.destroy();
}
