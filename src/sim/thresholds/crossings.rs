//! Counts how often a process crosses a lowered threshold, as `over` and the threshold's field.
//!
//! A node has no counters for this, so each crossing is inferred from its frames, notes and disk.

use crate::report::Counts;
use std::collections::{BTreeMap, VecDeque};
use synod_engine::machine::Note;
use synod_engine::storage::sim::SimDisk;
use synod_engine::thresholds::Thresholds;
use synod_engine::turn::Turn;
use synod_paxos::message::HeartbeatAck;
use synod_paxos::{Message, NodeId, Replica, Role, Slot};
use synod_proto::wire::{Frame, Record, Transfer};

/// What one process with lowered thresholds has done lately.
#[derive(Debug)]
pub(crate) struct Crossings {
    limits: Thresholds,
    /// The crossings of the current turn.
    crossed: Vec<&'static str>,
    /// The bytes on the disk and the keys in the state, after the last turn.
    disk_bytes: u64,
    keys: usize,
    /// Bytes of entries that the current turn has appended, and of snapshot pieces that it has sent.
    appended_bytes: u64,
    served_bytes: u64,
    /// The number of unanswered requests for pieces from each peer.
    asks: BTreeMap<NodeId, usize>,
    /// Offers and pieces that have arrived during the current sync.
    transfers: usize,
    /// The last heartbeat rounds that were sent to each peer, oldest first.
    rounds: BTreeMap<NodeId, VecDeque<u64>>,
    /// Whether the current turn, and whether an earlier turn of the same repair, has written votes again.
    is_rewriting: bool,
    has_rewritten: bool,
}

impl Crossings {
    pub(crate) fn new(limits: Thresholds, disk: &SimDisk) -> Crossings {
        Crossings {
            limits,
            crossed: Vec::new(),
            disk_bytes: disk.used_bytes(),
            keys: 0,
            appended_bytes: 0,
            served_bytes: 0,
            asks: BTreeMap::new(),
            transfers: 0,
            rounds: BTreeMap::new(),
            is_rewriting: false,
            has_rewritten: false,
        }
    }

    fn count(&mut self, name: &'static str, is_crossed: bool) {
        if is_crossed {
            self.crossed.push(name);
        }
    }

    /// Counts the thresholds that an arriving frame crosses. `is_syncing`: a sync runs in the background, and does not
    /// end in this turn.
    pub(crate) fn on_receive(&mut self, from: NodeId, frame: &Frame, replica: &Replica, is_syncing: bool) {
        match frame {
            Frame::Paxos(Message::Accept { ballot, slot, .. })
                if replica.is_voting() && *ballot >= replica.promised() =>
            {
                self.on_accept(*slot, replica);
            }
            Frame::Paxos(Message::HeartbeatAck(ack)) if replica.role() == Role::Leader(ack.ballot) => {
                self.on_ack(from, ack, replica);
            }
            Frame::Transfer(transfer) if transfer.is_request() => {
                let waiting = self.asks.entry(from).or_default();
                let is_full = *waiting == self.limits.chunks_waiting;
                *waiting += usize::from(!is_full);
                self.count("over chunks_waiting", is_full);
            }
            Frame::Transfer(_) if is_syncing => {
                self.transfers += 1;
                self.count("over transfers_waiting", self.transfers > self.limits.transfers_waiting);
            }
            _ => {}
        }
    }

    fn on_accept(&mut self, slot: Slot, replica: &Replica) {
        let limits = self.limits.paxos;
        if slot.0 > replica.learner().chosen_upto().0 + limits.reach_slots {
            return self.count("over reach_slots", true);
        }
        if let Some(acceptor) = replica.acceptor().filter(|acceptor| acceptor.votes_from(slot).next().is_none()) {
            let bytes: usize = acceptor.votes_from(Slot::ZERO).map(|(_, vote)| vote.entry.body.len()).sum();
            self.count("over ahead_slots", acceptor.len() >= limits.ahead_slots);
            self.count("over ahead_bytes", bytes >= limits.ahead_bytes);
        }
    }

