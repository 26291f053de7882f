//! `lease-binds-quorum`: while a leader holds a read lease, a quorum cannot help another node to lead.
//!
//! A stale read needs a lease that outlasts its grants, then an election, a write and a read before the lease ends. Faults
//! almost never line up like that, so the check does not wait for the read: it compares the ends of the lease and of the
//! grants in real time.

use super::super::node::SimNode;
use super::verdict::{CheckResult, fail};
use std::time::Duration;
use synod_paxos::time::Time;
use synod_paxos::{Ballot, NodeId, Replica, Role};

/// A read lease that its leader would use now.
struct Lease<'a> {
    ballot: Ballot,
    voters: &'a [NodeId],
    ends: Time,
}

/// Checks the read lease of every node that holds one. A turn of any node may have ended a grant.
///
/// # Errors
/// Fewer than a majority of the voters are bound for as long as a lease lasts.
pub(crate) fn check_read_leases(nodes: &[SimNode], now: Time) -> CheckResult {
    for lease in nodes.iter().filter_map(lease_of).filter(|lease| lease.ends > now) {
        let is_free = |voter: &&NodeId| !is_bound(&nodes[usize::from(voter.0) - 1], &lease);
        let free = lease.voters.iter().filter(is_free);
        if 2 * free.clone().count() >= lease.voters.len() {
            let Lease { ballot, ends, .. } = lease;
            let leader = ballot.node;
            let free = Vec::from_iter(free.map(ToString::to_string)).join(", ");
            let text = format!("{leader} holds a read lease of {ballot} until {ends}, which does not bind {free}");
            return fail("lease-binds-quorum", text);
        }
    }
    Ok(())
}

fn lease_of(node: &SimNode) -> Option<Lease<'_>> {
    let replica = node.machine()?.replica();
    let (Role::Leader(ballot), left) = (replica.role(), replica.lease_left()?) else {
        return None;
    };
    Some(Lease { ballot, voters: replica.membership().voters(), ends: real_time_after(node, replica, left)? })
}

/// Whether `node` has not promised a higher ballot to another node, and will not before the lease ends.
fn is_bound(node: &SimNode, lease: &Lease<'_>) -> bool {
    // Two kinds of node count as bound for now. One that does not vote is checked again when it does. One whose turn
    // lasts beyond the end of the lease already shows a later state.
    let replica = node.machine().map(|machine| machine.replica());
    let Some(replica) = replica.filter(|replica| replica.is_voting() && node.busy_until < lease.ends) else {
        return true;
    };

    let leader = lease.ballot.node;
    let promised = replica.promised();
    let is_bound_against = |rival: &NodeId| {
        replica.grants().blocking(*rival).is_some_and(|grant| {
            // A recovery adopts the highest promise of any peer, and then waits without knowing the holder.
            let is_loyal = promised <= lease.ballot || promised.node == leader || grant.holder.is_none();
            is_loyal && real_time_after(node, replica, grant.left).is_none_or(|ends| ends >= lease.ends)
        })
    };
    lease.voters.iter().filter(|voter| **voter != leader).all(is_bound_against)
}

/// When `span` will have passed since the node last read its clock. `None`: it has not read it yet.
fn real_time_after(node: &SimNode, replica: &Replica, span: Duration) -> Option<Time> {
    let reading = replica.grants().clock()? + span;
    Some(node.boottime.when(Time(reading.0)))
}
