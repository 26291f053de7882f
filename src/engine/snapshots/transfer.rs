//! Transfers of snapshot files: to peers that are too far behind, to clients that make a backup, and from a peer.
//!
//! A node may need entries that no log contains any more. The peer that it asked offers its newest snapshot instead.
//! The node requests the file in pieces, verifies it, loads it and continues from its state. It votes meanwhile. The
//! sender remembers nothing about a transfer: it answers requests for pieces. Two snapshots of one slot are the same
//! file, so a fetch that one node began to serve can continue with another.
//!
//! Invariants:
//! * `snapshot-pieces-are-checked`: A window of pieces is requested at once, and each is checked. A piece that is
//!   damaged or does not arrive is requested again. So a lost connection costs no more than these pieces.
//! * `install-only-whole-snapshot`: A fetched file keeps its temporary name, and its state is not used, until all of it
//!   is synced and verified. So a file that a start finds under a snapshot's name is complete, however it came there.
//! * `no-leader-while-installing`: A node that fetches a snapshot neither leads nor campaigns: other nodes can serve
//!   sooner.
//!
//! Not here: disk space for the file, and its final name (`snapshots`); the request for entries
//! (`paxos::replica::catch_up`).

use super::failed;
use super::fetched_file::{Defect, FetchedFile, Proven};
use super::info::{Offer, SnapshotInfo};
use super::pieces::Pieces;
use crate::fatal::Fatal;
use crate::kv::State;
use crate::limits::CHUNKS_WAITING_MAX;
use crate::machine::{Directive, Machine, Note};
use crate::storage::snapshot::{publish, snapshot_name};
use crate::storage::unreadable::{self, RETRY_AFTER, Retry};
use crate::storage::{Damage, Failure, File, Files, unless_missing};
use crate::thresholds::Thresholds;
use bytes::Bytes;
use std::collections::VecDeque;
use std::time::Duration;
use synod_paxos::time::{Time, earliest};
use synod_paxos::{NodeId, Slot};
use synod_proto::wire::Transfer;
use synod_proto::wire::transfer::Piece;

/// A piece that has not arrived after this many election timeouts is requested again. The next wait is twice as long.
const PATIENCE: u32 = 3;
/// After this many silences in a row, another node is asked.
const SILENCES_MAX: u32 = 3;
/// The loading of a file may find damage this often.
const BAD_LOADS_MAX: u32 = 3;
/// Pause after a failed fetch, for the node that sent a bad file, or for all nodes if this node could not store it.
const PAUSE: Duration = Duration::from_secs(1);
/// How long a client's request is repeated for an unreadable block. The client may be gone by then.
const HOLD_TIME_MAX: Duration = Duration::from_secs(60);
/// Maximum number of requests that wait for unreadable blocks. Further ones are dropped, and their clients time out.
const HELD_MAX: usize = 16 * CHUNKS_WAITING_MAX;

/// The other side of a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remote {
    /// A peer.
    Peer(NodeId),
    /// A client that makes a backup, by the number of its connection.
    Client(u64),
}

/// The progress of a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchView {
    /// The slot of the snapshot.
    pub slot: Slot,
    /// Bytes that have arrived.
    pub received: u64,
    /// Bytes of the file.
    pub bytes: u64,
}

/// What a transfer uses of its node.
pub struct TransferContext<'a, Fs: Files> {
    /// The time of this turn.
    pub now: Time,
    /// The data directory.
    pub files: &'a Fs,
    /// The machine that is behind, or offers its state.
    pub machine: &'a mut Machine,
    /// Collects directives, such as events to log.
    pub effects: &'a mut Vec<Directive>,
    /// Takes messages, to be sent in order.
    pub outgoing: &'a mut Vec<(Remote, Transfer)>,
}

