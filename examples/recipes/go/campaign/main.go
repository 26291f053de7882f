// Usage: go run ./campaign ADDRESS
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"synod.invalid/synod"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	client, err := synod.New(synod.Config{})
	lead := func(ctx context.Context, lock *synod.Lock) error {
		issue := synod.Txn{If: []synod.Cond{lock.Fence}, Then: []synod.Op{synod.OpIncr("invoices", 1)}}
		for ; ; time.Sleep(time.Second / 2) {
			result, err := client.Txn(ctx, issue)
			if !result.Held {
				return err
			}
			fmt.Println("token", lock.Token, "number", result.Answers[0].Number)
		}
	}
	for err == nil || synod.IsOutage(err) {
		err = client.WithLock(ctx, "primary", synod.LockOptions{Holder: os.Args[1], TTL: 5 * time.Second}, lead)
	}
	log.Fatal(err)
}
