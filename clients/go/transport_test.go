package synod

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// These tests have scripted nodes. Those in clients/tests have real ones.

const success = `{"held":true,"answers":[{"answer":"done"}],"id":"lease","value":"blue","revision":1}`

var background = context.Background()

func node(t *testing.T, handle http.HandlerFunc) *httptest.Server {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		handle(w, r)
	}))
	t.Cleanup(func() { server.Config.Close() })
	return server
}

func healthy(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, success) }

func clientOf(t *testing.T, nodes ...*httptest.Server) *Client {
	config := Config{Timeout: timeoutMax, AttemptTimeout: timeoutMax}
	for _, server := range nodes {
		config.URLs = append(config.URLs, server.URL)
	}
	client, err := New(config)
	expect(t, err, nil)
	t.Cleanup(client.Close)
	return client
}

func expect(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("the error is %v, not %v", got, want)
	}
}

func errorOf[T any](_ T, err error) error { return err }

func TestEndedContextLeavesSilentNode(t *testing.T) {
	ctx, cancel := context.WithCancel(background)
	defer cancel()
	silent := node(t, func(_ http.ResponseWriter, r *http.Request) {
		cancel()
		<-r.Context().Done()
	})
	client := clientOf(t, silent, node(t, healthy))
	expect(t, errorOf(client.Get(ctx, "a")), context.Canceled)
	expect(t, errorOf(client.Get(background, "a")), nil)
}

func TestLargeWriteInsideOnRetry(t *testing.T) {
	failed := node(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) })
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
	first := node(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/keys/b" {
			cancel()
			<-r.Context().Done()
		}
		healthy(w, r)
	})
	client := clientOf(t, first, node(t, healthy))
	expect(t, errorOf(client.Get(background, "a")), nil)
	began := time.Now()
	expect(t, errorOf(client.Get(ctx, "b")), context.Canceled)
	if client.node.Load() != 0 && time.Since(began) < silenceMin {
		t.Error("the client has left its node")
	}
}

func TestLimitsOfTurns(t *testing.T) {
	var client *Client
	second := make(chan error, 1)
	server := node(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/keys/first" {
			second <- errorOf(client.Get(background, "second"))
		}
		healthy(w, r)
	})
	client, err := New(Config{URLs: []string{server.URL}, CallsMax: 1, TurnTimeout: time.Millisecond})
	expect(t, err, nil)
	expect(t, errorOf(client.Get(background, "first")), nil)
	expect(t, <-second, ErrUnavailable)
	expect(t, errorOf(client.Get(background, "third")), nil)
}

func TestLockWaitersShareConnections(t *testing.T) {
	var waiters atomic.Int32
	opened := make(chan struct{})
	client := clientOf(t, node(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/locks/a" && waiters.Add(1) <= lockWaitersMax {
			<-opened
		}
		healthy(w, r)
	}))
	job := func(ctx context.Context) error {
		return client.WithLock(ctx, "a", LockOptions{TTL: time.Hour}, func(context.Context, *Lock) error { return nil })
	}
	results := make(chan error, 2*lockWaitersMax)
	for range cap(results) {
		go func() { results <- job(background) }()
	}
	for waiters.Load() < lockWaitersMax {
		time.Sleep(time.Millisecond)
	}
	ctx, cancel := context.WithTimeout(background, 100*time.Millisecond)
	defer cancel()
	expect(t, job(ctx), context.DeadlineExceeded)
	close(opened)
	for range cap(results) {
		expect(t, <-results, nil)
	}
	if len(client.lockTurns.byName) != 0 {
		t.Error("the client remembers a lock without waiters")
	}
}

