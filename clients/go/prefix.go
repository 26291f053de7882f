package synod

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"math"
	"net/url"
	"time"
)

const (
	// The first page is short, because a loop may need only a few keys.
	firstPageKeys = 1000
	pageKeys      = 10_000
)

// ListOptions has the settings of [Client.ListWith].
type ListOptions struct {
	Limit int   // the most keys to yield; 0 means all
	At    int64 // the revision to read; 0 means the current one

	KeysOnly bool // an entry has only its Key and Revision
	Stale    bool // as for [Client.GetStale]
}

// List yields the keys with a prefix in order, all at one revision. It reads each page when the loop needs it.
// An error ends the sequence.
func (c *Client) List(ctx context.Context, prefix string) iter.Seq2[Entry, error] {
	return c.ListWith(ctx, prefix, ListOptions{})
}

// ListWith is like [Client.List], with options.
func (c *Client) ListWith(ctx context.Context, prefix string, options ListOptions) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		pages := pager{prefix: prefix, revision: options.At, isPinned: options.At != 0}
		left := cmp.Or(options.Limit, math.MaxInt)
		for most := firstPageKeys; !pages.isDone && left != 0; most = pageKeys {
			entries, err := pages.list(ctx, c, options, min(left, most))
			if err != nil {
				yield(Entry{}, err)
				return
			}
			for _, entry := range entries {
				if !yield(entry, nil) {
					return
				}
			}
			left -= len(entries)
		}
	}
}

// Count returns the number of keys with a prefix. Unlike [Client.CountAt], it can mix several revisions.
func (c *Client) Count(ctx context.Context, prefix string) (int64, error) {
	return c.count(ctx, pager{prefix: prefix})
}

// CountAt is like [Client.Count] at an earlier revision.
func (c *Client) CountAt(ctx context.Context, prefix string, revision int64) (int64, error) {
	return c.count(ctx, pager{prefix: prefix, revision: revision, isPinned: true})
}

func (c *Client) count(ctx context.Context, pages pager) (count int64, _ error) {
	for !pages.isDone {
		page, err := replyOf(c.call(ctx, pages.request("count_only")))
		if err != nil {
			return 0, err
		}
		pages.advance(page.revision(), page.Next+string(page.NextBytes))
		count += page.Count
	}
	return count, nil
}

// DeletePrefix atomically deletes all keys with a prefix, which must not be empty, and returns their number.
func (c *Client) DeletePrefix(ctx context.Context, prefix string) (int64, error) {
	if prefix == "" {
		return 0, newError(ErrNotDone, "bad_request", "the prefix to delete must not be empty")
	}
	path := "/v1/keys?prefix=" + url.QueryEscape(prefix)
	done, err := replyOf(c.call(ctx, request{method: methodDelete, flags: flagNamed, path: path}))
	return done.Count, err
}

// pager is a position in the keys with a prefix.
type pager struct {
	prefix, start string
	revision      int64
	isPinned      bool // the next page is read at revision
	isDone        bool
}

func (p *pager) request(query string) request {
	path := "/v1/keys?prefix=" + url.QueryEscape(p.prefix) + "&" + query
	if p.isPinned {
		path += "&" + at(p.revision)
	}
	if p.start != "" {
		path += "&start=" + url.QueryEscape(p.start)
	}
	return request{method: methodGet, path: path}
}

// advance moves past a page, and pins the later ones to its revision.
func (p *pager) advance(revision int64, next string) {
	if !p.isPinned {
		p.revision = revision
		p.isPinned = true
	}
	p.start = next
	p.isDone = next == ""
}

// list reads the next page.
func (p *pager) list(ctx context.Context, c *Client, options ListOptions, limit int) ([]Entry, error) {
	query := fmt.Sprint("limit=", limit)
	recordBytes := int64(23)
	if options.KeysOnly {
		query += "&keys_only"
		recordBytes = 2
	}
	if options.Stale {
		query += "&stale"
	}
	page, err := c.call(ctx, p.request(query))
	if err != nil {
		return nil, err
	}

	fields := cursor{rest: page.body}
	revision := fields.number(8)
	count := fields.number(4)
	p.advance(revision, string(fields.bytes(fields.number(2))))
	records := cursor{rest: fields.bytes(count * recordBytes)}

	entries := make([]Entry, int64(len(records.rest))/recordBytes)
	for i := range entries {
		entry := &entries[i]
		entry.Revision = p.revision
		if options.KeysOnly {
			entry.Key = string(fields.bytes(records.number(2)))
			continue
		}
		entry.Type = collectionTypes[records.number(1)]
		entry.Key, entry.Value = fields.pair(&records)
		entry.Version = records.number(8)
		entry.TTL = time.Duration(records.number(8)) * time.Millisecond
	}
	return entries, fields.err()
}

func at(revision int64) string { return fmt.Sprint("at=", revision) }
