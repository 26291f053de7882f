package synod

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"
)

const (
	renewalTurns = 16
	// If one of them has lost its lease, each repeats the request on a connection of its own.
	renewalsPerTxn = 100
)

type renewal struct {
	lease  *Lease
	fence  Cond
	action Op
	reply  chan *response // gets nil if the shared request has not renewed the lease
}

type renewalQueue struct {
	running int
	waiting []renewal
}

// renewals limits the connections of renewals. Those that find all turns taken wait, and then share transactions.
//
// Each attempt timeout has its own queue, so that a short lease never waits while longer ones wait for a silent node.
type renewals struct {
	mutex  sync.Mutex
	queues map[time.Duration]*renewalQueue
}

// enter reports whether the renewal has got a turn. The caller must then call take until that ends the turn.
func (r *renewals) enter(attemptTimeout time.Duration, next renewal) bool {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	if r.queues[attemptTimeout] == nil {
		r.queues[attemptTimeout] = &renewalQueue{}
	}

	queue := r.queues[attemptTimeout]
	if queue.running == renewalTurns {
		queue.waiting = append(queue.waiting, next)
		return false
	}
	queue.running++
	return true
}

// take returns the renewals for one transaction. If there are none, the turn ends.
func (r *renewals) take(attemptTimeout time.Duration) []renewal {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	queue := r.queues[attemptTimeout]
	some := queue.waiting[:min(len(queue.waiting), renewalsPerTxn)]
	queue.waiting = queue.waiting[len(some):]

	if len(some) == 0 {
		queue.running--
	}
	if queue.running == 0 {
		delete(r.queues, attemptTimeout)
	}
	return some
}

// sendRenewal renews a lease with a shared request, or else with its own.
func (c *Client) sendRenewal(next renewal) (*response, error) {
	l := next.lease
	attemptTimeout := c.attemptTimeout(l.ttl)
	next.reply = make(chan *response, 1)
	if c.renewals.enter(attemptTimeout, next) {
		defer func() { go c.renewWaiting(attemptTimeout) }()
	} else {
		select {
		case reply := <-next.reply:
			if reply != nil {
				return reply, nil
			}
		case <-l.ctx.Done():
		}
	}

	own := renewalRequest([]renewal{next}, attemptTimeout)
	own.timeout = l.ttl / 100 * lostAfter // the context ends the request before that
	return c.send(l.ctx, own)
}

func (c *Client) renewWaiting(attemptTimeout time.Duration) {
	for some := c.renewals.take(attemptTimeout); len(some) > 0; some = c.renewals.take(attemptTimeout) {
		reply := c.renewTogether(some, attemptTimeout)
		for _, each := range some {
			each.reply <- reply
		}
	}
}

// renewTogether keeps trying through an outage. It returns nil unless it has renewed all leases that have not ended.
func (c *Client) renewTogether(some []renewal, attemptTimeout time.Duration) *response {
	for {
		some = slices.DeleteFunc(slices.Clone(some), func(each renewal) bool { return each.lease.ctx.Err() != nil })
		if len(some) == 0 {
			return nil
		}

		reply, err := c.send(context.Background(), renewalRequest(some, attemptTimeout))
		if err == nil && reply.Held {
			return reply
		}
		if !errors.Is(err, ErrUnavailable) {
			return nil
		}
	}
}

func renewalRequest(some []renewal, attemptTimeout time.Duration) request {
	var txn Txn
	for _, each := range some {
		txn.If = append(txn.If, each.fence)
		txn.Then = append(txn.Then, each.action)
	}
	return request{path: "/v1/txn", body: txn.body(), attemptTimeout: attemptTimeout}
}
