package synod

import (
	"encoding/json/jsontext"
	"fmt"
	"net/url"
	"strconv"
	"time"
)

// Cond is a condition of a transaction.
type Cond struct{ json object }

// IfExists holds if the key exists.
func IfExists(key string) Cond { return Cond{object{}.withJSON("exists", true).with("key", key)} }

// IfAbsent holds if the key does not exist.
func IfAbsent(key string) Cond { return Cond{object{}.withJSON("exists", false).with("key", key)} }

// IfValue holds if the key has this value.
func IfValue(key, value string) Cond { return Cond{object{}.with("key", key).with("value", value)} }

// IfVersion holds if the key has this version. Version 0 means that the key is absent.
func IfVersion(key string, version int64) Cond {
	return Cond{object{}.withJSON("version", version).with("key", key)}
}

// IfNumber compares the key's whole number with n, by "<", "<=", "==", "!=", ">=" or ">". An absent key counts as 0.
func IfNumber(key, comparison string, n int64) Cond {
	quoted, _ := jsontext.AppendQuote(nil, comparison) // the node refuses an unknown one
	test := fmt.Sprintf("{%s:%d}", quoted, n)
	return Cond{object{}.withJSON("number", test).with("key", key)}
}

// Op is an action of a transaction.
type Op struct {
	json    object
	options url.Values // only for a PutOption
}

func newOp(verb, key string) object { return object{}.with("op", verb).with("key", key) }

// PutOption makes a key expire. Without one, a put removes the key's TTL or lease.
type PutOption func(Op)

// WithTTL makes the key expire after this time.
func WithTTL(ttl time.Duration) PutOption {
	return func(op Op) { op.options.Set("ttl_ms", strconv.FormatInt(milliseconds(ttl), 10)) }
}

// WithLease attaches the key to the lease with this id.
func WithLease(id string) PutOption { return func(op Op) { op.options.Set("lease", id) } }

func queryOf(options []PutOption) (query url.Values) {
	if len(options) > 0 {
		query = url.Values{}
	}
	for _, option := range options {
		option(Op{options: query})
	}
	return query
}

// OpGet reads a key.
func OpGet(key string) Op { return Op{json: newOp("get", key)} }

// OpPut writes a key.
func OpPut(key, value string, options ...PutOption) Op {
	json := newOp("put", key).with("value", value)
	query := queryOf(options)
	if query.Has("ttl_ms") {
		json = json.withJSON("ttl_ms", query.Get("ttl_ms"))
	}
	if query.Has("lease") {
		json = json.with("lease", query.Get("lease"))
	}
	return Op{json: json}
}

// OpDelete deletes a key.
func OpDelete(key string) Op { return Op{json: newOp("delete", key)} }

// OpExpire gives a key a TTL in place of its TTL or lease.
func OpExpire(key string, ttl time.Duration) Op {
	return Op{json: newOp("expire", key).withJSON("ttl_ms", milliseconds(ttl))}
}

// OpPersist removes the TTL or lease of a key.
func OpPersist(key string) Op { return Op{json: newOp("expire", key)} }

// OpIncr adds to the whole number in a key. An absent key counts as 0.
func OpIncr(key string, by int64) Op { return Op{json: newOp("incr", key).withJSON("by", by)} }

// OpAppend appends to the value of a key.
func OpAppend(key, value string) Op { return Op{json: newOp("append", key).with("value", value)} }

// Txn atomically runs Then if all conditions hold, and otherwise Else. If an action fails, nothing is changed.
type Txn struct {
	If         []Cond
	Then, Else []Op
}

func (t Txn) body() string {
	body := object{}.withArray("if", len(t.If), func(i int) object { return t.If[i].json })
	body = body.withArray("then", len(t.Then), func(i int) object { return t.Then[i].json })
	return body.withArray("else", len(t.Else), func(i int) object { return t.Else[i].json }).encode()
}

// TxnResult is the result of a transaction.
type TxnResult struct {
	Held     bool     // whether all conditions held
	Answers  []Answer // one for each action that has run
	Revision int64
}

// Answer is the result of one action of a transaction.
type Answer struct {
	Found   bool // false if the action has found no key, or has failed
	Value   string
	Version int64
	Number  int64 // the sum after an increment, or the length after an append
	Err     error // why a get has failed; the other actions have still run
}

// Entry is a key that was read. Keys and values may hold any bytes.
type Entry struct {
	Key      string
	Value    string        // empty if List has found a Redis collection, whose elements this library cannot read
	Version  int64         // the revision of the key's last change
	TTL      time.Duration // the remaining time; 0 if the key does not expire
	Revision int64         // the store's revision at the read; a watch after it reports every later change
	Type     string        // empty for a string, or the type of a Redis collection: "hash", "list", "set", "zset" or "stream"
}

// Change is a change of one key.
type Change struct {
	Key, Value string
	Deleted    bool   // the key was deleted, or has expired
	Type       string // as in [Entry]; also empty if the key is gone
}

// Event has all watched changes of one revision.
type Event struct {
	Revision int64
	Changes  []Change
	// IsInitial marks the first event of a watch with [WithInitial], which has one change for each key that exists.
	IsInitial bool
	// IsContinued says that the next event belongs to the same write. Only a very large Redis write has several revisions.
	IsContinued bool

	lastRevision int64 // of its write; 0: that has only this one

	// Only [Client.Follow] uses these fields.
	emptied []keyRange // they come before the changes
	arrived instant
	isPause bool // the event only says that nothing is unread
}

// keyRange has the keys from start on, and before end unless that is empty.
type keyRange struct{ start, end string }

func (r keyRange) contains(key string) bool { return key >= r.start && (r.end == "" || key < r.end) }

// Snapshot has the keys with a prefix and their values, as they were at one revision.
type Snapshot struct {
	Revision int64
	Values   map[string]string
	// Collections has the type of each key that holds a Redis collection. The value of such a key is empty.
	Collections map[string]string
	// IsStale marks the copy from a stale read, which may be old. See [FollowOptions].
	IsStale bool
}
