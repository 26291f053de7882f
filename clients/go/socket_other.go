//go:build !unix

package synod

import (
	"net"
	"os"
	"time"
)

// A connection that was in use so recently is not worth the wait in isOpen.
const uncheckedIdleTime = 100 * time.Millisecond

// isOpen reports whether the peer of an idle socket has neither closed it nor sent anything.
func isOpen(socket *net.TCPConn) bool {
	socket.SetReadDeadline(time.Now().Add(time.Millisecond))
	_, err := socket.Read(make([]byte, 1))
	return os.IsTimeout(err)
}