/// The transfers of one node: any number that it serves, and at most one that it fetches.
#[derive(Debug)]
pub struct SnapshotTransfer<F> {
    pub(super) thresholds: Thresholds,
    /// Requests for pieces, oldest first. Bound for each sender: `CHUNKS_WAITING_MAX`.
    requests: VecDeque<Request>,
    /// Requests of clients that wait for an unreadable block, oldest first. They count towards that bound.
    held: Vec<Request>,
    /// When they are tried again. `None`: none is held.
    retry_at: Option<Time>,
    sent_at: Option<Time>,
    fetch: Option<Fetch<F>>,
    /// After a failed fetch: the node from which nothing is fetched (`None`: all nodes), and until when.
    declined: Option<(Option<NodeId>, Time)>,
    discarded: Vec<Slot>,
    /// The last block of a served snapshot that could not be read.
    unreadable: Option<Damage>,
}

/// A request for a piece of a snapshot.
#[derive(Clone, Copy, Debug)]
struct Request {
    from: Remote,
    slot: Slot,
    /// `None`: it asks for an offer.
    piece: Option<Piece>,
    /// When it was first held.
    held_since: Option<Time>,
}

/// A snapshot that is fetched.
#[derive(Debug)]
struct Fetch<F> {
    offer: Offer,
    pieces: Pieces,
    /// The node that sends it. `None`: none does, and the missing entries are requested again.
    source: Option<NodeId>,
    /// Deadlines in a row at which nothing had arrived.
    silences: u32,
    resend_at: Time,
    /// When the last piece arrived, and how long it took. The next one gets twice that time (`fetch-waits-for-slow-link`).
    arrived_at: Time,
    piece_time: Duration,
    bad_loads: u32,
    file: FetchedFile<F>,
}

impl<Fs: Files> TransferContext<'_, Fs> {
    fn note(&mut self, note: Note) {
        self.effects.push(Directive::Note(note));
    }

    fn send(&mut self, to: Remote, transfer: Transfer) {
        self.outgoing.push((to, transfer));
    }
}

impl<F> Default for SnapshotTransfer<F> {
    fn default() -> SnapshotTransfer<F> {
        SnapshotTransfer {
            thresholds: Thresholds::REAL,
            requests: VecDeque::new(),
            held: Vec::new(),
            retry_at: None,
            sent_at: None,
            fetch: None,
            declined: None,
            discarded: Vec::new(),
            unreadable: None,
        }
    }
}

/// The sending side.
impl<F: File> SnapshotTransfer<F> {
    /// Offers the newest snapshot to a peer that requested entries from `first` on, which the log does not contain.
    /// False if there is none for it.
    pub fn offer<Fs: Files<File = F>>(
        &self,
        to: NodeId,
        first: Slot,
        newest: Option<&SnapshotInfo>,
        context: &mut TransferContext<'_, Fs>,
    ) -> bool {
        let Some(newest) = newest.filter(|newest| newest.slot >= first) else {
            return false;
        };
        if !context.machine.consensus().may_offer_snapshot(to) {
            return false;
        }
        let slot = newest.slot;
        context.note(Note::OffersSnapshot { to, slot });
        context.send(Remote::Peer(to), offer_of(newest));
        true
    }

    /// Queues a request for a piece, which [`SnapshotTransfer::serve`] answers. Above the bound the request is dropped,
    /// and the other side repeats it.
    pub fn request(&mut self, from: Remote, slot: Slot, piece: Option<Piece>) {
        let all = self.requests.iter().chain(&self.held);
        let waiting = all.filter(|request| request.from == from).count();
        if waiting < self.thresholds.chunks_waiting {
            self.requests.push_back(Request { from, slot, piece, held_since: None });
        }
    }

