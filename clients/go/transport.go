package synod

import (
	"cmp"
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"time"
)

// During an outage, the watches of a client begin a new round of the nodes at most so often.
const watchRoundGap = 5 * time.Millisecond

type request struct {
	method                  method
	flags                   byte // flagNamed marks a write that must not run twice
	path, subject, body     string
	lane                    int
	waits                   bool          // a healthy node may take any time to answer
	timeout, attemptTimeout time.Duration // 0: as in the Config

	name writeName // send sets it
}

// call sends an ordinary request when its turn has come. Renewals, releases, lock requests and watches use send
// instead, so that they neither wait behind a burst nor hold it up.
func (c *Client) call(ctx context.Context, r request) (result response, err error) {
	began := now()
	if err := c.calls.enter(ctx, c.config.TurnTimeout); err != nil {
		return response{}, err
	}
	defer c.calls.leave()

	// A call that OnRetry makes would wait for the place of the call that has failed.
	if len(r.body) > smallBytesMax && c.callbacks.Load() == 0 {
		left := c.config.TurnTimeout
		if left > 0 {
			left = max(left-(now()-began), 1)
		}
		place, refusal := c.window.enter(ctx, len(r.body), left)
		if refusal != nil {
			return response{}, refusal
		}
		defer func() {
			place.hasSucceeded = err == nil
			c.window.leave(place)
		}()
	}

	// Waiting counts only while no call is answered. So any burst gets through, but fails together in an outage.
	stalled := now() - max(began, instant(c.answered.Load()))
	if r.timeout = c.config.Timeout - stalled; r.timeout <= 0 {
		return response{}, newError(ErrUnavailable, "timeout", "no node has served the calls ahead of this one")
	}
	result, err = c.send(ctx, r)
	if err == nil || isRefusal(err) {
		c.answered.Store(int64(now()))
	}
	return result, err
}

// isRefusal reports whether the error is a node's final answer, such as that a key does not exist.
func isRefusal(err error) bool {
	failure, ok := errors.AsType[*Error](err)
	return ok && failure.cause == nil && !IsOutage(err)
}

// send carries out the steps of the rule in retry.go, until it has a result or its time is over.
func (c *Client) send(ctx context.Context, r request) (response, error) {
	if max(len(r.path), len(r.subject)) > math.MaxUint16 || len(r.body) > frameBytesMax-4*math.MaxUint16 {
		return response{}, newError(ErrNotDone, "too_large", "the key or the request is far beyond its limit")
	}
	state := retryState{nodes: len(c.peers), node: int(c.laneOf(&r).node.Load()), isWrite: r.flags&flagNamed != 0}
	if state.isWrite {
		r.name = c.writers.pop()
		defer func() { c.writers.push(r.name) }()
	}

	current := now()
	deadline := current + cmp.Or(r.timeout, c.config.Timeout)
	closing := closingTime(ctx, current, deadline)
	for ; ctx.Err() == nil && current < deadline; current = now() {
		state.settles = state.settles || (state.mayHaveRun && current >= closing)
		a := c.plan(&r, state, current, closing, deadline)
		body, err := c.try(ctx, &a, &r)
		state.node = a.node // a census may have chosen it
		if err == nil {
			if state.failures > 0 {
				a.lane.node.Store(int32(a.node))
			}
			return response{a, body}, nil
		}
		if err.isResult && state.isWrite && err.Code != "never_ran" { // it also settles all earlier attempts
			return response{}, err
		}

		result := attemptResult{err: err, isClosing: now() >= closing, isLate: now() >= a.end && !r.waits}
		if result.isCanceled = ctx.Err() != nil; result.isCanceled {
			result.silence = a.channel.silence()
		}
		next := nextStep(state, result)
		if next.leaves {
			c.leave(a.lane, a.channel, err)
			c.report(ctx, err)
		}
		if state = next.state; next.isFinal {
			break
		}
		if next.pause > 0 {
			c.pauseAfterRound(ctx, &r, min(next.pause, a.end-now()))
		}
	}
	if ctx.Err() != nil {
		state.err = canceled(ctx)
	}
	return response{}, state.verdict()
}

// closingTime returns when the last quarter of a call's time begins.
func closingTime(ctx context.Context, began, deadline instant) instant {
	if limit, ok := ctx.Deadline(); ok {
		deadline = min(deadline, limit.Sub(programStart))
	}
	return deadline - (deadline-began)/4
}

func (c *Client) laneOf(r *request) *lane {
	if r.lane == callLane && len(r.body) > bulkBytesMin {
		return &c.lanes[bulkLane]
	}
	return &c.lanes[r.lane]
}

// plan returns the next attempt, and turns the request into a settle if that is due.
func (c *Client) plan(r *request, state retryState, current, closing, deadline instant) attempt {
	a := attempt{node: state.node, sent: current, end: deadline}
	switch {
	case state.settles:
		r.flags |= flagSettle
		if r.method == methodPut {
			r.body = ""
		}
	case state.mayHaveRun:
		a.end = closing
	case state.isWrite:
		a.namedFor = deadline - current + time.Second
		// Time must remain to settle it, but a short deadline is no reason to leave a healthy node.
		if len(r.body) <= smallBytesMax && closing-current >= silenceMin {
			a.end = closing
		}
	}

	a.lane = c.laneOf(r)
	a.patience = cmp.Or(r.attemptTimeout, c.config.AttemptTimeout) * time.Duration(state.patience())
	if size := len(r.body); size > smallBytesMax {
		// A node cannot answer before it has the whole request. Time must remain for another node.
		a.patience += min(time.Duration(size)*time.Second/thinLinkBytes, c.config.Timeout/2)
	}
	return a
}

// pauseAfterRound waits before a request tries all nodes again. Thousands of watches take turns, until one has begun.
func (c *Client) pauseAfterRound(ctx context.Context, r *request, most time.Duration) {
	failed := now()
	sleep(ctx, time.Duration(float64(most)*(1-rand.Float64()/2)))
	if r.lane == watchLane && c.watchRounds.enter(ctx, 0) == nil {
		defer c.watchRounds.leave()
		if instant(c.watchBegan.Load()) < failed {
			sleep(ctx, watchRoundGap)
		}
	}
}

// report tells OnRetry of a failure after which the client goes on.
func (c *Client) report(ctx context.Context, err *Error) {
	if c.config.OnRetry == nil || ctx.Err() != nil {
		return
	}
	kind := err.kind
	if kind == ErrUnknownOutcome {
		kind = ErrUnavailable
	}
	c.callbacks.Add(1)
	defer c.callbacks.Add(-1)
	c.config.OnRetry(err.withKind(kind))
}

func canceled(ctx context.Context) *Error {
	cause := context.Cause(ctx)
	return &Error{Code: "canceled", Message: cause.Error(), kind: ErrNotDone, cause: errors.Join(ctx.Err(), cause)}
}

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}
