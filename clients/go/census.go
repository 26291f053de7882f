package synod

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

const (
	// After the first answer, the census waits so long for the others, or as long again as that one took.
	censusPatience = 250 * time.Millisecond
	// Once a cluster has won, the census waits so long for its leader.
	leaderPatience = 5 * time.Millisecond
)

// takeCensus binds a client without a pin to the cluster that its URLs lead to, whatever their order.
//
// A cluster wins as soon as it has more than half of the URLs, so one silent or foreign node of three stops nobody.
// Otherwise, two clusters are an error: the larger part may be an old cluster.
// Until a node has answered, the attempt fails as its own node does.
func (c *Client) takeCensus(ctx context.Context, a *attempt) *Error {
	ended := make(chan *channel, len(c.peers))
	for node := range c.peers {
		ch := c.channel(&c.lanes[callLane], node, a.patience)
		if node == a.node {
			a.channel = ch
		}
		go func() {
			<-ch.opened
			ended <- ch
		}()
	}

	began := now()
	timer := time.NewTimer(a.timeLeft())
	defer timer.Stop()
	clusters := map[string][]*channel{}
	var winner []*channel
	for awaited := len(c.peers); awaited > 0 && !slices.ContainsFunc(winner, leads); awaited-- {
		var ch *channel
		select {
		case ch = <-ended:
		case <-timer.C:
			return c.endCensus(a, clusters, winner)
		case <-ctx.Done():
			return canceled(ctx).withKind(ErrUnavailable)
		}
		if ch.refusal != nil && ch == a.channel && len(clusters) == 0 {
			return ch.refusal
		} else if ch.refusal != nil {
			continue
		}

		if len(clusters) == 0 {
			timer.Reset(max(censusPatience, now()-began))
		}
		clusters[ch.cluster] = append(clusters[ch.cluster], ch)
		if 2*len(clusters[ch.cluster]) > len(c.peers) {
			winner = clusters[ch.cluster]
			timer.Reset(leaderPatience)
		}
	}
	return c.endCensus(a, clusters, winner)
}

func leads(ch *channel) bool { return ch.hasLeader }

func (c *Client) endCensus(a *attempt, clusters map[string][]*channel, winner []*channel) *Error {
	switch {
	case len(clusters) == 0:
		return a.channel.peer.timeout(ErrUnavailable)
	case winner == nil && len(clusters) > 1:
		return split(clusters)
	case winner == nil:
		winner = slices.Collect(maps.Values(clusters))[0]
	}
	if c.binding.cluster() != "" || !c.binding.admits(winner[0].cluster) { // another caller was faster
		return nil
	}

	// Calls are cheapest at the leader. Any node serves a watch from its own state, so those need not load the leader.
	first := slices.MinFunc(winner, func(a, b *channel) int { return a.peer.index - b.peer.index })
	for i := range c.lanes {
		chosen := first
		if leader := slices.IndexFunc(winner, leads); leader >= 0 && i != watchLane {
			chosen = winner[leader]
		}
		c.lanes[i].node.Store(int32(chosen.peer.index))
	}

	for node := range c.peers {
		if ch := c.lanes[callLane].openChannel(node); ch != nil && int32(node) != c.lanes[callLane].node.Load() {
			ch.drain(nil)
		}
	}
	return nil
}

func split(clusters map[string][]*channel) *Error {
	var parts []string
	for _, id := range slices.Sorted(maps.Keys(clusters)) {
		for _, ch := range clusters[id] {
			parts = append(parts, fmt.Sprintf("%s at %s", id, ch.peer.url))
		}
	}
	return newError(ErrNotDone, "wrong_cluster", fmt.Sprintf(
		"the addresses lead to %d clusters (%s): list only the nodes of one, or put its id into SYNOD_CLUSTER_ID",
		len(clusters), strings.Join(parts, ", ")))
}
