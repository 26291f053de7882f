package synod

import (
	"context"
	"errors"
	"math"
	"net"
	"net/http"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// A watch is canceled if more than so many bytes have been unread for so long. A node sends faster than a consumer
	// starts, so the bytes alone would interrupt every catch-up.
	unreadBytesMax = 1 << 20
	unreadTimeMax  = 100 * time.Millisecond
	// With so much unsent, a canceled call retires its channel. Otherwise, later calls would queue behind dead ones.
	unsentBytesMax = 1 << 20
	// A channel does not keep the memory of larger requests.
	keptBytesMax = 4 << 20
)

// An instant is the time since the program began. It is cheaper than a [time.Time], and fits into an atomic.
type instant = time.Duration

const never instant = math.MaxInt64

var programStart = time.Now()

func now() instant { return time.Since(programStart) }

// channel is a connection that carries many calls at once.
//
// A goroutine of its own for reading would cost a lone caller 40% more time. So a caller that finds no reader reads for
// all. Only if other calls are still open when it has its answer does it start a goroutine for them. Writing is alike.
type channel struct {
	lane   *lane
	peer   *peer
	began  instant
	opened chan struct{} // closed when the upgrade has ended, which sets the next fields

	refusal   *Error // nil: the channel was opened
	cluster   string
	hasLeader bool
	socket    net.Conn // below TLS, where closing never blocks
	conn      net.Conn
	frames    frameReader

	isSpent   atomic.Bool  // it is retired or closed, so its lane needs another
	logOffset atomic.Int64 // the cluster's log time minus now, in ms
	heard     atomic.Int64 // when a byte last arrived
	arriving  atomic.Int64 // when a part of a large frame last arrived

	mutex         sync.Mutex
	calls         map[uint64]*call
	lastID        uint64
	output, spare []byte
	writingBytes  int
	hasWriter     bool
	hasReader     bool
	readingFor    *call // nil unless the reader is a caller
	isDraining    bool  // it closes with its last call
	isClosed      bool
	watchdog
}

// call is one attempt on a channel. The channel's mutex guards it.
type call struct {
	id       uint64
	waits    bool // a healthy node may take any time, so patience applies only to pings
	began    instant
	patience time.Duration
	end      instant
	changed  chan struct{}

	answers []answer // unread
	unread  int      // their bytes
	err     *Error   // it follows the answers
}

type answer struct {
	status  int
	logTime int64
	body    []byte
	arrived instant
}

// errBehind ends a watch whose consumer is slow. The node's flow control would stop all other watches with it.
var errBehind = newError(ErrUnavailable, "behind", "the watch has too much unread")

// begin sends a call. It reports false, and sends nothing, if the channel has closed.
func (ch *channel) begin(call *call, r *request) bool {
	ch.mutex.Lock()
	if ch.isClosed {
		ch.mutex.Unlock()
		return false
	}

	ch.lastID++
	call.id = ch.lastID
	ch.calls[call.id] = call
	ch.output = appendFrame(ch.output, frameCall, call.id, r.appendCall)
	ch.watch(call)

	// A small write to an idle socket does not block.
	if len(ch.calls) == 1 && !ch.hasWriter && len(ch.output) <= smallBytesMax {
		ch.hasWriter = true
		ch.write()
		ch.hasWriter = false
	}
	ch.flushSoon()
	ch.mutex.Unlock()
	return true
}

func (ch *channel) flushSoon() {
	if ch.hasWriter || len(ch.output) == 0 {
		return
	}
	ch.hasWriter = true
	go func() {
		runtime.Gosched() // callers that are ready to run can then share the system call
		ch.mutex.Lock()
		defer ch.mutex.Unlock()
		for len(ch.output) > 0 {
			ch.write()
		}
		ch.hasWriter = false
	}()
}

// write releases the mutex while it sends the output.
func (ch *channel) write() {
	data := ch.output
	ch.output = ch.spare[:0]
	ch.spare = nil
	ch.writingBytes = len(data)
	ch.mutex.Unlock()
	_, err := ch.conn.Write(data)
	ch.mutex.Lock()
	ch.writingBytes = 0

	if err != nil {
		ch.close(ch.peer.failure(ErrUnknownOutcome, "network", err))
	} else if cap(data) <= keptBytesMax {
		ch.spare = data
	}
}

// next waits for the next answer to a call.
func (ch *channel) next(ctx context.Context, call *call) (answer, *Error) {
	ch.mutex.Lock()
	defer ch.mutex.Unlock()
	for len(call.answers) == 0 && call.err == nil {
		if ctx.Err() != nil {
			ch.abandon(call, canceled(ctx).withKind(ErrUnknownOutcome))
		} else if ch.hasReader {
			ch.mutex.Unlock()
			select {
			case <-call.changed:
			case <-ctx.Done():
			}
			ch.mutex.Lock()
		} else {
			ch.readFor(ctx, call)
		}
	}
	if len(call.answers) == 0 {
		return answer{}, call.err
	}

	first := call.answers[0]
	call.answers[0] = answer{}
	call.answers = call.answers[1:]
	call.unread -= len(first.body)
	return first, nil
}

