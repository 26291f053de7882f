// The rule for retries, without I/O. `clients/tests/retries.json` has its cases, for every language.
import { CompactedError, NotDoneError, UnavailableError, UnknownOutcomeError, transient } from './errors.js';

/** @import { SynodError } from './errors.js' */

/**
 * @typedef {object} State What a call knows before an attempt.
 * @property {number} nodes
 * @property {number} node
 * @property {boolean} isWrite
 * @property {boolean} mayHaveRun
 * @property {boolean} settles An attempt asks whether the write has run, instead of repeating it.
 * @property {number} failures
 * @property {number} timeouts
 * @property {number[]} refused The nodes that lack the revision, or are misconfigured.
 * @property {boolean} [isAccepted] A node has answered without refusing the client.
 * @property {SynodError} [error] The failure that best explains why the call has no result.
 */

/**
 * @typedef {object} Result An attempt that has not completed its call.
 * @property {SynodError} error
 * @property {boolean} [isClosing] The last quarter of the call's time has begun.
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
const SILENCE_MS_MIN = 250;
// These refusals can come from one node's own files, address or release, so they are final only when all have refused.
export const MISCONFIGURED = ['tls', 'unauthorized', 'wrong_cluster', 'old_node'];

/** @type {(nodes: number, node: number, isWrite: boolean) => State} */
export function firstState(nodes, node, isWrite) {
  return { nodes, node, isWrite, mayHaveRun: false, settles: false, failures: 0, timeouts: 0, refused: [] };
}

/** @type {(state: State, result: Result) => Step} */
export function nextStep(state, { error, isClosing = false, isLate = false, isCancelled, silenceMs = 0 }) {
  if (error instanceof UnknownOutcomeError) {
    state = { ...state, mayHaveRun: state.isWrite };
    error = transient(error);
  }
  if (isCancelled) return { state: { ...state, error }, isFinal: true, leaves: silenceMs >= SILENCE_MS_MIN };
  const { code } = error;
  if (code === 'never_ran') return { state: { ...state, mayHaveRun: false }, isFinal: true };

  if (!(error instanceof UnavailableError)) {
    state = { ...state, refused: [...new Set(state.refused).add(state.node)] };
    const isFinal = !['compacted', ...MISCONFIGURED].includes(code) || state.refused.length === state.nodes;
    if (isFinal && state.settles) return { state, isFinal };
    // A refusal applies only to its own attempt, so a write in doubt is settled first.
    if (isFinal) return { state: { ...state, error, settles: state.mayHaveRun }, isFinal: !state.mayHaveRun };
  }

  const step = moveOn(state, MISCONFIGURED.includes(code) ? transient(error) : error, isLate);
  step.state.settles ||= state.mayHaveRun && isClosing;
  return step;
}

/** @type {(state: State, error: SynodError, isLate: boolean) => Step} */
function moveOn(state, error, isLate) {
  const isTimeout = error.code === 'timeout';
  if (!['network', 'timeout', ...MISCONFIGURED].includes(error.code)) state = { ...state, isAccepted: true };
  if (state.error && (state.settles || explainsBetter(state.error, error, isLate))) error = state.error;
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
  if (isRefusedByAll && MISCONFIGURED.includes(error.code) && error.code !== 'tls') {
    error = new NotDoneError(error.code, error.message, { status: error.status });
  }

  const cause = signal?.aborted ? signal.reason : error;
  if (!state.mayHaveRun) return cause;
  return new UnknownOutcomeError(error.code, `the write may have run: ${error.message}`, { cause });
}
