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

// The ordinary calls that a client runs at once. Further ones wait for their turn.
const callsMax = 64

type request struct {
	path                    string
	body                    []byte // nil: the method is GET
	once                    bool   // the request is a write that must not run twice
	isStream                bool
	waits                   bool          // a healthy node may take long to answer
	timeout, attemptTimeout time.Duration // 0: as in the Config

	// send sets these fields, which let the cluster recognize the copies of a write.
	key, ticket string
	validMs     int64
}

// call sends an ordinary request when its turn has come. Renewals, releases, lock requests and watches use send
// instead, so that they neither wait behind a burst nor hold it up.
func (c *Client) call(ctx context.Context, r request) (*response, error) {
	began := time.Since(c.created)
	select {
	case c.calls <- struct{}{}:
		defer func() { <-c.calls }()
	case <-ctx.Done():
		return nil, canceled(ctx)
	}
	// Waiting counts only while no call is answered. So any burst gets through, but fails together in an outage.
	stalled := time.Since(c.created) - max(began, time.Duration(c.answered.Load()))
	if r.timeout = c.config.Timeout - stalled; r.timeout <= 0 {
		return nil, newError(ErrUnavailable, "timeout", "no node has served the calls ahead of this one")
	}
	result, err := c.send(ctx, r)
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

// send tries one node after another, until it has a result or its time is over.
func (c *Client) send(ctx context.Context, r request) (*response, error) {
	deadline := time.Now().Add(cmp.Or(r.timeout, c.config.Timeout))
	if r.once {
		r.key = randomKey()
		r.ticket, r.validMs = c.tickets.pop(deadline)
	}
	count := len(c.pools)
	first := int(c.node.Load())
	timeouts := 0
	mayHaveRun := false
	refused := map[int]bool{}
	var err, compacted *Error
	for failures := 0; ctx.Err() == nil; {
		left := time.Until(deadline)
		if left <= 0 {
			err = cmp.Or(compacted, err, newError(ErrUnavailable, "timeout", "no time was left for a request"))
			break
		}
		node := (first + failures) % count
		// If every node has timed out, the request may just be large or the network slow.
		patience := cmp.Or(r.attemptTimeout, c.config.AttemptTimeout) * time.Duration(1+timeouts/count)
		previous := err
		var result *response
		if result, err = c.attempt(ctx, node, &r, min(patience, left)); err == nil {
			if failures > 0 {
				c.node.Store(int32(node))
			}
			return result, nil
		}
		if err.Code == "bad_request" && r.ticket != "" { // the ticket or the node may be too old
			// Without its ticket, the write is another one to the cluster. That is safe only if no copy can have run.
			if err.kind = ErrUnavailable; !mayHaveRun {
				r.ticket = ""
				err = previous
				continue
			}
		}
		if err.Code == "timeout" {
			timeouts++
			if left < patience && previous != nil { // an attempt that was cut short says less about the cause
				err = newError(err.kind, previous.Code, previous.Message)
			}
		}
		if err.kind == ErrUnknownOutcome {
			mayHaveRun = r.once
			err.kind = ErrUnavailable
		} else if err.kind == ErrCompacted || (err.kind == ErrNotDone && err.Code == "tls") {
			// Another node may do better.
			if refused[node] = true; err.kind == ErrCompacted {
				compacted = err
			}
			if len(refused) == count {
				break
			}
		} else if err.kind != ErrUnavailable {
			break
		}
		// Callers whose deadline is shorter than an attempt must get away from a silent node too.
		if ctx.Err() == nil || !r.waits {
			c.leave(ctx, node, *err)
		}
		if failures++; failures%count == 0 {
			pause(ctx, min(50*time.Millisecond*time.Duration(failures/count), time.Second/2, time.Until(deadline)))
		}
	}
	switch {
	case ctx.Err() != nil:
		err = canceled(ctx)
	case err.Code == "tls" && len(refused) < count:
		err.kind = ErrUnavailable
	}
	if mayHaveRun {
		err.kind = ErrUnknownOutcome
	}
	return nil, err
}

// leave makes later requests begin at the next node.
func (c *Client) leave(ctx context.Context, node int, err Error) {
	c.node.CompareAndSwap(int32(node), int32((node+1)%len(c.pools)))
	if c.config.OnRetry != nil && ctx.Err() == nil {
		c.config.OnRetry(&err)
	}
}

func canceled(ctx context.Context) *Error {
	cause := context.Cause(ctx)
	return &Error{Code: "canceled", Message: cause.Error(), kind: ErrNotDone, cause: errors.Join(ctx.Err(), cause)}
}

func randomKey() string {
	var key [16]byte
	if _, err := rand.Read(key[:]); err != nil {
		panic(err) // the system has no randomness, which is fatal in crypto/rand itself since Go 1.24
	}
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
