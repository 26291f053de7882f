package synod

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"math"
	"net/url"
	"slices"
	"time"
)

// A healthy node sends an event at least every 10 s.
const silenceMax = 15 * time.Second

// WatchOption is an option of [Client.Watch].
type WatchOption func(*watch)

// watch is what one stream passes on to the next.
type watch struct {
	selector, key string
	needsInitial  bool              // the present keys must be read first
	present       map[string]Change // those that the current stream has sent so far
	hasPosition   bool
	after         int64
	wantsEmptied  bool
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

// take notes an event of the stream, and returns the events that follow from it for the caller.
func (w *watch) take(name string, event Event) []Event {
	if name == "initial" {
		w.collect(event.Changes)
	}
	if name != "change" && name != "progress" {
		return nil
	}
	w.moveTo(event.Revision)

	// The first progress event completes the initial keys.
	if name == "progress" && w.needsInitial {
		changes := slices.SortedFunc(maps.Values(w.present), func(a, b Change) int { return cmp.Compare(a.Key, b.Key) })
		w.needsInitial = false
		w.present = nil
		return []Event{{Revision: event.Revision, Changes: changes, IsInitial: true}}
	}

	var ready []Event
	isChange := name == "change"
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

// collect takes a page of initial keys. A later page corrects the keys that have changed since an earlier one.
func (w *watch) collect(changes []Change) {
	if w.present == nil {
		w.present = map[string]Change{}
	}
	for _, change := range changes {
		if change.Deleted {
			delete(w.present, change.Key)
		} else {
			w.present[change.Key] = change
		}
	}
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
			w.present = nil
			goesOn, err = c.events(ctx, &w, func(name string, received Event) bool {
				for _, event := range w.take(name, received) {
					if !yield(event, nil) {
						return false
					}
				}
				return true
			})
			if err != nil {
				yield(Event{}, err)
			}
		}
	}
}

// events passes the events of one watch stream to handle, until that returns false. It reports whether the watch
// should go on with a new stream. An outage is no error.
func (c *Client) events(ctx context.Context, w *watch, handle func(name string, event Event) bool) (bool, error) {
	result, err := c.openStream(ctx, w.path(), w.wantsEmptied)
	if errors.Is(err, ErrUnavailable) {
		return true, nil
	} else if err != nil {
		return false, err
	}
	defer result.conn.socket.Close()
	defer result.conn.closeWith(ctx)()

	streams := &c.pools[result.node].streams
	streams.add(result.conn)
	defer streams.remove(result.conn)
	if err = readEvents(ctx, liveReader{result, streams}, handle); err == nil {
		return false, nil
	}
	if ctx.Err() != nil {
		return false, canceled(ctx)
	}
	if !streams.remove(result.conn) {
		err = errors.New("the node does not answer")
	}

	cause := fmt.Sprintf("%s: %v", c.pools[result.node].url, err)
	c.leave(ctx, result.node, *newError(ErrUnavailable, "watch_ended", cause))
	pause(ctx, 200*time.Millisecond)
	return true, nil
}

// readEvents returns why the stream has ended, or nil if handle has returned false.
func readEvents(ctx context.Context, from io.Reader, handle func(name string, event Event) bool) error {
	lines := bufio.NewScanner(from)
	lines.Buffer(nil, math.MaxInt32)
	name := ""
	for ctx.Err() == nil && lines.Scan() {
		if rest, ok := bytes.CutPrefix(lines.Bytes(), []byte("event:")); ok {
			name = string(bytes.TrimSpace(rest))
		} else if rest, ok := bytes.CutPrefix(lines.Bytes(), []byte("data:")); ok {
			var data reply
			if err := data.decode(rest); err != nil {
				return cmp.Or(lines.Err(), err)
			}
			if name == "end" {
				return errors.New(data.Message)
			}
			if !handle(name, data.event()) {
				return nil
			}
		}
	}
	return cmp.Or(lines.Err(), errors.New("the node has closed the watch"))
}

// liveReader fails if a stream stays silent. The time between two reads does not count.
type liveReader struct {
	*response
	streams *streams
}

func (r liveReader) Read(buffer []byte) (int, error) {
	r.conn.SetReadDeadline(time.Now().Add(silenceMax))
	count, err := r.stream.Read(buffer)
	if count > 0 {
		r.streams.onHeard()
	}
	return count, err
}
