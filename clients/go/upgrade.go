package synod

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strconv"
	"time"
)

// The size of a channel's buffer, and the limit for the response to its upgrade.
const readBytes = 64 << 10

// open connects a channel, and upgrades it. After a failure, it reads the files of the credentials again.
func (c *Client) open(ch *channel, timeout time.Duration) {
	defer close(ch.opened)
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()

	used := c.credentials.Load()
	if ch.refusal = ch.connect(ctx, used, c.binding.cluster()); ch.refusal == nil {
		return
	}
	if ch.socket != nil {
		ch.socket.Close()
	}
	if c.loadCredentials() == nil && c.credentials.Load() != used && isMisconfigured(ch.refusal) {
		ch.refusal.kind = ErrUnavailable
	}
	ch.isSpent.Store(true)
}

func (ch *channel) connect(ctx context.Context, used *credentials, cluster string) *Error {
	response, err := ch.upgrade(ctx, used, cluster)
	switch {
	case errors.As(err, new(*tls.CertificateVerificationError)):
		return ch.peer.failure(ErrNotDone, "tls", err)
	case errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded):
		return ch.peer.timeout(ErrUnavailable)
	case err != nil:
		return ch.peer.failure(ErrUnavailable, "network", err)
	case response.StatusCode != http.StatusSwitchingProtocols:
		return ch.peer.refusedUpgrade(response)
	}

	logTime, err := strconv.ParseInt(response.Header.Get("Synod-Log-Time"), 10, 64)
	ch.cluster = response.Header.Get("Synod-Cluster")
	if err != nil || ch.cluster == "" {
		return ch.peer.failure(ErrUnavailable, "http", "the response to the upgrade is not that of a node")
	}
	ch.logOffset.Store(logTime - now().Milliseconds())
	ch.hasLeader = response.Header.Get("Synod-Leader") == "true"
	ch.socket.SetDeadline(time.Time{})

	ch.mutex.Lock()
	defer ch.mutex.Unlock()
	ch.calls = map[uint64]*call{}
	ch.idleSince = now()
	ch.wakes = ch.idleSince + unreadIdleTime
	ch.timer = time.AfterFunc(unreadIdleTime, ch.onTimer)
	return nil
}

// upgrade returns the response to the request for a channel.
func (ch *channel) upgrade(ctx context.Context, used *credentials, cluster string) (_ *http.Response, err error) {
	address := ch.peer.url
	port := cmp.Or(address.Port(), address.Scheme)
	if ch.socket, err = new(net.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(address.Hostname(), port)); err != nil {
		return nil, err
	}
	deadline, _ := ctx.Deadline()
	ch.socket.SetDeadline(deadline)
	ch.conn = ch.socket
	if address.Scheme == "https" {
		config := used.tls.Clone()
		config.ServerName = cmp.Or(config.ServerName, address.Hostname())
		config.NextProtos = nil // a proxy must not choose HTTP/2
		ch.conn = tls.Client(ch.socket, config)
	}

	// No part can contain a line break: the path is escaped, and the secret is checked.
	head := fmt.Sprintf("GET %s/v1/channel HTTP/1.1\r\nHost: %s\r\n", address.EscapedPath(), address.Host)
	head += "Connection: Upgrade\r\nUpgrade: synod\r\n"
	if used.secret != "" {
		head += "Authorization: Bearer " + used.secret + "\r\n"
	}
	if cluster != "" {
		head += "Synod-Cluster: " + cluster + "\r\n"
	}
	if _, err := io.WriteString(ch.conn, head+"\r\n"); err != nil {
		return nil, err
	}

	// The node sends no frame before the first call, so this reader takes none away.
	ch.frames = frameReader{input: bufio.NewReaderSize(ch, readBytes)}
	ch.frames.onArriving = func() { ch.arriving.Store(ch.heard.Load()) }
	return http.ReadResponse(bufio.NewReader(io.LimitReader(ch, readBytes)), nil)
}

func (p *peer) refusedUpgrade(response *http.Response) *Error {
	body, _ := io.ReadAll(response.Body) // a part explains enough
	err := p.refusal(response.StatusCode, body)
	if err.Code == "no_route" || bytes.Contains(body, []byte("binary port of synod node")) {
		return p.failure(ErrNotDone, "old_node", "this library needs nodes of 0.15.0 or later: upgrade the nodes first")
	}
	if err.kind == ErrUnknownOutcome { // no call was sent
		err.kind = ErrUnavailable
	}
	return err
}
