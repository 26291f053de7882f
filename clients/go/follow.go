package synod

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"maps"
	"time"
)

// A loop over Follow that has left a change unread for so long skips to the newest copy.
const lagMax = 100 * time.Millisecond

// Follow yields a copy of the keys with a prefix, now and after each change, through any outage. Each copy shows one
// revision, and never a part of a write. A loop that falls behind by 100 ms skips to the newest copy. If no node has
// the next change any more, Follow reads the keys again. An error ends the sequence: that of the context, or a refusal.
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
		m := mirror{state: Snapshot{Values: map[string]string{}, Collections: map[string]string{}}}
		for {
			var patience time.Duration
			if options.Stale && !m.hasBegun {
				patience = c.config.AttemptTimeout
			}
			err := c.feed(ctx, prefix, &m, patience, yield)
			if errors.Is(err, errNoFirstCopy) {
				if err = c.readStale(ctx, prefix, &m); err == nil && !yield(m.copy(), nil) {
					return
				}
			} else if err == nil {
				return
			}

			if err != nil && !errors.Is(err, ErrCompacted) && !errors.Is(err, ErrUnavailable) {
				yield(Snapshot{}, err)
				return
			}
		}
	}
}

var errNoFirstCopy = errors.New("there is no first copy")

// feed yields copies until its watch fails, or the loop ends. The first must come within patience, unless that is 0.
func (c *Client) feed(
	ctx context.Context, prefix string, m *mirror, patience time.Duration, yield func(Snapshot, error) bool,
) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timer := time.AfterFunc(cmp.Or(patience, never), func() { cancel(errNoFirstCopy) })
	defer timer.Stop()

	var write []Event
	isBehind := false
	for event, err := range c.Watch(ctx, prefix, WithPrefix(), WithInitial(), func(w *watch) { w.isMirror = true }) {
		if err != nil {
			return err
		}
		if event.IsInitial && !timer.Stop() {
			return errNoFirstCopy
		}

		isBehind = !event.isPause && (isBehind || now()-event.arrived > lagMax)
		if !event.isPause {
			write = append(write, event)
		}
		if !event.isPause && !event.IsContinued {
			m.apply(write...)
			write = nil
		}
		if m.isNew && !isBehind && !yield(m.copy(), nil) {
			break
		}
	}
	return nil
}

func (c *Client) readStale(ctx context.Context, prefix string, m *mirror) error {
	present := Event{IsInitial: true}
	for pages := (pager{prefix: prefix}); !pages.isDone; present.Revision = pages.revision {
		entries, err := pages.list(ctx, c, ListOptions{Stale: true}, pageKeys)
		if err != nil {
			return err
		}
		for _, entry := range entries {
			present.Changes = append(present.Changes, Change{Key: entry.Key, Value: entry.Value, Type: entry.Type})
		}
	}

	m.apply(present)
	m.state.IsStale = true
	return nil
}

// mirror has the followed keys.
type mirror struct {
	state    Snapshot
	hasBegun bool
	isNew    bool // the consumer has not seen state
}

func (m *mirror) copy() Snapshot {
	m.isNew = false
	snapshot := Snapshot{Revision: m.state.Revision, Values: maps.Clone(m.state.Values), IsStale: m.state.IsStale}
	if len(m.state.Collections) > 0 {
		snapshot.Collections = maps.Clone(m.state.Collections)
	}
	return snapshot
}

// apply takes the events of one write.
func (m *mirror) apply(write ...Event) {
	for _, next := range write {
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
	}

	m.state.IsStale = false
	m.hasBegun = true
	m.isNew = true
}
