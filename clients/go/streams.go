package synod

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// So many streams are opened at once. Thousands of TLS handshakes would time out together, and begin again together.
const openingsMax = 16

// openStream sends the request of a watch when its turn has come.
func (c *Client) openStream(ctx context.Context, path string, wantsEmptied bool) (*response, error) {
	if err := c.openings.enter(ctx, 0); err != nil {
		return nil, err
	}
	endTurn := sync.OnceFunc(c.openings.leave)
	defer endTurn()

	// The search for a longer history must delay no other watch.
	return c.send(ctx, request{path: path, isStream: true, wantsEmptied: wantsEmptied, onCompacted: endTurn})
}

// streams has the open watch streams of one node, and ends them when a call finds that node frozen.
type streams struct {
	created time.Time
	heard   atomic.Int64 // when the node last sent a response or an event, in nanoseconds since created

	mutex sync.Mutex
	open  map[*connection]bool
}

func (s *streams) add(conn *connection) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	s.open[conn] = true
}

// remove reports whether the stream was still there. If not, its node was found frozen.
func (s *streams) remove(conn *connection) bool {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	wasOpen := s.open[conn]
	delete(s.open, conn)
	return wasOpen
}

func (s *streams) onHeard() { s.heard.Store(int64(time.Since(s.created))) }

// onUnanswered means that a call has left the node after waiting for as long as silence.
func (s *streams) onUnanswered(silence time.Duration) {
	// A node that has sent something during the second half of that wait is only slow.
	if silence < silenceMin || time.Since(s.created)-time.Duration(s.heard.Load()) < silence/2 {
		return
	}

	s.mutex.Lock()
	defer s.mutex.Unlock()
	for conn := range s.open {
		conn.socket.Close()
	}
	clear(s.open)
}
