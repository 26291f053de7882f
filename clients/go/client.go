// Package synod is a client for Synod: keys, transactions, watches, leases and locks. Begin with [New].
//
// The client retries at other nodes, and a retried write runs at most once. If an operation fails, its error matches
// either [ErrNotDone] or [ErrUnknownOutcome].
package synod

import (
	"context"
	"errors"
	"maps"
	"net/url"
	"strconv"
	"sync/atomic"
	"time"
)

// Client is a client of one cluster. Goroutines may share it.
type Client struct {
	config        Config
	peers         []*peer // one for each URL
	usesEndpoints bool
	lanes         *lanes
	paths         map[string]string // the files of the credentials, by the name of the variable
	credentials   atomic.Pointer[credentials]
	binding       binding
	writers       writers
	renewals      renewals

	calls     turns // of the ordinary calls
	window    window
	callbacks atomic.Int32 // how many calls of OnRetry are running
	answered  atomic.Int64 // when an ordinary call last got an answer

	watchRounds turns
	watchBegan  atomic.Int64 // when a node last accepted a watch
}

// Close closes the connections as soon as they are idle. Watches end with their contexts, and leases when they are
// released.
func (c *Client) Close() { c.lanes.drain() }

// Get reads a key. If that does not exist, the error is [ErrNotFound]. If it holds a Redis collection, the error has
// the code "wrong_type".
func (c *Client) Get(ctx context.Context, key string) (Entry, error) {
	entry, _, err := c.get(ctx, "/v1/keys/", key)
	return entry, err
}

// GetStale is like [Client.Get], but needs only one node, and may return an old value. The next one may even be older.
func (c *Client) GetStale(ctx context.Context, key string) (Entry, error) {
	entry, _, err := c.get(ctx, "/v1/keys/?stale", key)
	return entry, err
}

// GetAt reads a key as it was at a revision. If no node has that revision any more, the error is [ErrCompacted].
func (c *Client) GetAt(ctx context.Context, key string, revision int64) (Entry, error) {
	entry, _, err := c.get(ctx, "/v1/keys/?"+at(revision), key)
	return entry, err
}

// get also returns the revision at which the key was created.
func (c *Client) get(ctx context.Context, path, key string) (Entry, int64, error) {
	if key == "" {
		return Entry{}, 0, newError(ErrNotDone, "bad_request", "a key must not be empty")
	}
	found, err := c.call(ctx, request{method: methodGet, path: path, subject: key})
	if err != nil {
		return Entry{}, 0, err
	}

	fields := cursor{rest: found.body}
	entry := Entry{Key: key, Revision: fields.number(8), Version: fields.number(8)}
	created := fields.number(8)
	entry.TTL = time.Duration(fields.number(8)) * time.Millisecond
	entry.Value = string(fields.rest)
	return entry, created, fields.err()
}

// Put writes a key, and returns its new version.
func (c *Client) Put(ctx context.Context, key, value string, options ...PutOption) (int64, error) {
	return c.write(ctx, methodPut, key, value, queryOf(options))
}

// write puts or deletes a key, and returns the revision.
func (c *Client) write(ctx context.Context, method method, key, value string, query url.Values) (int64, error) {
	path := "/v1/keys/"
	if len(query) > 0 {
		path += "?" + query.Encode()
	}
	done, err := c.call(ctx, request{method: method, flags: flagNamed, path: path, subject: key, body: value})
	if err != nil {
		return 0, err
	}

	fields := cursor{rest: done.body}
	return fields.number(8), fields.err()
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
	query := url.Values{"if_version": {strconv.FormatInt(version, 10)}}
	maps.Copy(query, queryOf(options))
	return c.write(ctx, methodPut, key, value, query)
}

// Delete deletes a key, and reports whether it existed.
func (c *Client) Delete(ctx context.Context, key string) (bool, error) {
	_, err := c.write(ctx, methodDelete, key, "", nil)
	if errors.Is(err, ErrNotFound) {
		return false, nil
	}
	return err == nil, err
}

// Expire gives a key a TTL in place of its TTL or lease, and reports whether the key exists.
func (c *Client) Expire(ctx context.Context, key string, ttl time.Duration) (bool, error) {
	answer, err := c.run(ctx, OpExpire(key, ttl))
	return answer.Found, err
}

// Persist removes the TTL or lease of a key, and reports whether the key exists.
func (c *Client) Persist(ctx context.Context, key string) (bool, error) {
	answer, err := c.run(ctx, OpPersist(key))
	return answer.Found, err
}

// Incr adds to the whole number in a key, and returns the sum. An absent key counts as 0.
func (c *Client) Incr(ctx context.Context, key string, by int64) (int64, error) {
	answer, err := c.run(ctx, OpIncr(key, by))
	return answer.Number, err
}

// run runs one action, and returns its answer.
func (c *Client) run(ctx context.Context, op Op) (Answer, error) {
	result, err := c.Txn(ctx, Txn{Then: []Op{op}})
	if err != nil {
		return Answer{}, err
	}
	if len(result.Answers) != 1 {
		return Answer{}, unfitAnswer()
	}
	return result.Answers[0], nil
}

// Txn runs a transaction. A condition that does not hold is no error. If an action fails, such as an
// increment of a text, nothing is changed, and the error is [ErrNotDone].
func (c *Client) Txn(ctx context.Context, txn Txn) (TxnResult, error) {
	done, err := replyOf(c.call(ctx, request{method: methodPost, flags: flagNamed, path: "/v1/txn", body: txn.body()}))
	if err != nil {
		return TxnResult{}, err
	}

	result := TxnResult{Held: done.Held, Revision: done.revision()}
	for _, answer := range done.Answers {
		result.Answers = append(result.Answers, answer.answer())
	}
	return result, nil
}
