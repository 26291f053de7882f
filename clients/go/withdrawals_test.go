package synod

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"
)

func TestWaitersLeaveBusyClient(t *testing.T) {
	const waiters = leasesPerTxn + 100
	var leases atomic.Int32
	joined := make(chan string, 10*waiters)
	revoked := make(chan string, 10*waiters)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var body struct {
			Lease  string
			WaitMs int `json:"wait_ms"`
			Then   []struct{ Lease string }
		}
		_ = json.NewDecoder(r.Body).Decode(&body)
		for _, action := range body.Then {
			revoked <- action.Lease
		}
		if body.Lease != "" {
			joined <- body.Lease
		}
		if body.WaitMs > 0 {
			<-r.Context().Done()
		}
		fmt.Fprintf(w, `{"id":"%d"}`, leases.Add(1))
	}))
	defer server.Close()
	awaitAll := func(what string, leases chan string) {
		timeout := time.After(30 * time.Second)
		for seen := map[string]bool{}; len(seen) < waiters; {
			select {
			case lease := <-leases:
				seen[lease] = true
			case <-timeout:
				t.Fatalf("only %d waiters have %s", len(seen), what)
			}
		}
	}

	client, err := New(Config{URLs: []string{server.URL}, CallsMax: 1})
	if err != nil {
		t.Fatal(err)
	}
	ctx, giveUp := context.WithCancel(context.Background())
	defer giveUp()
	for range waiters {
		go client.Lock(ctx, "a", LockOptions{TTL: time.Hour})
	}
	awaitAll("joined", joined)
	client.calls <- struct{}{} // an ordinary call that never ends
	giveUp()
	awaitAll("left", revoked)
}
