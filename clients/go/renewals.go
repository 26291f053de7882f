package synod

import (
	"context"
	"encoding/json/v2"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"
)

const (
	// Leases with the same TTL that are due at one of these ticks share their requests.
	ticksPerTTL     = 20
	holdsPerRequest = 500
)

var errGone = fmt.Errorf("%w: it has expired or was deleted", ErrLost)

// renewals has the leases that are alive, by their TTL, so that a short one never waits behind longer ones.
type renewals struct {
	mutex sync.Mutex
	byTTL map[time.Duration]map[*Lease]bool
}

// add reports whether the caller must start the ticks of this TTL.
func (r *renewals) add(l *Lease) bool {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	isFirst := r.byTTL[l.ttl] == nil
	if isFirst {
		r.byTTL[l.ttl] = map[*Lease]bool{}
	}
	r.byTTL[l.ttl][l] = true
	return isFirst
}

func (r *renewals) remove(l *Lease) {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	delete(r.byTTL[l.ttl], l)
}

// takeDue returns the leases to renew now. If none is alive, the ticks must end.
func (r *renewals) takeDue(ttl time.Duration) (due []*Lease, goesOn bool) {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	// Half a tick of tolerance keeps leases that were renewed together at the same tick.
	latest := now() - ttl/100*renewAfter + ttl/ticksPerTTL/2
	for l := range r.byTTL[ttl] {
		if l.ctx.Err() != nil {
			delete(r.byTTL[ttl], l)
		} else if instant(l.renewed.Load()) <= latest {
			due = append(due, l)
		}
	}

	if len(r.byTTL[ttl]) == 0 {
		delete(r.byTTL, ttl)
	}
	return due, r.byTTL[ttl] != nil
}

func (c *Client) tick(ttl time.Duration) {
	for range time.Tick(ttl / ticksPerTTL) {
		due, goesOn := c.renewals.takeDue(ttl)
		if !goesOn {
			return
		}
		var requests sync.WaitGroup
		for some := range slices.Chunk(due, holdsPerRequest) {
			requests.Go(func() { c.renew(some) })
		}
		requests.Wait()
	}
}

// renew sends one request for leases with the same TTL. After an outage, they are due again at the next tick.
func (c *Client) renew(leases []*Lease) {
	holds := make([]string, len(leases))
	for i, l := range leases {
		holds[i] = l.hold
	}
	sent, lost, err := c.sendRenewals(context.Background(), holds, leases[0].ttl)

	for i, l := range leases {
		switch {
		case slices.Contains(lost, i):
			l.end(errGone)
		case err == nil:
			l.extend(sent)
		case !errors.Is(err, ErrUnavailable):
			l.end(fmt.Errorf("%w: %v", ErrLost, err))
		}
	}
}

// sendRenewals returns a time before the new TTLs began, and the indexes of the holds that have ended.
func (c *Client) sendRenewals(ctx context.Context, holds []string, ttl time.Duration) (instant, []int, error) {
	list, _ := json.Marshal(holds) // they come from JSON
	r := c.leaseRequest(methodPost, "/v1/renewals", "", ttl)
	r.body = object{}.withJSON("holds", string(list)).encode()
	r.timeout = min(c.config.Timeout, ttl/100*(lostAfter-renewAfter))

	result, err := c.send(ctx, r)
	renewed, err := replyOf(result, err)
	return result.sent, renewed.Lost, err
}
