package synod

import "time"

const (
	// The node ends the lock requests of a channel that has been silent for 3 s.
	pingInterval = time.Second
	// A channel without calls gets a reader after this time, which notices if the node closes it. Otherwise the next
	// write would be in doubt.
	unreadIdleTime = 5 * time.Millisecond
	// A node closes an idle channel after 75 s.
	idleTimeMax = time.Minute
)

// watchdog has the times of a channel. One timer for all its calls is cheaper than one for each.
type watchdog struct {
	timer     *time.Timer
	wakes     instant // when the timer fires
	asked     instant // when the first call or ping after the last arrival was sent
	pinged    instant // likewise, for pings alone
	nextPing  instant
	idleSince instant
}

// watch takes a new call into account.
func (ch *channel) watch(call *call) {
	if call.waits {
		ch.wakeAt(call.began + pingInterval)
		return
	}
	ch.noteUnanswered(&ch.asked, now())
	ch.wakeAt(min(call.began+call.patience, call.end))
}

func (ch *channel) noteUnanswered(since *instant, sent instant) {
	if *since <= instant(ch.heard.Load()) {
		*since = sent
	}
}

func (ch *channel) wakeAt(when instant) {
	if when < ch.wakes && !ch.isClosed {
		ch.wakes = when
		ch.timer.Reset(when - now())
	}
}

func (ch *channel) onTimer() {
	ch.mutex.Lock()
	defer ch.mutex.Unlock()
	ch.wakes = never
	if len(ch.calls) == 0 {
		ch.checkIdle()
		return
	}

	current := now()
	pingPatience := never
	for _, call := range ch.calls {
		// An answer cannot overtake a large frame, which may need long for a thin link.
		expires := min(max(call.began, instant(ch.arriving.Load()))+call.patience, call.end)
		if call.waits {
			pingPatience = min(pingPatience, call.patience)
		} else if expires <= current {
			ch.abandon(call, ch.peer.timeout(ErrUnknownOutcome))
		} else {
			ch.wakeAt(expires)
		}
	}
	if pingPatience != never {
		ch.checkLiveness(current, pingPatience)
	}
}

func (ch *channel) checkLiveness(current instant, patience time.Duration) {
	if current >= ch.nextPing {
		ch.nextPing = current + pingInterval
		ch.noteUnanswered(&ch.asked, current)
		ch.noteUnanswered(&ch.pinged, current)
		ch.output = appendFrame(ch.output, framePing, 0, func(out []byte) []byte { return append(out, "is alive"...) })
		ch.flushSoon()
	}
	ch.wakeAt(ch.nextPing)

	if ch.pinged <= instant(ch.heard.Load()) {
		return
	}
	if current >= ch.pinged+patience {
		ch.close(ch.peer.timeout(ErrUnknownOutcome))
	}
	ch.wakeAt(ch.pinged + patience)
}

func (ch *channel) checkIdle() {
	closes := ch.idleSince + idleTimeMax
	if int(ch.lane.node.Load()) != ch.peer.index {
		closes = ch.idleSince + channelAgeMin
	}
	if now() >= closes {
		ch.close(nil)
	}
	ch.wakeAt(closes)

	if !ch.hasReader && !ch.isClosed {
		ch.hasReader = true
		go ch.readForOthers()
	}
}

// silence returns for how long the node has owed an answer without sending a byte.
func (ch *channel) silence() time.Duration {
	if !ch.wasOpened() {
		return now() - ch.began
	}
	ch.mutex.Lock()
	defer ch.mutex.Unlock()
	if ch.asked <= instant(ch.heard.Load()) {
		return 0
	}
	return now() - ch.asked
}
