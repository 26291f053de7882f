// The secret and the TLS settings, which follow their files.
import { X509Certificate } from 'node:crypto';
import { readFileSync, statSync } from 'node:fs';
import { resolve } from 'node:path';
import { createSecureContext } from 'node:tls';
import { isDeepStrictEqual } from 'node:util';

/**
 * @typedef {object} Identity The credentials at one time.
 * @property {Record<string, string>} files The contents, by the name of the variable.
 * @property {string} secret
 * @property {import('node:tls').ConnectionOptions | undefined} tls
 */

const LOCAL_HOSTS = ['localhost', '127.0.0.1', '[::1]'];
// The cluster and the role in a certificate's alternative names. Node.js escapes the commas within a name.
const SYNOD_NAME = /(?:^|, )URI:synod:\/\/([^/,]*)\/(\w+)\//;

export class Credentials {
  #urls;
  #secret;
  #tls;
  #paths;
  #usesEndpoints;

  /**
   * @param {URL[]} urls
   * @param {string | undefined} secret
   * @param {import('node:tls').SecureContextOptions | undefined} tls
   * @param {boolean} usesEndpoints
   */
  constructor(urls, secret, tls, usesEndpoints) {
    this.#usesEndpoints = usesEndpoints;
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
      // In the middle of a rotation, a file can be missing or not fit the others.
    }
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
    const exposed = this.#urls.find((url) => !isTls(url) && !LOCAL_HOSTS.includes(url.hostname));
    if (secret && exposed) throw new TypeError(`${exposed.origin} would get the secret unencrypted: use https://`);
    if (this.#tls || !this.#urls.some(isTls)) return { files, secret, tls: this.#tls };

    const { SYNOD_TLS_CA: ca, SYNOD_TLS_CERT: cert, SYNOD_TLS_KEY: key } = files;
    const tls = { secureContext: createSecureContext({ ca, cert, key }) };
    return { files, secret, tls: this.#usesEndpoints ? { ...tls, checkServerIdentity: nodeCheck(cert) } : tls };
  }
}

/**
 * As for the `synod` command, any address of a node works, so its certificate need not list the host. It must be that
 * of a node, and of the same cluster as the client's own certificate, if there is one.
 * @type {(own?: string) => typeof import('node:tls').checkServerIdentity}
 */
function nodeCheck(own) {
  const expected = own && new X509Certificate(own).subjectAltName?.match(SYNOD_NAME)?.[1];
  return (_, { subjectaltname }) => {
    const [, cluster, role] = subjectaltname?.match(SYNOD_NAME) ?? [];
    if (role !== 'node') return new Error('the certificate is not that of a node');
    if (expected && cluster !== expected) return new Error(`the certificate is for ${cluster}, not ${expected}`);
    return undefined;
  };
}

/** @type {(url: URL) => boolean} */
export function isTls(url) {
  return url.protocol === 'https:';
}
