// Usage: go run ./work [COMMAND...]
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"os/exec"
	"os/signal"
	"slices"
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
	for ; err == nil || synod.IsOutage(err); time.Sleep(time.Second) {
		err = runOldest(ctx, client, words)
	}
	log.Fatal(err)
}

func runOldest(ctx context.Context, client *synod.Client, words []string) error {
	count := 0
	for job, err := range client.List(ctx, "jobs/") {
		if err == nil {
			err = run(ctx, client, job, words)
		}
		if err != nil && !errors.Is(err, synod.ErrLockHeld) && !errors.Is(err, synod.ErrNotFound) {
			return err
		}
		if count++; count == 100 {
			break
		}
	}
	return nil
}

func run(ctx context.Context, client *synod.Client, job synod.Entry, words []string) error {
	lock, err := client.TryLock(ctx, job.Key, synod.LockOptions{TTL: 5 * time.Second})
	if err != nil {
		return err
	}
	defer lock.Release()
	// Another worker may have finished the job since the list.
	if _, err := client.Get(ctx, job.Key); err != nil {
		return err
	}
	running, kill := context.WithCancel(ctx)
	defer kill()
	defer context.AfterFunc(lock.Context(), kill)()
	command := exec.CommandContext(running, words[0], slices.Concat(words[1:], []string{job.Value})...)
	command.Stdout, command.Stderr = os.Stdout, os.Stderr
	if err := command.Run(); err != nil {
		log.Printf("%s: %v", job.Key, err) // it runs again
		return nil
	}
	done := []synod.Op{synod.OpDelete(job.Key), synod.OpIncr("jobs-done", 1)}
	_, err = client.Txn(ctx, synod.Txn{If: []synod.Cond{lock.Fence}, Then: done})
	return err
}