    /// Answers requests for pieces, about `SERVE_TURN_BYTES` in one call. `kept` are the snapshots that exist, the
    /// newest first; if the requested one is gone, the newest is offered. Returns the slots that clients asked for and
    /// that no snapshot covers yet.
    ///
    /// # Errors
    /// [`Fatal`]: a file cannot be opened or read, except for a missing file or an unreadable block.
    pub fn serve<Fs: Files<File = F>>(
        &mut self,
        kept: &[SnapshotInfo],
        context: &mut TransferContext<'_, Fs>,
    ) -> Result<Vec<Slot>, Fatal> {
        let mut bytes = 0;
        let mut wanted = Vec::new();
        while bytes < self.thresholds.serve_turn_bytes
            && let Some(request) = self.requests.pop_front()
        {
            bytes += request.piece.map_or(0, |piece| u64::from(piece.length));
            let Request { from, slot, .. } = request;
            if matches!(from, Remote::Client(_)) && context.machine.identity().check_belongs().is_err() {
                continue; // a backup of the cluster must not contain foreign data
            }
            if self.held.iter().any(|held| held.from == from) {
                self.hold(request, context.now); // a client gets its pieces in order
                continue;
            }

            let mut piece = None;
            if kept.iter().any(|kept| kept.slot == slot) {
                match read(context.files, request)? {
                    Ok(read) => {
                        piece = read;
                        self.sent_at = Some(context.now);
                    }
                    // Soon the read error has passed, or the snapshot is replaced. A peer will ask again by itself. A
                    // client will not, so its request is held until then.
                    Err(damage) => {
                        self.unreadable = Some(damage);
                        if matches!(from, Remote::Client(_)) {
                            self.hold(request, context.now);
                        }
                        continue;
                    }
                }
            }

            let newest = kept.first().filter(|newest| newest.slot >= slot.max(Slot(1)));
            match (piece, from, newest) {
                (Some(chunk), ..) => context.send(from, chunk),
                (None, Remote::Peer(to), _) => {
                    self.offer(to, slot.next(), kept.first(), context);
                }
                (None, Remote::Client(_), Some(newest)) => context.send(from, offer_of(newest)),
                (None, Remote::Client(_), None) => wanted.push(slot),
            }
        }
        Ok(wanted)
    }

    /// Keeps a request for the next attempt, within the bounds.
    fn hold(&mut self, mut request: Request, now: Time) {
        let since = *request.held_since.get_or_insert(now);
        if now.since(since) < HOLD_TIME_MAX && self.held.len() < HELD_MAX {
            self.held.push(request);
            self.retry_at.get_or_insert(now + RETRY_AFTER);
        }
    }

    /// When the held requests are tried again.
    pub(super) fn retry_at(&self) -> Option<Time> {
        self.retry_at
    }

    /// Puts the held requests back at the front of the queue, if that is due.
    pub(super) fn release_held(&mut self, now: Time) {
        if self.retry_at.take_if(|at| *at <= now).is_some() {
            self.requests = self.held.drain(..).chain(self.requests.drain(..)).collect();
        }
    }

    /// Takes the block that could not be read for a request, if there was one.
    pub(super) fn take_unreadable(&mut self) -> Option<Damage> {
        self.unreadable.take()
    }

    /// When a piece was last sent.
    pub fn sent_at(&self) -> Option<Time> {
        self.sent_at
    }
}

/// The receiving side.
impl<F: File> SnapshotTransfer<F> {
    /// Decides about an offer. True if it is accepted and needs a file: an earlier fetch is discarded, and
    /// [`SnapshotTransfer::begin`] or [`SnapshotTransfer::refuse`] must follow. An offer that is not accepted is
    /// ignored, as if it had been lost.
    pub fn accept<Fs: Files>(&mut self, from: NodeId, offer: Offer, context: &mut TransferContext<'_, Fs>) -> bool {
        let fetch = self.fetch.as_ref();
        let source = fetch.and_then(|fetch| fetch.source);
        let is_known = fetch.is_some_and(|fetch| fetch.offer == offer);
        let is_useful = offer.slot > context.machine.replica().learner().chosen_upto() && offer.bytes > 0;
        let is_declined =
            self.declined.is_some_and(|(node, until)| context.now < until && node.is_none_or(|node| node == from));
        if !is_useful || self.is_loading() || is_declined {
            return false;
        }

        // Either the offer answers a request for entries, or the source no longer has the requested snapshot and offers
        // its next one.
        let is_next = source == Some(from) && !is_known;
        if !is_next && (source.is_some() || !context.machine.snapshot_access().begin_fetch(context.now, from)) {
            return false;
        }

        if is_known {
            // Two snapshots of one slot are the same file, so the pieces so far stay valid, and no new file is needed.
            self.continue_with(from, context);
        } else {
            self.discard();
        }
        !is_known
    }

