package synod

import (
	"context"
	"errors"
	"iter"
	"maps"
	"sync"
	"sync/atomic"
	"time"
)

// A loop over Follow that has not been up to date for so long skips to the newest copy.
const lagMax = 100 * time.Millisecond

// Follow yields a copy of the keys with a prefix, now and after each change, through any outage. Each copy shows one
// revision, and never a part of a write. A loop that falls behind by 100 ms skips to the newest copy. If no node has the next change any more,
// Follow reads the keys again. An error ends the sequence: that of the context, or a refusal.
//
// For many keys that change often, [Client.Watch] with [WithInitial] saves the copies.
func (c *Client) Follow(ctx context.Context, prefix string) iter.Seq2[Snapshot, error] {
	return c.FollowWith(ctx, prefix, FollowOptions{})
}

// FollowOptions has the settings of [Client.FollowWith].
type FollowOptions struct {
	// Stale lets a program start while the cluster has no majority. If there is no first copy after the attempt timeout,
	// one comes from any node, and has [Snapshot.IsStale]. The next copy is current.
	Stale bool
}

// FollowWith is like [Client.Follow], with options.
func (c *Client) FollowWith(ctx context.Context, prefix string, options FollowOptions) iter.Seq2[Snapshot, error] {
	return func(yield func(Snapshot, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		m := &mirror{state: Snapshot{Values: map[string]string{}, Collections: map[string]string{}}}
		m.current = time.Now()
		m.changed.L = &m.mutex
		go func() { m.end(c.feed(ctx, prefix, m)) }()
		if options.Stale {
			defer time.AfterFunc(c.config.AttemptTimeout, func() { c.feedStale(ctx, prefix, m) }).Stop()
		}
		for {
			snapshot, err := m.next()
			if ctx.Err() != nil {
				yield(Snapshot{}, canceled(ctx))
				return
			}
			if !yield(snapshot, err) || err != nil {
				return
			}
		}
	}
}

// feed passes the changes to the mirror, also while the consumer is busy. It returns the error that ends the sequence.
func (c *Client) feed(ctx context.Context, prefix string, m *mirror) error {
	withEmptied := func(w *watch) { w.flags = flagEmptied }
	for {
		var write Event
		for event, err := range c.Watch(ctx, prefix, WithPrefix(), WithInitial(), withEmptied) {
			if errors.Is(err, ErrCompacted) {
				break
			} else if err != nil {
				return err
			}

			if write.IsContinued {
				event.Changes = append(write.Changes, event.Changes...)
				event.emptied = append(write.emptied, event.emptied...)
			}
			write = event
			if !write.IsContinued {
				m.push(write)
			}
		}
	}
}

// feedStale reads the keys from any node, until the mirror has its first copy.
func (c *Client) feedStale(ctx context.Context, prefix string, m *mirror) {
	for ; ctx.Err() == nil && !m.hasBegun.Load(); sleep(ctx, resumePause) {
		present := Event{IsInitial: true, isStale: true}
		pages := pager{prefix: prefix}
		var entries []Entry
		var err error
		for err == nil && !pages.isDone {
			entries, err = pages.list(ctx, c, ListOptions{Stale: true}, pageKeys)
			for _, entry := range entries {
				present.Changes = append(present.Changes, Change{Key: entry.Key, Value: entry.Value, Type: entry.Type})
			}
		}
		if present.Revision = pages.revision; err == nil {
			m.push(present)
		}
	}
}

// mirror has the followed keys, and the updates that arrived in at most lagMax or during one copy.
type mirror struct {
	mutex     sync.Mutex
	changed   sync.Cond
	state     Snapshot
	isNew     bool      // the consumer has not seen state
	isCopying bool      // state must not change
	pending   []Event   // not yet in state
	isAwaited bool      // the consumer has seen everything, and waits
	current   time.Time // when the consumer was last up to date
	hasBegun  atomic.Bool
	err       error
}

func (m *mirror) push(next Event) {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	if m.hasBegun.Swap(true) && next.isStale {
		return
	}
	if m.isAwaited {
		m.current = time.Now()
	}
	m.pending = append(m.pending, next)
	m.skipIfBehind()
	m.changed.Signal()
}

func (m *mirror) end(err error) {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	m.err = err
	m.changed.Signal()
}

// next waits for a copy that the consumer has not seen.
func (m *mirror) next() (Snapshot, error) {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	m.skipIfBehind()
	for !m.isNew && len(m.pending) == 0 {
		if m.err != nil {
			return Snapshot{}, m.err
		}
		m.isAwaited = true
		m.changed.Wait()
		m.isAwaited = false
	}
	if !m.isNew {
		m.apply(1)
	}
	m.isNew = false
	if len(m.pending) == 0 {
		m.current = time.Now()
	}
	return m.copyState(), nil
}

// copyState releases the mutex while it works. Otherwise, the changes of a large map would pile up in the socket.
func (m *mirror) copyState() Snapshot {
	m.isCopying = true
	m.mutex.Unlock()
	snapshot := Snapshot{Revision: m.state.Revision, Values: maps.Clone(m.state.Values), IsStale: m.state.IsStale}
	if len(m.state.Collections) > 0 {
		snapshot.Collections = maps.Clone(m.state.Collections)
	}
	m.mutex.Lock()
	m.isCopying = false
	return snapshot
}

func (m *mirror) skipIfBehind() {
	if !m.isCopying && time.Since(m.current) > lagMax {
		m.apply(len(m.pending))
	}
}

// apply moves the oldest pending updates into the state.
func (m *mirror) apply(count int) {
	for _, next := range m.pending[:count] {
		if next.IsInitial {
			clear(m.state.Values)
			clear(m.state.Collections)
		}
		for _, emptied := range next.emptied {
			isGone := func(key, _ string) bool { return emptied.contains(key) }
			maps.DeleteFunc(m.state.Values, isGone)
			maps.DeleteFunc(m.state.Collections, isGone)
		}
		for _, change := range next.Changes {
			if change.Deleted {
				delete(m.state.Values, change.Key)
			} else {
				m.state.Values[change.Key] = change.Value
			}
			if change.Type == "" {
				delete(m.state.Collections, change.Key)
			} else {
				m.state.Collections[change.Key] = change.Type
			}
		}
		m.state.Revision = next.Revision
		m.state.IsStale = next.isStale
		m.isNew = true
	}
	clear(m.pending[:count])
	m.pending = m.pending[count:]
}
