// Package synod is a client for Synod's HTTP API: keys, transactions, watches, leases and locks. Begin with [New].
//
// The client retries at other nodes, and a retried write runs at most once. If an operation fails, its error matches
// either [ErrNotDone] or [ErrUnknownOutcome].
package synod

import (
	"context"
	"fmt"
	"net/url"
	"sync/atomic"
	"time"
)

// Client is a client of one cluster. Goroutines may share it.
type Client struct {
	config      Config
	pools       []*pool           // one for each URL
	node        atomic.Int32      // the index of the pool to try first
	paths       map[string]string // the files of the credentials, by the name of the variable
	credentials atomic.Pointer[credentials]
	binding     binding
	tickets     tickets
	calls       turns // of the ordinary calls
	window      window
	callbacks   atomic.Int32 // how many calls of OnRetry are running
	lockTurns   lockTurns
	withdrawals withdrawals
	renewals    renewals
	releases    turns
	openings    turns // of watch streams
	sentry      sentry
	created     time.Time
	answered    atomic.Int64 // when an ordinary call last got an answer, in nanoseconds since created
}

// Close closes the idle connections. Watches end with their contexts, and leases when they are released.
func (c *Client) Close() {
	for _, pool := range c.pools {
		pool.closeIdle()
	}
}

// Get reads a key. If that does not exist, the error is [ErrNotFound]. If it holds a Redis collection, the error has
// the code "wrong_type".
func (c *Client) Get(ctx context.Context, key string) (Entry, error) {
	return c.get(ctx, key, "")
}

// GetAt reads a key as it was at a revision. If no node has that revision any more, the error is [ErrCompacted].
func (c *Client) GetAt(ctx context.Context, key string, revision int64) (Entry, error) {
	entry, err := c.get(ctx, key, "?"+at(revision))
	if err == nil {
		entry.Revision = revision
	}
	return entry, err
}

func (c *Client) get(ctx context.Context, key, query string) (Entry, error) {
	found, err := c.find(ctx, key, query)
	if err != nil {
		return Entry{}, err
	}
	return found.entry(found.Revision), nil
}

func (c *Client) find(ctx context.Context, key, query string) (*response, error) {
	if key == "" {
		return nil, newError(ErrNotDone, "bad_request", "a key must not be empty")
	}
	found, err := c.call(ctx, request{path: "/v1/keys/" + url.PathEscape(key) + query})
	if err != nil {
		return nil, err
	}

	// A collection has an empty value, and a program that wrote that back would destroy it.
	if found.collectionType() != "" {
		cause := fmt.Sprintf("the key %q holds a Redis %s, and not a string", key, found.Type)
		return nil, newError(ErrNotDone, "wrong_type", cause)
	}
	return found, nil
}

// Put writes a key, and returns its new version.
func (c *Client) Put(ctx context.Context, key, value string, options ...PutOption) (int64, error) {
	_, revision, err := c.run(ctx, OpPut(key, value, options...))
	return revision, err
}

// CompareAndSet writes a key only if it has this version, where 0 means absent, and returns its new version.
// Otherwise the error is [ErrConflict].
func (c *Client) CompareAndSet(ctx context.Context, key, value string, version int64) (int64, error) {
	return c.CompareAndSetWith(ctx, key, value, version)
}

// CompareAndSetWith is like [Client.CompareAndSet], and gives the key a TTL or a lease.
func (c *Client) CompareAndSetWith(
	ctx context.Context, key, value string, version int64, options ...PutOption,
) (int64, error) {
	_, revision, err := c.run(ctx, OpPut(key, value, options...), IfVersion(key, version))
	return revision, err
}

// Delete deletes a key, and reports whether it existed.
func (c *Client) Delete(ctx context.Context, key string) (bool, error) {
	answer, _, err := c.run(ctx, OpDelete(key))
	return answer.Found, err
}

// Expire gives a key a TTL in place of its TTL or lease, and reports whether the key exists.
func (c *Client) Expire(ctx context.Context, key string, ttl time.Duration) (bool, error) {
	answer, _, err := c.run(ctx, OpExpire(key, ttl))
	return answer.Found, err
}

// Persist removes the TTL or lease of a key, and reports whether the key exists.
func (c *Client) Persist(ctx context.Context, key string) (bool, error) {
	answer, _, err := c.run(ctx, OpPersist(key))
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
	}
	return result.Answers[0], result.Revision, nil
}

// Txn runs a transaction. A condition that does not hold is no error. If an action fails, such as an
// increment of a text, nothing is changed, and the error is [ErrNotDone].
func (c *Client) Txn(ctx context.Context, txn Txn) (TxnResult, error) {
	done, err := c.call(ctx, request{path: "/v1/txn", body: txn.body(), once: true})
	if err != nil {
		return TxnResult{}, err
	}
	if err := txn.failedWrite(&done.reply); err != nil {
		return TxnResult{}, err
	}

	result := TxnResult{Held: done.Held, Revision: done.Revision}
	for _, answer := range done.Answers {
		result.Answers = append(result.Answers, answer.answer())
	}
	return result, nil
}

// failedWrite returns the error for a write that has failed, if there is one.
func (t Txn) failedWrite(done *reply) *Error {
	if done.Index != nil && done.Outcome == "not_done" {
		return newError(ErrNotDone, done.Error, done.Message)
	}
	if done.Index != nil {
		return newError(ErrUnknownOutcome, done.Error, done.Message)
	}

	// A node of 0.14.0 reports a lone failed write with status 200. Anything else promises no rollback.
	kind := ErrUnknownOutcome
	if len(done.Answers) == 1 {
		kind = ErrNotDone
	}
	branch, ops := "then", t.Then
	if !done.Held {
		branch, ops = "else", t.Else
	}
	for i, answer := range done.Answers[:min(len(ops), len(done.Answers))] {
		if op := ops[i].json["op"]; answer.Answer == "failed" && op != "get" {
			return newError(kind, answer.Error, fmt.Sprintf("%s[%d] (%s) failed", branch, i, op))
		}
	}
	return nil
}
