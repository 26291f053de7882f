//! Checks every kind of read that a node would answer now.

use super::coverage::{Coverage, Event};
use super::history::History;
use super::node::{Node, Nodes};
use std::time::Duration;
use synod_paxos::time::{Boottime, Time};
use synod_paxos::{NodeId, Role, Verdict};

pub(crate) fn check(now: Time, history: &History, nodes: &mut Nodes, id: NodeId, coverage: &mut Coverage) {
    let Node { live, reads, tickets, leadership, .. } = &mut nodes[id];
    let replica = &mut live.replica;
    let applied = replica.learner().applied();
    let missed_since = history.acknowledged_at(applied.next());
    if let Some(age) = replica.age(now)
        && let Some(missed_since) = missed_since
    {
        assert!(age >= now.since(missed_since), "stale-reads-state-their-age: {id} claims {age:?}");
        coverage.count(Event::StaleRead);
    }
    for (ticket, needed) in tickets.extract_if(.., |(ticket, _)| replica.judge(*ticket) != Verdict::Wait) {
        if replica.judge(ticket) == Verdict::Ready {
            assert!(applied >= needed, "confirm-reads: a read at {id} lacks slot {needed}");
            coverage.count(Event::LeaderRead);
        }
    }
    if replica.role() != Role::Leader(leadership.ballot) || applied < leadership.reported_upto {
        return;
    }
    reads.retain(|read| read.ballot == leadership.ballot);
    for read in reads.drain(..) {
        assert!(applied >= read.needed, "confirm-reads: a read at {id} lacks slot {}", read.needed);
        coverage.count(Event::FollowerRead);
    }
    if let Some(left) = replica.lease_left() {
        assert!(missed_since.is_none(), "linearizability: {id} holds a lease, and lacks slot {}", applied.next());
        let config = leadership.ballot.config();
        let free = history.voters[&config].keys().filter(|voter| is_free_within(&nodes[**voter], now, left)).count();
        assert!(!history.is_majority(config, free), "lease-binds-quorum: {id} for {left:?}");
        coverage.count(Event::LeaseRead);
    }
}

/// Whether the node would answer another candidate before `span` has passed.
fn is_free_within(node: &Node, now: Time, span: Duration) -> bool {
    let grants = node.live.replica.grants();
    let bound_until = grants.clock().zip(grants.blocking(NodeId(0))).map(|(clock, lease)| clock + lease.left);
    node.live.replica.is_voting() && bound_until.is_none_or(|until| until < Boottime(now.0) + span)
}
