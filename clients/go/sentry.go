package synod

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"
)

const (
	// The time between two checks of the locks that have no watch.
	checkPause = 250 * time.Millisecond
	// One in so many checks includes all locks, and starts watches. A watch uses up a connection, so few brief locks
	// should get one.
	fullCheckEvery = 4
	// Each watch takes a connection.
	watchesMax  = 8
	locksPerTxn = 500
)

var errGone = fmt.Errorf("%w: it has expired or was deleted", ErrLost)

type heldLock struct {
	lease *Lease
	key   string
	token int64
}

// sentry tells the holders of locks at once if someone has broken them. Renewals would notice that only later.
//
// One goroutine checks all of a client's locks with shared reads, and gives the oldest ones a watch. A lock with a
// watch is checked less often, but still is, because a watch at a paused node reports nothing. A failure here loses no
// lock.
type sentry struct {
	mutex     sync.Mutex
	locks     map[heldLock]bool
	watched   map[heldLock]bool
	hasPatrol bool
}

// due returns the locks to check, the oldest first. If no lock is held, the patrol must end.
func (s *sentry) due(includesWatched bool) (due []heldLock, goesOn bool) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	for lock := range s.locks {
		if lock.lease.ctx.Err() != nil {
			delete(s.locks, lock)
		} else if includesWatched || !s.watched[lock] {
			due = append(due, lock)
		}
	}
	slices.SortFunc(due, func(a, b heldLock) int { return cmp.Compare(a.token, b.token) })

	s.hasPatrol = len(s.locks) > 0
	return due, s.hasPatrol
}

// beginWatch reports whether the caller must start a watch, and call endWatch when that is over.
func (s *sentry) beginWatch(lock heldLock) bool {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if lock.lease.ctx.Err() != nil || s.watched[lock] || len(s.watched) == watchesMax {
		return false
	}
	s.watched[lock] = true
	return true
}

func (s *sentry) endWatch(lock heldLock) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	delete(s.watched, lock)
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
	for number := 1; ; number++ {
		time.Sleep(checkPause)
		isFull := number%fullCheckEvery == 0
		due, goesOn := c.sentry.due(isFull)
		if !goesOn {
			return
		}

		for locks := range slices.Chunk(due, locksPerTxn) {
			if revision, err := c.checkLocks(locks); isFull && err == nil {
				c.startWatches(locks, revision)
			}
		}
	}
}

// checkLocks ends the locks that are lost. If none is, it returns a revision at which all were held.
func (c *Client) checkLocks(locks []heldLock) (int64, error) {
	var fences, gets Txn
	for _, lock := range locks {
		fences.If = append(fences.If, IfVersion(lock.key, lock.token))
	}
	result, err := c.send(context.Background(), request{path: "/v1/txn", body: fences.body()})
	if err != nil {
		return 0, err
	}
	if result.Held {
		return result.Revision, nil
	}

	for _, lock := range locks {
		gets.Then = append(gets.Then, OpGet(lock.key))
	}
	result, err = c.send(context.Background(), request{path: "/v1/txn", body: gets.body()})
	if err != nil {
		return 0, err
	}
	if len(result.Answers) != len(locks) {
		return 0, errors.New("the response does not fit the request")
	}

	for i, answer := range result.Answers {
		if answer.Answer != "failed" && answer.Version != locks[i].token {
			locks[i].lease.end(errGone)
		}
	}
	return 0, errGone
}

func (c *Client) startWatches(locks []heldLock, revision int64) {
	for _, lock := range locks {
		if c.sentry.beginWatch(lock) {
			go c.watchLock(lock, revision)
		}
	}
}

// watchLock follows one stream. Any change of the key breaks the fence.
func (c *Client) watchLock(lock heldLock, after int64) {
	defer c.sentry.endWatch(lock)
	w := watch{selector: "key", key: lock.key, isOptional: true, hasPosition: true, after: after}
	_, _ = c.events(lock.lease.ctx, &w, func(name string, _ Event) bool { // the checks go on after a failure
		if name == "change" {
			lock.lease.end(errGone)
		}
		return name != "change"
	})
}
