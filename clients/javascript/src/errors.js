/** A failed operation. It is a `NotDoneError` or an `UnknownOutcomeError`, or a `LockLostError`. */
export class SynodError extends Error {
  /**
   * @param {string} code
   * @param {string} message
   * @param {{ status?: number | undefined, cause?: unknown }} [details]
   */
  constructor(code, message, { status, ...cause } = {}) {
    super(message, cause);
    this.name = new.target.name;
    /** A stable name, such as `forbidden`. */
    this.code = code;
    /** The HTTP status, if there was a response. */
    this.status = status;
  }
}

/** The write may have run, or may still run. */
export class UnknownOutcomeError extends SynodError {}

/** The operation has changed nothing, and never will. */
export class NotDoneError extends SynodError {}

/** No node could serve the operation in time. It is safe to try again. */
export class UnavailableError extends NotDoneError {}

/** The nodes no longer have the revision that a watch or a list needs. */
export class CompactedError extends NotDoneError {}

/** The reason with which the signal of a lease or lock aborts, unless it was released. */
export class LostError extends NotDoneError {}

/** A lock was lost before its release, so another holder may have worked at the same time. */
export class LockLostError extends SynodError {}

/**
 * Whether an error can come from an outage of the cluster, so that a service should keep running.
 * It does not say that a write is safe to repeat: only `NotDoneError` does.
 * @param {unknown} error
 * @returns {boolean}
 */
export function isOutage(error) {
  return [UnavailableError, UnknownOutcomeError, LostError, LockLostError].some((kind) => error instanceof kind);
}

/** @type {(error: SynodError) => UnavailableError} */
export function transient({ code, message, status }) {
  return new UnavailableError(code, message, { status });
}
