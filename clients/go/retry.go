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

// isMisconfigured reports whether a refusal can come from one node's own files or address. Such a refusal is final only
// when every node has refused.
func isMisconfigured(err *Error) bool {
	return err.Code == "tls" || err.Code == "unauthorized" || err.Code == "wrong_cluster"
}

// form is what an attempt sends.
type form string

const (
	formPlain    form = "plain"
	formTicketed form = "ticketed"
	formFetch    form = "fetch" // an empty transaction that fetches a ticket
)

// retryState is what a call knows before an attempt.
type retryState struct {
	nodes      int
	node       int
	isWrite    bool
	form       form
	hasFetched bool
	mayHaveRun bool
	failures   int
	timeouts   int
	refused    []int  // the nodes that lack the revision, or are misconfigured
	isAccepted bool   // a node has answered without refusing the client
	err        *Error // the failure that best explains why the call has no result
}

// attemptResult is an attempt that has not completed its call.
type attemptResult struct {
	err        *Error // nil: a fetch was answered
	hasTicket  bool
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
	if err == nil {
		s.form = formPlain
		if result.hasTicket {
			s.form = formTicketed
		}
		return step{state: s}
	}
	if err.kind == ErrUnknownOutcome {
		s.mayHaveRun = s.isWrite && s.form != formFetch
		err = err.withKind(ErrUnavailable)
	}
	if result.isCanceled {
		s.err = err
		return step{state: s, isFinal: true, leaves: result.silence >= silenceMin}
	}

	// To the cluster, a write in another form is another write. So the form changes only while no copy may have run.
	if err.Code == "bad_request" && s.form == formTicketed { // the ticket may be too old
		if !s.mayHaveRun {
			s.form = formPlain
			return step{state: s}
		}
		err = err.withKind(ErrUnavailable)
	}
	mayFetch := s.isWrite && s.form == formPlain && !s.hasFetched && !s.mayHaveRun
	if err.Code == "busy" && mayFetch { // the space for idempotency keys may be full
		s.form = formFetch
		s.hasFetched = true
		s.err = err
		return step{state: s}
	}

	if err.kind != ErrUnavailable {
		if !slices.Contains(s.refused, s.node) {
			s.refused = append(slices.Clip(s.refused), s.node)
		}
		if (err.Code != "compacted" && !isMisconfigured(err)) || len(s.refused) == s.nodes {
			s.err = err
			return step{state: s, isFinal: true}
		}
	}
	if isMisconfigured(err) {
		err = err.withKind(ErrUnavailable)
	}
	return moveOn(s, err, result.isLate)
}

func moveOn(s retryState, err *Error, isLate bool) step {
	if err.Code == "timeout" {
		s.timeouts++
	}
	if err.Code != "network" && err.Code != "timeout" && !isMisconfigured(err) {
		s.isAccepted = true
	}
	if s.err == nil || !explainsBetter(s.err, err, isLate) {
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
	if isRefusedByAll && (err.Code == "unauthorized" || err.Code == "wrong_cluster") {
		return err.withKind(ErrNotDone)
	}
	return err
}
