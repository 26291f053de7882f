package synod

import (
	"crypto/rand"
	"sync"
)

// writeName lets the cluster recognize the copies of a write. It gives access to the write's answer, so no message has it.
type writeName struct {
	client     [16]byte
	number     uint64
	validUntil uint64 // in the cluster's log time
}

// writers is a stack of the names that finished writes had last. A write goes on from one of them with the next number,
// which lets the cluster reuse that client's record. So there are only as many as writes have run at once.
type writers struct {
	mutex  sync.Mutex
	unused []writeName
}

func (w *writers) push(last writeName) {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	w.unused = append(w.unused, last)
}

func (w *writers) pop() (last writeName) {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	if top := len(w.unused) - 1; top >= 0 {
		last = w.unused[top]
		w.unused = w.unused[:top]
	} else {
		rand.Read(last.client[:]) // never fails
	}
	return last
}
