// Usage: go run ./register NAME ADDRESS
package main

import (
	"context"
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
	for err == nil || synod.IsOutage(err) { // serve requests in other goroutines
		err = register(ctx, client, "services/web/"+os.Args[1], os.Args[2])
	}
	log.Fatal(err)
}

// register keeps the key in the store until its lease is lost or ctx ends.
func register(ctx context.Context, client *synod.Client, key, address string) error {
	lease, err := client.Lease(ctx, "services/", 5*time.Second)
	if err != nil {
		return err
	}
	defer func() {
		// A lost lease is not released: it keeps the address listed until the next one has the key.
		if lease.Held() || ctx.Err() != nil {
			lease.Release()
		}
	}()

	put := synod.OpPut(key, address, synod.WithLease(lease.ID))
	txn := synod.Txn{If: []synod.Cond{lease.Fence}, Then: []synod.Op{put}}
	result, err := client.Txn(ctx, txn)
	for synod.IsOutage(err) && lease.Held() {
		result, err = client.Txn(ctx, txn)
	}
	if result.Held {
		select {
		case <-lease.Context().Done():
		case <-ctx.Done():
		}
	}
	return err
}
