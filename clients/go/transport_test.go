package synod

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

func TestEndedContextLeavesSilentNode(t *testing.T) {
	client := clientOf(t, node(t, func(served) {}), node(t, healthy))
	ctx, cancel := context.WithTimeout(background, 4*silenceMin)
	defer cancel()
	expect(t, errorOf(client.Get(ctx, "a")), context.DeadlineExceeded)
	expect(t, errorOf(client.Get(background, "a")), nil)
}

func TestLargeWriteInsideOnRetry(t *testing.T) {
	failed := node(t, func(s served) { s.refuse(503, "no_leader") })
	client := clientOf(t, failed, node(t, healthy))
	large := strings.Repeat("x", thinLinkBytes)
	inner := errors.New("OnRetry has not run")
	client.config.TurnTimeout = 5 * time.Second
	client.config.OnRetry = func(error) { inner = errorOf(client.Put(background, "log", large)) }

	expect(t, errorOf(client.Put(background, "a", large)), nil)
	expect(t, inner, nil)
}

func TestEndedContextKeepsHealthyNode(t *testing.T) {
	ctx, cancel := context.WithCancel(background)
	defer cancel()
	first := node(t, func(s served) {
		if s.subject == "b" {
			cancel()
		} else {
			healthy(s)
		}
	})
	client := clientOf(t, first, node(t, healthy))
	expect(t, errorOf(client.Get(background, "a")), nil)
	began := time.Now()
	expect(t, errorOf(client.Get(ctx, "b")), context.Canceled)
	if client.lanes[callLane].node.Load() != 0 && time.Since(began) < silenceMin {
		t.Error("the client has left its node")
	}
}

func TestLimitsOfTurns(t *testing.T) {
	var client *Client
	second := make(chan error, 1)
	server := node(t, func(s served) {
		if s.subject == "first" {
			second <- errorOf(client.Get(background, "second"))
		}
		healthy(s)
	})
	client, err := New(Config{URLs: []string{server}, CallsMax: 1, TurnTimeout: time.Millisecond})
	expect(t, err, nil)
	expect(t, errorOf(client.Get(background, "first")), nil)
	expect(t, <-second, ErrUnavailable)
	expect(t, errorOf(client.Get(background, "third")), nil)
}

func TestSecretFileAfterChdir(t *testing.T) {
	server := node(t, healthy)
	home, _ := filepath.Abs(".")
	t.Setenv("SYNOD_SECRET_FILE", "secret")
	expect(t, os.Chdir(t.TempDir()), nil)
	expect(t, os.WriteFile("secret", []byte("old"), 0o600), nil)
	client := clientOf(t, server)
	expect(t, os.WriteFile("secret", []byte("new"), 0o600), nil)
	expect(t, os.Chdir(home), nil)
	expect(t, errorOf(client.Get(background, "a")), nil)
}

func TestLostAnswerIsUnknown(t *testing.T) {
	var calls atomic.Int32
	client := clientOf(t, node(t, func(s served) {
		if calls.Add(1) == 1 {
			s.conn.Close()
		}
		s.refuse(403, "forbidden")
	}))
	expect(t, errorOf(client.Incr(background, "a", 1)), ErrUnknownOutcome)
}

func TestWriteIsSettledBeforeItsContextEnds(t *testing.T) {
	ctx, cancel := context.WithTimeout(background, 2*time.Second)
	defer cancel()
	client := clientOf(t, node(t, func(s served) {
		if s.settles {
			s.refuse(409, "never_ran")
		}
	}))
	expect(t, errorOf(client.Incr(ctx, "a", 1)), ErrUnavailable)
}

func TestLockWaitEndsInOutage(t *testing.T) {
	ctx, cancel := context.WithCancel(background)
	defer cancel()
	client := clientOf(t, node(t, func(s served) {
		if s.path == "/v1/leases" {
			healthy(s)
		} else {
			cancel()
		}
	}))
	began := time.Now()
	expect(t, errorOf(client.Lock(ctx, "a", LockOptions{TTL: time.Hour})), context.Canceled)
	if time.Since(began) >= timeoutMax {
		t.Error("the caller has waited for the whole revocation")
	}
}

func TestRenewalPassesBurst(t *testing.T) {
	var gets atomic.Int32
	renewed, signal := context.WithCancel(background)
	defer signal()
	client := clientOf(t, node(t, func(s served) {
		if s.method == methodGet {
			gets.Add(1)
			<-renewed.Done()
		} else if gets.Load() == defaultCallsMax {
			signal()
		}
		healthy(s)
	}))
	lease, err := client.Lease(background, "", 4*time.Second)
	expect(t, err, nil)
	defer lease.Release()
	results := make(chan error, 3*defaultCallsMax)
	for range cap(results) {
		go func() { results <- errorOf(client.Get(lease.Context(), "a")) }()
	}
	for range cap(results) {
		expect(t, <-results, nil)
	}
}

func TestLostLockKeepsErrorOfWork(t *testing.T) {
	client := clientOf(t, node(t, func(s served) {
		if s.method == methodDelete {
			s.answer(200, `{"held":false}`)
		} else {
			healthy(s)
		}
	}))
	err := client.WithLock(background, "a", LockOptions{}, func(context.Context, *Lock) error {
		return io.EOF
	})
	expect(t, err, io.EOF)
	expect(t, err, ErrLockLost)
}

func TestWaitersLeaveBusyClient(t *testing.T) {
	const waiters = 100
	joined := make(chan served, waiters)
	revoked := make(chan served, waiters)
	client := clientOf(t, node(t, func(s served) {
		switch s.path {
		case "/v1/locks/":
			joined <- s
			return
		case "/v1/leases/":
			revoked <- s
		}
		healthy(s)
	}))
	ctx, giveUp := context.WithCancel(background)
	defer giveUp()
	for range waiters {
		go client.Lock(ctx, "a", LockOptions{TTL: time.Hour})
		<-joined
	}

	for range defaultCallsMax {
		client.calls <- struct{}{} // an ordinary call that never ends
	}
	giveUp()
	for range waiters {
		<-revoked
	}
}
