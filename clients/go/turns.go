package synod

import (
	"context"
	"sync"
	"time"
)

// The callers of one client that wait at the cluster for one lock. Each needs a connection.
const lockWaitersMax = 16

// turns has one element for each caller that is running. Further ones wait in the order of their arrival.
type turns chan struct{}

// enter waits for a turn. A timeout of 0 means no limit.
func (t turns) enter(ctx context.Context, timeout time.Duration) error {
	select {
	case t <- struct{}{}:
		return nil
	default:
	}
	var expired <-chan time.Time
	if timeout > 0 {
		expired = time.After(timeout)
	}
	select {
	case t <- struct{}{}:
		return nil
	case <-expired:
		return newError(ErrUnavailable, "timeout", "the call has waited too long for its turn in the client")
	case <-ctx.Done():
		return canceled(ctx)
	}
}

func (t turns) leave() { <-t }

// lockTurns has the turns of each lock that has waiters.
type lockTurns struct {
	mutex  sync.Mutex
	byName map[string]*lockWaiters
}

type lockWaiters struct {
	turns turns
	count int // with and without a turn
}

// of returns the turns of a lock. They stay valid until the caller calls done.
func (l *lockTurns) of(name string) (_ turns, done func()) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	waiters := l.byName[name]
	if waiters == nil {
		waiters = &lockWaiters{turns: make(turns, lockWaitersMax)}
		l.byName[name] = waiters
	}
	waiters.count++
	return waiters.turns, func() {
		l.mutex.Lock()
		defer l.mutex.Unlock()
		if waiters.count--; waiters.count == 0 {
			delete(l.byName, name)
		}
	}
}
