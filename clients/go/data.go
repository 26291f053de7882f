package synod

import (
	"time"
	"unicode/utf8"
)

// The type of every key that is no Redis collection.
const typeString = "string"

// object is a JSON object in a request.
type object map[string]any

// with adds a key or value, as base64 if it is not UTF-8.
func (o object) with(name, text string) object {
	if utf8.ValidString(text) {
		o[name] = text
	} else {
		o[name+"_base64"] = []byte(text)
	}
	return o
}

// encode returns the JSON. All attempts must send these same bytes, because the order of fields varies.
func (o object) encode() []byte { return appendJSON(make([]byte, 0, 512), o) }

func milliseconds(d time.Duration) int64 {
	return (d + time.Millisecond - 1).Milliseconds()
}

// Cond is a condition of a transaction.
type Cond struct{ json object }

// IfExists holds if the key exists.
func IfExists(key string) Cond { return Cond{object{"exists": true}.with("key", key)} }

// IfAbsent holds if the key does not exist.
func IfAbsent(key string) Cond { return Cond{object{"exists": false}.with("key", key)} }

// IfValue holds if the key has this value.
func IfValue(key, value string) Cond { return Cond{object{}.with("key", key).with("value", value)} }

// IfVersion holds if the key has this version. Version 0 means that the key is absent.
func IfVersion(key string, version int64) Cond {
	return Cond{object{"version": version}.with("key", key)}
}

// IfNumber compares the key's whole number with n, by "<", "<=", "==", "!=", ">=" or ">". An absent key counts as 0.
func IfNumber(key, comparison string, n int64) Cond {
	return Cond{object{"number": object{comparison: n}}.with("key", key)}
}

// Op is an action of a transaction.
type Op struct{ json object }

// PutOption makes a key expire. Without one, a put removes the key's TTL or lease.
type PutOption func(Op)

// WithTTL makes the key expire after this time.
func WithTTL(ttl time.Duration) PutOption {
	return func(op Op) { op.json["ttl_ms"] = milliseconds(ttl) }
}

// WithLease attaches the key to the lease with this id.
func WithLease(id string) PutOption { return func(op Op) { op.json.with("lease", id) } }

// OpGet reads a key.
func OpGet(key string) Op { return Op{object{"op": "get"}.with("key", key)} }

// OpPut writes a key.
func OpPut(key, value string, options ...PutOption) Op {
	op := Op{object{"op": "put"}.with("key", key).with("value", value)}
	for _, option := range options {
		option(op)
	}
	return op
}

// OpDelete deletes a key.
func OpDelete(key string) Op { return Op{object{"op": "delete"}.with("key", key)} }

// OpExpire gives a key a TTL in place of its TTL or lease.
func OpExpire(key string, ttl time.Duration) Op {
	return Op{object{"op": "expire", "ttl_ms": milliseconds(ttl)}.with("key", key)}
}

// OpPersist removes the TTL or lease of a key.
func OpPersist(key string) Op { return Op{object{"op": "expire"}.with("key", key)} }

// OpIncr adds to the whole number in a key. An absent key counts as 0.
func OpIncr(key string, by int64) Op { return Op{object{"op": "incr", "by": by}.with("key", key)} }

// OpAppend appends to the value of a key.
func OpAppend(key, value string) Op {
	return Op{object{"op": "append"}.with("key", key).with("value", value)}
}

// Txn atomically runs Then if all conditions hold, and otherwise Else. If an action fails, nothing is changed.
type Txn struct {
	If         []Cond
	Then, Else []Op
}

func (t Txn) body() []byte {
	body := object{"then": objectsOf(t.Then)}
	if len(t.If) > 0 {
		body["if"] = objectsOf(t.If)
	}
	if len(t.Else) > 0 {
		body["else"] = objectsOf(t.Else)
	}
	return body.encode()
}

func objectsOf[T Cond | Op](parts []T) []object {
	objects := make([]object, len(parts))
	for i, part := range parts {
		objects[i] = Op(part).json
	}
	return objects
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

	lastRevision int64      // of its write; 0: that has only this one
	emptied      []keyRange // only for [Client.Follow]; they come before the changes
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
}

// item is an entry, an answer or a change in a response. Of a field and its base64 form, at most one is set.
type item struct {
	Key, Value, Type, Answer, Change, Error string
	Version, Created, Number, Length        int64

	KeyBytes   []byte `json:"key_base64"`
	ValueBytes []byte `json:"value_base64"`
	TTLMs      int64  `json:"ttl_ms"`
}

// reply has the fields of all responses and events.
type reply struct {
	item
	Held                       bool
	Revision, Token, Count     int64
	Joined                     int64
	Index                      *int // of the action at which a transaction has failed
	ID, Next, Message, Outcome string
	Entries, Answers, Changes  []item

	IDBytes   []byte `json:"id_base64"`
	NextBytes []byte `json:"next_base64"`

	LastRevision int64 `json:"last_revision"`
	Emptied      []struct {
		Start, End string
		StartBytes []byte `json:"start_base64"`
		EndBytes   []byte `json:"end_base64"`
	}
}

func (i item) key() string   { return i.Key + string(i.KeyBytes) }
func (i item) value() string { return i.Value + string(i.ValueBytes) }

// collectionType returns the type of an entry or a put. It is empty for a string, because programs compare those
// with literals that have no Type.
func (i item) collectionType() string {
	if i.Type == typeString {
		return ""
	}
	return i.Type
}

func (i item) change() Change {
	if i.Change != "put" {
		return Change{Key: i.key(), Deleted: true}
	}
	return Change{Key: i.key(), Value: i.value(), Type: i.collectionType()}
}

func (i item) entry(revision int64) Entry {
	return Entry{i.key(), i.value(), i.Version, time.Duration(i.TTLMs) * time.Millisecond, revision, i.collectionType()}
}

func (i item) answer() Answer {
	if i.Answer == "failed" {
		return Answer{Err: newError(ErrNotDone, i.Error, "the key was not read")}
	}
	return Answer{Found: i.Answer != "not_found", Value: i.value(), Version: i.Version, Number: i.Number + i.Length}
}

func (r *reply) event() Event {
	event := Event{Revision: r.Revision, lastRevision: r.LastRevision}
	for _, it := range r.Emptied {
		event.emptied = append(event.emptied, keyRange{it.Start + string(it.StartBytes), it.End + string(it.EndBytes)})
	}
	for _, change := range r.Changes {
		event.Changes = append(event.Changes, change.change())
	}
	return event
}
