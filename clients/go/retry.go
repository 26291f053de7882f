package synod

import (
	"cmp"
	"slices"
	"time"
)

// This file has the rule for retries, without I/O. clients/tests/retries.json has its cases, for every language.

// A cancellation counts against a node that has been silent for so long. Callers with short deadlines must get away
// from a dead node, but a program also cancels calls that a healthy node is about to answer.
const silenceMin = 250 * time.Millisecond

// isMisconfigured reports whether a refusal can come from one node's own files, address or release. Such a refusal
// is final only when every node has refused.
func isMisconfigured(err *Error) bool {
	return err.Code == "tls" || err.Code == "unauthorized" || err.Code == "wrong_cluster" || err.Code == "old_node"
}

// retryState is what a call knows before an attempt.
type retryState struct {
	nodes      int
	node       int
	isWrite    bool
	mayHaveRun bool
	settles    bool // an attempt asks whether the write has run, instead of repeating it
	failures   int
	timeouts   int
	refused    []int  // the nodes that lack the revision, or are misconfigured
	isAccepted bool   // a node has answered without refusing the client
	err        *Error // the failure that best explains why the call has no result
}

// attemptResult is an attempt that has not completed its call.
type attemptResult struct {
	err        *Error
	isClosing  bool // the last quarter of the call's time has begun
	isLate     bool // the call's deadline has passed
	isCanceled bool
	silence    time.Duration // since the node's first unanswered attempt began
}

type step struct {
	state   retryState
	isFinal bool
	leaves  bool // later calls begin at another node
	pause   time.Duration
}

func nextStep(s retryState, result attemptResult) step {
	err := result.err
	if err.kind == ErrUnknownOutcome {
		s.mayHaveRun = s.isWrite
		err = err.withKind(ErrUnavailable)
	}
	if result.isCanceled {
		s.err = err
		return step{state: s, isFinal: true, leaves: result.silence >= silenceMin}
	}

	if err.Code == "never_ran" { // the answer to a settle
		s.mayHaveRun = false
		return step{state: s, isFinal: true}
	}

	if err.kind != ErrUnavailable {
		if !slices.Contains(s.refused, s.node) {
			s.refused = append(slices.Clip(s.refused), s.node)
		}
		if (err.Code != "compacted" && !isMisconfigured(err)) || len(s.refused) == s.nodes {
			return refused(s, err)
		}
	}
	if isMisconfigured(err) {
		err = err.withKind(ErrUnavailable)
	}
	next := moveOn(s, err, result.isLate)
	next.state.settles = s.settles || (s.mayHaveRun && result.isClosing)
	return next
}

// refused ends a call. A refusal applies only to its own attempt, so a write in doubt is settled first.
func refused(s retryState, err *Error) step {
	if s.settles {
		return step{state: s, isFinal: true}
	}
	s.err = err
	s.settles = s.mayHaveRun
	return step{state: s, isFinal: !s.settles}
}

func moveOn(s retryState, err *Error, isLate bool) step {
	if err.Code == "timeout" {
		s.timeouts++
	}
	if err.Code != "network" && err.Code != "timeout" && !isMisconfigured(err) {
		s.isAccepted = true
	}
	if s.err == nil || !(s.settles || explainsBetter(s.err, err, isLate)) {
		s.err = err
	}
	s.node = (s.node + 1) % s.nodes
	s.failures++
	next := step{state: s, leaves: true}
	if s.failures%s.nodes == 0 {
		next.pause = min(50*time.Millisecond*time.Duration(s.failures/s.nodes), time.Second/2)
	}
	return next
}

func explainsBetter(earlier, later *Error, isLate bool) bool {
	if earlier.kind == ErrCompacted {
		return true
	}
	if isMisconfigured(earlier) { // a node that is down would probably refuse too
		return later.Code == "network" || later.Code == "timeout"
	}
	// An attempt that the deadline has cut short says less about the cause than the one before it.
	return later.Code == "timeout" && isLate
}

// patience is in attempt timeouts. If every node has timed out, the request may just be large or the network slow.
func (s retryState) patience() int {
	return 1 + s.timeouts/s.nodes
}

// verdict is the error of a call that ends now.
func (s retryState) verdict() *Error {
	err := cmp.Or(s.err, newError(ErrUnavailable, "timeout", "no time was left for a request"))
	if s.mayHaveRun {
		return err.withKind(ErrUnknownOutcome)
	}

	// Watches and locks retry an outage for ever, so a node that is down must not hide a wrong secret or cluster.
	isRefusedByAll := len(s.refused) > 0 && s.failures >= s.nodes && !s.isAccepted
	if isRefusedByAll && isMisconfigured(err) && err.Code != "tls" {
		return err.withKind(ErrNotDone)
	}
	return err.withKind(err.kind) // a copy, because calls share the error of a channel
}