// hasBacklog reports whether a watch has further events that it need not wait for.
func (ch *channel) hasBacklog(call *call) bool {
	ch.mutex.Lock()
	defer ch.mutex.Unlock()
	return call.err == errBehind || (len(call.answers) > 0 && call.answers[0].status == http.StatusOK)
}

func (ch *channel) readFor(ctx context.Context, own *call) {
	if ctx.Done() != nil {
		defer context.AfterFunc(ctx, func() { ch.cancel(own, canceled(ctx).withKind(ErrUnknownOutcome)) })()
	}
	ch.hasReader = true
	ch.readingFor = own
	for len(own.answers) == 0 && own.err == nil {
		ch.read()
	}
	ch.readingFor = nil

	if ch.hasReader = len(ch.calls) > 0; ch.hasReader {
		go ch.readForOthers()
	}
}

// readForOthers reads at least once, and until no call is open.
func (ch *channel) readForOthers() {
	ch.mutex.Lock()
	defer ch.mutex.Unlock()
	for ch.read(); len(ch.calls) > 0; {
		ch.read()
	}
	ch.hasReader = false
	ch.wakeAt(now() + unreadIdleTime)
}

// read releases the mutex while it waits for a frame, and then hands that to its call.
func (ch *channel) read() {
	ch.mutex.Unlock()
	frame, err := ch.frames.next()
	ch.mutex.Lock()

	if errors.Is(err, os.ErrDeadlineExceeded) { // finish has interrupted a caller
		ch.socket.SetReadDeadline(time.Time{})
		return
	}
	if err == nil {
		err = ch.deliver(frame)
	}
	if err != nil {
		ch.close(ch.peer.failure(ErrUnknownOutcome, "network", err))
	}
}

func (ch *channel) deliver(frame []byte) error {
	fields := cursor{rest: frame[8:]}
	kind := fields.number(1)
	hasMore := fields.number(1)&flagMore != 0
	fields.number(2) // the group
	call := ch.calls[uint64(fields.number(8))]
	if kind == frameError {
		fields.bytes(3) // the code, and the length of the text
		return errors.New(string(fields.rest))
	}
	if kind != frameAnswer || call == nil {
		return nil
	}

	next := answer{status: int(fields.number(2)), logTime: fields.number(8), arrived: instant(ch.heard.Load())}
	next.body = fields.rest
	if fields.isShort {
		return errMalformed
	}
	if call.unread > unreadBytesMax && next.arrived-call.answers[0].arrived > unreadTimeMax && !isInitial(next.body) {
		ch.abandon(call, errBehind)
		return nil
	}

	call.answers = append(call.answers, next)
	call.unread += len(next.body)
	if hasMore {
		call.notify()
	} else {
		ch.finish(call, errEnded)
	}
	return nil
}

// errEnded follows the last answer to a call.
var errEnded = newError(ErrUnavailable, "watch_ended", "the node has ended the watch")

func (call *call) notify() {
	select {
	case call.changed <- struct{}{}:
	default:
	}
}

// cancel gives up a call, unless that has ended.
func (ch *channel) cancel(call *call, err *Error) {
	ch.mutex.Lock()
	defer ch.mutex.Unlock()
	ch.abandon(call, err)
}

func (ch *channel) abandon(call *call, err *Error) {
	if call.err != nil {
		return
	}
	if call.waits {
		ch.output = appendFrame(ch.output, frameCancel, call.id, func(out []byte) []byte { return out })
		ch.flushSoon()
	} else if ch.writingBytes+len(ch.output) > unsentBytesMax {
		ch.isSpent.Store(true)
		ch.isDraining = true
	}
	if call == ch.readingFor {
		ch.socket.SetReadDeadline(programStart)
	}
	ch.finish(call, err)
}

func (ch *channel) finish(call *call, err *Error) {
	delete(ch.calls, call.id)
	call.err = err
	call.notify()

	if len(ch.calls) == 0 && ch.isDraining {
		ch.close(nil)
	} else if len(ch.calls) == 0 {
		ch.idleSince = now()
		ch.wakeAt(ch.idleSince + unreadIdleTime)
	}
}

// close ends all calls with this error.
func (ch *channel) close(err *Error) {
	if ch.isClosed {
		return
	}
	ch.isClosed = true
	ch.isSpent.Store(true)
	ch.socket.Close()
	for _, call := range ch.calls {
		ch.finish(call, err)
	}
	ch.timer.Stop()
}

// fail closes the channel at once.
func (ch *channel) fail(err *Error) {
	ch.mutex.Lock()
	defer ch.mutex.Unlock()
	ch.close(err)
}

// drain closes the channel when it has no open call. With an error, it ends its watches and waits now.
func (ch *channel) drain(err *Error) {
	ch.mutex.Lock()
	defer ch.mutex.Unlock()
	ch.isDraining = true
	for _, call := range ch.calls {
		if call.waits && err != nil {
			ch.abandon(call, err)
		}
	}
	if len(ch.calls) == 0 {
		ch.close(nil)
	}
}

// Read notes the time for the watchdog.
func (ch *channel) Read(buffer []byte) (int, error) {
	count, err := ch.conn.Read(buffer)
	if count > 0 {
		arrived := int64(now())
		ch.heard.Store(arrived)
		ch.peer.heard.Store(arrived)
	}
	return count, err
}
