package synod

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	mathrand "math/rand/v2"
	"time"
)

type request struct {
	path                    string
	body                    []byte
	method                  string // empty: POST with a body, and GET without
	once                    bool   // the request is a write that must not run twice
	isStream                bool
	wantsEmptied            bool          // a watch reports a flush once, in place of a delete for each key
	waits                   bool          // a healthy node may take long to answer
	timeout, attemptTimeout time.Duration // 0: as in the Config
	onCompacted             func()        // if set, it learns that a node lacks the revision

	// send sets these fields, which let the cluster recognize the copies of a write.
	key, ticket string
	validMs     int64
}

// call sends an ordinary request when its turn has come. Renewals, releases, lock requests and watches use send
// instead, so that they neither wait behind a burst nor hold it up.
func (c *Client) call(ctx context.Context, r request) (result *response, err error) {
	began := time.Since(c.created)
	if err := c.calls.enter(ctx, c.config.TurnTimeout); err != nil {
		return nil, err
	}
	defer c.calls.leave()

	// A call that OnRetry makes would wait for the place of the call that has failed.
	if len(r.body) > smallBytesMax && c.callbacks.Load() == 0 {
		left := c.config.TurnTimeout
		if left > 0 {
			left = max(left-(time.Since(c.created)-began), 1)
		}
		place, err := c.window.enter(ctx, len(r.body), left)
		if err != nil {
			return nil, err
		}
		defer func() {
			place.hasSucceeded = result != nil
			c.window.leave(place)
		}()
	}

	// Waiting counts only while no call is answered. So any burst gets through, but fails together in an outage.
	stalled := time.Since(c.created) - max(began, time.Duration(c.answered.Load()))
	if r.timeout = c.config.Timeout - stalled; r.timeout <= 0 {
		return nil, newError(ErrUnavailable, "timeout", "no node has served the calls ahead of this one")
	}
	result, err = c.send(ctx, r)
	if err == nil || isRefusal(err) {
		c.answered.Store(int64(time.Since(c.created)))
	}
	return result, err
}

// isRefusal reports whether the error is a node's final answer, such as that a key does not exist.
func isRefusal(err error) bool {
	var failure *Error
	return errors.As(err, &failure) && failure.cause == nil && !IsOutage(err)
}

// send carries out the steps of the rule in retry.go, until it has a result or its time is over.
func (c *Client) send(ctx context.Context, r request) (*response, error) {
	deadline := time.Now().Add(cmp.Or(r.timeout, c.config.Timeout))
	state := retryState{nodes: len(c.pools), node: int(c.node.Load()), isWrite: r.once, form: formPlain}
	var held ticket
	if r.once {
		r.key = randomKey()
		if held = c.tickets.pop(); held.text != "" {
			state.form = formTicketed
		}
	}
	for ctx.Err() == nil && time.Now().Before(deadline) {
		message := r.inForm(state.form, held, deadline)
		patience := cmp.Or(r.attemptTimeout, c.config.AttemptTimeout) * time.Duration(state.patience())
		if size := len(message.body); size > smallBytesMax {
			// A node cannot answer before it has the whole request. Time must remain for another node.
			upload := min(time.Duration(size)*time.Second/thinLinkBytes, c.config.Timeout/2)
			patience = min(patience, time.Until(deadline)) + upload // the limit keeps the sum from overflowing
		}
		sent := time.Now()
		reply, err := c.attempt(ctx, state.node, &message, patience, deadline)
		var result attemptResult
		switch {
		case err != nil:
			result = attemptResult{err: err, isLate: time.Until(deadline) <= 0, isCanceled: ctx.Err() != nil}
			if since := c.pools[state.node].silentSince.Load(); since != nil && !r.waits {
				result.silence = time.Since(*since)
			}
		case state.form == formFetch:
			held = reply.ticket
			result.hasTicket = held.text != ""
		default:
			if state.failures > 0 {
				c.node.Store(int32(state.node))
			}
			if r.once && reply.ticket.text != "" {
				c.tickets.push(reply.ticket)
			}
			return reply, nil
		}
		next := nextStep(state, result)
		if next.leaves {
			c.leave(ctx, state.node, *err)
			if result.isCanceled {
				c.pools[state.node].streams.onUnanswered(result.silence)
			} else if err.Code == "timeout" {
				c.pools[state.node].streams.onUnanswered(time.Since(sent))
			}
		}
		if err != nil && err.kind == ErrCompacted && r.onCompacted != nil {
			r.onCompacted()
		}
		if state = next.state; next.isFinal {
			break
		}
		pause(ctx, min(next.pause, time.Until(deadline)))
	}
	if ctx.Err() != nil {
		state.err = canceled(ctx)
	}
	return nil, state.verdict()
}

func (r request) inForm(f form, held ticket, deadline time.Time) request {
	switch f {
	case formFetch:
		return request{path: "/v1/txn", body: []byte("{}"), once: true, key: randomKey()}
	case formTicketed:
		r.ticket = held.text
		// Every attempt must name the same limit, which counts from when the ticket was issued.
		r.validMs = milliseconds(deadline.Sub(held.sent) + time.Second)
	}
	return r
}

// leave makes later requests begin at the next node.
func (c *Client) leave(ctx context.Context, node int, err Error) {
	c.node.CompareAndSwap(int32(node), int32((node+1)%len(c.pools)))
	if err.kind == ErrUnknownOutcome { // the call goes on
		err.kind = ErrUnavailable
	}
	if c.config.OnRetry != nil && ctx.Err() == nil {
		c.callbacks.Add(1)
		defer c.callbacks.Add(-1)
		c.config.OnRetry(&err)
	}
}

func canceled(ctx context.Context) *Error {
	cause := context.Cause(ctx)
	return &Error{Code: "canceled", Message: cause.Error(), kind: ErrNotDone, cause: errors.Join(ctx.Err(), cause)}
}

func randomKey() string {
	var key [16]byte
	rand.Read(key[:]) // never fails
	return hex.EncodeToString(key[:])
}

func pause(ctx context.Context, most time.Duration) {
	sleep(ctx, time.Duration(float64(most)*(1-mathrand.Float64()/2)))
}

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}
