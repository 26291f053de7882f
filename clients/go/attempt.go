package synod

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"
)

type response struct {
	reply
	sent   time.Time // when the successful attempt began
	node   int
	ticket ticket

	// The response to a watch has these fields instead of a reply. The receiver closes the connection.
	conn   *connection
	stream io.Reader
}

// attempt sends a request once. The kind of its error says whether this copy may have run.
// The node may be silent for as long as patience, and must have finished by end.
func (c *Client) attempt(
	ctx context.Context, node int, r *request, patience time.Duration, end time.Time,
) (*response, *Error) {
	used := c.credentials.Load()
	result, err := c.roundTrip(ctx, node, r, used, patience, end)
	if err == nil || ctx.Err() != nil {
		return result, err
	}
	if err.Code == "timeout" || err.Code == "network" {
		c.pools[node].closeIdle() // a machine that has lost its power closes no connection
	}
	switch err.Code {
	case "network", "tls", "unauthorized":
		if c.loadCredentials() == nil && c.credentials.Load() != used && err.kind == ErrNotDone {
			err.kind = ErrUnavailable
		}
	}
	return nil, err
}

func (c *Client) roundTrip(
	ctx context.Context, node int, r *request, used *credentials, patience time.Duration, end time.Time,
) (*response, *Error) {
	pool := c.pools[node]
	result := &response{sent: time.Now(), node: node}
	deadline := result.sent.Add(min(patience, end.Sub(result.sent)))
	if !r.waits {
		pool.silentSince.CompareAndSwap(nil, &result.sent)
	}
	conn, err := pool.take(ctx, used.tls, deadline)
	if err != nil {
		return nil, broken(ErrUnavailable, pool.url, deadline, err)
	}
	conn.SetDeadline(deadline)
	detach := conn.closeWith(ctx)
	r.write(&conn.buffer, pool.url, used.secret, c.binding.cluster())
	answer, err := conn.exchange()
	if err == nil {
		pool.silentSince.Store(nil)
		pool.streams.onHeard()
		if foreign := c.binding.check(answer.status, answer.cluster); foreign != nil {
			detach()
			conn.socket.Close()
			return nil, r.wrongCluster(pool.url, foreign)
		}
	}
	if err == nil && r.isStream && answer.status == http.StatusOK {
		detach()
		result.conn = conn
		result.stream = answer.body
		return result, nil
	}
	if err == nil && answer.isWhole {
		_, err = conn.buffer.ReadFrom(answer.body)
	} else if err == nil {
		body := arrivingBody{Reader: answer.body, conn: conn, patience: patience, end: end}
		_, err = conn.buffer.ReadFrom(&body)
		deadline = body.deadline
	}
	if detach() && err == nil && !answer.isLast && conn.reader.Buffered() == 0 {
		defer pool.put(conn)
	} else {
		conn.socket.Close()
	}
	if err != nil {
		return nil, broken(ErrUnknownOutcome, pool.url, deadline, err)
	}
	err = result.decode(conn.buffer.Bytes())
	// A response that names a failed action is the write's result, so it also settles all earlier attempts.
	if (answer.status >= 300 && result.Index == nil) || r.isStream {
		return nil, refusal(pool.url.String(), answer.status, &result.reply, conn.buffer.Bytes())
	}
	if err != nil {
		return nil, broken(ErrUnknownOutcome, pool.url, deadline, err)
	}
	result.ticket = ticket{answer.ticket, result.sent}
	return result, nil
}

// arrivingBody reads a body for as long as it keeps arriving, so that a large one can cross a thin link.
type arrivingBody struct {
	io.Reader
	conn     *connection
	patience time.Duration
	end      time.Time
	deadline time.Time // of the last read
}

func (b *arrivingBody) Read(out []byte) (int, error) {
	now := time.Now()
	b.deadline = now.Add(min(b.patience, b.end.Sub(now)))
	b.conn.SetDeadline(b.deadline)
	return b.Reader.Read(out)
}

// write encodes the request. No part can contain a line break: paths are escaped, and the secret is checked.
func (r *request) write(out *bytes.Buffer, node *url.URL, secret, cluster string) {
	add := func(parts ...string) {
		for _, part := range parts {
			out.WriteString(part)
		}
	}
	method := cmp.Or(r.method, "GET")
	if r.body != nil {
		method = "POST"
	}
	add(method, " ", node.EscapedPath(), r.path)
	if r.ticket != "" {
		separator := "?"
		if strings.Contains(r.path, "?") {
			separator = "&"
		}
		add(separator, "valid_ms=", strconv.FormatInt(r.validMs, 10))
	}
	add(" HTTP/1.1\r\nHost: ", node.Host, "\r\n")
	if secret != "" {
		add("Authorization: Bearer ", secret, "\r\n")
	}
	if cluster != "" {
		add("Synod-Cluster: ", cluster, "\r\n")
	}
	if r.wantsEmptied {
		add("Synod-Emptied: true\r\n")
	}
	if r.once {
		add("Idempotency-Key: ", r.key, "\r\n")
	}
	if r.ticket != "" {
		add("Synod-Ticket: ", r.ticket, "\r\n")
	}
	if r.body != nil {
		add("Content-Type: application/json\r\nContent-Length: ", strconv.Itoa(len(r.body)), "\r\n")
	}
	add("\r\n")
	out.Write(r.body)
}

// wrongCluster is the error of an attempt that another cluster has served.
func (r *request) wrongCluster(node *url.URL, cause error) *Error {
	kind := ErrNotDone
	if r.once {
		kind = ErrUnknownOutcome
	}
	return newError(kind, "wrong_cluster", fmt.Sprintf("%s: %v", node, cause))
}

// broken is the error of an attempt without a response.
func broken(kind error, node *url.URL, deadline time.Time, err error) *Error {
	switch {
	case errors.As(err, new(*tls.CertificateVerificationError)) && kind == ErrUnavailable:
		return newError(ErrNotDone, "tls", fmt.Sprintf("%s: %v", node, err))
	case time.Until(deadline) <= 0:
		return newError(kind, "timeout", fmt.Sprintf("%s: timed out", node))
	}
	return newError(kind, "network", fmt.Sprintf("%s: %v", node, err))
}

// explanation matches the beginning of a response in plain text.
var explanation = regexp.MustCompile(`^\w[ -~]{0,300}`)

func refusal(url string, status int, r *reply, body []byte) *Error {
	err := newError(ErrNotDone, r.Error, url+": "+r.Message)
	if r.Outcome == "" { // the response comes from a proxy, or from another port of the node
		err.Code, err.Message = "http", fmt.Sprintf("%s: status %d", url, status)
		if text := explanation.Find(body); text != nil {
			err.Message += ": " + string(text)
		}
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
