package synod

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"sync"
	"time"
)

// The longest wait of one lock request. A paused node is noticed only after it.
const pollMax = 5 * time.Second

// A parked waiter repeats its request now and then, because it can reach the head of the queue if someone deletes the
// places of others. A node reads the whole queue for that, so only about this many do it in the time of one poll.
const rechecksPerPoll = 32

// waitInLine waits for a lock until it has it, or has lost its lease or its place.
func (c *Client) waitInLine(ctx context.Context, name string, options LockOptions) (*Lock, error) {
	w := c.lockTurns.enter(name)
	defer c.lockTurns.leave(w)
	return c.claim(ctx, name, options, w)
}

// claim asks for a lock with one lease. Without a waiter, it asks once.
func (c *Client) claim(ctx context.Context, name string, options LockOptions, w *waiter) (lock *Lock, err error) {
	host, _ := os.Hostname() // the holder may be empty
	holder := cmp.Or(options.Holder, host)
	ttl := cmp.Or(options.TTL, 10*time.Second)
	id := ""
	var joined int64
	defer func() {
		if lock == nil && id != "" {
			c.withdraw(id)
		}
	}()
	for {
		if w != nil && w.joinTurn != nil {
			select {
			case <-w.joinTurn:
			case <-ctx.Done():
				return nil, canceled(ctx)
			}
		}
		if err = nil; id == "" {
			id, _, err = c.grant(ctx, "lock/"+name+"/", ttl)
		}
		var reply *response
		if err == nil {
			reply, err = c.ask(ctx, name, holder, id, ttl, w)
		}
		var failure *Error
		switch {
		case err == nil && reply.Held:
			lease := c.keep(id, ttl, reply.sent, IfVersion("lock/"+name, reply.Token))
			lease.verdict = sync.OnceValue(func() error { return lease.releaseLock(name) })
			c.guard(heldLock{lease, "lock/" + name, reply.Token})
			return &Lock{lease, reply.Token}, nil
		case err == nil && w == nil:
			return nil, newError(ErrLockHeld, "lock_held", fmt.Sprintf("the lock %q is taken", name))
		case err == nil && joined != 0 && reply.Joined > joined:
			return nil, newError(ErrUnavailable, "no_place", "the place in the lock's queue was deleted")
		case err == nil:
			joined = cmp.Or(joined, reply.Joined)
			c.lockTurns.endJoin(w)
			c.awaitPollTurn(ctx, w, parkedLease{id, ttl, reply.sent})
		case errors.As(err, &failure) && failure.Code == "no_lease":
			id = ""
			return nil, newError(ErrUnavailable, failure.Code, "the lease expired during the wait for the lock")
		case w == nil || ctx.Err() != nil || !errors.Is(err, ErrUnavailable):
			return nil, err
		}
	}
}

func pollOf(ttl time.Duration) time.Duration { return min(ttl/100*renewAfter, pollMax) }

// ask sends one lock request. It renews the lease, which keeps the place in the queue.
func (c *Client) ask(ctx context.Context, name, holder, id string, ttl time.Duration, w *waiter) (*response, error) {
	var poll time.Duration
	if w.mayPoll() {
		poll = pollOf(ttl)
	}
	body := object{"holder": holder, "wait_ms": milliseconds(poll), "keep_place": w != nil}
	return c.send(ctx, request{
		path:           "/v1/locks/" + url.PathEscape(name),
		body:           body.with("lease", id).encode(),
		waits:          poll > 0,
		timeout:        poll + c.config.Timeout,
		attemptTimeout: poll + c.attemptTimeout(ttl),
	})
}

// awaitPollTurn returns when the waiter may poll, or must repeat its join.
func (c *Client) awaitPollTurn(ctx context.Context, w *waiter, lease parkedLease) {
	if w.mayPoll() {
		return
	}
	length := c.park(w, lease)
	select {
	case <-w.pollTurn:
	case <-ctx.Done():
	case <-time.After(pollOf(lease.ttl) * time.Duration(1+length/rechecksPerPoll)):
		c.lockTurns.beginJoin(w)
	}
}
