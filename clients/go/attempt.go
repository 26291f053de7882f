package synod

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"time"
)

// attempt is one try of a request at one node.
type attempt struct {
	lane     *lane
	node     int
	patience time.Duration // how long the node may be silent
	end      instant       // when the node must have finished, unless the request waits
	namedFor time.Duration // for how long the write's new name is valid; 0: the request keeps its name

	// try sets these fields.
	sent    instant
	channel *channel
	call    *call
}

func (a *attempt) timeLeft() time.Duration { return min(a.sent+a.patience, a.end) - now() }

// response is the first answer to a successful attempt. A watch gets its further ones from the attempt's call.
type response struct {
	attempt
	body []byte
}

// try sends a request once. The kind of its error says whether this copy may have run.
func (c *Client) try(ctx context.Context, a *attempt, r *request) ([]byte, *Error) {
	a.call = &call{waits: r.waits, began: a.sent, patience: a.patience, end: a.end, changed: make(chan struct{}, 1)}
	for isSent := false; !isSent; isSent = a.channel.begin(a.call, r) {
		if err := c.connect(ctx, a); err != nil {
			return nil, err
		}
		if a.namedFor > 0 {
			r.name.number++
			r.name.validUntil = uint64(a.channel.logOffset.Load() + (a.sent + a.namedFor).Milliseconds())
		}
	}

	answer, err := a.channel.next(ctx, a.call)
	if err != nil {
		return nil, err
	}
	isRefusal := answer.status >= http.StatusMultipleChoices
	if isRefusal || r.flags&flagNamed != 0 {
		a.channel.logOffset.Store(answer.logTime - answer.arrived.Milliseconds())
	}
	if isRefusal {
		return nil, a.channel.peer.refusal(answer.status, answer.body)
	}
	return answer.body, nil
}

// connect gives the attempt an open channel to a node of the client's cluster.
func (c *Client) connect(ctx context.Context, a *attempt) *Error {
	if c.binding.cluster() == "" && len(c.peers) > 1 {
		if err := c.takeCensus(ctx, a); err != nil {
			return err
		}
		a.node = int(a.lane.node.Load())
	}

	a.channel = c.channel(a.lane, a.node, a.patience)
	if !a.channel.wasOpened() {
		select {
		case <-a.channel.opened:
		case <-time.After(a.timeLeft()):
			return a.channel.peer.timeout(ErrUnavailable)
		case <-ctx.Done():
			return canceled(ctx).withKind(ErrUnavailable)
		}
	}

	if refusal := a.channel.refusal; refusal != nil {
		if a.channel = c.lanes.borrow(a.lane, a.channel); a.channel.refusal != nil {
			return refusal
		}
	}
	if !c.binding.admits(a.channel.cluster) {
		const cause = "the node belongs to cluster %s, but this client uses %s"
		return a.channel.peer.failure(ErrNotDone, "wrong_cluster", fmt.Sprintf(cause, a.channel.cluster, c.binding.cluster()))
	}
	return nil
}

// explanation matches the beginning of a response in plain text.
var explanation = regexp.MustCompile(`^\w[ -~]{0,300}`)

func (p *peer) refusal(status int, body []byte) *Error {
	r, _ := replyOf(response{body: body}, nil)
	err := p.failure(ErrNotDone, r.Error, r.Message)
	err.isResult = r.Revision != nil && status < 500
	if r.Outcome == "" { // the response comes from a proxy, or from another port of the node
		err = p.failure(ErrNotDone, "http", fmt.Sprint("status ", status))
		if text := explanation.Find(body); text != nil {
			err.Message += ": " + string(text)
		}
	}

	switch {
	case r.Outcome != "not_done" && (status >= 500 || err.isResult):
		err.kind = ErrUnknownOutcome
	case status == 408 || status == 429 || status == 503:
		err.kind = ErrUnavailable
	case err.Code == "compacted":
		err.kind = ErrCompacted
	case err.Code == "not_found":
		err.kind = ErrNotFound
	case err.Code == "precondition_failed":
		err.kind = ErrConflict
	}
	return err
}