func TestSecretFileAfterChdir(t *testing.T) {
	server := node(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer new" {
			http.Error(w, `{"error":"unauthorized","outcome":"not_done"}`, http.StatusUnauthorized)
			return
		}
		healthy(w, r)
	})
	home, _ := filepath.Abs(".")
	t.Setenv("SYNOD_SECRET_FILE", "secret")
	expect(t, os.Chdir(t.TempDir()), nil)
	expect(t, os.WriteFile("secret", []byte("old"), 0o600), nil)
	client := clientOf(t, server)
	expect(t, os.WriteFile("secret", []byte("new"), 0o600), nil)
	expect(t, os.Chdir(home), nil)
	expect(t, errorOf(client.Get(background, "a")), nil)
}

func TestLostReplyOnReusedConnectionIsUnknown(t *testing.T) {
	var requests atomic.Int32
	client := clientOf(t, node(t, func(w http.ResponseWriter, r *http.Request) {
		switch requests.Add(1) {
		case 1:
			healthy(w, r)
		case 2:
			panic(http.ErrAbortHandler)
		default:
			w.WriteHeader(http.StatusForbidden)
		}
	}))
	expect(t, errorOf(client.Get(background, "a")), nil)
	expect(t, errorOf(client.Incr(background, "a", 1)), ErrUnknownOutcome)
}

func TestClosedIdleConnectionIsNoAttempt(t *testing.T) {
	server := node(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) })
	client := clientOf(t, server)
	expect(t, errorOf(client.Incr(background, "a", 1)), ErrNotDone)
	server.CloseClientConnections()
	for isOpen(client.pools[0].idle[0].socket) {
		time.Sleep(time.Millisecond)
	}
	time.Sleep(uncheckedIdleTime)
	expect(t, errorOf(client.Incr(background, "a", 1)), ErrNotDone)
}

func TestDeadConnectionDiscardsIdleOnes(t *testing.T) {
	var dead sync.Map
	client := clientOf(t, node(t, func(w http.ResponseWriter, r *http.Request) {
		if _, isDead := dead.Load(r.RemoteAddr); isDead {
			panic(http.ErrAbortHandler)
		}
		healthy(w, r)
	}))
	for range 5 {
		conn, err := client.pools[0].dial(background, nil)
		expect(t, err, nil)
		dead.Store(conn.LocalAddr().String(), true)
		client.pools[0].put(conn)
	}
	retries := 0
	client.config.OnRetry = func(error) { retries++ }
	expect(t, errorOf(client.Get(background, "a")), nil)
	if retries != 1 {
		t.Errorf("%d retries", retries)
	}
}

func TestResponsesOfProxies(t *testing.T) {
	sized := fmt.Sprintf("Content-Length: %d\r\n\r\n%s", len(success), success)
	for _, raw := range []string{
		"200 OK\r\n" + strings.ToLower(sized),
		"200 OK\r\nConnection: close\r\n\r\n" + success,
		"100 Continue\r\n\r\nHTTP/1.1 200 OK\r\n" + sized,
		fmt.Sprintf("200 OK\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n0\r\n\r\n", len(success), success),
	} {
		client := clientOf(t, node(t, func(w http.ResponseWriter, _ *http.Request) {
			conn, _, _ := w.(http.Hijacker).Hijack()
			io.WriteString(conn, "HTTP/1.1 "+raw)
			conn.Close()
		}))
		if entry, err := client.Get(background, "a"); entry.Value != "blue" {
			t.Errorf("%q gives %v, %v", raw, entry, err)
		}
	}
}

func TestLockWaitEndsInOutage(t *testing.T) {
	ctx, cancel := context.WithCancel(background)
	defer cancel()
	client := clientOf(t, node(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/leases" {
			healthy(w, r)
			return
		}
		cancel()
		<-r.Context().Done()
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
	client := clientOf(t, node(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			gets.Add(1)
			<-renewed.Done()
		} else if gets.Load() == defaultCallsMax {
			signal()
		}
		healthy(w, r)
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
	client := clientOf(t, node(t, func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, `{"id":"lease","held":%t}`, r.URL.Path != "/v1/txn")
	}))
	err := client.WithLock(background, "a", LockOptions{}, func(context.Context, *Lock) error {
		return io.EOF
	})
	expect(t, err, io.EOF)
	expect(t, err, ErrLockLost)
}
