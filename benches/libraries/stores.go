package main

import (
	"context"

	etcd "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"synod.invalid/synod"
)

// A store is one client with its library's default settings, shared by all goroutines. Any error ends the program.
type store interface {
	put(ctx context.Context, key, value string) (revision int64)
	get(ctx context.Context, key string)
	// list reads the keys with a prefix and their values, and returns their number.
	list(ctx context.Context, prefix string) int
	// contender returns a function that takes the lock and releases it.
	contender(ctx context.Context, lock string) func()
	watch(ctx context.Context, key string, after int64, onEvent func())
}

type synodStore struct{ client *synod.Client }

func (s synodStore) put(ctx context.Context, key, value string) int64 {
	return must(s.client.Put(ctx, key, value))
}

func (s synodStore) get(ctx context.Context, key string) {
	must(s.client.Get(ctx, key))
}

func (s synodStore) list(ctx context.Context, prefix string) int {
	count := 0
	for _, err := range s.client.List(ctx, prefix) {
		check(err)
		count++
	}
	return count
}

func (s synodStore) contender(ctx context.Context, lock string) func() {
	nothing := func(context.Context, *synod.Lock) error { return nil }
	return func() { check(s.client.WithLock(ctx, lock, synod.LockOptions{}, nothing)) }
}

func (s synodStore) watch(ctx context.Context, key string, after int64, onEvent func()) {
	for _, err := range s.client.Watch(ctx, key, synod.After(after)) {
		check(err)
		onEvent()
	}
}

type etcdStore struct{ client *etcd.Client }

func (s etcdStore) put(ctx context.Context, key, value string) int64 {
	return must(s.client.Put(ctx, key, value)).Header.Revision
}

func (s etcdStore) get(ctx context.Context, key string) {
	must(s.client.Get(ctx, key))
}

func (s etcdStore) list(ctx context.Context, prefix string) int {
	return len(must(s.client.Get(ctx, prefix, etcd.WithPrefix())).Kvs)
}

func (s etcdStore) contender(ctx context.Context, lock string) func() {
	mutex := concurrency.NewMutex(must(concurrency.NewSession(s.client)), lock)
	return func() {
		check(mutex.Lock(ctx))
		check(mutex.Unlock(ctx))
	}
}

func (s etcdStore) watch(ctx context.Context, key string, after int64, onEvent func()) {
	for response := range s.client.Watch(ctx, key, etcd.WithRev(after+1)) {
		check(response.Err())
		for range response.Events {
			onEvent()
		}
	}
}

func open(name string, urls []string) store {
	if name == "etcd" {
		return etcdStore{must(etcd.New(etcd.Config{Endpoints: urls}))}
	}
	return synodStore{must(synod.New(synod.Config{URLs: urls}))}
}
