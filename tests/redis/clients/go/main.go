// go-redis with the settings of docs/reference/redis-libraries.md. tests/redis/programs.rs runs it, and describes what it
// prints and reads. With an address as its argument, it is a subscriber with the default settings instead. With a port and
// a queue, it is a worker of tests/redis/jobs/healthy.rs.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

// After a timeout or the end of a connection, a command that was on the way may still run for this time.
const fateOpen = 3 * time.Second
const patience = 60 * time.Second

var ctx = context.Background()
var input = bufio.NewScanner(os.Stdin)
var unlock = redis.NewScript("return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('DEL', KEYS[1]) or 0")

// patiently repeats a call until the client has found a node that serves.
func patiently[T any](call func() (T, error)) T {
	for began := time.Now(); ; time.Sleep(50 * time.Millisecond) {
		value, err := call()
		if err == nil || errors.Is(err, redis.Nil) {
			return value
		}
		check(time.Since(began) < patience, err)
	}
}

func check(isTrue bool, what ...any) {
	if !isTrue {
		log.Fatal(what...)
	}
}

// holdALock takes a lock, waits while the test kills the leader, and looks whether it still holds.
func holdALock(client *redis.Client) {
	lock := func(owner string) (bool, error) { return client.SetNX(ctx, "lock", owner, 2*time.Minute).Result() }
	isTaken, err := lock("a")
	check(isTaken, "the lock is free: ", err)
	fmt.Println("locked")
	input.Scan()
	// Any command can fail, because the client closes its connections whenever the Sentinel ports name another node.
	check(!patiently(func() (bool, error) { return lock("b") }), "the lock still holds")
	patiently(func() (int, error) { return unlock.Run(ctx, client, []string{"lock"}, "a").Int() })
	check(patiently(func() (int64, error) { return client.Exists(ctx, "lock").Result() }) == 0, "the lock was released")
}

// countUp increments until the test says a word. Every reply must be the next number.
func countUp(client *redis.Client) {
	var total, breaks int64
	var isOver atomic.Bool
	go func() { input.Scan(); isOver.Store(true) }()
	fmt.Println("counting")
	for !isOver.Load() {
		now, err := client.Incr(ctx, "sum").Result()
		if err == nil {
			check(now == total+1, now, " after ", total)
			time.Sleep(5 * time.Millisecond)
		} else {
			breaks++
			time.Sleep(fateOpen)
			now = patiently(func() (int64, error) { return client.Get(ctx, "sum").Int64() })
			check(now == total || now == total+1, now, " after ", total)
		}
		total = now
	}
	fmt.Println(total, breaks)
}

// listen subscribes in all three ways, until its input ends. Each way adds its name to the set "heard:MESSAGE".
func listen(client *redis.Client) {
	for kind, subscription := range map[string]*redis.PubSub{
		"channel": client.Subscribe(ctx, "news"),
		"pattern": client.PSubscribe(ctx, "new?"),
		"shard":   client.SSubscribe(ctx, "news"),
	} {
		go func() {
			for message := range subscription.Channel() {
				client.SAdd(ctx, "heard:"+message.Payload, kind)
			}
		}()
	}
	input.Scan()
}

func work(port, queue string) {
	for _, jobs := range []int{1, 1, 1, 3} {
		client := redis.NewClient(&redis.Options{Addr: "127.0.0.1:" + port})
		for range jobs {
			popped, err := client.BLPop(ctx, 0, queue).Result()
			check(err == nil, err)
			fmt.Println(len(popped[1]))
		}
		client.Close()
	}
}

func main() {
	if len(os.Args) > 2 {
		work(os.Args[1], os.Args[2])
		return
	}
	if len(os.Args) > 1 {
		listen(redis.NewClient(&redis.Options{Addr: os.Args[1]}))
		return
	}
	sentinels := strings.Split(os.Getenv("SENTINELS"), ",")
	client := redis.NewFailoverClient(&redis.FailoverOptions{
		MasterName: "synod", SentinelAddrs: sentinels, MaxRetries: -1, ReadTimeout: 2 * time.Second,
	})
	holdALock(client)
	countUp(client)
}
