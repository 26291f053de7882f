package synod

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"
)

const (
	foreverMs = 1_000_000_000_000
	// A lock that is released sooner pays nothing for its guard.
	guardDelay = 250 * time.Millisecond
	// How long a caller that has given up is kept waiting for the revocation of its place in the queue.
	withdrawalMax = time.Second
)

var hostname = sync.OnceValue(func() string {
	name, _ := os.Hostname() // the holder may be empty
	return name
})

// claim asks for a lock with one lease. It fails with ErrUnavailable if that has expired.
func (c *Client) claim(ctx context.Context, name string, options LockOptions, waits bool) (*Lock, error) {
	ttl := cmp.Or(options.TTL, 10*time.Second)
	granted, _, err := c.grant(ctx, "lock/"+name+"/", ttl)
	if err != nil {
		return nil, err
	}
	id := granted.ID + string(granted.IDBytes)

	holder := strings.ToValidUTF8(cmp.Or(options.Holder, hostname()), "\ufffd")
	body := object{}.with("lease", id).with("holder", holder).withJSON("keep_place", waits)
	body = body.withJSON("holders", cmp.Or(options.Holders, 1))
	if waits {
		body = body.withJSON("wait_ms", int64(foreverMs))
	}
	r := c.leaseRequest(methodPost, "/v1/locks/", name, ttl)
	r.body = body.encode()
	r.waits = waits

	for {
		held, renewed, err := c.ask(ctx, r, ttl)
		failure, _ := errors.AsType[*Error](err)
		switch {
		case err == nil && held.Held:
			return c.newLock(name, id, ttl, held, renewed), nil
		case err == nil && !waits:
			err = newError(ErrLockHeld, "lock_held", fmt.Sprintf("the lock %q is taken", name))
		case err == nil:
			continue
		case failure.Code == "no_lease":
			err = newError(ErrUnavailable, failure.Code, "the lease expired during the wait for the lock")
		case waits && ctx.Err() == nil && errors.Is(err, ErrUnavailable):
			continue
		}
		c.withdraw(id, ttl)
		return nil, err
	}
}

// ask sends one lock request. If it gets the lock, it also returns a time before the lock's TTL began.
func (c *Client) ask(ctx context.Context, r request, ttl time.Duration) (reply, instant, error) {
	result, err := c.send(ctx, r)
	held, err := replyOf(result, err)
	if err != nil || !held.Held || now()-result.sent <= ttl/100*renewAfter {
		return held, result.sent, err
	}

	// The node has renewed the lease during the wait, but the client cannot know when.
	renewed, lost, err := c.sendRenewals(ctx, []string{held.Hold}, ttl)
	if len(lost) > 0 {
		err = newError(ErrNotDone, "no_lease", "the lock has ended")
	}
	return held, renewed, err
}

// withdraw revokes a lease, which also defeats a lock request that is still on its way. In an outage, that goes on in
// the background.
func (c *Client) withdraw(id string, ttl time.Duration) {
	ctx, done := context.WithCancel(context.Background())
	go func() {
		defer done()
		r := c.leaseRequest(methodDelete, "/v1/leases/", id, ttl)
		r.attemptTimeout = 0
		_, _ = c.send(context.Background(), r) // the lease expires anyway
	}()
	sleep(ctx, withdrawalMax)
}

func (c *Client) newLock(name, id string, ttl time.Duration, held reply, renewed instant) *Lock {
	l := c.keep(id, held.Hold, ttl, renewed)
	l.Fence = Cond{object{}.with("hold", held.Hold)}
	guard := time.AfterFunc(guardDelay, l.guard)
	l.verdict = sync.OnceValue(func() error {
		guard.Stop()
		wasHeld := l.Held()
		released, err := l.release(flagNamed) // a second run would find the lock gone
		if !wasHeld || (err == nil && !released.Held) {
			return newError(ErrLockLost, "lock_lost", fmt.Sprintf("someone else may have had the lock %q meanwhile", name))
		}
		return err
	})
	return &Lock{Lease: l, Token: held.Token, Seat: held.Seat}
}

// guard ends a lock as soon as someone breaks it. The next renewal would notice that too, so a failure loses no lock.
func (l *Lease) guard() {
	r := l.client.leaseRequest(methodGet, fmt.Sprint("/v1/holds/?wait_ms=", int64(foreverMs)), l.hold, l.ttl)
	r.waits = true
	for l.ctx.Err() == nil {
		if hold, err := replyOf(l.client.send(l.ctx, r)); err == nil && !hold.Held {
			l.end(errGone)
		}
		sleep(l.ctx, guardDelay)
	}
}
