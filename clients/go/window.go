package synod

import (
	"context"
	"slices"
	"sync"
	"time"
)

const (
	// What a link of 4 Mbit/s carries in a second. The window's limit begins here, and never falls below.
	thinLinkBytes = 1 << 19
	// Smaller requests need no place, since 64 of them fit into the lowest limit.
	smallBytesMax = thinLinkBytes / 64
)

// window limits the bytes of the large requests that are under way. Further ones wait in the order of their arrival.
//
// On a thin link, many at once would all run into the attempt timeout, and be sent again. So the limit follows what the
// link has carried in half of that time.
type window struct {
	mutex   sync.Mutex
	target  time.Duration
	limit   float64
	load    float64
	waiting []*place
}

type place struct {
	size     float64
	load     float64 // the bytes under way when this request began, including its own
	began    time.Time
	admitted chan struct{}

	hasSucceeded bool // the caller sets it before it leaves
}

// enter waits for a place, which the caller must leave. A timeout of 0 means no limit.
func (w *window) enter(ctx context.Context, size int, timeout time.Duration) (*place, error) {
	p := &place{size: float64(size), admitted: make(chan struct{})}
	w.mutex.Lock()
	w.waiting = append(w.waiting, p)
	w.admit()
	mustWait := p.began.IsZero()
	w.mutex.Unlock()
	if !mustWait {
		return p, nil
	}

	select {
	case <-p.admitted:
		return p, nil
	case <-expiry(timeout):
		w.leave(p)
		return nil, waitedTooLong()
	case <-ctx.Done():
		w.leave(p)
		return nil, canceled(ctx)
	}
}

// leave ends a request's place or its wait.
func (w *window) leave(p *place) {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	if p.began.IsZero() {
		w.waiting = slices.DeleteFunc(w.waiting, func(other *place) bool { return other == p })
	} else {
		w.load -= p.size
		w.adjust(p)
	}
	w.admit()
}

func (w *window) adjust(p *place) {
	took := max(time.Since(p.began), time.Microsecond)
	carried := p.load * w.target.Seconds() / took.Seconds()
	if took >= w.target {
		w.limit = max(thinLinkBytes, min(carried, w.limit))
	} else if p.hasSucceeded { // a call can fail before the link has carried it
		w.limit = max(w.limit, min(carried, w.limit+p.size))
	}
}

func (w *window) admit() {
	for len(w.waiting) > 0 && (w.load == 0 || w.load+w.waiting[0].size <= w.limit) {
		p := w.waiting[0]
		w.waiting = w.waiting[1:]
		w.load += p.size
		p.load = w.load
		p.began = time.Now()
		close(p.admitted)
	}
}
