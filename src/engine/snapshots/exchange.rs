//! Connects transfers with this node's own snapshots: offers and sends them to others, and replaces them with a fetched
//! one.
//!
//! This file extends [`Snapshots`], because a fetch uses its disk space, its spare file and its file names.
//!
//! Not here: the state of a transfer ([`transfer`](super::transfer)).

use super::info::{Offer, SnapshotInfo};
use super::transfer::{FetchView, Remote};
use super::{Snapshots, TurnContext, failed};
use crate::fatal::Fatal;
use crate::storage::snapshot::{publish, temporary_name};
use crate::storage::{Damage, Failure, Files};
use synod_paxos::time::{Time, earliest};
use synod_paxos::{NodeId, Slot};
use synod_proto::units::round_size;
use synod_proto::wire::Transfer;

impl<Fs: Files> Snapshots<Fs> {
    /// Handles a message of a snapshot transfer: a request for a piece, an offer, or a piece.
    ///
    /// # Errors
    /// [`Fatal`]: the loop must end.
    pub(crate) fn on_transfer(
        &mut self,
        from: Remote,
        message: Transfer,
        context: &mut TurnContext<'_, Fs>,
    ) -> Result<(), Fatal> {
        match (from, message) {
            // The peer's log is full, and it needs a snapshot after `slot`.
            (Remote::Peer(_), Transfer::Inquiry { slot }) => {
                self.on_full_peer(slot, context.machine);
                self.transfer.request(from, slot, None);
            }
            (_, request @ (Transfer::Inquiry { slot } | Transfer::Stored { slot } | Transfer::Ask { slot, .. })) => {
                self.transfer.request(from, slot, request.piece());
            }
            (Remote::Peer(from), Transfer::Offer { slot, bytes, content }) => {
                let offer = Offer { slot, bytes, content };
                if self.transfer.accept(from, offer, &mut context.transfer()) {
                    return self.begin_fetch(from, offer, context);
                }
            }
            (Remote::Peer(from), Transfer::Chunk { slot, offset, crc, bytes }) => {
                let piece = (offset, crc, &bytes);
                // A piece that arrives before the space for it is freed counts as lost, and is requested again.
                if let Err(failure) = self.transfer.on_piece(from, slot, piece, &mut context.transfer())
                    && !(failure.is_no_space() && self.has_to_remove(context.storage))
                {
                    return self.refuse_fetch(from, slot, failure, context);
                }
            }
            (Remote::Client(_), Transfer::Offer { .. } | Transfer::Chunk { .. }) => {} // no client may send it
        }
        Ok(())
    }

    /// The link to a peer is up again.
    pub(crate) fn on_link_up(&mut self, peer: NodeId, context: &mut TurnContext<'_, Fs>) {
        self.transfer.on_link_up(peer, &mut context.transfer());
    }

    /// The process of a peer is gone.
    pub(crate) fn on_peer_died(&mut self, peer: NodeId, context: &mut TurnContext<'_, Fs>) {
        self.transfer.on_peer_died(peer, &mut context.transfer());
    }

    /// Offers a snapshot to a peer that requested entries from `first` on, which the log does not contain. False if
    /// there is none for it.
    pub(crate) fn offer(&mut self, to: NodeId, first: Slot, context: &mut TurnContext<'_, Fs>) -> bool {
        self.transfer.offer(to, first, self.kept.first(), &mut context.transfer())
    }

    /// When a piece of a fetched snapshot is overdue, or an unreadable piece is read again for a client.
    pub(crate) fn transfer_deadline(&self) -> Option<Time> {
        earliest([self.transfer.deadline(), self.transfer.retry_at()])
    }

    /// Whether a fetched snapshot is being loaded beside the state.
    pub(crate) fn is_loading(&self) -> bool {
        self.transfer.is_loading()
    }

    /// Memory is too short for two states. The fetched snapshot is only checked and stored, for the next start.
    pub(crate) fn stop_loading(&mut self) {
        self.transfer.stop_loading();
    }

    /// The progress of the snapshot that is fetched.
    pub(crate) fn fetch_view(&self) -> Option<FetchView> {
        self.transfer.view()
    }

    /// Sends pieces to peers and clients. If a client wants a snapshot that does not exist yet, one is taken, and the
    /// client repeats its request.
    pub(super) fn serve_pieces(&mut self, context: &mut TurnContext<'_, Fs>) -> Result<(), Fatal> {
        for slot in self.transfer.serve(&self.kept, &mut context.transfer())? {
            let is_coming = self.write.as_ref().is_some_and(|write| write.slot() >= slot);
            if !is_coming && context.machine.state().applied() >= slot {
                self.is_backup_requested = true;
            }
        }
        Ok(())
    }

