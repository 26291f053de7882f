package synod

import (
	"context"
	"slices"
	"sync"
	"time"
)

// All of a client's waiters for a lock have a place in the cluster's queue, but only the first ones need a connection.
// Those poll: they wait for the lock at a node. The others are parked: a goroutine renews their leases.
//
// The queue stands still if a parked waiter is at its head. So a waiter must not join it ahead of lockWaitersMax
// earlier ones. It can pass only those that join at the same time: directMax that do so with their first poll, and
// fewer than joinsMax others. A waiter whose place was deleted starts over, so that the line keeps the order of the
// queue.
const (
	directMax      = 8
	joinsMax       = 4
	lockWaitersMax = directMax + joinsMax // that poll
)

const (
	// How often the leases of parked waiters are looked at. A lock's TTL is at least 3 s.
	renewalTick  = 250 * time.Millisecond
	leasesPerTxn = 500
)

// A turn is closed when it has come.
type turn chan struct{}

func (t turn) hasCome() bool {
	select {
	case <-t:
		return true
	default:
		return false
	}
}

// turnQueue grants its first turns. Unlike with turns, a caller gets its place without blocking.
type turnQueue struct {
	places int
	turns  []turn
}

func (q *turnQueue) enter() turn {
	t := make(turn)
	if q.turns = append(q.turns, t); len(q.turns) <= q.places {
		close(t)
	}
	return t
}

func (q *turnQueue) leave(t turn) {
	index := slices.Index(q.turns, t)
	q.turns = slices.Delete(q.turns, index, index+1)
	if index < q.places && len(q.turns) >= q.places {
		close(q.turns[q.places-1])
	}
}

// A line has a client's waiters for one lock.
type line struct{ joins, polls turnQueue }

type waiter struct {
	name     string
	joinTurn turn // nil: the waiter has joined the queue, or does so with its first poll
	pollTurn turn
}

func (w *waiter) mayPoll() bool { return w != nil && w.joinTurn == nil && w.pollTurn.hasCome() }

type parkedLease struct {
	id      string
	ttl     time.Duration
	renewed time.Time
}

// lockTurns has the line of each lock that has waiters, and the leases of the parked ones.
type lockTurns struct {
	mutex      sync.Mutex
	byName     map[string]*line
	parked     map[*waiter]parkedLease
	hasRenewer bool
}

func (l *lockTurns) enter(name string) *waiter {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	if l.byName[name] == nil {
		l.byName[name] = &line{joins: turnQueue{places: joinsMax}, polls: turnQueue{places: lockWaitersMax}}
	}
	line := l.byName[name]
	w := &waiter{name: name, pollTurn: line.polls.enter()}
	if len(line.polls.turns) > directMax {
		w.joinTurn = line.joins.enter()
	}
	return w
}

func (l *lockTurns) beginJoin(w *waiter) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	w.joinTurn = l.byName[w.name].joins.enter()
}

func (l *lockTurns) endJoin(w *waiter) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	if w.joinTurn != nil {
		l.byName[w.name].joins.leave(w.joinTurn)
		w.joinTurn = nil
	}
}

func (l *lockTurns) leave(w *waiter) {
	l.endJoin(w)
	l.mutex.Lock()
	defer l.mutex.Unlock()
	delete(l.parked, w)
	line := l.byName[w.name]
	if line.polls.leave(w.pollTurn); len(line.polls.turns) == 0 {
		delete(l.byName, w.name)
	}
}

// park has the waiter's lease renewed from now on, and returns the length of its line.
func (c *Client) park(w *waiter, lease parkedLease) int {
	l := &c.lockTurns
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.parked[w] = lease
	if !l.hasRenewer {
		l.hasRenewer = true
		go c.renewParked()
	}
	return len(l.byName[w.name].polls.turns)
}

// takeDue returns the leases to renew now. If no waiter is parked, the renewer must end.
func (l *lockTurns) takeDue() (due []parkedLease, goesOn bool) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	for w, lease := range l.parked {
		if time.Since(lease.renewed) >= lease.ttl/100*renewAfter {
			lease.renewed = time.Now()
			l.parked[w] = lease
			due = append(due, lease)
		}
	}
	l.hasRenewer = len(l.parked) > 0
	return due, l.hasRenewer
}

// renewParked ignores failures. A waiter learns from its next request if its lease has expired.
func (c *Client) renewParked() {
	for due, goesOn := c.lockTurns.takeDue(); goesOn; due, goesOn = c.lockTurns.takeDue() {
		for some := range slices.Chunk(due, leasesPerTxn) {
			var txn Txn
			patience := c.config.AttemptTimeout
			for _, lease := range some {
				txn.Then = append(txn.Then, opKeepAlive(lease.id))
				patience = min(patience, c.attemptTimeout(lease.ttl))
			}
			_, _ = c.send(context.Background(), request{path: "/v1/txn", body: txn.body(), attemptTimeout: patience})
		}
		time.Sleep(renewalTick)
	}
}
