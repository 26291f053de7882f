// One load of `make bench TABLES=libraries`, through the Go library of Synod or etcd:
//
//	libraries synod|etcd URLS put|get|put-large|get-large|list|lock|watch GOROUTINES DURATION
//
// It prints the operations per second, and then their median, 99th percentile and longest latency in milliseconds.
package main

import (
	"context"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

const keys = 1024

// A load runs for so long before it is measured, so that connections are open and the heap has its size.
const warmUp = time.Second

var value = strings.Repeat("x", 256)

const largeKeys = 16

var largeValue = strings.Repeat("x", 100_000)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](result T, err error) T {
	check(err)
	return result
}

func key(number int) string {
	return "bench/" + strconv.Itoa(number)
}

func largeKey(number int) string {
	return "large/" + strconv.Itoa(number)
}

func fill(ctx context.Context, db store) {
	const writers = 16
	var running sync.WaitGroup
	for first := range writers {
		running.Go(func() {
			for number := first; number < keys; number += writers {
				db.put(ctx, key(number), value)
			}
		})
	}
	running.Wait()
}

// watchedWrite starts the watches, and returns an operation that writes their key and waits for all their events.
func watchedWrite(ctx context.Context, db store, watches int) func() {
	var unseen sync.WaitGroup
	revision := db.put(ctx, "watched", value)
	for range watches {
		go db.watch(ctx, "watched", revision, unseen.Done)
	}
	write := func() {
		unseen.Add(watches)
		db.put(ctx, "watched", value)
		unseen.Wait()
	}
	write() // all watches are connected after their first event
	return write
}

// operationsOf returns what each goroutine of a load repeats.
func operationsOf(ctx context.Context, db store, load string, count int) []func() {
	if load == "watch" {
		return []func(){watchedWrite(ctx, db, count)}
	}
	if load == "get-large" {
		for number := range largeKeys {
			db.put(ctx, largeKey(number), largeValue)
		}
	}

	operations := make([]func(), count)
	for index := range operations {
		switch load {
		case "put":
			operations[index] = func() { db.put(ctx, key(rand.IntN(keys)), value) }
		case "get":
			operations[index] = func() { db.get(ctx, key(rand.IntN(keys))) }
		case "put-large":
			operations[index] = func() { db.put(ctx, largeKey(rand.IntN(largeKeys)), largeValue) }
		case "get-large":
			operations[index] = func() { db.get(ctx, largeKey(rand.IntN(largeKeys))) }
		case "list":
			operations[index] = func() {
				if count := db.list(ctx, "bench/"); count != keys {
					log.Fatalf("the list has %d keys", count)
				}
			}
		case "lock":
			operations[index] = db.contender(ctx, "job")
		default:
			log.Fatalf("no load is called %q", load)
		}
	}
	return operations
}

// repeat returns the latencies of all operations in milliseconds.
func repeat(operations []func(), until time.Time) []float64 {
	latencies := make([][]float64, len(operations))
	var running sync.WaitGroup
	for index, operation := range operations {
		running.Go(func() {
			for start := time.Now(); start.Before(until); start = time.Now() {
				operation()
				latencies[index] = append(latencies[index], 1000*time.Since(start).Seconds())
			}
		})
	}
	running.Wait()
	return slices.Concat(latencies...)
}

func main() {
	if len(os.Args) != 6 {
		log.Fatal("usage: libraries synod|etcd URLS put|get|put-large|get-large|list|lock|watch GOROUTINES DURATION")
	}
	ctx := context.Background()
	db := open(os.Args[1], strings.Split(os.Args[2], ","))
	fill(ctx, db)
	operations := operationsOf(ctx, db, os.Args[3], must(strconv.Atoi(os.Args[4])))
	repeat(operations, time.Now().Add(warmUp))

	start := time.Now()
	latencies := repeat(operations, start.Add(must(time.ParseDuration(os.Args[5]))))
	count := len(latencies)
	rate := float64(count) / time.Since(start).Seconds()
	slices.Sort(latencies)
	fmt.Println(rate, latencies[count/2], latencies[count*99/100], latencies[count-1])
}
