// The secret and the TLS settings, with the connections that use them.
import { readFileSync, statSync } from 'node:fs';
import http from 'node:http';
import https from 'node:https';
import { createSecureContext } from 'node:tls';
import { isDeepStrictEqual } from 'node:util';

/**
 * @typedef {object} Identity The credentials at one time.
 * @property {Record<string, string>} files The contents, by the name of the variable.
 * @property {string} secret
 * @property {http.Agent[]} agents One for each node.
 */

// A node closes an idle connection after 75 s. Idle connections do not keep the process alive. There is space for those
// of the ordinary calls, and of the renewals and lock requests beside them.
const POOL = { keepAlive: true, maxFreeSockets: 256, timeout: 60_000 };

export class Credentials {
  #urls;
  #secret;
  #tls;
  #paths;

  /**
   * @param {URL[]} urls
   * @param {string} [secret]
   * @param {import('node:tls').SecureContextOptions} [tls]
   */
  constructor(urls, secret, tls) {
    this.#urls = urls;
    this.#secret = secret ?? (process.env.SYNOD_SECRET || undefined);
    this.#tls = tls;
    const variables = this.#secret === undefined ? ['SYNOD_SECRET_FILE'] : [];
    if (!tls && urls.some(isTls)) variables.push('SYNOD_TLS_CA', 'SYNOD_TLS_CERT', 'SYNOD_TLS_KEY');
    this.#paths = variables.map((variable) => [variable, process.env[variable] ?? '']).filter(([, path]) => path);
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
    const secret = (this.#secret ?? files.SYNOD_SECRET_FILE ?? '').trim(); // also without a byte-order mark
    if (/[^ -~]/.test(secret)) throw new TypeError('the secret must be one line of ASCII');
    const { SYNOD_TLS_CA: ca, SYNOD_TLS_CERT: cert, SYNOD_TLS_KEY: key } = files;
    const agents = this.#urls.map((url) => {
      if (isTls(url)) {
        const tls = this.#tls ?? { secureContext: createSecureContext({ ca, cert, key }) };
        return new https.Agent({ ...POOL, ...tls });
      }
      if (secret && !['localhost', '127.0.0.1', '[::1]'].includes(url.hostname)) {
        throw new TypeError(`${url.origin} would get the secret unencrypted: use https://`);
      }
      return new http.Agent(POOL);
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
