package synod

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"io"
	"math"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// A node closes an idle connection after 75 s.
	idleTimeMax = time.Minute
	// Renewals and lock requests need connections beside those of the calls.
	spareConnections = 192
	// A connection does not keep the memory of a larger message.
	keptBufferBytesMax = 64 << 10
)

// connection carries one HTTP request at a time, on the goroutine of the caller.
//
// [http.Transport] does not fit here. It passes each request through two more goroutines, which costs much CPU time,
// and it repeats some requests on its own, whereas the outcome of a write depends on knowing every attempt.
type connection struct {
	net.Conn
	socket *net.TCPConn // below TLS, where closing never blocks
	reader *bufio.Reader
	buffer bytes.Buffer // the request, and then the body of the response
	used   time.Time
}

// closeWith closes the connection when ctx ends. detach undoes that, and reports whether it came in time.
func (c *connection) closeWith(ctx context.Context) (detach func() bool) {
	if ctx.Done() == nil {
		return func() bool { return true }
	}
	return context.AfterFunc(ctx, func() { c.socket.Close() })
}

// head is what the client needs from the head of a response.
type head struct {
	status          int
	ticket, cluster string
	isLast          bool // the connection takes no further request
	body            io.Reader
	isWhole         bool // the body is known to have arrived
}

// exchange sends the request in the buffer, and reads the head of the response.
func (c *connection) exchange() (head, error) {
	_, unsent := c.buffer.WriteTo(c.Conn)
	c.buffer.Reset()
	answer, err := readHead(c.reader) // a refusal can arrive before the whole request is sent
	answer.isLast = answer.isLast || unsent != nil
	return answer, err
}

func readHead(reader *bufio.Reader) (head, error) {
	if _, err := reader.Peek(1); err != nil {
		return head{}, err
	}
	if usual, ok := readUsualHead(reader); ok {
		return usual, nil
	}
	for {
		full, err := http.ReadResponse(reader, nil)
		if err != nil {
			return head{}, err
		}
		if get := full.Header.Get; full.StatusCode >= http.StatusOK {
			return head{full.StatusCode, get("Synod-Ticket"), get("Synod-Cluster"), full.Close, full.Body, false}, nil
		}
	}
}

// readUsualHead is a shortcut for a successful response that has arrived whole, and reads nothing of any other.
// It saves building a map of the headers, which takes several times as long in BenchmarkHead.
func readUsualHead(reader *bufio.Reader) (head, bool) {
	arrived, _ := reader.Peek(reader.Buffered())
	rest, ok := bytes.CutPrefix(arrived, []byte("HTTP/1.1 200 OK\r\n"))
	usual := head{status: http.StatusOK, isWhole: true}
	var line, length []byte
	for ok {
		if line, rest, ok = bytes.Cut(rest, []byte("\r\n")); len(line) == 0 {
			break
		}
		name, value, _ := bytes.Cut(line, []byte(":"))
		is := func(known string) bool { return len(name) == len(known) && strings.EqualFold(string(name), known) }
		switch {
		case is("Content-Length"):
			length = bytes.TrimSpace(value)
		case is("Synod-Ticket"):
			usual.ticket = string(bytes.TrimSpace(value))
		case is("Synod-Cluster"):
			usual.cluster = string(bytes.TrimSpace(value))
		case is("Transfer-Encoding"), is("Connection"):
			ok = false
		}
	}
	if size, err := strconv.Atoi(string(length)); !ok || err != nil || size != len(rest) {
		return head{}, false
	}
	reader.Discard(len(arrived) - len(rest))
	usual.body = io.LimitReader(reader, int64(len(rest)))
	return usual, true
}

// pool has the idle connections to one node.
type pool struct {
	url     *url.URL
	mutex   sync.Mutex
	idle    []*connection // the most recently used one last
	idleMax int

	silentSince atomic.Pointer[time.Time] // when the node's first unanswered attempt began; nil if there is none
	streams     streams
}

func newPool(address *url.URL, callsMax int) *pool {
	p := &pool{url: address, idleMax: min(callsMax, math.MaxInt-spareConnections) + spareConnections}
	p.silentSince.Store(new(time.Time)) // a node that has never answered counts as silent
	p.streams.created = time.Now()
	p.streams.open = map[*connection]bool{}
	return p
}

// take returns an idle connection that is still open, or a new one.
func (p *pool) take(ctx context.Context, config *tls.Config, deadline time.Time) (*connection, error) {
	for conn := p.pop(); conn != nil; conn = p.pop() {
		// A write to a connection that the node has closed would have an unknown outcome.
		idle := time.Since(conn.used)
		if idle < uncheckedIdleTime || (idle < idleTimeMax && isOpen(conn.socket)) {
			return conn, nil
		}
		conn.socket.Close()
	}
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	return p.dial(ctx, config)
}

func (p *pool) pop() *connection {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	last := len(p.idle) - 1
	if last < 0 {
		return nil
	}
	conn := p.idle[last]
	p.idle = slices.Delete(p.idle, last, last+1)
	return conn
}

func (p *pool) dial(ctx context.Context, config *tls.Config) (*connection, error) {
	address := net.JoinHostPort(p.url.Hostname(), cmp.Or(p.url.Port(), p.url.Scheme))
	socket, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	conn := &connection{Conn: socket, socket: socket.(*net.TCPConn)}
	if p.url.Scheme == "https" {
		config = config.Clone()
		config.ServerName = cmp.Or(config.ServerName, p.url.Hostname())
		config.NextProtos = nil // a proxy must not choose HTTP/2
		secure := tls.Client(socket, config)
		if err := secure.HandshakeContext(ctx); err != nil {
			socket.Close()
			return nil, err
		}
		conn.Conn = secure
	}
	conn.reader = bufio.NewReader(conn.Conn)
	return conn, nil
}

// put keeps a connection whose response has been read.
func (p *pool) put(conn *connection) {
	conn.used = time.Now()
	if conn.buffer.Reset(); conn.buffer.Cap() > keptBufferBytesMax {
		conn.buffer = bytes.Buffer{}
	}
	p.mutex.Lock()
	defer p.mutex.Unlock()
	p.idle = append(p.idle, conn)
	if oldest := p.idle[0]; len(p.idle) > p.idleMax || conn.used.Sub(oldest.used) > idleTimeMax {
		oldest.socket.Close()
		p.idle = slices.Delete(p.idle, 0, 1)
	}
}

func (p *pool) closeIdle() {
	for conn := p.pop(); conn != nil; conn = p.pop() {
		conn.Close()
	}
}