    /// Begins to fetch an accepted snapshot into `file`, which has its temporary name.
    pub fn begin<Fs: Files>(&mut self, from: NodeId, offer: Offer, file: F, context: &mut TransferContext<'_, Fs>) {
        self.fetch = Some(Fetch {
            offer,
            pieces: Pieces::new(offer.bytes, context.machine.settings().piece_bytes),
            source: None,
            silences: 0,
            resend_at: context.now,
            arrived_at: context.now,
            piece_time: Duration::ZERO,
            bad_loads: 0,
            file: FetchedFile::new(offer, file),
        });
        self.continue_with(from, context);
    }

    /// This node cannot store the snapshot of `slot`. For a while it fetches none.
    pub fn refuse<Fs: Files>(
        &mut self,
        from: NodeId,
        slot: Slot,
        reason: String,
        context: &mut TransferContext<'_, Fs>,
    ) {
        self.discard();
        self.end(slot, Some(from), None, reason, context);
    }

    /// Takes a piece of the file.
    ///
    /// # Errors
    /// The piece cannot be written. If the disk is full, the caller then calls [`SnapshotTransfer::refuse`].
    pub fn on_piece<Fs: Files<File = F>>(
        &mut self,
        from: NodeId,
        slot: Slot,
        (offset, crc, bytes): (u64, u32, &Bytes),
        context: &mut TransferContext<'_, Fs>,
    ) -> Result<(), Failure> {
        let is_requested = |fetch: &&mut Fetch<F>| fetch.source == Some(from) && fetch.offer.slot == slot;
        let Some(fetch) = self.fetch.as_mut().filter(is_requested) else {
            return Ok(());
        };

        fetch.piece_time = context.now.since(fetch.arrived_at);
        fetch.arrived_at = context.now;

        let Some(length) = fetch.pieces.missing_length(offset) else {
            // This piece has arrived before. The missing ones may be queued behind this copy, so wait longer:
            // requesting them again would cause further copies.
            fetch.extend_deadline(context);
            return Ok(());
        };
        if bytes.len() != length || crc32fast::hash(bytes) != crc {
            if fetch.pieces.arrived_damaged(offset) {
                self.repeat_requests(context);
            } else {
                self.give_up(Some(from), "a snapshot chunk was damaged in transit".into(), context);
            }
            return Ok(());
        }

        fetch.file.write(offset, bytes, context.files)?;
        fetch.pieces.arrived(context.now, offset);
        fetch.silences = 0;
        fetch.extend_deadline(context);
        if fetch.pieces.is_complete() {
            fetch.file.complete(); // the next turns sync and load it
        }
        self.request_more(context);
        Ok(())
    }

    /// Does the next bounded part of syncing and loading. Returns its slot and state when all of it is loaded and
    /// verified. The file has its temporary name then, and is complete and durable.
    ///
    /// # Errors
    /// [`Fatal`]: this node's disk failed, or the snapshot does not fit into memory, and was only verified and named
    /// for the next start.
    pub fn load<Fs: Files<File = F>>(
        &mut self,
        context: &mut TransferContext<'_, Fs>,
    ) -> Result<Option<(Slot, State)>, Fatal> {
        let Some(fetch) = &mut self.fetch else { return Ok(None) };
        let slot = fetch.offer.slot;
        match fetch.file.step(context.files, &self.thresholds, context.machine) {
            Ok(None) => {}
            Ok(Some(Proven::Checked)) => match publish(context.files, slot) {
                Ok(()) => return Err(Fatal::NeedsRestart),
                Err(failure) => self.on_failure(slot, failure, context)?,
            },
            Ok(Some(Proven::Loaded(state))) => {
                self.fetch = None;
                return Ok(Some((slot, *state)));
            }
            Err(Defect::Failed(failure)) => self.on_failure(slot, failure, context)?,
            Err(Defect::Damaged { first, last, reason }) => self.on_damage(first, last, reason, context),
            Err(Defect::Wrong(reason)) => self.give_up(None, reason, context),
        }
        Ok(None)
    }

