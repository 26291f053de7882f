package synod

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"
)

// Percentages of the TTL. They leave time to try three nodes before a lease counts as lost, and to stop after that.
const (
	renewAfter = 25
	attemptFor = 20
	lostAfter  = 70
)

// So many releases run at once, beside the ordinary calls.
const releasesMax = 64

// Lease is a lease that a goroutine renews until it is released or lost.
type Lease struct {
	ID    string
	Fence Cond // for transactions; it holds only while the cluster still has this lease or lock

	client  *Client
	ttl     time.Duration
	ctx     context.Context
	end     context.CancelCauseFunc
	mutex   sync.Mutex
	renewed time.Time
	verdict func() error // releases a lock once, and remembers the result; nil for a plain lease
}

// Lock is a lock that is held.
type Lock struct {
	*Lease
	Token int64 // larger than that of every earlier holder
}

// LockOptions has the settings of a lock. Every field has a default.
type LockOptions struct {
	TTL    time.Duration // at least 3 s; 10 s by default
	Holder string        // tells people who has the lock; the host name by default
	Strict bool          // has no effect, because every lock reports its loss with [ErrLockLost]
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
	l.mutex.Lock()
	defer l.mutex.Unlock()
	return l.check()
}

// untilRenewal returns the time until the next renewal, which is negative while that runs.
func (l *Lease) untilRenewal() time.Duration {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	return time.Until(l.renewed.Add(l.ttl / 100 * renewAfter))
}

func (l *Lease) check() bool {
	if time.Since(l.renewed) >= l.ttl/100*lostAfter {
		l.end(fmt.Errorf("%w: it could not be renewed in time", ErrLost))
	}
	return l.ctx.Err() == nil
}

// Release revokes the lease, which deletes its keys. It takes no context, so that it also works in a program that is
// being stopped, and gives up after the client's Timeout or the TTL. After an error, the lease expires instead.
// If a lock was lost before its release, the error is [ErrLockLost].
func (l *Lease) Release() error {
	if l.verdict != nil {
		return l.verdict()
	}
	l.end(nil)
	_, err := l.client.sendRelease(l.client.revocation(l.ID, l.ttl))
	return err
}

// releaseLock also checks the fence, because someone may have deleted the lock just now.
func (l *Lease) releaseLock(name string) error {
	wasHeld := l.Held()
	l.end(nil)
	revoke := []Op{opRevoke(l.ID)}
	result, err := l.client.sendRelease(request{
		path:    "/v1/txn",
		body:    Txn{If: []Cond{l.Fence}, Then: revoke, Else: revoke}.body(),
		once:    true, // a second run would find the fence false
		timeout: min(l.client.config.Timeout, l.ttl),
	})
	if !wasHeld || (err == nil && !result.Held) {
		return newError(ErrLockLost, "lock_lost", fmt.Sprintf("someone else may have had the lock %q meanwhile", name))
	}
	return err
}

// Lease creates a lease that renews itself, also after ctx has ended. Its id begins with prefix, which the user must
// have rights to write.
func (c *Client) Lease(ctx context.Context, prefix string, ttl time.Duration) (*Lease, error) {
	id, sent, err := c.grant(ctx, prefix, ttl)
	if err != nil {
		return nil, err
	}
	return c.keep(id, ttl, sent, Cond{object{}.with("lease", id)}), nil
}

// Lock waits in a lock's queue, through any outage, until it has the lock or ctx ends. The lock outlives ctx.
func (c *Client) Lock(ctx context.Context, name string, options LockOptions) (*Lock, error) {
	for {
		lock, err := c.waitInLine(ctx, name, options)
		if !errors.Is(err, ErrUnavailable) { // otherwise, the waiter has lost its lease or its place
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
	return c.claim(ctx, name, options, nil)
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
	found, err := c.find(ctx, "lock/"+name, "")
	if err != nil {
		return Holder{}, err
	}

	holder := found.value()
	if end := strings.LastIndex(holder, ",id="); end >= 0 {
		holder = holder[:end]
	}
	return Holder{holder, found.Created}, nil
}

func (c *Client) attemptTimeout(ttl time.Duration) time.Duration {
	return min(c.config.AttemptTimeout, ttl/100*attemptFor)
}

// grant returns the id of a new lease, and a time before its TTL began.
func (c *Client) grant(ctx context.Context, prefix string, ttl time.Duration) (string, time.Time, error) {
	if ttl < time.Millisecond {
		return "", time.Time{}, newError(ErrNotDone, "bad_request", fmt.Sprintf("a TTL of %v is too short", ttl))
	}
	// A repeat makes a new lease, so the time is right for it. The unused one has no keys, and expires.
	body := object{"ttl_ms": milliseconds(ttl)}.with("prefix", prefix).encode()
	granted, err := c.call(ctx, request{path: "/v1/leases", body: body, attemptTimeout: c.attemptTimeout(ttl)})
	if err != nil {
		return "", time.Time{}, err
	}
	return granted.ID + string(granted.IDBytes), granted.sent, nil
}

func opRevoke(id string) Op { return Op{object{"op": "revoke"}.with("lease", id)} }

func opKeepAlive(id string) Op { return Op{object{"op": "keep_alive"}.with("lease", id)} }

func (c *Client) revocation(id string, ttl time.Duration) request {
	return request{path: "/v1/txn", body: Txn{Then: []Op{opRevoke(id)}}.body(), timeout: min(c.config.Timeout, ttl)}
}

// sendRelease waits for a turn for at most half of the request's timeout. After that, a further connection is better
// than a lock that stays until it expires.
func (c *Client) sendRelease(r request) (*response, error) {
	began := time.Now()
	if c.releases.enter(context.Background(), r.timeout/2) == nil {
		defer c.releases.leave()
	}
	r.timeout -= min(time.Since(began), r.timeout/2)
	return c.send(context.Background(), r)
}

func (c *Client) keep(id string, ttl time.Duration, renewed time.Time, fence Cond) *Lease {
	l := &Lease{ID: id, Fence: fence, client: c, ttl: ttl, renewed: renewed}
	l.ctx, l.end = context.WithCancelCause(context.Background())
	go l.renew(renewal{lease: l, fence: fence, action: opKeepAlive(id)})
	return l
}

func (l *Lease) renew(next renewal) {
	for l.Held() {
		// The timer gives the signal, whatever the request is doing.
		alarm := time.AfterFunc(time.Until(l.renewed.Add(l.ttl/100*lostAfter)), func() { l.Held() })
		sleep(l.ctx, l.untilRenewal())
		if l.ctx.Err() != nil {
			alarm.Stop()
			return
		}

		result, err := l.client.sendRenewal(next)
		l.mutex.Lock()
		switch {
		case err != nil:
			l.end(fmt.Errorf("%w: %v", ErrLost, err))
		case !result.Held:
			l.end(errGone)
		case l.check():
			l.renewed = result.sent
		}
		l.mutex.Unlock()
		alarm.Stop()
	}
}
