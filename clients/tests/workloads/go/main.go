// Command workload is the workload of `workload_driver.py`, with the Go library.
package main

import (
	"context"
	"fmt"
	"log"
	"runtime"
	"sync"
	"time"

	"synod.invalid/synod"
)

func check[T any](_ T, err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func newClient() *synod.Client {
	client, err := synod.New(synod.Config{Timeout: 55 * time.Second, AttemptTimeout: 20 * time.Second})
	check(client, err)
	return client
}

func run(ctx context.Context, client *synod.Client, step, name string) {
	switch step {
	case "waiters":
		go func() {
			lock, err := client.Lock(ctx, name, synod.LockOptions{TTL: 8 * time.Second})
			check(lock, err)
			check(client.Incr(ctx, name, 1))
			check(lock, lock.Release())
		}()
	case "gets":
		var all sync.WaitGroup
		for range 8 {
			all.Go(func() {
				check(client.Get(ctx, name))
			})
		}
		all.Wait()
	case "writes":
		check(client.Incr(ctx, name, 1))
	case "copies":
		for snapshot, err := range client.Follow(ctx, name) {
			check(snapshot, err)
			break
		}
	case "clients":
		check(newClient().Get(ctx, name))
	}
}

func main() {
	client := newClient()
	for {
		var step, name string
		var count int
		if _, err := fmt.Scanln(&step, &name, &count); err != nil {
			return
		}
		for range count {
			run(context.Background(), client, step, name)
		}
		runtime.GC()
		fmt.Println("done")
	}
}
