package synod

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// The tests of this module have scripted nodes. Those in clients/tests have real ones.

var background = context.Background()

// served is a call that a scripted node has received.
type served struct {
	id            uint64
	method        method
	path, subject string
	settles       bool
	conn          net.Conn
}

func (s served) answer(status int, body string) { s.send(status, body, 0) }

func (s served) send(status int, body string, flags byte) {
	frame := appendFrame(nil, frameAnswer, s.id, func(out []byte) []byte {
		return append(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint16(out, uint16(status)), 1), body...)
	})
	frame[9] = flags
	binary.BigEndian.PutUint32(frame[4:], checksum(frame))
	s.conn.Write(frame)
}

func (s served) refuse(status int, code string) {
	s.answer(status, fmt.Sprintf(`{"error":%q,"outcome":"not_done"}`, code))
}

// event sends one event of a watch, with a put of an empty value for each key.
func (s served) event(kind byte, revision uint64, keys ...string) {
	body := binary.BigEndian.AppendUint64([]byte{kind}, revision)
	body = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(body, 0), uint32(len(keys)))
	for _, key := range keys {
		body = append(binary.BigEndian.AppendUint16(append(body, 1), uint16(len(key))), 0, 0, 0, 0)
	}
	s.send(200, string(body)+strings.Join(keys, ""), flagMore)
}

// healthy answers every call but the guard of a lock. A get returns the key as its value.
func healthy(s served) {
	if s.path == "/v1/keys/" {
		s.answer(200, string(make([]byte, 32))+s.subject)
	} else if s.method != methodGet {
		s.answer(200, `{"held":true,"answers":[{"answer":"done"}],"id":"lease","hold":"hold","revision":1}`)
	}
}

// node handles each call in a goroutine of its own. It accepts no secret, or "new".
func node(t *testing.T, handle func(served)) string {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if secret := r.Header.Get("Authorization"); secret != "" && secret != "Bearer new" {
			http.Error(w, `{"error":"unauthorized","outcome":"not_done"}`, http.StatusUnauthorized)
			return
		}
		conn, _, _ := w.(http.Hijacker).Hijack()
		defer conn.Close()
		io.WriteString(conn, "HTTP/1.1 101 -\r\nSynod-Cluster: "+testCluster+"\r\nSynod-Log-Time: 1\r\n\r\n")
		serveFrames(conn, handle)
	}))
	t.Cleanup(server.Close)
	return server.URL
}

func serveFrames(conn net.Conn, handle func(served)) {
	frames := frameReader{input: bufio.NewReader(conn), onArriving: func() {}}
	for frame, err := frames.next(); err == nil; frame, err = frames.next() {
		if frame[8] != frameCall {
			continue
		}
		fields := cursor{rest: frame[12:]}
		s := served{id: uint64(fields.number(8)), method: method(fields.number(1)), conn: conn}
		flags := fields.number(1)
		s.settles = flags&flagSettle != 0
		pathBytes := fields.number(2)
		subjectBytes := fields.number(2)
		fields.bytes(32 * (flags & flagNamed))
		s.path = string(fields.bytes(pathBytes))
		s.subject = string(fields.bytes(subjectBytes))
		go handle(s)
	}
}

const testCluster = "00000000000000aa"

func clientOf(t *testing.T, urls ...string) *Client {
	client, err := New(Config{URLs: urls, Timeout: timeoutMax, AttemptTimeout: timeoutMax, ClusterID: testCluster})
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
