//! What one incarnation has told others about its disk, and checks that the disk and the memory still have it.

use std::collections::BTreeMap;
use synod_paxos::{Ballot, Message, NodeId, Replica, Slot};

#[derive(Default)]
pub(crate) struct Claims {
    used: Ballot,
    promised: Ballot,
    votes: BTreeMap<Slot, Ballot>,
}

fn remembers(replica: &Replica, slot: Slot, ballot: Ballot) -> bool {
    let vote = replica.acceptor().and_then(|acceptor| acceptor.vote(slot));
    replica.learner().knows(slot) || vote.is_some_and(|vote| vote.ballot >= ballot)
}

impl Claims {
    /// Checks a message against `durable`, the state with which its sender would restart.
    pub(crate) fn on_sent(&mut self, message: &Message, durable: &Replica) {
        match message {
            Message::Prepare { ballot, .. } => self.used = self.used.max(*ballot),
            Message::Promise(promise) => self.promised = self.promised.max(promise.ballot),
            Message::RecoverAnswer(answer) => self.promised = self.promised.max(answer.promise.ballot),
            Message::Accepted { ballot, first, last, .. } => {
                assert!(*ballot >= self.promised, "never-accept-below-promise: {message}");
                self.promised = *ballot;
                for slot in (first.0..=last.0).map(Slot) {
                    assert!(remembers(durable, slot, *ballot), "sync-before-promise: {message}");
                    self.votes.insert(slot, *ballot);
                }
            }
            Message::HeartbeatAck(ack) => assert!(ack.ballot >= self.promised, "confirm-reads: {message}"),
            _ => {}
        }
        assert!(durable.used() >= self.used, "use-ballots-once: {message}");
        assert!(durable.promised() >= self.promised, "sync-before-promise: {message}");
    }

    /// Checks a replica that has read its disk.
    pub(crate) fn check(&self, id: NodeId, replica: &Replica) {
        assert!(replica.used() >= self.used, "use-ballots-once: {id} forgets {}", self.used);
        assert!(replica.promised() >= self.promised, "promise-survives-restart: {id} forgets {}", self.promised);
        for (slot, ballot) in self.votes.range(replica.learner().chosen_upto().next()..) {
            assert!(remembers(replica, *slot, *ballot), "votes-survive-restart: {id} forgets slot {slot}");
        }
    }
}
