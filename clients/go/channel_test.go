package synod

import (
	"context"
	"fmt"
	"math/rand/v2"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"
)

// The role of the reader changes hands all the time, also in the middle of a frame.
func TestAnswersReachTheirCallers(t *testing.T) {
	client := clientOf(t, node(t, healthy))
	var all sync.WaitGroup
	for caller := range 16 {
		all.Go(func() {
			chance := rand.New(rand.NewPCG(1, uint64(caller)))
			for number := range 200 {
				key := fmt.Sprint(caller, "/", number, strings.Repeat("x", chance.IntN(2)*60_000))
				limit := []time.Duration{time.Minute, time.Duration(chance.IntN(500_000))}[chance.IntN(2)]
				ctx, cancel := context.WithTimeout(background, limit)
				if entry, err := client.Get(ctx, key); entry.Value != key && (err == nil || limit == time.Minute) {
					t.Errorf("%.9s gets %.9s, %v", key, entry.Value, err)
				}
				cancel()
			}
		})
	}
	all.Wait()
}

func TestCanceledReaderPassesItsRoleOn(t *testing.T) {
	calls := make(chan served)
	client := clientOf(t, node(t, func(s served) { calls <- s }))
	ctx, cancel := context.WithCancel(background)
	results := make(chan error)
	go func() { results <- errorOf(client.Get(ctx, "reader")) }()
	<-calls
	go func() { results <- errorOf(client.Get(background, "other")) }()
	other := <-calls

	cancel()
	expect(t, <-results, context.Canceled)
	healthy(other)
	expect(t, <-results, nil)
}

func awaitClose(t *testing.T, ch *channel) {
	for end := now() + timeoutMax; !ch.isSpent.Load(); time.Sleep(time.Millisecond) {
		if runtime.GC(); now() > end {
			t.Fatal("the channel stays open")
		}
	}
}

func TestClosedIdleChannelIsNoAttempt(t *testing.T) {
	calls := make(chan served, 9)
	client := clientOf(t, node(t, func(s served) {
		calls <- s
		s.refuse(403, "forbidden")
	}))
	expect(t, errorOf(client.Incr(background, "a", 1)), ErrNotDone)
	(<-calls).conn.Close()
	awaitClose(t, client.lanes[callLane].channels[0].Load())
	expect(t, errorOf(client.Incr(background, "a", 1)), ErrNotDone)
}

func TestDroppedClientClosesItsChannels(t *testing.T) {
	client, err := New(Config{URLs: []string{node(t, healthy)}})
	expect(t, err, nil)
	expect(t, errorOf(client.Get(background, "a")), nil)
	awaitClose(t, client.lanes[callLane].channels[0].Load())
}

func TestCloseLetsCallsFinish(t *testing.T) {
	var client *Client
	client = clientOf(t, node(t, func(s served) {
		client.Close()
		healthy(s)
	}))
	client.config.OnRetry = func(err error) { t.Error(err) }
	expect(t, errorOf(client.Get(background, "a")), nil)
	awaitClose(t, client.lanes[callLane].channels[0].Load())
}

// No answer of a node may crash the program. `go test -fuzz .` tries further ones.
func FuzzEvents(f *testing.F) {
	f.Add([]byte("\x02" + strings.Repeat("\x00", 16) + "\x00\x00\x00\x01\x01\x00\x01\x00\x00\x00\x01kv"))
	f.Add([]byte(strings.Repeat("\xff", 40)))
	f.Fuzz(func(t *testing.T, body []byte) {
		whole := cursor{rest: body}
		readEvent(&whole)
		for end := range len(body) - len(whole.rest) {
			part := cursor{rest: body[:end]}
			if readEvent(&part); !part.isShort {
				t.Fatalf("the truncated %x is accepted", body[:end])
			}
		}
	})
}

func TestCanceledCallsLeaveNoBacklog(t *testing.T) {
	client := clientOf(t, node(t, healthy))
	ch := client.channel(&client.lanes[callLane], 0, timeoutMax)
	<-ch.opened
	ch.mutex.Lock()
	ch.hasWriter = true // as if the link took nothing more
	ch.mutex.Unlock()

	ended, cancel := context.WithCancel(background)
	cancel()
	r := request{method: methodPut, body: strings.Repeat("x", smallBytesMax)}
	for range 2 * unsentBytesMax / smallBytesMax {
		if sent := (&call{changed: make(chan struct{}, 1), end: never}); ch.begin(sent, &r) {
			ch.next(ended, sent)
		}
	}
	if !ch.isSpent.Load() {
		t.Fatal("later calls would wait behind the canceled ones")
	}
	expect(t, errorOf(client.Get(background, "a")), nil)
}