    /// Takes the block of a snapshot that could not be read for a peer or a client, if there was one.
    pub(crate) fn take_unreadable(&mut self) -> Option<Damage> {
        self.transfer.take_unreadable()
    }

    /// Creates the file for an accepted snapshot. A snapshot that is being written is abandoned, since it would be
    /// older, and the spare file is removed. Nothing is fetched if the disk has no space for it, even without
    /// the fallback.
    pub(crate) fn begin_fetch(
        &mut self,
        from: NodeId,
        offer: Offer,
        context: &mut TurnContext<'_, Fs>,
    ) -> Result<(), Fatal> {
        let slot = offer.slot;
        if let Some(write) = self.write.take() {
            self.abandon(write.slot(), context);
        }
        self.retire_discarded(context.storage.files());

        let lacking_bytes = self.lacking_bytes(offer.bytes, context)?;
        // While a snapshot waits for space, the spare segments are removed, so that the next offer may fit.
        self.disk.is_awaited |= lacking_bytes > 0;
        self.retired.remove_spare();
        self.retired.release_name(slot);
        if lacking_bytes > 0 && !self.drop_fallback(lacking_bytes, context) {
            let reason = format!("the disk lacks {} for it", round_size(lacking_bytes));
            self.transfer.refuse(from, slot, reason, &mut context.transfer());
            return Ok(());
        }

        let files = context.storage.files();
        let name = temporary_name(slot);
        match files.create(&name).map_err(|source| Failure::new("create", files.path(&name), source)) {
            Ok(file) => self.transfer.begin(from, offer, file, &mut context.transfer()),
            Err(failure) => return self.refuse_fetch(from, slot, failure, context),
        }
        Ok(())
    }

    /// Gives up a fetch whose file cannot be written because the disk is full or the file is gone. It is tried again
    /// later. On a full disk, the fallback is removed first (`full-disk-never-ends-node`).
    fn refuse_fetch(
        &mut self,
        from: NodeId,
        slot: Slot,
        failure: Failure,
        context: &mut TurnContext<'_, Fs>,
    ) -> Result<(), Fatal> {
        if !failure.may_pass() {
            return Err(failed(failure));
        }
        let reason = failure.to_string();
        self.transfer.refuse(from, slot, reason, &mut context.transfer());
        self.retire_discarded(context.storage.files());
        if failure.is_no_space() {
            self.drop_fallback(0, context);
        }
        Ok(())
    }

    /// Does the next part of loading a fetched snapshot. Once it is complete and verified, its file gets its name, and
    /// its state replaces the machine's.
    pub(super) fn load_fetched(&mut self, context: &mut TurnContext<'_, Fs>) -> Result<(), Fatal> {
        let bytes = self.transfer.view().map_or(0, |fetch| fetch.bytes);
        let loaded = self.transfer.load(&mut context.transfer())?;
        self.retire_discarded(context.storage.files());
        let Some((slot, state)) = loaded else { return Ok(()) };

        if let Err(failure) = publish(context.storage.files(), slot) {
            self.replaced.push(state);
            return self.transfer.on_failure(slot, failure, &mut context.transfer());
        }

        while !self.kept.is_empty() {
            self.retire_oldest(context);
        }
        let revision = state.revision();
        self.kept.push(SnapshotInfo { slot, revision, bytes, content: state.content(), at: Some(context.now) });
        self.needed = slot;
        self.retire_damaged(slot, context);
        self.since = context.storage.wal().end().unwrap_or(self.since);

        let replaced = context.machine.install(context.now, state, context.directives);
        self.replaced.push(replaced);
        Ok(())
    }

    /// Frees a part of a replaced state: to free a large one at once takes long. Returns whether any is left.
    pub(crate) fn free_replaced(&mut self) -> bool {
        if let Some(mut state) = self.replaced.pop()
            && state.discard(self.thresholds.snapshot_free_items)
        {
            self.replaced.push(state);
        }
        self.has_replaced()
    }

    /// Whether a replaced state still takes memory.
    pub(crate) fn has_replaced(&self) -> bool {
        !self.replaced.is_empty()
    }

    pub(super) fn retire_discarded(&mut self, files: &Fs) {
        for slot in self.transfer.take_discarded() {
            self.retired.retire_unfinished(slot, files);
        }
    }
}
