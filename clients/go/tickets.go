package synod

import (
	"sync"
	"time"
)

// The cluster's clock and this one may drift apart, so a time limit is counted only from a recent ticket.
const ticketAgeMax = 30 * time.Second

// A ticket comes with the response to a write. It lets one later write reuse that write's record in the cluster,
// whereas a write with only an idempotency key occupies a new record for more than a minute.
type ticket struct {
	text string
	sent time.Time // when the attempt that got it began
}

// tickets is a stack of unused tickets. Each write takes one and returns at most one, which bounds its size.
type tickets struct {
	mutex  sync.Mutex
	unused []ticket
}

func (t *tickets) push(next ticket) {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	t.unused = append(t.unused, next)
}

// pop returns a ticket, which is empty if there is none.
func (t *tickets) pop() ticket {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	last := len(t.unused) - 1
	if last < 0 || time.Since(t.unused[last].sent) > ticketAgeMax {
		t.unused = nil
		return ticket{}
	}
	newest := t.unused[last]
	t.unused = t.unused[:last]
	return newest
}
