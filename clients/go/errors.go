package synod

import (
	"errors"
	"fmt"
)

// The error of an operation matches exactly one of ErrNotDone and ErrUnknownOutcome with [errors.Is].
var (
	// ErrNotDone means that the operation has changed nothing, and never will.
	ErrNotDone = errors.New("synod: not done")
	// ErrUnknownOutcome means that the write may have run, or may still run.
	ErrUnknownOutcome = errors.New("synod: unknown outcome")
)

// These errors also match [ErrNotDone].
var (
	// ErrUnavailable means that no node could serve the operation in time. It is safe to try again.
	ErrUnavailable = fmt.Errorf("%w: unavailable", ErrNotDone)
	// ErrNotFound means that the key does not exist.
	ErrNotFound = fmt.Errorf("%w: not found", ErrNotDone)
	// ErrConflict means that the key of a [Client.CompareAndSet] has another version.
	ErrConflict = fmt.Errorf("%w: conflict", ErrNotDone)
	// ErrCompacted means that the nodes no longer have the revision that a watch or a list needs.
	ErrCompacted = fmt.Errorf("%w: compacted", ErrNotDone)
	// ErrLockHeld means that someone else has the lock of a [Client.TryLock], or is ahead in its queue.
	ErrLockHeld = fmt.Errorf("%w: lock held", ErrNotDone)
)

// ErrLost is the cause with which the context of a lease or lock ends, unless it was released.
var ErrLost = errors.New("synod: the lease or lock is lost")

// ErrLockLost means that a lock was lost before its release, so another holder may have worked at the same time.
// It says nothing about the writes of that work, so it does not match [ErrNotDone].
var ErrLockLost = errors.New("synod: lock lost")

// Error has the details of a failed operation.
type Error struct {
	Code    string // a stable name, such as "forbidden"
	Message string

	kind     error
	cause    error // that of the context, if it has ended the operation
	isResult bool  // the operation has run, and this is its answer
}

func (e *Error) Error() string {
	return fmt.Sprintf("%v: %s (%s)", e.kind, e.Message, e.Code)
}

// Unwrap returns the kind of the error, and the cause of the context if that has ended the operation.
func (e *Error) Unwrap() []error {
	if e.cause == nil {
		return []error{e.kind}
	}
	return []error{e.kind, e.cause}
}

// IsOutage reports whether err can come from an outage of the cluster, so that a service should keep running.
// It does not say that a write is safe to repeat: only [ErrNotDone] does.
func IsOutage(err error) bool {
	return errors.Is(err, ErrUnavailable) || errors.Is(err, ErrUnknownOutcome) || errors.Is(err, ErrLost) ||
		errors.Is(err, ErrLockLost)
}

func newError(kind error, code, message string) *Error {
	return &Error{Code: code, Message: message, kind: kind}
}

func (e *Error) withKind(kind error) *Error {
	return &Error{Code: e.Code, Message: e.Message, kind: kind, cause: e.cause}
}
