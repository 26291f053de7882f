// The rule for retries, without I/O. `clients/tests/retries.json` has its cases, for every language.
import { CompactedError, NotDoneError, UnavailableError, UnknownOutcomeError } from './errors.js';

/** @import { SynodError } from './errors.js' */

/**
 * @typedef {'plain' | 'ticketed' | 'fetch'} Form
 * What an attempt sends: the request, the request with a ticket, or an empty transaction that fetches a ticket.
 */

/**
 * @typedef {object} State What a call knows before an attempt.
 * @property {number} nodes
 * @property {number} node
 * @property {boolean} isWrite
 * @property {Form} form
 * @property {boolean} mayFetch The write can take a ticket, and has not fetched one yet.
 * @property {boolean} mayHaveRun
 * @property {number} failures
 * @property {number} timeouts
 * @property {number[]} refused The nodes that lack the revision, or are misconfigured.
 * @property {boolean} [isAccepted] A node has answered without refusing the client.
 * @property {SynodError} [error] The failure that best explains why the call has no result.
 */

/**
 * @typedef {object} Result An attempt that has not completed its call.
 * @property {SynodError} [error] Without one, a fetch was answered.
 * @property {boolean} [hasTicket]
 * @property {boolean} [isLate] The call's deadline has cut the attempt short.
 * @property {boolean} [isCancelled]
 * @property {number} [silenceMs] The time since the node's first unanswered attempt began.
 */

/**
 * @typedef {{ state: State, isFinal?: boolean, leaves?: boolean, pauseMs?: number }} Step
 * With `leaves`, later calls begin at another node.
 */

// A cancellation counts against a node that has been silent for so long. Callers with short deadlines must get away
// from a dead node, but a program also cancels calls that a healthy node is about to answer.
export const SILENCE_MS_MIN = 250;
// These refusals can come from one node's own files or address, so they are final only when every node has refused.
const MISCONFIGURED = ['tls', 'unauthorized', 'wrong_cluster'];

/** @type {(call: Pick<State, 'nodes' | 'node' | 'isWrite' | 'form' | 'mayFetch'>) => State} */
export function firstState({ nodes, node, isWrite, form, mayFetch }) {
  return { nodes, node, isWrite, form, mayFetch, mayHaveRun: false, failures: 0, timeouts: 0, refused: [] };
}

/** @type {(state: State, result: Result) => Step} */
export function nextStep(state, { error, hasTicket, isLate = false, isCancelled, silenceMs = 0 }) {
  if (!error) return { state: { ...state, form: hasTicket ? 'ticketed' : 'plain' } };
  if (error instanceof UnknownOutcomeError) {
    state = { ...state, mayHaveRun: state.isWrite && state.form !== 'fetch' };
    error = transient(error);
  }
  if (isCancelled) return { state: { ...state, error }, isFinal: true, leaves: silenceMs >= SILENCE_MS_MIN };

  // To the cluster, a write in another form is another write. So the form changes only while no copy may have run.
  const { code } = error;
  if (code === 'bad_request' && state.form === 'ticketed') {
    // The ticket may be too old.
    if (!state.mayHaveRun) return { state: { ...state, form: 'plain' } };
    error = transient(error);
  }
  if (code === 'busy' && state.form === 'plain' && state.mayFetch && !state.mayHaveRun) {
    // The space for idempotency keys may be full.
    return { state: { ...state, form: 'fetch', mayFetch: false, error } };
  }

  if (!(error instanceof UnavailableError)) {
    state = { ...state, refused: [...new Set(state.refused).add(state.node)] };
    const isFinal = !['compacted', ...MISCONFIGURED].includes(code) || state.refused.length === state.nodes;
    if (isFinal) return { state: { ...state, error }, isFinal };
  }
  return moveOn(state, MISCONFIGURED.includes(code) ? transient(error) : error, isLate);
}

/** @type {(state: State, error: SynodError, isLate: boolean) => Step} */
function moveOn(state, error, isLate) {
  const isTimeout = error.code === 'timeout';
  if (!['network', 'timeout', ...MISCONFIGURED].includes(error.code)) state = { ...state, isAccepted: true };
  if (state.error && explainsBetter(state.error, error, isLate)) error = state.error;
  const node = (state.node + 1) % state.nodes;
  state = { ...state, node, failures: state.failures + 1, timeouts: state.timeouts + Number(isTimeout), error };
  const rounds = state.failures / state.nodes;
  return { state, leaves: true, pauseMs: Number.isInteger(rounds) ? Math.min(50 * rounds, 500) : 0 };
}

/** @type {(earlier: SynodError, later: SynodError, isLate: boolean) => boolean} */
function explainsBetter(earlier, later, isLate) {
  if (earlier instanceof CompactedError) return true;
  // A node that is down would probably refuse too.
  if (MISCONFIGURED.includes(earlier.code)) return ['network', 'timeout'].includes(later.code);
  // An attempt that the deadline has cut short says less about the cause than the one before it.
  return later.code === 'timeout' && isLate;
}

/**
 * In attempt timeouts. If every node has timed out, the request may just be large or the network slow.
 * @type {(state: State) => number}
 */
export function patience({ timeouts, nodes }) {
  return 1 + Math.floor(timeouts / nodes);
}

/**
 * What a call throws if it ends now.
 * @type {(state: State, signal?: AbortSignal) => unknown}
 */
export function verdict(state, signal) {
  let error = state.error ?? new UnavailableError('timeout', 'no time was left for a request');

  // Watches and locks retry an outage for ever, so a node that is down must not hide a wrong secret or cluster.
  const isRefusedByAll = state.refused.length > 0 && state.failures >= state.nodes && !state.isAccepted;
  if (isRefusedByAll && ['unauthorized', 'wrong_cluster'].includes(error.code)) {
    error = new NotDoneError(error.code, error.message, { status: error.status });
  }

  const cause = signal?.aborted ? signal.reason : error;
  if (!state.mayHaveRun) return cause;
  return new UnknownOutcomeError(error.code, `the write may have run: ${error.message}`, { cause });
}

/** @type {(error: SynodError) => UnavailableError} */
export function transient({ code, message, status }) {
  return new UnavailableError(code, message, { status });
}