    /// The complete file of `slot` cannot be loaded or named. If somebody has deleted it, it is fetched again later.
    pub(super) fn on_failure<Fs: Files>(
        &mut self,
        slot: Slot,
        failure: Failure,
        context: &mut TransferContext<'_, Fs>,
    ) -> Result<(), Fatal> {
        if !failure.is_missing() {
            return Err(failed(failure));
        }
        self.discard();
        self.end(slot, None, None, failure.to_string(), context);
        Ok(())
    }

    /// See [`FetchedFile::stop_loading`].
    pub(super) fn stop_loading(&mut self) {
        if let Some(fetch) = &mut self.fetch {
            fetch.file.stop_loading();
        }
    }

    /// The loading of the file found damage: these pieces are requested again, unless that has happened too often.
    fn on_damage<Fs: Files>(&mut self, first: u64, last: u64, reason: String, context: &mut TransferContext<'_, Fs>) {
        let Some(fetch) = &mut self.fetch else { return };
        fetch.bad_loads += 1;
        if fetch.bad_loads > BAD_LOADS_MAX || fetch.source.is_none() {
            let source = fetch.source;
            return self.give_up(source, reason, context);
        }
        fetch.pieces.lose(first, last);
        self.repeat_requests(context);
    }

    /// When a piece is overdue, or the next ones are to be requested.
    pub fn deadline(&self) -> Option<Time> {
        let fetch = self.fetch.as_ref().filter(|fetch| fetch.is_served())?;
        earliest([Some(fetch.resend_at), fetch.pieces.request_at()])
    }

    /// Requests overdue pieces again. If the source stays silent, another node is asked for the missing entries; once
    /// they have come from elsewhere, the file is discarded.
    pub fn tick<Fs: Files>(&mut self, context: &mut TransferContext<'_, Fs>) {
        let Some(fetch) = &mut self.fetch else { return };
        if fetch.is_served() && context.now >= fetch.resend_at {
            fetch.silences += 1;
            if fetch.silences > SILENCES_MAX {
                self.pause(context);
            } else {
                self.repeat_requests(context);
            }
        } else if fetch.source.is_none() && fetch.offer.slot <= context.machine.replica().learner().chosen_upto() {
            self.discard();
        } else {
            self.request_more(context);
        }
    }

    /// The link to a peer is up again. What was lost with the old one is requested at once. The deadline stays:
    /// otherwise a link that fails again and again would keep this node at a peer from which nothing arrives.
    pub fn on_link_up<Fs: Files>(&self, peer: NodeId, context: &mut TransferContext<'_, Fs>) {
        let Some(fetch) = self.fetch.as_ref().filter(|fetch| fetch.source == Some(peer)) else { return };
        for (offset, length) in fetch.pieces.missing() {
            context.send(Remote::Peer(peer), Transfer::Ask { slot: fetch.offer.slot, offset, length });
        }
    }

    /// The process of a peer is gone: another node is asked. The pieces are kept, in case that node has the same
    /// snapshot.
    pub fn on_peer_died<Fs: Files>(&mut self, peer: NodeId, context: &mut TransferContext<'_, Fs>) {
        let is_served = |fetch: &Fetch<F>| fetch.source == Some(peer) && fetch.file.is_receiving();
        if self.fetch.as_ref().is_some_and(is_served) {
            self.pause(context);
        }
    }

    /// Whether a snapshot is fetched.
    pub(crate) fn is_fetching(&self) -> bool {
        self.fetch.is_some()
    }

    /// Whether there is work that does not wait for a message or a deadline.
    pub fn is_busy(&self) -> bool {
        !self.requests.is_empty() || self.is_loading()
    }

    /// Whether all pieces of a fetched snapshot are here.
    pub(crate) fn is_loading(&self) -> bool {
        self.fetch.as_ref().is_some_and(|fetch| !fetch.file.is_receiving())
    }

