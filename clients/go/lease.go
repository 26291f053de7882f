package synod

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"
)

// Percentages of the TTL. They leave time to try three nodes before a lease counts as lost, and to stop after that.
const (
	renewAfter = 25
	attemptFor = 20
	lostAfter  = 70
)

// Lease is a lease that a goroutine renews until it is released or lost.
type Lease struct {
	ID    string
	Fence Cond // for transactions; it holds only while the cluster still has this lease or lock

	client  *Client
	hold    string // names the lease or lock in renewals and releases
	ttl     time.Duration
	ctx     context.Context
	cancel  context.CancelCauseFunc
	renewed atomic.Int64 // an instant before the current TTL began
	alarm   *time.Timer  // gives the signal of a loss, whatever the renewal is doing
	verdict func() error // releases a lock once, and remembers the result; nil for a plain lease
}

// Lock is a lock that is held.
type Lock struct {
	*Lease
	Token int64 // larger than that of every earlier holder of the lock, or of the seat
	Seat  int   // from 1 to Holders, and no other holder has it
}

// LockOptions has the settings of a lock. Every field has a default.
type LockOptions struct {
	TTL    time.Duration // at least 3 s; 10 s by default
	Holder string        // tells people who has the lock; the host name by default
	Strict bool          // has no effect, because every lock reports its loss with [ErrLockLost]

	Holders int // how many may have the lock at once, each with a seat; 1 by default
}

// Holder is who has a lock.
type Holder struct {
	Name  string // as in [LockOptions]
	Token int64
}

// Context ends when the lease is released. It ends with the cause [ErrLost] when the lease is gone, or when 70% of the
// TTL has passed without a renewal.
func (l *Lease) Context() context.Context { return l.ctx }

// Held reports whether [Lease.Context] is still alive. It reads the clock, so it is right even just after a pause of
// the process.
func (l *Lease) Held() bool {
	if l.timeLeft() <= 0 {
		l.cancel(errOverdue)
	}
	return l.ctx.Err() == nil
}

var errOverdue = fmt.Errorf("%w: it could not be renewed in time", ErrLost)

func (l *Lease) timeLeft() time.Duration {
	return instant(l.renewed.Load()) + l.ttl/100*lostAfter - now()
}

// extend notes a renewal, unless the lease is lost already.
func (l *Lease) extend(sent instant) {
	if l.Held() {
		l.renewed.Store(int64(sent))
		l.alarm.Reset(l.timeLeft())
	}
}

func (l *Lease) end(cause error) {
	l.cancel(cause)
	l.client.renewals.remove(l)
}

// Release revokes the lease, which deletes its keys. It takes no context, so that it also works in a program that is
// being stopped, and gives up after the client's Timeout or the TTL. After an error, the lease expires instead.
// If a lock was lost before its release, the error is [ErrLockLost].
func (l *Lease) Release() error {
	if l.verdict != nil {
		return l.verdict()
	}
	_, err := l.release(0)
	return err
}

func (l *Lease) release(flags byte) (reply, error) {
	l.end(nil)
	l.alarm.Stop()
	r := l.client.leaseRequest(methodDelete, "/v1/holds/", l.hold, l.ttl)
	r.flags = flags
	r.timeout = min(l.client.config.Timeout, l.ttl)
	r.attemptTimeout = 0
	return replyOf(l.client.send(context.Background(), r))
}

// Lease creates a lease that renews itself, also after ctx has ended. Its id begins with prefix, which the user must
// have rights to write.
func (c *Client) Lease(ctx context.Context, prefix string, ttl time.Duration) (*Lease, error) {
	granted, sent, err := c.grant(ctx, prefix, ttl)
	if err != nil {
		return nil, err
	}
	l := c.keep(granted.ID+string(granted.IDBytes), granted.Hold, ttl, sent)
	l.Fence = Cond{object{}.with("lease", l.ID)}
	return l, nil
}

// Lock waits in a lock's queue, through any outage, until it has the lock or ctx ends. The lock outlives ctx.
func (c *Client) Lock(ctx context.Context, name string, options LockOptions) (*Lock, error) {
	for {
		lock, err := c.claim(ctx, name, options, true)
		if !errors.Is(err, ErrUnavailable) { // otherwise, the waiter has lost its lease
			return lock, err
		}
		if ctx.Err() != nil {
			return nil, canceled(ctx)
		}
	}
}

// TryLock is like [Client.Lock], but fails with [ErrLockHeld] if the lock is taken, and with [ErrUnavailable] in an
// outage.
func (c *Client) TryLock(ctx context.Context, name string, options LockOptions) (*Lock, error) {
	return c.claim(ctx, name, options, false)
}

// WithLock waits for a lock, calls work, and releases the lock. The context of work also ends when the lock is lost.
// The error then matches [ErrLockLost], besides any error of work.
func (c *Client) WithLock(
	ctx context.Context, name string, options LockOptions, work func(context.Context, *Lock) error,
) (err error) {
	lock, err := c.Lock(ctx, name, options)
	if err != nil {
		return err
	}
	defer func() {
		if released := lock.Release(); errors.Is(released, ErrLockLost) {
			err = errors.Join(err, released)
		}
	}()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(lock.ctx, func() { cancel(context.Cause(lock.ctx)) })()
	return work(ctx, lock)
}

// LockHolder returns who has a lock. If it is free, the error is [ErrNotFound].
func (c *Client) LockHolder(ctx context.Context, name string) (Holder, error) {
	found, created, err := c.get(ctx, "/v1/keys/", "lock/"+name)
	if err != nil {
		return Holder{}, err
	}

	holder := found.Value
	if end := strings.LastIndex(holder, ",id="); end >= 0 {
		holder = holder[:end]
	}
	return Holder{holder, created}, nil
}

// leaseRequest returns a request that leaves time to try other nodes within the TTL.
func (c *Client) leaseRequest(method method, path, subject string, ttl time.Duration) request {
	patience := min(c.config.AttemptTimeout, ttl/100*attemptFor)
	return request{method: method, path: path, subject: subject, lane: leaseLane, attemptTimeout: patience}
}

// grant returns a new lease, and a time before its TTL began.
func (c *Client) grant(ctx context.Context, prefix string, ttl time.Duration) (reply, instant, error) {
	if ttl < time.Millisecond {
		return reply{}, 0, newError(ErrNotDone, "bad_request", fmt.Sprintf("a TTL of %v is too short", ttl))
	}

	// A repeat makes a new lease, so the time is right for it. The unused one has no keys, and expires.
	r := c.leaseRequest(methodPost, "/v1/leases", "", ttl)
	r.body = object{}.withJSON("ttl_ms", milliseconds(ttl)).with("prefix", prefix).encode()
	result, err := c.call(ctx, r)
	granted, err := replyOf(result, err)
	return granted, result.sent, err
}

// keep renews a lease from now on.
func (c *Client) keep(id, hold string, ttl time.Duration, renewed instant) *Lease {
	l := &Lease{ID: id, client: c, hold: hold, ttl: ttl}
	l.ctx, l.cancel = context.WithCancelCause(context.Background())
	l.renewed.Store(int64(renewed))
	l.alarm = time.AfterFunc(l.timeLeft(), func() { l.Held() })
	if c.renewals.add(l) {
		go c.tick(ttl)
	}
	return l
}
