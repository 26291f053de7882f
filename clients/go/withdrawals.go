package synod

import (
	"context"
	"sync"
	"time"
)

const (
	// How long a caller that has given up is kept waiting for the revocation of its place in the queue.
	withdrawalMax        = time.Second
	withdrawalSendersMax = 8
)

type withdrawal struct {
	lease string
	done  func()
}

// withdrawals has the leases of callers that have given up on a lock. Their places block its queue, so the revocations
// do not wait behind the client's ordinary calls. They share transactions, and so need few connections.
type withdrawals struct {
	mutex   sync.Mutex
	unsent  []withdrawal
	senders int
}

// add reports whether the caller must start a sender.
func (w *withdrawals) add(next withdrawal) bool {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	w.unsent = append(w.unsent, next)
	if w.senders == withdrawalSendersMax {
		return false
	}
	w.senders++
	return true
}

// take returns the withdrawals for one transaction. If there are none, the sender must end.
func (w *withdrawals) take() []withdrawal {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	some := w.unsent[:min(len(w.unsent), leasesPerTxn)]
	w.unsent = w.unsent[len(some):]
	if len(some) == 0 {
		w.senders--
	}
	return some
}

// withdraw revokes a lease. In an outage, that goes on in the background.
func (c *Client) withdraw(lease string) {
	ctx, done := context.WithCancel(context.Background())
	if c.withdrawals.add(withdrawal{lease, done}) {
		go c.sendWithdrawals()
	}
	sleep(ctx, withdrawalMax)
}

func (c *Client) sendWithdrawals() {
	for some := c.withdrawals.take(); len(some) > 0; some = c.withdrawals.take() {
		var txn Txn
		for _, each := range some {
			txn.Then = append(txn.Then, opRevoke(each.lease))
		}
		_, _ = c.send(context.Background(), request{path: "/v1/txn", body: txn.body()}) // the leases expire anyway
		for _, each := range some {
			each.done()
		}
	}
}
