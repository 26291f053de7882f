package synod

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"net/url"
)

const (
	pageKeys = 1000
	// The keys that one transaction of deletePages deletes.
	deletionKeys = 500
)

// ListOptions has the settings of [Client.ListWith].
type ListOptions struct {
	Limit int   // the most keys to yield; 0 means all
	At    int64 // the revision to read; 0 means the current one
}

// List yields the keys with a prefix in order, all at one revision. It reads each page when the loop needs it.
// An error ends the sequence.
func (c *Client) List(ctx context.Context, prefix string) iter.Seq2[Entry, error] {
	return c.ListWith(ctx, prefix, ListOptions{})
}

// ListWith is like [Client.List], with a limit or at an earlier revision.
func (c *Client) ListWith(ctx context.Context, prefix string, options ListOptions) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		pages := pager{prefix: prefix, revision: options.At, isPinned: options.At != 0}
		for count := 0; !pages.isDone && (options.Limit == 0 || count != options.Limit); {
			limit := min(cmp.Or(options.Limit, count+pageKeys)-count, pageKeys)
			page, err := pages.next(ctx, c, fmt.Sprint("limit=", limit))
			if err != nil {
				yield(Entry{}, err)
				return
			}
			for _, found := range page.Entries {
				if !yield(found.entry(pages.revision), nil) {
					return
				}
			}
			count += len(page.Entries)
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
		page, err := pages.next(ctx, c, "count_only")
		if err != nil {
			return 0, err
		}
		count += page.Count
	}
	return count, nil
}

// DeletePrefix atomically deletes all keys with a prefix, which must not be empty, and returns their number.
func (c *Client) DeletePrefix(ctx context.Context, prefix string) (int64, error) {
	if prefix == "" {
		return 0, newError(ErrNotDone, "bad_request", "the prefix to delete must not be empty")
	}
	done, err := c.call(ctx, request{method: "DELETE", path: "/v1/keys?prefix=" + url.QueryEscape(prefix), once: true})
	if err == nil {
		return done.Count, nil
	}
	if !lacksPrefixDeletes(err) {
		return 0, err
	}

	count, err := c.deletePages(ctx, pager{prefix: prefix})
	var failure *Error
	if count > 0 && errors.As(err, &failure) {
		failure.kind = ErrUnknownOutcome
		failure.Message = fmt.Sprintf("at least %d keys are deleted: %s", count, failure.Message)
	}
	return count, err
}

// lacksPrefixDeletes reports whether err is the refusal of a node of 0.14.0, or of a newer one before the upgrade is
// finished.
func lacksPrefixDeletes(err error) bool {
	var failure *Error
	return errors.As(err, &failure) && failure.kind == ErrNotDone &&
		(failure.Code == "bad_request" || failure.Code == "not_supported")
}

// deletePages serves protocol version 8, where an abandoned DELETE could go on after a retry has returned.
func (c *Client) deletePages(ctx context.Context, pages pager) (count int64, _ error) {
	for !pages.isDone {
		pages.isPinned = false // the deletions may push the first revision out of the history
		page, err := pages.next(ctx, c, fmt.Sprint("keys_only&limit=", deletionKeys))
		if err != nil {
			return count, err
		}
		if len(page.Entries) == 0 {
			continue
		}
		var txn Txn
		for _, found := range page.Entries {
			txn.Then = append(txn.Then, OpDelete(found.key()))
		}
		result, err := c.Txn(ctx, txn)
		if err != nil {
			return count, err
		}
		for _, answer := range result.Answers {
			if answer.Found {
				count++
			}
		}
	}
	return count, nil
}

// pager is a position in the keys with a prefix.
type pager struct {
	prefix, start string
	revision      int64
	isPinned      bool // the next page is read at revision
	isDone        bool
}

// next reads a page, and pins the later ones to its revision.
func (p *pager) next(ctx context.Context, c *Client, query string) (*response, error) {
	path := "/v1/keys?prefix=" + url.QueryEscape(p.prefix) + "&" + query
	if p.isPinned {
		path += "&" + at(p.revision)
	}
	if p.start != "" {
		path += "&start=" + url.QueryEscape(p.start)
	}
	page, err := c.call(ctx, request{path: path})
	if err != nil {
		return nil, err
	}
	if !p.isPinned {
		p.revision = page.Revision
		p.isPinned = true
	}
	p.start = page.Next + string(page.NextBytes)
	p.isDone = p.start == ""
	return page, nil
}

func at(revision int64) string { return fmt.Sprint("at=", revision) }
