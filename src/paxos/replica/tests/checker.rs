//! Checks the invariants of a [`Cluster`] against its messages and synced records. It counts majorities itself.

use super::cluster::Node;
use super::*;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct Checker {
    /// The applied entries, in slot order.
    log: Vec<Chosen>,
    /// The entry of each proposal, and the nodes that have synced a vote for it.
    proposals: BTreeMap<(Slot, Ballot), (Entry, BTreeSet<NodeId>)>,
    claims: BTreeMap<NodeId, Claims>,
    /// The length of the log when each round of each ballot was first sent.
    rounds: BTreeMap<(Ballot, u64), u64>,
}

struct Chosen {
    entry: Entry,
    ballot: Ballot,
    /// When the first node applied the entry, and so could have acknowledged it.
    applied_at: Time,
}

/// What a node has told others about its disk.
#[derive(Default)]
struct Claims {
    used: Ballot,
    promised: Ballot,
    votes: BTreeMap<Slot, Ballot>,
}

fn is_majority(members: &Membership, counts: impl Fn(&NodeId) -> bool) -> bool {
    2 * members.voters().iter().filter(|node| counts(node)).count() > members.voters().len()
}

fn remembers(replica: &Replica, slot: Slot, ballot: Ballot) -> bool {
    replica.learner().knows(slot) || replica.acceptor().unwrap().vote(slot).is_some_and(|vote| vote.ballot >= ballot)
}

impl Checker {
    pub(super) fn entry(&self, slot: u64) -> &Entry {
        &self.log[slot as usize - 1].entry
    }

    /// Records a proposal, and returns the nodes that have voted for it.
    fn on_proposed(&mut self, slot: Slot, ballot: Ballot, entry: &Entry) -> &mut BTreeSet<NodeId> {
        if let Some(chosen) = self.log.get(slot.0 as usize - 1).filter(|chosen| chosen.ballot < ballot) {
            assert_eq!(entry.body, chosen.entry.body, "highest-ballot-wins: slot {slot} at {ballot}");
        }
        let (first, voters) = self.proposals.entry((slot, ballot)).or_insert((entry.clone(), BTreeSet::new()));
        assert_eq!(entry.body, first.body, "one-entry-per-ballot: slot {slot} at {ballot}");
        voters
    }

    pub(super) fn on_synced(&mut self, node: NodeId, record: &Write) {
        if let Write::Accepted { slot, ballot, entry } = record {
            self.on_proposed(*slot, *ballot, entry).insert(node);
        }
    }

    /// Checks a message against `durable`, the state with which its sender would restart.
    pub(super) fn on_sent(&mut self, durable: &Replica, message: &Message) {
        let claims = self.claims.entry(durable.config.node).or_default();
        match message {
            Message::Prepare { ballot, .. } => claims.used = claims.used.max(*ballot),
            Message::Promise(promise) => claims.promised = claims.promised.max(promise.ballot),
            Message::Accepted { ballot, first, last, .. } => {
                assert!(*ballot >= claims.promised, "never-accept-below-promise: {message}");
                claims.promised = *ballot;
                for slot in (first.0..=last.0).map(Slot) {
                    assert!(remembers(durable, slot, *ballot), "sync-before-promise: {message}");
                    claims.votes.insert(slot, *ballot);
                }
            }
            Message::Heartbeat(heartbeat) => {
                self.rounds.entry((heartbeat.ballot, heartbeat.round)).or_insert(self.log.len() as u64);
            }
            Message::HeartbeatAck(ack) => assert!(ack.ballot >= claims.promised, "confirm-reads: {message}"),
            _ => {}
        }
        assert!(durable.used() >= claims.used, "use-ballots-once: {message}");
        assert!(durable.promised() >= claims.promised, "sync-before-promise: {message}");
        if let Message::Accept { slot, ballot, entry, .. } = message {
            self.on_proposed(*slot, *ballot, entry);
        }
    }

    pub(super) fn on_applied(&mut self, now: Time, members: &Membership, slot: Slot, entry: &Entry) {
        if let Some(chosen) = self.log.get(slot.0 as usize - 1) {
            return assert_eq!(entry.body, chosen.entry.body, "one-chosen-entry-per-slot: slot {slot}");
        }
        assert_eq!(slot.0, self.log.len() as u64 + 1, "apply-without-holes: a slot was skipped");
        let mut proposals = self.proposals.range((slot, Ballot::ZERO)..(slot.next(), Ballot::ZERO));
        let won = proposals.rfind(|(_, (proposed, voters))| {
            proposed.body == entry.body && is_majority(members, |node| voters.contains(node))
        });
        let Some((&(_, ballot), _)) = won else { panic!("chosen-needs-quorum: slot {slot}") };
        assert_eq!(ballot.config(), members.number, "alpha-window: slot {slot}");
        self.log.push(Chosen { entry: entry.clone(), ballot, applied_at: now });
    }

    pub(super) fn forget_claims_of(&mut self, node: NodeId) {
        self.claims.remove(&node);
    }

    /// Checks that a replica that has read its disk again still has everything that it claimed.
    pub(super) fn check_memory(&self, replica: &Replica) {
        let node = replica.config.node;
        let Some(claims) = self.claims.get(&node) else { return };
        assert!(replica.used() >= claims.used, "use-ballots-once: {node} forgot {}", claims.used);
        assert!(replica.promised() >= claims.promised, "promise-survives-restart: {node} forgot {}", claims.promised);
        for (slot, ballot) in &claims.votes {
            assert!(remembers(replica, *slot, *ballot), "promise-lists-votes: {node} forgot slot {slot}");
        }
    }

    /// Checks every kind of read that the node would answer now.
    pub(super) fn check_reads(&self, now: Time, id: u16, nodes: &mut BTreeMap<u16, Node>) {
        let age = nodes[&id].replica.age(now);
        let replica = &nodes[&id].replica;
        let applied = replica.learner().applied();
        let missed = self.log.get(applied.0 as usize);
        if let (Some(age), Some(missed)) = (age, missed) {
            assert!(age >= now.since(missed.applied_at), "stale-reads-state-their-age: n{id} claims {age:?}");
        }
        let Proposer::Leader(leader) = &replica.proposer else { return };
        if applied < leader.phase2.recovery_upto {
            return;
        }
        if let Some(needed) = self.rounds.get(&(leader.phase2.ballot, replica.confirmed_round())) {
            assert!(applied.0 >= *needed || replica.confirmed_round() == 0, "confirm-reads: n{id} lacks slot {needed}");
        }
        if let Some(left) = replica.lease_left() {
            assert!(missed.is_none(), "linearizability: n{id} holds a lease, and lacks slot {}", applied.next());
            let is_bound = |node: &NodeId| {
                let grants = nodes[&node.0].replica.grants();
                let until = grants.blocking(NodeId(0)).map(|lease| grants.clock().unwrap() + lease.left);
                until >= Some(Boottime(now.0) + left)
            };
            assert!(is_majority(replica.membership(), is_bound), "lease-binds-quorum: n{id} for {left:?}");
        }
    }
}
