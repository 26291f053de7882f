package synod

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"net/http"
	"net/http/httptrace"
	"strings"
	"sync/atomic"
	"time"
)

// A healthy node sends an event at least every 10 s.
const silenceMax = 15 * time.Second

type request struct {
	path                    string
	body                    object // nil: the method is GET
	once                    bool   // the request is a write that must not run twice
	isStream                bool
	timeout, attemptTimeout time.Duration // 0: as in the Config
}

type response struct {
	reply
	sent   time.Time // when the successful attempt began
	node   int
	stream io.Reader
	cancel context.CancelFunc // closes the stream
}

// send tries one node after another, until it has a result or its time is over.
func (c *Client) send(ctx context.Context, r request) (*response, error) {
	header, body := http.Header{}, []byte(nil)
	if c.config.Secret != "" {
		header.Set("Authorization", "Bearer "+c.config.Secret)
	}
	if r.body != nil {
		header.Set("Content-Type", "application/json")
		body, _ = json.Marshal(r.body) // it has only strings, bytes, whole numbers and booleans
	}
	if r.once {
		header.Set("Idempotency-Key", randomKey())
	}
	deadline := time.Now().Add(cmp.Or(r.timeout, c.config.Timeout))
	count, first, timeouts, mayHaveRun := len(c.config.URLs), int(c.node.Load()), 0, false
	refused, compacted := map[int]bool{}, (*Error)(nil)
	err := newError(ErrUnavailable, "timeout", "no time was left for a request")
	for attempt := 0; ctx.Err() == nil; attempt++ {
		if time.Until(deadline) <= 0 {
			err = cmp.Or(compacted, err)
			break
		}
		node := (first + attempt) % count
		// If every node has timed out, the request may just be large or the network slow.
		patience := cmp.Or(r.attemptTimeout, c.config.AttemptTimeout) * time.Duration(1+timeouts/count)
		var result *response
		if result, err = c.attempt(ctx, node, r, header, body, min(patience, time.Until(deadline))); err == nil {
			c.node.Store(int32(node))
			return result, nil
		}
		if err.Code == "timeout" {
			timeouts++
		}
		if err.kind == ErrUnknownOutcome {
			mayHaveRun, err.kind = r.once, ErrUnavailable
		} else if err.kind == ErrCompacted || err.Code == "tls" { // another node may do better
			if refused[node] = true; err.kind == ErrCompacted {
				compacted = err
			}
			if len(refused) == count {
				break
			}
		} else if err.kind != ErrUnavailable {
			break
		}
		c.leave(ctx, node, *err)
		if (attempt+1)%count == 0 {
			pause(ctx, min(50*time.Millisecond*time.Duration((attempt+1)/count), time.Second/2, time.Until(deadline)))
		}
	}
	switch {
	case ctx.Err() != nil:
		err = canceled(ctx)
	case err.Code == "tls" && len(refused) < count:
		err.kind = ErrUnavailable
	}
	if mayHaveRun {
		err.kind = ErrUnknownOutcome
	}
	return nil, err
}

func (c *Client) attempt(
	ctx context.Context, node int, r request, header http.Header, body []byte, timeout time.Duration,
) (result *response, failure *Error) {
	var isConnected, isLate atomic.Bool
	ctx, cancel := context.WithCancel(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn: func(httptrace.GotConnInfo) { isConnected.Store(true) },
	}))
	defer time.AfterFunc(timeout, func() { isLate.Store(true); cancel() }).Stop()
	defer func() {
		if failure != nil || !r.isStream {
			cancel()
		}
	}()
	url, method := c.config.URLs[node], http.MethodGet
	broken := func(err error) *Error {
		failure := newError(ErrUnavailable, "network", fmt.Sprintf("%s: %v", url, err))
		if isLate.Load() {
			failure.Code, failure.Message = "timeout", url+": timed out"
		}
		if isConnected.Load() {
			failure.kind = ErrUnknownOutcome
		} else if errors.As(err, new(*tls.CertificateVerificationError)) {
			failure.kind, failure.Code = ErrNotDone, "tls"
		}
		return failure
	}
	if body != nil {
		method = http.MethodPost
	}
	message, err := http.NewRequestWithContext(ctx, method, url+r.path, bytes.NewReader(body))
	if err != nil {
		return nil, newError(ErrNotDone, "bad_request", err.Error())
	}
	message.Header = header.Clone()
	result = &response{sent: time.Now(), node: node, cancel: cancel}
	answer, err := c.transport.RoundTrip(message)
	if err != nil {
		return nil, broken(err)
	}
	if r.isStream && answer.StatusCode == http.StatusOK {
		context.AfterFunc(ctx, func() { answer.Body.Close() })
		result.stream = answer.Body
		return result, nil
	}
	defer answer.Body.Close()
	data, err := io.ReadAll(answer.Body)
	if err != nil {
		return nil, broken(err)
	}
	err = json.Unmarshal(data, &result.reply)
	if answer.StatusCode >= 300 {
		return nil, refusal(url, answer.StatusCode, &result.reply)
	}
	if err != nil {
		return nil, broken(err)
	}
	return result, nil
}

