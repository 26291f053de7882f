// Package synod is a client for Synod's HTTP API: keys, transactions, watches, leases and locks. Begin with [New].
//
// The client retries at other nodes, and a retried write runs at most once. If an operation fails, its error matches
// either [ErrNotDone] or [ErrUnknownOutcome].
package synod

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"net/http"
	"net/url"
	"sync/atomic"
)

// Client is a client of one cluster. Goroutines may share it.
type Client struct {
	config    Config
	transport *http.Transport
	node      atomic.Int32 // the index of the URL to try first
}

// Close closes the idle connections. Watches end with their contexts, and leases when they are released.
func (c *Client) Close() {
	c.transport.CloseIdleConnections()
}

// Get reads a key. If that does not exist, the error is [ErrNotFound].
func (c *Client) Get(ctx context.Context, key string) (Entry, error) {
	if key == "" {
		return Entry{}, newError(ErrNotDone, "bad_request", "a key must not be empty")
	}
	found, err := c.send(ctx, request{path: "/v1/keys/" + url.PathEscape(key)})
	if err != nil {
		return Entry{}, err
	}
	return found.entry(found.Revision), nil
}

// Put writes a key, and returns its new version.
func (c *Client) Put(ctx context.Context, key, value string, options ...PutOption) (int64, error) {
	_, revision, err := c.run(ctx, OpPut(key, value, options...))
	return revision, err
}

// CompareAndSet writes a key only if it has this version, where 0 means absent, and returns its new version.
// Otherwise the error is [ErrConflict].
func (c *Client) CompareAndSet(ctx context.Context, key, value string, version int64) (int64, error) {
	_, revision, err := c.run(ctx, OpPut(key, value), IfVersion(key, version))
	return revision, err
}

// Delete deletes a key, and reports whether it existed.
func (c *Client) Delete(ctx context.Context, key string) (bool, error) {
	answer, _, err := c.run(ctx, OpDelete(key))
	return answer.Found, err
}

// Incr adds to the whole number in a key, and returns the sum. An absent key counts as 0.
func (c *Client) Incr(ctx context.Context, key string, by int64) (int64, error) {
	answer, _, err := c.run(ctx, OpIncr(key, by))
	return answer.Number, err
}

// run runs one action, and returns its answer and revision.
func (c *Client) run(ctx context.Context, op Op, conditions ...Cond) (Answer, int64, error) {
	result, err := c.Txn(ctx, Txn{If: conditions, Then: []Op{op}})
	switch {
	case err != nil:
		return Answer{}, 0, err
	case !result.Held:
		return Answer{}, 0, newError(ErrConflict, "precondition_failed", "the key has another version")
	case len(result.Answers) != 1:
		return Answer{}, 0, newError(ErrUnknownOutcome, "http", "the response does not fit the request")
	case result.Answers[0].Err != nil:
		return Answer{}, 0, result.Answers[0].Err
	}
	return result.Answers[0], result.Revision, nil
}

// Txn runs a transaction. A condition that does not hold is no error, and neither is a failed action.
func (c *Client) Txn(ctx context.Context, txn Txn) (TxnResult, error) {
	done, err := c.send(ctx, request{path: "/v1/txn", body: txn.body(), once: true})
	if err != nil {
		return TxnResult{}, err
	}
	result := TxnResult{Held: done.Held, Revision: done.Revision}
	for _, answer := range done.Answers {
		result.Answers = append(result.Answers, answer.answer())
	}
	return result, nil
}

// List yields the keys with a prefix in order, all at one revision. It reads each page when the loop needs it.
// An error ends the sequence.
func (c *Client) List(ctx context.Context, prefix string) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		path, position, revision := "/v1/keys?prefix="+url.QueryEscape(prefix), "", int64(0)
		for {
			page, err := c.send(ctx, request{path: path + position})
			if err != nil {
				yield(Entry{}, err)
				return
			}
			if position == "" {
				revision = page.Revision
			}
			for _, found := range page.Entries {
				if !yield(found.entry(revision), nil) {
					return
				}
			}
			start := page.Next + string(page.NextBytes)
			if start == "" {
				return
			}
			position = fmt.Sprintf("&at=%d&start=%s", revision, url.QueryEscape(start))
		}
	}
}

// WatchOption is an option of [Client.Watch].
type WatchOption func(*watch)

type watch struct{ selector, position string }

// WithPrefix watches all keys that begin with the given one.
func WithPrefix() WatchOption { return func(w *watch) { w.selector = "prefix" } }

// After begins a watch after this revision, instead of when the loop has first reached a node.
func After(revision int64) WatchOption {
	return func(w *watch) { w.position = fmt.Sprintf("&after=%d", revision) }
}

// Watch yields every change of a key once and in order, through any outage. An error ends the sequence: that of the
// context, a refusal, or [ErrCompacted] if no node has the next change any more.
func (c *Client) Watch(ctx context.Context, key string, options ...WatchOption) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		w := watch{selector: "key"}
		for _, option := range options {
			option(&w)
		}
		path := "/v1/watch?" + w.selector + "=" + url.QueryEscape(key)
		for goesOn, err := true, error(nil); goesOn; {
			goesOn, err = c.events(ctx, path+w.position, func(name string, data *reply) bool {
				if name == "change" || name == "progress" {
					After(data.Revision)(&w)
				}
				return name != "change" || yield(data.event(), nil)
			})
			if err != nil {
				yield(Event{}, err)
			}
		}
	}
}

// Follow yields a copy of the keys with a prefix, now and after each change, through any outage. Each copy shows one
// revision. If no node has the next change any more, it reads the keys again. An error ends the sequence: that of the
// context, or a refusal.
func (c *Client) Follow(ctx context.Context, prefix string) iter.Seq2[Snapshot, error] {
	return func(yield func(Snapshot, error) bool) {
		const initial = "&initial"
		path, position, values := "/v1/watch?prefix="+url.QueryEscape(prefix), initial, map[string]string{}
		for goesOn, err := true, error(nil); goesOn; {
			if position == initial {
				clear(values)
			}
			goesOn, err = c.events(ctx, path+position, func(name string, data *reply) bool {
				for _, change := range data.event().Changes {
					if change.Deleted {
						delete(values, change.Key)
					} else {
						values[change.Key] = change.Value
					}
				}
				if name != "change" && name != "progress" {
					return true
				}
				// The first progress event completes the initial values.
				isNews := name == "change" || position == initial
				position = fmt.Sprintf("&after=%d", data.Revision)
				return !isNews || yield(Snapshot{data.Revision, maps.Clone(values)}, nil)
			})
			if errors.Is(err, ErrCompacted) {
				goesOn, position = true, initial
			} else if err != nil {
				yield(Snapshot{}, err)
			}
		}
	}
}
