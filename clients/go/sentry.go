package synod

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"
)

const (
	checkPause  = 250 * time.Millisecond // between two checks
	locksPerTxn = 500
)

var errGone = fmt.Errorf("%w: it has expired or was deleted", ErrLost)

type heldLock struct {
	lease *Lease
	key   string
	token int64
}

// sentry tells the holders of locks if someone has broken them. Renewals would notice that only later.
//
// One goroutine checks all of a client's locks with shared reads. A failure here loses no lock. A watch would be
// faster, but it would keep a connection that the renewals may need.
type sentry struct {
	mutex     sync.Mutex
	locks     map[heldLock]bool
	hasPatrol bool
}

// due returns the locks to check. If no lock is held, the patrol must end.
func (s *sentry) due() (due []heldLock, goesOn bool) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	for lock := range s.locks {
		if lock.lease.ctx.Err() != nil {
			delete(s.locks, lock)
			continue
		}
		// A renewal that is near or running checks its lock too, and must find the connection free.
		if lock.lease.untilRenewal() > checkPause {
			due = append(due, lock)
		}
	}

	s.hasPatrol = len(s.locks) > 0
	return due, s.hasPatrol
}

// guard looks after a lock until it is released or lost.
func (c *Client) guard(lock heldLock) {
	s := &c.sentry
	s.mutex.Lock()
	defer s.mutex.Unlock()
	s.locks[lock] = true
	if !s.hasPatrol {
		s.hasPatrol = true
		go c.patrol()
	}
}

func (c *Client) patrol() {
	for {
		time.Sleep(checkPause)
		due, goesOn := c.sentry.due()
		if !goesOn {
			return
		}

		for locks := range slices.Chunk(due, locksPerTxn) {
			c.checkLocks(locks)
		}
	}
}

// checkLocks ends the locks that are lost. It ignores failures, because the next check follows soon.
func (c *Client) checkLocks(locks []heldLock) {
	var fences, gets Txn
	for _, lock := range locks {
		fences.If = append(fences.If, IfVersion(lock.key, lock.token))
	}
	result, err := c.send(context.Background(), request{path: "/v1/txn", body: fences.body()})
	if err != nil || result.Held {
		return
	}

	for _, lock := range locks {
		gets.Then = append(gets.Then, OpGet(lock.key))
	}
	result, err = c.send(context.Background(), request{path: "/v1/txn", body: gets.body()})
	if err != nil || len(result.Answers) != len(locks) {
		return
	}

	for i, answer := range result.Answers {
		if answer.Answer != "failed" && answer.Version != locks[i].token {
			locks[i].lease.end(errGone)
		}
	}
}