    /// The progress of the fetch.
    pub fn view(&self) -> Option<FetchView> {
        self.fetch.as_ref().map(|fetch| FetchView {
            slot: fetch.offer.slot,
            received: fetch.pieces.received(),
            bytes: fetch.offer.bytes,
        })
    }

    /// Takes the slots whose temporary files are unusable, for the owner of the directory to remove.
    pub fn take_discarded(&mut self) -> Vec<Slot> {
        std::mem::take(&mut self.discarded)
    }

    fn discard(&mut self) {
        self.discarded.extend(self.fetch.take().map(|fetch| fetch.offer.slot));
    }

    fn continue_with<Fs: Files>(&mut self, source: NodeId, context: &mut TransferContext<'_, Fs>) {
        let Some(fetch) = &mut self.fetch else { return };
        fetch.source = Some(source);
        fetch.silences = 0;
        fetch.arrived_at = context.now;
        context.note(Note::FetchesSnapshot { from: source, slot: fetch.offer.slot, bytes: fetch.offer.bytes });
        self.repeat_requests(context);
    }

    /// Keeps the window full.
    fn request_more<Fs: Files>(&mut self, context: &mut TransferContext<'_, Fs>) {
        let Some(fetch) = &mut self.fetch else { return };
        let Some(source) = fetch.source else { return };
        let slot = fetch.offer.slot;
        while let Some((offset, length)) = fetch.pieces.request_next(context.now) {
            context.send(Remote::Peer(source), Transfer::Ask { slot, offset, length });
        }
    }

    /// Requests the missing pieces again, and gives them time to arrive.
    fn repeat_requests<Fs: Files>(&mut self, context: &mut TransferContext<'_, Fs>) {
        let Some(fetch) = &mut self.fetch else { return };
        fetch.pieces.close_requests();
        fetch.extend_deadline(context);
        self.request_more(context);
    }

    /// No node sends the file: the machine requests entries again, from others first.
    fn pause<Fs: Files>(&mut self, context: &mut TransferContext<'_, Fs>) {
        let source = self.fetch.as_mut().and_then(|fetch| fetch.source.take());
        if source.is_some() {
            context.machine.snapshot_access().end_fetch(context.now, source);
        }
    }

    fn give_up<Fs: Files>(&mut self, at_fault: Option<NodeId>, reason: String, context: &mut TransferContext<'_, Fs>) {
        let Some(fetch) = &self.fetch else { return };
        let slot = fetch.offer.slot;
        let source = fetch.source;
        self.discard();
        self.end(slot, source, at_fault, reason, context);
    }

    /// A fetch has failed. The node at fault is not asked for a while; no node is, if the fault is this node's own.
    fn end<Fs: Files>(
        &mut self,
        slot: Slot,
        source: Option<NodeId>,
        at_fault: Option<NodeId>,
        reason: String,
        context: &mut TransferContext<'_, Fs>,
    ) {
        self.declined = Some((at_fault, context.now + PAUSE));
        context.machine.snapshot_access().end_fetch(context.now, source);
        context.note(Note::SnapshotRefused { slot, reason });
    }
}

impl<F: File> Fetch<F> {
    /// Whether pieces are expected from a node.
    fn is_served(&self) -> bool {
        self.source.is_some() && self.file.is_receiving()
    }

    fn extend_deadline<Fs: Files>(&mut self, context: &TransferContext<'_, Fs>) {
        let patience = |silences| context.machine.settings().election_timeout * (PATIENCE << silences);
        self.resend_at = context.now + (2 * self.piece_time).min(patience(SILENCES_MAX)).max(patience(self.silences));
    }
}

fn offer_of(kept: &SnapshotInfo) -> Transfer {
    Transfer::Offer { slot: kept.slot, bytes: kept.bytes, content: kept.content }
}

