// Usage: go run ./nightly [COMMAND...]
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"

	"synod.invalid/synod"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	client, err := synod.New(synod.Config{})
	if err != nil {
		log.Fatal(err)
	}
	words := os.Args[1:]
	if len(words) == 0 {
		words = []string{"date"}
	}
	run := func(ctx context.Context, lock *synod.Lock) error {
		if _, err := client.Get(ctx, "done/nightly"); !errors.Is(err, synod.ErrNotFound) {
			return err
		}
		command := exec.CommandContext(ctx, words[0], words[1:]...)
		command.Stdout, command.Stderr = os.Stdout, os.Stderr
		if err := command.Run(); err != nil {
			return err
		}
		done := synod.OpPut("done/nightly", "", synod.WithTTL(time.Hour))
		result, err := client.Txn(ctx, synod.Txn{If: []synod.Cond{lock.Fence}, Then: []synod.Op{done}})
		if err == nil && !result.Held {
			return synod.ErrLost
		}
		return err
	}
	if err := client.WithLock(ctx, "nightly", synod.LockOptions{TTL: 5 * time.Second}, run); err != nil {
		log.Fatal(err)
	}
}
