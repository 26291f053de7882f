//! The last slots, with the time of each stage at this node.
//!
//! A slot has a fixed place in a ring, so each step finds it at once. A slot that is too old for the ring is ignored.

use crate::trace::report::{SlotTimes, at_us};
use std::borrow::Cow;
use synod_paxos::time::Time;
use synod_paxos::{Ballot, Entry, EntryKind, NodeId, Slot};
use synod_proto::wire::{Record, body};

/// Slots that are remembered.
pub(crate) const SLOTS_MAX: usize = 1000;

/// A slot at this node.
#[derive(Clone, Debug, Default)]
pub(super) struct SlotRecord {
    slot: Slot,
    /// The highest ballot at which it was proposed to this node, apart from `offer`.
    ballot: Ballot,
    /// A higher proposal, with its time. The node may never accept it, so the stored vote stands until it does.
    offer: Option<(Ballot, Time)>,
    kind: Option<EntryKind>,
    bytes: u32,
    commands: u32,
    /// The ballot and the checksum of the entry that this node accepted last.
    stored: Option<(Ballot, u32)>,
    taken_over: bool,
    accept: Option<Time>,
    synced: Option<Time>,
    votes: Vec<(NodeId, Time)>,
    chosen: Option<Time>,
    applied: Option<Time>,
}

#[derive(Debug, Default)]
pub(super) struct Slots {
    /// Slot N is at N modulo `SLOTS_MAX`.
    ring: Vec<SlotRecord>,
    /// Accepted, and not on the disk yet.
    unsynced: Vec<Slot>,
    /// The ends of the chosen and of the applied prefix. `None`: not known yet.
    progress: Option<(Slot, Slot)>,
}

impl SlotRecord {
    /// Copies `other`, and reuses the memory of the votes.
    pub(super) fn copy_from(&mut self, other: &SlotRecord) {
        let mut votes = std::mem::take(&mut self.votes);
        votes.clone_from(&other.votes);
        *self = SlotRecord { votes, ..*other };
    }

    /// Begins again for a proposal at a higher ballot.
    fn raise(&mut self, ballot: Ballot) {
        if ballot > self.ballot {
            self.ballot = ballot;
            self.accept = self.offer.take_if(|(offered, _)| *offered == ballot).map(|(_, at)| at);
            self.synced = None;
            self.votes.clear();
        }
    }

    fn hold(&mut self, entry: &Entry) {
        self.kind = Some(entry.kind);
        self.bytes = u32::try_from(entry.body.len()).unwrap_or(u32::MAX);
        self.commands = body::command_count(entry);
    }

    pub(super) fn report(&self, node: NodeId) -> SlotTimes {
        let entry = match self.kind {
            Some(EntryKind::Batch | EntryKind::Part | EntryKind::Grace | EntryKind::ClusterConfig) => "data",
            Some(EntryKind::Noop) => "noop",
            Some(EntryKind::Config) => "config",
            Some(EntryKind::Version) => "version",
            Some(EntryKind::Unknown(_)) | None => "unknown",
        };

        SlotTimes {
            slot: self.slot,
            ballot: Some(self.ballot).filter(|ballot| *ballot != Ballot::ZERO),
            entry: Cow::Borrowed(entry),
            bytes: self.bytes.into(),
            commands: self.commands.into(),
            leader: self.ballot.node == node,
            taken_over: self.taken_over,
            accept_us: self.accept.map(at_us),
            synced_us: self.synced.map(at_us),
            votes: self.votes.iter().map(|(peer, at)| (*peer, at_us(*at))).collect(),
            chosen_us: self.chosen.map(at_us),
            applied_us: self.applied.map(at_us),
        }
    }
}

impl Slots {
    /// The record of a slot. `None`: it is too old.
    fn record(&mut self, slot: Slot) -> Option<&mut SlotRecord> {
        if self.ring.is_empty() {
            self.ring.resize_with(SLOTS_MAX, SlotRecord::default);
        }
        let record = &mut self.ring[slot.0 as usize % SLOTS_MAX];
        if record.slot < slot {
            let mut votes = std::mem::take(&mut record.votes);
            votes.clear();
            *record = SlotRecord { slot, votes, ..SlotRecord::default() };
        }
        (record.slot == slot).then_some(record)
    }