/// Reads a piece of a snapshot. `None` if the file ends before it.
fn read<Fs: Files>(files: &Fs, request: Request) -> Result<Result<Option<Transfer>, Damage>, Fatal> {
    let name = snapshot_name(request.slot);
    let op = |source| Failure::new("read", files.path(&name), source);
    let Some(file) = unless_missing(files.open(&name).map_err(op)).map_err(failed)? else {
        return Ok(Err(Damage::missing(files.path(&name))));
    };

    let file_bytes = file.length().map_err(op).map_err(failed)?;
    let Some(piece) = request.piece.filter(|piece| piece.end() <= file_bytes) else {
        return Ok(Ok(None));
    };

    let mut bytes = vec![0; piece.length as usize];
    let read = unreadable::read(&file, &files.path(&name), &mut bytes, piece.offset, Retry::NoWait);
    match read.map_err(failed)? {
        Ok(()) => Ok(Ok(Some(Transfer::chunk(request.slot, piece.offset, bytes.into())))),
        Err(damage) => Ok(Err(damage)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::Settings;
    use crate::storage::sim::SimDisk;
    use crate::storage::snapshot::temporary_name;

    #[test]
    fn a_silent_source_is_left_in_time_although_its_link_comes_up_again_and_again() {
        let source = NodeId(2);
        let files = SimDisk::new(1);
        let mut machine = Machine::new(Settings::new(NodeId(1), vec![NodeId(1), source, NodeId(3)]));
        let timeout = machine.settings().election_timeout;
        let mut transfer = SnapshotTransfer::default();
        let offer = Offer { slot: Slot(5), bytes: 10, content: 7 };
        let mut directives = Vec::new();
        let mut outgoing = Vec::new();
        let now = Time::from_millis(1);
        let file = files.create(&temporary_name(offer.slot)).unwrap();
        let mut context = TransferContext {
            now,
            files: &files,
            machine: &mut machine,
            effects: &mut directives,
            outgoing: &mut outgoing,
        };
        transfer.begin(source, offer, file, &mut context);
        // Longer than all timeouts of a request together, even with one more retry than is allowed.
        let patience = timeout * (PATIENCE << (SILENCES_MAX + 1));
        let until = now + patience;
        while context.now < until {
            context.now = context.now + timeout;
            let is_served = transfer.fetch.as_ref().is_some_and(|fetch| fetch.source.is_some());
            transfer.on_link_up(source, &mut context);
            let repeated = !std::mem::take(context.outgoing).is_empty();
            assert_eq!(repeated, is_served, "lost requests are repeated at once");
            transfer.tick(&mut context);
        }
        let fetch = transfer.fetch.as_ref().expect("the pieces are kept");
        assert_eq!(fetch.source, None, "another node is asked after {patience:?}");
    }

    /// The link carries a piece in 2.1 s, as it does at 125 kB/s. That is longer than the first request waits.
    #[test]
    fn slow_source_sends_few_second_copies() {
        const PIECES: u64 = 24;
        let source = NodeId(2);
        let files = SimDisk::new(1);
        let settings = Settings::new(NodeId(1), vec![NodeId(1), source, NodeId(3)]);
        let mut machine = Machine::new(Settings { piece_bytes: 1, ..settings });
        let mut transfer = SnapshotTransfer::default();
        let offer = Offer { slot: Slot(5), bytes: PIECES, content: 7 };
        let file = files.create(&temporary_name(offer.slot)).unwrap();
        let mut context = TransferContext {
            now: Time::ZERO,
            files: &files,
            machine: &mut machine,
            effects: &mut Vec::new(),
            outgoing: &mut Vec::new(),
        };
        transfer.begin(source, offer, file, &mut context);
        let piece = Bytes::from_static(b"x");
        let mut sent = 0;
        while transfer.view().expect("the fetch goes on").received < PIECES {
            for _ in 0..21 {
                context.now = context.now + Duration::from_millis(100);
                transfer.tick(&mut context);
            }
            let Some((_, Transfer::Ask { offset, .. })) = context.outgoing.get(sent).cloned() else {
                panic!("the source was left after {sent} pieces");
            };
            transfer.on_piece(source, offer.slot, (offset, crc32fast::hash(&piece), &piece), &mut context).unwrap();
            sent += 1;
        }
        assert_eq!(context.outgoing.len(), PIECES as usize + 4, "only the first four pieces are requested twice");
    }
}
