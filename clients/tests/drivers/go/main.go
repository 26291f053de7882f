// Command driver calls the Go library for the tests. `harness.Driver` describes the protocol.
package main

import (
	"bufio"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"iter"
	"log"
	"maps"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"synod.invalid/synod"
)

var (
	client  *synod.Client
	kept    *synod.Lease
	many    []*synod.Lease
	seen    atomic.Int64
	resumed = make(chan struct{})
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func hexed(text string) string { return hex.EncodeToString([]byte(text)) }

func say(reply any) { must(0, json.NewEncoder(os.Stdout).Encode(reply)) }

func list(ctx context.Context, prefix string, options synod.ListOptions) ([]string, error) {
	keys := []string{}
	for entry, err := range client.ListWith(ctx, prefix, options) {
		if err != nil {
			return nil, err
		}
		keys = append(keys, hexed(entry.Key))
	}
	return keys, nil
}

func burst(calls int64, call func() (int64, error)) int64 {
	var successes atomic.Int64
	var all sync.WaitGroup
	for range calls {
		all.Go(func() {
			if _, err := call(); err == nil {
				successes.Add(1)
			}
		})
	}
	all.Wait()
	return successes.Load()
}

func changesOf(event synod.Event) map[string]any {
	changes := map[string]any{}
	for _, it := range event.Changes {
		if changes[hexed(it.Key)] = hexed(it.Value); it.Deleted {
			changes[hexed(it.Key)] = nil
		}
	}
	return changes
}

func valuesOf(snapshot synod.Snapshot) map[string]string {
	values := map[string]string{}
	for name, text := range snapshot.Values {
		values[hexed(name)] = hexed(text)
	}
	return values
}

func noteEvents(events iter.Seq2[synod.Event, error]) {
	for event, err := range events {
		if !errors.Is(err, synod.ErrCompacted) {
			must(event, err)
			seen.Add(1)
		}
	}
}

func run(ctx context.Context, op, key, value string, n int64) (any, error) {
	span := time.Duration(n) * time.Millisecond
	switch op {
	case "get":
		entry, err := client.Get(ctx, key)
		return []any{hexed(entry.Value), entry.Version, entry.TTL > 0}, err
	case "get_stale":
		entry, err := client.GetStale(ctx, key)
		return []any{hexed(entry.Value), entry.Version, entry.TTL > 0}, err
	case "why":
		_, err := client.Get(ctx, key)
		return err.Error(), nil
	case "put_size":
		return client.Put(ctx, key, strings.Repeat("x", int(n)))
	case "get_size":
		entry, err := client.Get(ctx, key)
		return len(entry.Value), err
	case "list_stale":
		return list(ctx, key, synod.ListOptions{Limit: int(n), Stale: true})
	case "list_names":
		pairs := [][]string{}
		for entry, err := range client.ListWith(ctx, key, synod.ListOptions{KeysOnly: true}) {
			pairs = append(pairs, []string{hexed(must(entry, err).Key), hexed(entry.Value)})
		}
		return pairs, nil
	case "follow_stale":
		for snapshot, err := range client.FollowWith(ctx, key, synod.FollowOptions{Stale: true}) {
			say([]any{snapshot.Revision, valuesOf(must(snapshot, err)), snapshot.IsStale})
		}
	case "stalled_watch":
		go func() {
			for event, err := range client.Watch(ctx, key, synod.WithPrefix(), synod.After(n)) {
				must(event, err)
				seen.Add(1)
				<-resumed
			}
		}()
		return nil, nil
	case "resume":
		close(resumed)
		return nil, nil
	case "seat", "try_seat":
		acquire := client.Lock
		if op == "try_seat" {
			acquire = client.TryLock
		}
		lock, err := acquire(ctx, key, synod.LockOptions{TTL: span, Holders: must(strconv.Atoi(value))})
		if err != nil {
			return nil, err
		}
		kept = lock.Lease
		return []any{lock.Token, lock.Seat}, nil
	case "wait_many":
		for range must(strconv.Atoi(value)) {
			go func() {
				lock := must(client.Lock(ctx, key, synod.LockOptions{TTL: span}))
				seen.Add(1)
				must(0, lock.Release())
			}()
		}
		return nil, nil
	case "type":
		entry, err := client.Get(ctx, key)
		if n != 0 {
			entry, err = client.GetAt(ctx, key, n)
		}
		return typeName(entry.Type), err
	case "list_types":
		types := map[string]string{}
		for entry, err := range client.List(ctx, key) {
			types[entry.Key] = typeName(must(entry, err).Type)
		}
		return types, nil
	case "watch_types":
		for event, err := range client.Watch(ctx, key, synod.WithPrefix(), synod.After(n)) {
			types := map[string]string{}
			for _, it := range must(event, err).Changes {
				types[it.Key] = it.Type
				if it == (synod.Change{Key: it.Key, Value: it.Value}) {
					types[it.Key] = "string"
				}
			}
			say(types)
		}
	case "follow_types":
		for snapshot, err := range client.Follow(ctx, key) {
			types := map[string]string{}
			maps.Copy(types, must(snapshot, err).Collections)
			say(types)
		}
	case "put":
		if n != 0 {
			return client.Put(ctx, key, value, synod.WithTTL(span))
		}
		return client.Put(ctx, key, value)
	case "cas":
		return client.CompareAndSet(ctx, key, value, n)
	case "get_at":
		entry, err := client.GetAt(ctx, key, n)
		return []any{hexed(entry.Value), entry.Version, entry.TTL > 0}, err
	case "cas_ttl":
		return client.CompareAndSetWith(ctx, key, value, 0, synod.WithTTL(span))
	case "cas_lease":
		return client.CompareAndSetWith(ctx, key, value, 0, synod.WithLease(kept.ID))
	case "expire":
		return client.Expire(ctx, key, span)
	case "persist":
		return client.Persist(ctx, key)
	case "delete_prefix":
		return client.DeletePrefix(ctx, key)
	case "count_keys":
		if n != 0 {
			return client.CountAt(ctx, key, n)
		}
		return client.Count(ctx, key)
	case "list_limit":
		return list(ctx, key, synod.ListOptions{Limit: int(n)})
	case "list_at":
		return list(ctx, key, synod.ListOptions{At: n})
	case "burst":
		return burst(n, func() (int64, error) { return client.Incr(ctx, key, 1) }), nil
	case "puts":
		return burst(n, func() (int64, error) { return client.Put(ctx, key, value) }), nil
	case "delete":
		return client.Delete(ctx, key)
	case "incr":
		return client.Incr(ctx, key, n)
	case "count":
		result, err := client.Txn(ctx, synod.Txn{Then: []synod.Op{synod.OpIncr(key, 1), synod.OpAppend(key+"/log", value)}})
		return result.Held, err
	case "pay":
		result, err := client.Txn(ctx, synod.Txn{Then: []synod.Op{synod.OpPut(key+"/paid", ""), synod.OpIncr(key, 1)}})
		if err != nil {
			reply := outcome(err).(map[string]string)
			reply["message"] = err.Error()
			return reply, nil
		}
		return result.Held, nil
	case "txn":
		number, none := key+"/n", key+"/none"
		result, err := client.Txn(ctx, synod.Txn{
			If: []synod.Cond{
				synod.IfExists(key), synod.IfAbsent(none), synod.IfValue(key, value), synod.IfVersion(key, n),
				synod.IfNumber(number, "<", 1),
			},
			Then: []synod.Op{synod.OpIncr(number, 2), synod.OpGet(key), synod.OpDelete(none)},
			Else: []synod.Op{synod.OpGet(number)},
		})
		reply := []any{result.Held}
		for _, it := range result.Answers {
			reply = append(reply, []any{it.Found, hexed(it.Value), it.Number, it.Err != nil})
		}
		return reply, err
	case "list":
		keys := []string{}
		for entry, err := range client.List(ctx, key) {
			if err != nil {
				return nil, err
			}
			if keys = append(keys, hexed(entry.Key)); len(keys) == 1 {
				must(client.Delete(ctx, value))
			}
		}
		return keys, nil
	case "watch":
		options := []synod.WatchOption{synod.After(n)}
		if value != "" {
			options = append(options, synod.WithPrefix())
		}
		for event, err := range client.Watch(ctx, key, options...) {
			if err != nil {
				return nil, err
			}
			say([]any{event.Revision, changesOf(event)})
		}
	case "watch_initial":
		options := []synod.WatchOption{synod.WithPrefix(), synod.WithInitial()}
		if n != 0 {
			options = append(options, synod.After(n))
		}
		for event, err := range client.Watch(ctx, key, options...) {
			if err != nil {
				return nil, err
			}
			say([]any{event.Revision, changesOf(event), event.IsInitial})
		}
	case "watch_many":
		for range n {
			go noteEvents(client.Watch(ctx, key, synod.After(must(strconv.ParseInt(value, 10, 64)))))
		}
		return nil, nil
	case "seen":
		return seen.Load(), nil
	case "follow", "slow_follow":
		for snapshot, err := range client.Follow(ctx, key) {
			if err != nil {
				return nil, err
			}
			say([]any{snapshot.Revision, valuesOf(snapshot)})
			time.Sleep(span)
		}
	case "cancel_watch":
		ctx, cancel := context.WithTimeout(ctx, span)
		defer cancel()
		for _, err := range client.Watch(ctx, key) {
			return errors.Is(err, context.DeadlineExceeded), nil
		}
	case "cancel_lock":
		ctx, cancel := context.WithTimeout(ctx, span)
		defer cancel()
		_, err := client.Lock(ctx, key, synod.LockOptions{})
		return errors.Is(err, context.DeadlineExceeded), nil
	case "lease":
		var err error
		kept, err = client.Lease(ctx, key, span)
		return nil, err
	case "attach":
		return client.Put(ctx, key, value, synod.WithLease(kept.ID))
	case "lock", "try_lock":
		acquire := client.Lock
		if op == "try_lock" {
			acquire = client.TryLock
		}
		lock, err := acquire(ctx, key, synod.LockOptions{TTL: span, Holder: value})
		if err != nil {
			return nil, err
		}
		kept = lock.Lease
		return lock.Token, nil
	case "lock_many", "lease_many":
		many = make([]*synod.Lease, must(strconv.Atoi(value)))
		var next atomic.Int64
		burst(20, func() (int64, error) {
			for number := int(next.Add(1) - 1); number < len(many); number = int(next.Add(1) - 1) {
				name := key + "/" + strconv.Itoa(number)
				if op == "lock_many" {
					many[number] = must(client.Lock(ctx, name, synod.LockOptions{TTL: span})).Lease
				} else {
					many[number] = must(client.Lease(ctx, name+"/", span))
				}
			}
			return 0, nil
		})
		return len(many), nil
	case "lost":
		lost := []int{}
		for number, lock := range many {
			if !lock.Held() {
				lost = append(lost, number)
			}
		}
		return lost, nil
	case "release_many":
		var next atomic.Int64
		return burst(int64(len(many)), func() (int64, error) { return 0, many[next.Add(1)-1].Release() }), nil
	case "holder":
		holder, err := client.LockHolder(ctx, key)
		return []any{holder.Name, holder.Token}, err
	case "locked":
		work := func(context.Context, *synod.Lock) error {
			_, err := client.Delete(ctx, value)
			return err
		}
		return true, client.WithLock(ctx, key, synod.LockOptions{TTL: span}, work)
	case "hold":
		select {
		case <-kept.Context().Done():
			return !errors.Is(context.Cause(kept.Context()), synod.ErrLost), nil
		case <-time.After(span):
			return kept.Held(), nil
		}
	case "fenced":
		result, err := client.Txn(ctx, synod.Txn{If: []synod.Cond{kept.Fence}, Then: []synod.Op{synod.OpIncr(key, 1)}})
		return result.Held, err
	case "release":
		_ = kept.Release() // it fails in an outage
		return kept.Held(), nil
	}
	return nil, errors.New("no result for " + op)
}

// outcome is the reply for an error. Those that the other languages report as a missing result become null.
func outcome(err error) any {
	var details *synod.Error
	if errors.Is(err, synod.ErrLockLost) && errors.As(err, &details) {
		return map[string]string{"error": "lock_lost", "code": details.Code}
	}
	if !errors.As(err, &details) || errors.Is(err, synod.ErrNotDone) == errors.Is(err, synod.ErrUnknownOutcome) {
		log.Fatal(err)
	}
	kind := "not_done"
	switch {
	case errors.Is(err, synod.ErrNotFound), errors.Is(err, synod.ErrConflict), errors.Is(err, synod.ErrLockHeld):
		return nil
	case errors.Is(err, synod.ErrUnknownOutcome):
		kind = "unknown"
	case errors.Is(err, synod.ErrUnavailable):
		kind = "unavailable"
	case errors.Is(err, synod.ErrCompacted):
		kind = "compacted"
	}
	return map[string]string{"error": kind, "code": details.Code}
}

func main() {
	client = must(synod.New(synod.Config{Timeout: must(time.ParseDuration(os.Args[1] + "ms"))}))
	defer client.Close()
	lines := bufio.NewScanner(os.Stdin)
	for lines.Buffer(nil, 1<<26); lines.Scan(); {
		words := strings.Split(lines.Text(), " ")
		key, value := must(hex.DecodeString(words[1])), must(hex.DecodeString(words[2]))
		n := must(strconv.ParseInt(words[3], 10, 64))
		reply, err := run(context.Background(), words[0], string(key), string(value), n)
		if err != nil {
			reply = outcome(err)
		}
		say(reply)
	}
}

// typeName returns the type as the other libraries name it. Only an empty Type stands for a string.
func typeName(collectionType string) string {
	switch collectionType {
	case "":
		return "string"
	case "string":
		return "a string with a Type"
	}
	return collectionType
}