func refusal(url string, status int, r *reply) *Error {
	err := newError(ErrNotDone, r.Error, url+": "+r.Message)
	if r.Outcome == "" { // the response is a proxy's own
		err.Code, err.Message = "http", fmt.Sprintf("%s: status %d", url, status)
	}
	switch {
	case status >= 500 && r.Outcome != "not_done":
		err.kind = ErrUnknownOutcome
	case status == 408 || status == 429 || status == 503:
		err.kind = ErrUnavailable
	case err.Code == "compacted":
		err.kind = ErrCompacted
	case err.Code == "not_found":
		err.kind = ErrNotFound
	}
	return err
}

// events passes the events of one watch stream to handle, until that returns false. It reports whether the watch
// should go on with a new stream. An outage is no error.
func (c *Client) events(ctx context.Context, path string, handle func(name string, data *reply) bool) (bool, error) {
	result, err := c.send(ctx, request{path: path, isStream: true})
	if errors.Is(err, ErrUnavailable) {
		return true, nil
	} else if err != nil {
		return false, err
	}
	defer result.cancel()
	lines, name := bufio.NewReader(liveReader{result.stream, result.cancel}), ""
	for err == nil && ctx.Err() == nil {
		var line []byte
		if line, err = lines.ReadBytes('\n'); err != nil {
			break
		}
		if rest, ok := bytes.CutPrefix(line, []byte("event:")); ok {
			name = strings.TrimSpace(string(rest))
		} else if rest, ok := bytes.CutPrefix(line, []byte("data:")); ok {
			var data reply
			if err = json.Unmarshal(rest, &data); name == "end" {
				err = errors.New(data.Message)
			} else if err == nil && !handle(name, &data) {
				return false, nil
			}
		}
	}
	cause := fmt.Sprintf("%s: %v", c.config.URLs[result.node], err)
	c.leave(ctx, result.node, *newError(ErrUnavailable, "watch_ended", cause))
	pause(ctx, 200*time.Millisecond)
	return true, nil
}

// liveReader cancels a stream that stays silent. The time between two reads does not count.
type liveReader struct {
	stream io.Reader
	cancel context.CancelFunc
}

func (r liveReader) Read(buffer []byte) (int, error) {
	defer time.AfterFunc(silenceMax, r.cancel).Stop()
	return r.stream.Read(buffer)
}

func (c *Client) leave(ctx context.Context, node int, err Error) {
	if ctx.Err() != nil {
		return // the node is not to blame
	}
	c.node.CompareAndSwap(int32(node), int32((node+1)%len(c.config.URLs)))
	if c.config.OnRetry != nil {
		c.config.OnRetry(&err)
	}
}

func canceled(ctx context.Context) *Error {
	cause := context.Cause(ctx)
	return &Error{Code: "canceled", Message: cause.Error(), kind: ErrNotDone, cause: errors.Join(ctx.Err(), cause)}
}

func randomKey() string {
	var key [16]byte
	if _, err := rand.Read(key[:]); err != nil {
		panic(err) // the system has no randomness, which is fatal in crypto/rand itself since Go 1.24
	}
	return hex.EncodeToString(key[:])
}

func pause(ctx context.Context, most time.Duration) {
	sleep(ctx, time.Duration(float64(most)*(1-mathrand.Float64()/2)))
}

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}