    /// An answer may be older than the leader's oldest digest, or its oldest mark.
    fn on_ack(&mut self, from: NodeId, ack: &HeartbeatAck, replica: &Replica) {
        let first = replica.digests().first();
        let (newest, _) = replica.digests().newest();
        let is_full = newest.0 + 1 - first.0 == self.limits.paxos.digests as u64;
        self.count("over digests", is_full && ack.applied < first);
        let rounds = self.rounds.get(&from).filter(|rounds| rounds.len() == self.limits.paxos.marks);
        self.count("over marks", rounds.is_some_and(|rounds| ack.round < rounds[0]));
    }

    /// A link to a peer is up. A leader sends its open entries to a voter again.
    pub(crate) fn on_link_up(&mut self, peer: NodeId, replica: &Replica) {
        let (slots, bytes) = replica.open_size();
        let is_voter = replica.membership().voters().contains(&peer);
        self.count("over resend_bytes", is_voter && slots > 1 && bytes > self.limits.paxos.resend_bytes);
    }

    pub(crate) fn on_send(&mut self, to: NodeId, frame: &Frame) {
        match frame {
            Frame::Paxos(Message::Heartbeat(heartbeat)) => {
                let rounds = self.rounds.entry(to).or_default();
                if rounds.back() != Some(&heartbeat.round) {
                    rounds.push_back(heartbeat.round);
                }
                if rounds.len() > self.limits.paxos.marks {
                    rounds.pop_front();
                }
            }
            Frame::Transfer(Transfer::Chunk { bytes, .. }) => {
                self.served_bytes += bytes.len() as u64;
                self.asks.entry(to).and_modify(|waiting| *waiting = waiting.saturating_sub(1));
            }
            Frame::Transfer(Transfer::Offer { .. }) => _ = self.asks.remove(&to),
            _ => {}
        }
    }

    /// A unit is appended, and its sync begins.
    pub(crate) fn on_append(&mut self, records: &[Record]) {
        self.appended_bytes += records.iter().filter_map(Record::body).map(|body| body.len() as u64).sum::<u64>();
        self.transfers = 0;
    }

    /// A repair writes a vote again.
    pub(crate) fn on_rewrite(&mut self) {
        self.is_rewriting = true;
    }

    pub(crate) fn on_note(&mut self, note: &Note) {
        match note {
            Note::SnapshotTaken { bytes, .. } => {
                self.count("over snapshot_sync_bytes", *bytes > self.limits.snapshot_sync_bytes);
            }
            Note::SnapshotInstalled { .. } => {
                self.count("over snapshot_free_items", self.keys > self.limits.snapshot_free_items);
            }
            Note::DamageRepaired { .. } => self.has_rewritten = false,
            Note::Paxos(synod_paxos::Note::Leads { .. }) => self.rounds.clear(),
            _ => {}
        }
    }

    /// A turn has ended. Adds its crossings to `counts`.
    pub(crate) fn on_turn(&mut self, turn: &Turn<SimDisk>, disk: &SimDisk, counts: &mut Counts) {
        let limits = self.limits;
        let before = std::mem::replace(&mut self.disk_bytes, disk.used_bytes());
        self.count("over ahead_slice_bytes", self.disk_bytes == before + u64::from(limits.ahead_slice_bytes));
        self.count("over file_cut_bytes", self.disk_bytes + limits.file_cut_bytes == before);

        if std::mem::take(&mut self.appended_bytes) > limits.snapshot_slice_bytes {
            let written = turn.storage_status().snapshots.under_way.map_or(0, |(_, written, _)| written);
            self.count("over snapshot_slice_bytes", written > limits.snapshot_block_bytes as u64);
        }
        if std::mem::take(&mut self.served_bytes) >= limits.serve_turn_bytes {
            self.count("over serve_turn_bytes", self.asks.values().any(|waiting| *waiting > 0));
        }
        if std::mem::take(&mut self.is_rewriting) {
            self.count("over repair_turn_bytes", self.has_rewritten);
            self.has_rewritten = true;
        }

        let state = turn.machine().state();
        let is_paced = state.data_usage() > limits.unpaced_bytes && turn.storage_status().snapshots.under_way.is_some();
        self.count("over unpaced_bytes", is_paced);
        self.count("over copied_ahead_bytes", state.has_snapshot_been_behind());

        self.keys = state.keys();
        for name in self.crossed.drain(..) {
            counts.mark(name);
        }
    }
}
