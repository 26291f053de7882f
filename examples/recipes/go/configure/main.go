// Usage: go run ./configure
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
	for settings, err := range client.Follow(context.Background(), "config/") {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println("reloading with", settings.Values)
	}
}
