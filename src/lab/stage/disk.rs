//! A node's disk: its durable records, and what they allow the node to send.

use std::collections::{BTreeMap, BTreeSet};
use synod_paxos::{Ballot, Entry, Message, NodeId, Slot};
use synod_proto::wire::Record;

/// Durable records in their order, with an index over them.
#[derive(Default)]
pub(crate) struct Disk {
    records: Vec<Record>,
    promised: Ballot,
    used: BTreeSet<Ballot>,
    /// For each slot, the last written entry and the ballot at which it was accepted (zero: learned).
    held: BTreeMap<Slot, (Ballot, Entry)>,
    /// A snapshot replaces the log up to here.
    base: Slot,
    /// Up to here, the last record of each slot holds the chosen entry.
    chosen_upto: Slot,
}

impl Disk {
    pub(crate) fn records(&self) -> &[Record] {
        &self.records
    }

    pub(crate) fn promised(&self) -> Ballot {
        self.promised
    }

    pub(crate) fn held(&self) -> &BTreeMap<Slot, (Ballot, Entry)> {
        &self.held
    }

    pub(crate) fn push(&mut self, record: Record) {
        match &record {
            Record::Promised(ballot) => self.promised = self.promised.max(*ballot),
            Record::Used(ballot) => {
                self.used.insert(*ballot);
            }
            Record::Accepted { slot, ballot, entry } => {
                self.promised = self.promised.max(*ballot); // accepting promises, too
                self.held.insert(*slot, (*ballot, entry.clone()));
            }
            Record::Learned { slot, entry } => {
                self.held.insert(*slot, (Ballot::ZERO, entry.clone()));
            }
            Record::Checkpoint { promised, used, chosen_upto, .. } => {
                self.promised = self.promised.max(*promised);
                self.used.insert(*used);
                self.chosen_upto = self.chosen_upto.max(*chosen_upto);
            }
            Record::ChosenUpto(slot) => self.chosen_upto = self.chosen_upto.max(*slot),
            Record::Copied { slot, ballot, entry } => {
                self.held.insert(*slot, (*ballot, entry.clone()));
            }
            Record::Installed { slot } => self.base = self.base.max(*slot),
            Record::Roster(_)
            | Record::Founded
            | Record::Lease(_)
            | Record::Peer { .. }
            | Record::Life(_)
            | Record::Recovered { .. } => {}
        }
        self.records.push(record);
    }

    /// Removes the entries up to `slot`, which a snapshot replaces.
    pub(crate) fn truncate(&mut self, slot: Slot) {
        self.base = self.base.max(slot);
        self.held = self.held.split_off(&slot.next());
        self.records.retain(|record| match record {
            Record::Accepted { slot: at, .. } | Record::Learned { slot: at, .. } | Record::Copied { slot: at, .. } => {
                *at > slot
            }
            _ => true,
        });
    }

    pub(crate) fn assert_unused(&self, record: &Record) {
        if let Record::Used(ballot) = record {
            assert!(!self.used.contains(ballot), "use-ballots-once: ballot {ballot} is used twice");
        }
    }

    /// Asserts that the disk of the sender proves `message` (`sync-before-promise`, `use-ballots-once`).
    pub(crate) fn assert_proves(&self, from: NodeId, message: &Message) {
        let proves = match message {
            Message::Prepare { ballot, .. } => self.used.contains(ballot),
            Message::Promise(promise) => self.promised >= promise.ballot,
            Message::RecoverAnswer(answer) => self.promised >= answer.promise.ballot,
            Message::Accepted { ballot, first, last, .. } => {
                self.promised >= *ballot && (first.0..=last.0).all(|slot| self.shows_vote(Slot(slot), *ballot))
            }
            // Claims that no higher ballot is promised.
            Message::HeartbeatAck(ack) => self.promised <= ack.ballot,
            Message::Accept { .. }
            | Message::Nack { .. }
            | Message::PreVote { .. }
            | Message::PreVoteAnswer { .. }
            | Message::Heartbeat(_)
            | Message::Fetch { .. }
            | Message::Chosen { .. }
            | Message::HandOver { .. }
            | Message::Release { .. }
            | Message::Pause { .. }
            | Message::ReadPosition { .. }
            | Message::ReadPositionAnswer { .. }
            | Message::Recover { .. }
            | Message::Forgotten { .. } => true,
        };
        assert!(proves, "{from} says {message}, and its disk does not prove it");
    }

    /// Whether a promise after a restart shows the vote for `slot` at `ballot`, or that the slot is chosen. A node
    /// votes for such a slot without writing the entry again.
    fn shows_vote(&self, slot: Slot, ballot: Ballot) -> bool {
        let is_chosen = |at: Ballot| at == Ballot::ZERO || slot <= self.chosen_upto;
        slot <= self.base
            || self.held.get(&slot).is_some_and(|(accepted_at, _)| *accepted_at >= ballot || is_chosen(*accepted_at))
    }

    /// Chosen entries in `first..=last` up to the first gap: the last record of each slot.
    pub(crate) fn chosen(&self, first: Slot, last: Slot) -> Vec<Entry> {
        let held = |slot| self.held.get(&Slot(slot)).map(|(_, entry)| entry.clone());
        (first.0..=last.0).map_while(held).collect()
    }
}
