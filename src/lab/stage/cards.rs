//! The state of each node in a learner's terms: its promise, its accepted values with their ballots, its votes and its data.

use super::entries::value_of;
use super::plain::pair;
use super::why::listed;
use super::{Node, Stage};
use std::collections::{BTreeMap, BTreeSet};
use synod_engine::kv::{Action, Op};
use synod_paxos::{Ballot, Entry, NodeId, Replica, Role, Slot};
use synod_proto::wire::Record;

/// Number of slots on a card.
const SLOTS_SHOWN: u64 = 3;

pub(crate) struct Card {
    pub(crate) id: NodeId,
    /// `leader`, `candidate`, `follower` or `down`.
    pub(crate) role: &'static str,
    pub(crate) problems: Vec<&'static str>,
    /// Pairs of a name and a value.
    pub(crate) facts: Vec<(&'static str, String)>,
    pub(crate) rows: Vec<Row>,
}

/// One slot at one node.
pub(crate) struct Row {
    pub(crate) slot: Slot,
    pub(crate) text: String,
    /// `chosen` as far as this node knows, `accepted`, `unsynced` or `empty`.
    pub(crate) state: &'static str,
}

impl Stage {
    /// All cards show the same slots, so that they can be compared: the last ones that any node holds.
    pub(crate) fn cards(&self) -> Vec<Card> {
        let last_slot = |node: &Node| {
            let held = node.disk.held().keys().next_back().copied();
            held.max(unsynced(node).keys().next_back().copied())
        };
        let last = self.nodes.values().filter_map(last_slot).max().map_or(0, |slot| slot.0);
        let first = last.saturating_sub(SLOTS_SHOWN - 1).max(1);

        let card = |(id, node): (&NodeId, &Node)| {
            let replica = node.machine.as_ref().map(|machine| machine.replica());
            let problems = [
                (self.is_cut_off(*id), "cut off"),
                (replica.is_some_and(|replica| replica.acceptor().is_none()), "acceptor down"),
                (node.holds_sync && node.pending.is_empty(), "slow disk"),
                (!node.pending.is_empty(), "sync running"),
            ];
            let data = self.data(node).unwrap_or("–".into());
            Card {
                id: *id,
                role: match replica.map(Replica::role) {
                    None => "down",
                    Some(Role::Leader(_)) => "leader",
                    Some(Role::Candidate { .. }) => "candidate",
                    Some(Role::Follower) => "follower",
                },
                problems: problems.iter().filter(|(has, _)| *has).map(|(_, name)| *name).collect(),
                facts: vec![promise(node, replica), count(replica), timer(node, replica), ("data", data)],
                rows: (first..first + SLOTS_SHOWN).map(|slot| row(node, replica, Slot(slot))).collect(),
            }
        };
        self.nodes.iter().map(card).collect()
    }

    /// The first of a node's [`Stage::pairs`], as a list.
    pub(super) fn data(&self, node: &Node) -> Option<String> {
        listed(self.pairs(node))
    }

    /// What a node has applied to the keys that the client has written.
    pub(super) fn pairs(&self, node: &Node) -> Vec<String> {
        let writes = self.requests.iter().filter_map(|request| request.op.write());
        let keys = writes.flat_map(|op| match op {
            Op::Put { key, .. } | Op::Cas { key, .. } => vec![key],
            Op::Txn(txn) => txn.actions().filter(|action| action.writes_key()).map(Action::key).collect(),
            _ => Vec::new(),
        });
        let pairs = BTreeSet::from_iter(keys).into_iter().filter_map(|key| {
            let found = node.machine.as_ref()?.state().read(key).ok()??;
            Some(pair(key, &found.value))
        });
        pairs.collect()
    }
}

/// The votes that a node has written but not synced.
fn unsynced(node: &Node) -> BTreeMap<Slot, (Ballot, &Entry)> {
    let votes = node.pending.iter().filter_map(|record| match record {
        Record::Accepted { slot, ballot, entry } => Some((*slot, (*ballot, entry))),
        _ => None,
    });
    votes.collect()
}

fn promise(node: &Node, replica: Option<&Replica>) -> (&'static str, String) {
    let text = |ballot: Ballot| {
        if ballot == Ballot::ZERO { "nothing".into() } else { ballot.to_string() }
    };
    let on_disk = node.disk.promised();
    let value = match replica.and_then(Replica::acceptor).map(|acceptor| acceptor.promised()) {
        None => format!("{} on disk", text(on_disk)),
        Some(promised) if promised > on_disk && !node.pending.is_empty() => format!("{promised} unsynced"),
        Some(promised) => text(promised),
    };
    ("promised", value)
}

/// A candidate's promises, or a leader's votes for its first open slot.
fn count(replica: Option<&Replica>) -> (&'static str, String) {
    let none = ("votes", "–".into());
    let Some(replica) = replica else { return none };
    let quorum = replica.membership().quorum();
    if let Some((_, promises)) = replica.promise_count() {
        return ("promises", format!("{promises} of {quorum}"));
    }
    let mut slots = (replica.learner().chosen_upto().next().0..replica.first_open().0).map(Slot);
    let open = slots.find_map(|slot| Some((slot, replica.open_votes(slot)?.len())));
    open.map_or(none, |(slot, votes)| ("votes", format!("{votes} of {quorum}, slot {slot}")))
}

/// What the node's next timeout does, and when it is due by the node's clock.
fn timer(node: &Node, replica: Option<&Replica>) -> (&'static str, String) {
    let timers = replica.map(Replica::timers).unwrap_or_default();
    let Some((name, due)) = timers.into_iter().min_by_key(|(_, due)| *due) else {
        return ("timer", "–".into());
    };

    let action = match name {
        "heartbeat" => "heartbeat",
        "leader_lost" | "stand_up" => "campaigns",
        "resend_accept" | "resend_prepare" | "catch_up" => "resends",
        "step_down" | "campaign_lost" | "challenge" => "gives up",
        _ => "timer",
    };
    (action, format!("in {} ms", due.since(node.now).as_millis()))
}

/// One slot on a node's card: the entry that the node has learned or else voted for, and how far it has got.
fn row(node: &Node, replica: Option<&Replica>, slot: Slot) -> Row {
    let unsynced = unsynced(node).get(&slot).copied();
    let vote = unsynced.or(node.disk.held().get(&slot).map(|(ballot, entry)| (*ballot, entry)));
    let learner = replica.map(Replica::learner).filter(|learner| learner.knows(slot));
    let entry = learner.and_then(|learner| learner.entry(slot));

    let text = match (entry.or(vote.map(|(_, entry)| entry)), vote) {
        (Some(entry), Some((ballot, voted))) if voted == entry && ballot != Ballot::ZERO => {
            format!("{} at {ballot}", value_of(entry))
        }
        (Some(entry), _) => value_of(entry),
        (None, _) if learner.is_some() => "in a snapshot".into(),
        (None, _) => "–".into(),
    };

    let state = match (learner, unsynced, vote) {
        (Some(_), _, _) => "chosen",
        (None, Some(_), _) => "unsynced",
        (None, None, Some(_)) => "accepted",
        (None, None, None) => "empty",
    };
    Row { slot, text, state }
}
