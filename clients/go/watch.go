package synod

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"net/url"
	"slices"
	"time"
)

// The kinds of events on a channel.
const (
	eventInitial  = 1
	eventChange   = 2
	eventProgress = 3
)

// After a failure, all watches pause equally long, so that the next node reads the missed changes once for all of them.
const resumePause = 100 * time.Millisecond

// WatchOption is an option of [Client.Watch].
type WatchOption func(*watch)

// watch is what one stream passes on to the next.
type watch struct {
	selector, key string
	needsInitial  bool     // the present keys must be read first
	present       []Change // those that the current stream has sent so far
	hasPosition   bool
	after         int64
	isMirror      bool   // it reports emptied ranges and pauses
	held          *Event // waits until it is known whether its write has another event
	writeEnd      int64  // the last revision of the latest write that has several
}

// WithPrefix watches all keys that begin with the given one.
func WithPrefix() WatchOption { return func(w *watch) { w.selector = "prefix" } }

// After begins a watch after this revision, instead of when the loop has first reached a node.
func After(revision int64) WatchOption {
	return func(w *watch) { w.moveTo(revision) }
}

// WithInitial begins a watch with an event that has all present keys, and comes even if there are none. It cannot be
// combined with [After].
func WithInitial() WatchOption { return func(w *watch) { w.needsInitial = true } }

func (w *watch) moveTo(revision int64) {
	w.after = revision
	w.hasPosition = true
}

func (w *watch) path() string {
	path := "/v1/watch?" + w.selector + "=" + url.QueryEscape(w.key)
	if w.hasPosition {
		path += fmt.Sprint("&after=", w.after)
	}
	if w.needsInitial {
		path += "&initial"
	}
	return path
}

// take notes an event of the stream, and appends the events that follow from it for the caller.
func (w *watch) take(ready []Event, kind int64, event Event) []Event {
	if kind == eventInitial {
		w.present = append(w.present, event.Changes...)
	}
	if kind != eventChange && kind != eventProgress {
		return ready
	}
	w.moveTo(event.Revision)

	// The first progress event completes the initial keys.
	if kind == eventProgress && w.needsInitial {
		w.needsInitial = false
		event.Changes = w.takePresent()
		event.IsInitial = true
		return append(ready, event)
	}

	isChange := kind == eventChange
	if w.held != nil && (isChange || event.Revision >= w.writeEnd) {
		w.held.IsContinued = isChange && event.Revision <= w.writeEnd
		ready = append(ready, *w.held)
		w.held = nil
	}

	w.writeEnd = max(w.writeEnd, event.lastRevision)
	if isChange && event.Revision < w.writeEnd {
		w.held = &event
	} else if isChange {
		ready = append(ready, event)
	}
	return ready
}

// takePresent returns the initial keys in order. A later page corrects the keys that have changed since an earlier one.
func (w *watch) takePresent() []Change {
	all := w.present
	w.present = nil
	slices.SortStableFunc(all, func(a, b Change) int { return cmp.Compare(a.Key, b.Key) })

	latest := all[:0]
	for i, change := range all {
		if isLatest := i+1 == len(all) || all[i+1].Key != change.Key; isLatest && !change.Deleted {
			latest = append(latest, change)
		}
	}
	return latest
}

// Watch yields every change of a key once and in order, through any outage. An error ends the sequence: that of the
// context, a refusal, or [ErrCompacted] if no node has the next change any more.
func (c *Client) Watch(ctx context.Context, key string, options ...WatchOption) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		w := watch{selector: "key", key: key}
		for _, option := range options {
			option(&w)
		}
		for goesOn, err := true, error(nil); goesOn; {
			if goesOn, err = c.stream(ctx, &w, yield); err != nil {
				yield(Event{}, err)
			}
		}
	}
}

// stream yields the events of one call. It reports whether the watch should go on with another. An outage is no error.
func (c *Client) stream(ctx context.Context, w *watch, yield func(Event, error) bool) (bool, error) {
	r := request{method: methodGet, path: w.path(), lane: watchLane, waits: true}
	if w.isMirror {
		r.flags = flagEmptied
	}
	opened, err := c.send(ctx, r)
	if errors.Is(err, ErrUnavailable) {
		return true, nil
	} else if err != nil {
		return false, err
	}
	c.watchBegan.Store(int64(now()))
	defer opened.channel.cancel(opened.call, errEnded)

	w.present = nil
	for next := (answer{body: opened.body, arrived: now()}); ; {
		events, err := w.read(next)
		if err != nil {
			return false, err
		}
		if w.isMirror && !opened.channel.hasBacklog(opened.call) {
			events = append(events, Event{isPause: true})
		}
		for _, event := range events {
			if ctx.Err() != nil {
				return false, canceled(ctx)
			} else if !yield(event, nil) {
				return false, nil
			}
		}

		var failure *Error
		if next, failure = opened.channel.next(ctx, opened.call); failure == nil && next.status != http.StatusOK {
			failure = opened.channel.peer.refusal(next.status, next.body)
		}
		if failure != nil {
			c.interrupted(ctx, &opened.attempt, failure)
			return true, nil
		}
	}
}

// read returns the events that follow from an answer for the caller.
func (w *watch) read(next answer) (ready []Event, _ error) {
	fields := cursor{rest: next.body}
	for len(fields.rest) > 0 {
		kind, event := readEvent(&fields)
		event.arrived = next.arrived
		ready = w.take(ready, kind, event)
	}
	return ready, fields.err()
}

// interrupted handles the end of a stream. If the cause is final, the next call of the watch fails with it.
func (c *Client) interrupted(ctx context.Context, a *attempt, cause *Error) {
	if cause == errBehind || ctx.Err() != nil {
		return
	}
	if IsOutage(cause) {
		c.leave(a.lane, a.channel, cause)
	}
	c.report(ctx, newError(ErrUnavailable, "watch_ended", cause.Message))
	sleep(ctx, resumePause)
}

// isInitial reports whether an answer has initial keys. A watch must keep all of those anyway, and cannot resume among them.
func isInitial(body []byte) bool { return len(body) > 0 && body[0] == eventInitial }

func readEvent(fields *cursor) (kind int64, event Event) {
	const recordBytes = 7
	kind = fields.number(1)
	event.Revision = fields.number(8)
	event.lastRevision = fields.number(8)
	records := cursor{rest: fields.bytes(fields.number(4) * recordBytes)}

	event.Changes = slices.Grow(event.Changes, len(records.rest)/recordBytes)
	for len(records.rest) > 0 {
		recordType := records.number(1)
		key, value := fields.pair(&records)
		if recordType == typeEmptied {
			event.emptied = append(event.emptied, keyRange{key, value})
		} else {
			event.Changes = append(event.Changes, Change{key, value, recordType == typeDeleted, collectionTypes[recordType]})
		}
	}
	return kind, event
}
