// Opens a connection to a node, and makes errors of a node's refusals.
import http from 'node:http';
import https from 'node:https';
import { isTls } from './credentials.js';
import { CompactedError, NotDoneError, UnavailableError, UnknownOutcomeError, transient } from './errors.js';

/** @import { Socket } from 'node:net' */
/** @import { TLSSocket } from 'node:tls' */
/** @import { Identity } from './credentials.js' */
/** @import { SynodError } from './errors.js' */
/** @typedef {{ socket: Socket, cluster: string, logTime: number, isLeader: boolean }} Upgraded */

// The beginning of a response in plain text.
const EXPLANATION = /^\w[ -~]{0,300}/;
const REFUSAL_LENGTH_MAX = 1 << 16;

/**
 * No call has been sent, so no failure leaves a doubt. The signal means that the time is over.
 * @type {(url: URL, identity: Identity, cluster: string, signal: AbortSignal) => Promise<Upgraded | SynodError>}
 */
export function upgrade(url, { secret, tls }, cluster, signal) {
  /** @type {http.OutgoingHttpHeaders} */
  const headers = { Connection: 'Upgrade', Upgrade: 'synod' };
  if (secret) headers.Authorization = `Bearer ${secret}`;
  if (cluster) headers['Synod-Cluster'] = cluster;
  const path = `${url.pathname.replace(/\/+$/, '')}/v1/channel`;
  const request = (isTls(url) ? https : http).get(url, { ...tls, agent: false, path, headers, signal });

  return new Promise((resolve) => {
    request.on('error', (error) => {
      const why = `${url.host}: ${signal.aborted ? 'timed out' : error.message || error}`;
      const isUntrusted = /** @type {TLSSocket | null} */ (request.socket)?.authorizationError;
      if (isUntrusted && tls?.rejectUnauthorized !== false) resolve(new NotDoneError('tls', why));
      else resolve(new UnavailableError(signal.aborted ? 'timeout' : 'network', why));
    });
    request.on('response', (response) => {
      let text = '';
      response.setEncoding('utf8').on('data', (chunk) => {
        text += chunk;
        if (text.length > REFUSAL_LENGTH_MAX) response.destroy();
      });
      response.on('close', () => resolve(refusedUpgrade(url, response.statusCode ?? 0, text)));
    });
    request.on('upgrade', ({ headers }, socket) => {
      const cluster = String(headers['synod-cluster'] ?? '');
      const logTime = Number(headers['synod-log-time']);
      const isLeader = headers['synod-leader'] === 'true';
      if (cluster && logTime >= 0) return resolve({ socket, cluster, logTime, isLeader });
      socket.destroy();
      resolve(new UnavailableError('http', `${url.host}: the response to the upgrade is not that of a node`));
    });
  });
}

/** @type {(url: URL, status: number, text: string) => SynodError} */
function refusedUpgrade(url, status, text) {
  const error = refusal(url, status, text);
  if (error.code === 'no_route' || text.includes('binary port of synod node')) {
    const advice = 'this library needs nodes of 0.15.0 or later: upgrade the nodes first';
    return new NotDoneError('old_node', `${url.host}: ${advice}`, { status });
  }
  return error instanceof UnknownOutcomeError ? transient(error) : error;
}

/** The error's `cause` has the node's JSON. @type {(url: URL, status: number, text: string) => SynodError} */
export function refusal(url, status, text) {
  const message = [`status ${status}`, ...(text.match(EXPLANATION) ?? [])].join(': ');
  let fields = { error: 'http', message, outcome: status < 500 ? 'not_done' : 'unknown' };
  try {
    const parsed = JSON.parse(text);
    if (parsed.outcome) fields = parsed;
  } catch {
    // The response comes from a proxy, or from another port of the node.
  }

  let Kind = NotDoneError;
  if (fields.outcome !== 'not_done') Kind = UnknownOutcomeError;
  else if ([408, 429, 503].includes(status)) Kind = UnavailableError;
  else if (fields.error === 'compacted') Kind = CompactedError;
  return new Kind(fields.error, `${url.host}: ${fields.message} (${fields.error})`, { status, cause: fields });
}
