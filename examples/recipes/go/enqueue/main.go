// Usage: go run ./enqueue TEXT
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"synod.invalid/synod"
)

func main() {
	client, err := synod.New(synod.Config{})
	if err != nil {
		log.Fatal(err)
	}
	number, err := client.Incr(context.Background(), "job-ids", 1)
	if err == nil {
		_, err = client.Put(context.Background(), fmt.Sprintf("jobs/%012d", number), os.Args[1])
	}
	if err != nil {
		log.Fatal(err)
	}
}
