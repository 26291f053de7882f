//go:build unix

package synod

import (
	"net"
	"syscall"
	"time"
)

// A connection that was in use so recently is not worth the system call of isOpen.
const uncheckedIdleTime = time.Millisecond

// isOpen reports whether the peer of an idle socket has neither closed it nor sent anything.
func isOpen(socket *net.TCPConn) bool {
	raw, err := socket.SyscallConn()
	if err != nil {
		return false
	}
	var result error
	err = raw.Control(func(fd uintptr) { _, result = syscall.Read(int(fd), make([]byte, 1)) })
	return err == nil && result == syscall.EAGAIN
}