    pub(super) fn get(&self, slot: Slot) -> Option<&SlotRecord> {
        let record = self.ring.get(slot.0 as usize % SLOTS_MAX)?;
        (record.slot == slot).then_some(record)
    }

    pub(super) fn accept(&mut self, at: Time, slot: Slot, ballot: Ballot) {
        let Some(record) = self.record(slot) else { return };
        if record.synced.is_none() {
            record.raise(ballot);
        }

        if record.ballot == ballot {
            record.accept.get_or_insert(at); // a leader may send it again
        } else if record.offer.is_none_or(|(offered, _)| offered < ballot) && record.ballot < ballot {
            record.offer = Some((ballot, at));
        }
    }

    pub(super) fn vote(&mut self, at: Time, from: NodeId, ballot: Ballot, first: Slot, last: Slot) {
        // A peer may claim any number of slots.
        let first = first.0.max(last.0.saturating_sub(SLOTS_MAX as u64));
        for slot in first..=last.0 {
            let Some(place) = self.ring.get_mut(slot as usize % SLOTS_MAX) else {
                return;
            };
            let is_new = || place.votes.iter().all(|(voter, _)| *voter != from);
            if place.slot == Slot(slot) && place.ballot == ballot && is_new() {
                place.votes.push((from, at));
            }
        }
    }

    /// Notes an entry that this node appends to its log, as accepted or as learned.
    pub(super) fn append(&mut self, appended: &Record) {
        match appended {
            Record::Accepted { slot, ballot, entry } => {
                let Some(record) = self.record(*slot) else { return };
                record.raise(*ballot);
                record.hold(entry);

                // A higher ballot with the same entry has taken the slot over from an earlier leader. A different entry
                // is a new proposal, which shows that the old one had no majority.
                if let Some((earlier, crc)) = record.stored.replace((*ballot, entry.crc))
                    && earlier < *ballot
                {
                    record.taken_over = crc == entry.crc;
                }

                if self.unsynced.len() < SLOTS_MAX {
                    self.unsynced.push(*slot);
                }
            }
            Record::Learned { slot, entry } => {
                if let Some(record) = self.record(*slot) {
                    record.hold(entry);
                }
            }
            _ => {}
        }
    }

    pub(super) fn synced(&mut self, at: Time) {
        let mut unsynced = std::mem::take(&mut self.unsynced);
        for slot in unsynced.drain(..) {
            if let Some(record) = self.record(slot) {
                record.synced.get_or_insert(at);
            }
        }
        self.unsynced = unsynced; // empty; keeps its memory
    }

    pub(super) fn progress(&mut self, at: Time, chosen: Slot, applied: Slot) {
        let Some((chosen_before, applied_before)) = self.progress.replace((chosen, applied)) else {
            return; // the log of an earlier process
        };
        if (chosen_before, applied_before) != (chosen, applied) {
            self.mark(chosen_before, chosen, |record| record.chosen = Some(at));
            self.mark(applied_before, applied, |record| record.applied = Some(at));
        }
    }

    /// Marks the slots after `before`, up to `last`. A snapshot from a peer skips many slots, which stay unmarked.
    fn mark(&mut self, before: Slot, last: Slot, mark: impl Fn(&mut SlotRecord)) {
        if last.0.saturating_sub(before.0) <= SLOTS_MAX as u64 {
            for slot in before.0 + 1..=last.0 {
                if let Some(record) = self.record(Slot(slot)) {
                    mark(record);
                }
            }
        }
    }

    pub(super) fn report(&self, node: NodeId) -> Vec<SlotTimes> {
        let used = self.ring.iter().filter(|record| record.slot != Slot::ZERO);
        let mut slots: Vec<SlotTimes> = used.map(|record| record.report(node)).collect();
        slots.sort_by_key(|times| times.slot);
        slots
    }
}
