// Usage: go run ./discover
package main

import (
	"context"
	"fmt"
	"log"

	"synod.invalid/synod"
)

func main() {
	client, err := synod.New(synod.Config{})
	if err != nil {
		log.Fatal(err)
	}
	// Or Follow, to keep a load balancer up to date.
	for entry, err := range client.List(context.Background(), "services/web/") {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("%s\t%s\n", entry.Key, entry.Value)
	}
}
