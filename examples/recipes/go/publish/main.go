// Usage: go run ./publish HOST PORT
package main

import (
	"context"
	"log"
	"os"

	"synod.invalid/synod"
)

func main() {
	client, err := synod.New(synod.Config{})
	if err != nil {
		log.Fatal(err)
	}
	puts := []synod.Op{synod.OpPut("config/db/host", os.Args[1]), synod.OpPut("config/db/port", os.Args[2])}
	if _, err := client.Txn(context.Background(), synod.Txn{Then: puts}); err != nil {
		log.Fatal(err)
	}
}
