// Usage: go run ./work [COMMAND...]
package main

import (
	"context"
	"errors"
	"log"
	"maps"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"synod.invalid/synod"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	words := os.Args[1:]
	if len(words) == 0 {
		words = []string{"echo"}
	}
	client, err := synod.New(synod.Config{})
	for err == nil || synod.IsOutage(err) {
		var hasMore bool
		if hasMore, err = work(ctx, client, words); !hasMore {
			time.Sleep(time.Second)
		}
	}
	log.Fatal(err)
}

// work runs up to 100 jobs, and none of them twice. It reports whether it could go on.
func work(ctx context.Context, client *synod.Client, words []string) (bool, error) {
	failed := map[string]bool{}
	for range 100 {
		job, lock, err := take(ctx, client, maps.Clone(failed))
		if lock == nil {
			return false, err
		}
		if err := run(ctx, client, job, lock, words, failed); err != nil {
			return false, err
		}
	}
	return len(failed) == 0, nil
}

// take locks the oldest free job. The workers line up for that, or they would all race for the same one.
func take(ctx context.Context, client *synod.Client, taken map[string]bool) (synod.Entry, *synod.Lock, error) {
	options := synod.LockOptions{TTL: 5 * time.Second}
	line, err := client.Lock(ctx, "jobs/line", options)
	if err != nil {
		return synod.Entry{}, nil, err
	}
	defer line.Release()

	// The locks are read first, because a finished job is deleted before its lock.
	for lock, err := range client.List(ctx, "lock/jobs/") {
		if err != nil {
			return synod.Entry{}, nil, err
		}
		taken[strings.TrimPrefix(lock.Key, "lock/")] = true
	}
	for job, err := range client.ListWith(ctx, "jobs/", synod.ListOptions{Limit: len(taken) + 1}) {
		if err != nil {
			return job, nil, err
		}
		if !taken[job.Key] {
			if lock, err := client.TryLock(ctx, job.Key, options); !errors.Is(err, synod.ErrLockHeld) {
				return job, lock, err
			}
		}
	}
	return synod.Entry{}, nil, nil
}

func run(
	ctx context.Context, client *synod.Client, job synod.Entry, lock *synod.Lock, words []string, failed map[string]bool,
) error {
	defer lock.Release()
	running, kill := context.WithCancel(ctx)
	defer kill()
	defer context.AfterFunc(lock.Context(), kill)()
	command := exec.CommandContext(running, words[0], slices.Concat(words[1:], []string{job.Value})...)
	command.Stdout, command.Stderr = os.Stdout, os.Stderr
	if err := command.Run(); err != nil {
		log.Printf("%s: %v", job.Key, err) // it runs again
		failed[job.Key] = true
		return nil
	}
	done := []synod.Op{synod.OpDelete(job.Key), synod.OpIncr("jobs-done", 1)}
	_, err := client.Txn(ctx, synod.Txn{If: []synod.Cond{lock.Fence, synod.IfExists(job.Key)}, Then: done})
	return err
}
