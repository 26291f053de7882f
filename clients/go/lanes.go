package synod

import (
	"fmt"
	"net/url"
	"sync/atomic"
	"time"
)

// A long frame delays those behind it, so each of these kinds of traffic has its own channel.
const (
	callLane  = iota
	leaseLane // locks, renewals and releases
	watchLane
	bulkLane // requests above bulkBytesMin
	laneCount
)

const bulkBytesMin = 64 << 10

// A channel lasts at least so long. Otherwise, each of thousands of failing watches would dial again.
const channelAgeMin = 250 * time.Millisecond

// lane has a channel to the node that it uses. Those to other nodes close soon after their last call.
type lane struct {
	node     atomic.Int32 // where requests begin
	channels []atomic.Pointer[channel]
}

// lanes does not refer to its client, so that the garbage collector can notice a client that was dropped.
type lanes [laneCount]lane

// peer is the node behind one URL.
type peer struct {
	index int
	url   *url.URL
	heard atomic.Int64 // when a byte last arrived on any channel
}

func (p *peer) failure(kind error, code string, cause any) *Error {
	return newError(kind, code, fmt.Sprintf("%s: %v", p.url, cause))
}

func (p *peer) timeout(kind error) *Error { return p.failure(kind, "timeout", "timed out") }

// channel returns a lane's channel to a node, which may not be open yet. All callers share one dial.
func (c *Client) channel(l *lane, node int, patience time.Duration) *channel {
	for {
		current := l.channels[node].Load()
		if current != nil && !current.isSpent.Load() {
			return current
		}
		next := &channel{lane: l, peer: c.peers[node], began: now(), opened: make(chan struct{})}
		if l.channels[node].CompareAndSwap(current, next) {
			go c.open(next, max(patience, c.config.AttemptTimeout))
			return next
		}
	}
}

func (ch *channel) wasOpened() bool {
	select {
	case <-ch.opened:
		return ch.refusal == nil
	default:
		return false
	}
}

// openChannel returns nil unless the lane has a channel to this node that takes calls now.
func (l *lane) openChannel(node int) *channel {
	if ch := l.channels[node].Load(); ch != nil && ch.wasOpened() && !ch.isSpent.Load() {
		return ch
	}
	return nil
}

// borrow replaces a refused channel with another lane's, if it can. So a lock lasts at a node that admits no further
// connection. Large requests share no channel, because they would delay renewals.
func (all *lanes) borrow(own *lane, refused *channel) *channel {
	node := refused.peer.index
	for i := range bulkLane {
		if ch := all[i].openChannel(node); ch != nil && own != &all[bulkLane] && refused.refusal.kind == ErrUnavailable {
			own.channels[node].CompareAndSwap(refused, ch)
			return ch
		}
	}
	return refused
}

// drain closes each channel as soon as it is idle.
func (all *lanes) drain() {
	for i := range all {
		for node := range all[i].channels {
			if ch := all[i].openChannel(node); ch != nil {
				ch.drain(nil)
			}
		}
	}
}

// leave makes a lane's later requests begin at the next node, after a failure on this channel.
func (c *Client) leave(own *lane, ch *channel, err *Error) {
	// These failures are no reason to move the lane's other calls.
	if err.Code == "busy" || err.Code == "compacted" || err.Code == "stale_name" {
		return
	}

	// A healthy node answers the pings of the other channels.
	node := ch.peer.index
	silence := now() - instant(ch.peer.heard.Load())
	isFrozen := err.Code == "timeout" && silence >= max(c.config.AttemptTimeout, 3*pingInterval/2)
	for i := range c.lanes {
		l := &c.lanes[i]
		theirs := l.openChannel(node)
		if l == own || theirs == nil || isFrozen {
			l.node.CompareAndSwap(int32(node), int32((node+1)%len(c.peers)))
		}
		if theirs != nil && isFrozen {
			theirs.fail(ch.peer.timeout(ErrUnknownOutcome))
		}
	}

	// Behind a proxy, only a new connection can reach another node.
	if ch.wasOpened() && now()-ch.began >= channelAgeMin && !ch.isSpent.Swap(true) {
		ch.drain(ch.peer.failure(ErrUnavailable, "network", "another call has failed there"))
	}
}
