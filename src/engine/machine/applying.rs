//! Applying chosen entries to the state, and replying to the clients that wait for them.
//!
//! Invariants:
//! * `apply-without-holes`: Entries are applied in slot order without gaps. One that cannot be applied stops the node.
//! * `waiting-entries-are-bounded`: While entries wait for a snapshot (`snapshot-outruns-copies`), a node takes on no more of
//!   them than for a slow disk. Otherwise they would take the memory that the wait is to save.
//!
//! Not here: how much one turn applies (`work`).

use super::clients::{Clients, ProposedBatch, Results, Writes};
use super::consensus::Consensus;
use super::io::{Directive, Note};
use super::work::WorkMeter;
use super::{apply_guard, chains, translate};
use crate::kv::item::Flush;
use crate::kv::txn::ANSWER_BYTES_MAX;
use crate::kv::{Applied, Command, EntryContent, OpenLength, ReplacedKeys, Stamp, State};
use std::cell::LazyCell;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_paxos::{Entry, EntryKind, Replica, Slot};

/// Applies chosen entries, as many in a turn as its work allows.
#[derive(Debug)]
pub struct Applier {
    pub(super) work: WorkMeter,
    /// The highest version of the protocol that this build knows.
    version_max: u16,
    /// Whether an entry could not be applied. The node then does nothing more.
    is_halted: bool,
    /// Chosen entries are left to the next turn.
    is_pausing: bool,
    /// Keys that had expired since the start when a snapshot replaced the state.
    expired_before: u64,
    /// The bytes of the entries that were applied since the start.
    pub(super) applied_bytes: u64,
    /// See [`Applier::largest_drafts`].
    largest_drafts: (Slot, u64),
}

/// What [`Applier::apply_next`] has done.
#[derive(Debug)]
pub(super) enum Step {
    /// An entry was applied, and the clients that waited for it were answered.
    Applied,
    /// The configuration that this node proposed was applied. The batch holds the clients that wait for the new
    /// members.
    ChangedMembers(Box<ProposedBatch>),
    /// Nothing was applied: no entry is chosen, the rest is left to the next turn, or the node has halted.
    Done,
}

/// A chosen entry, or the whole batch of a completed chain, with what its body says.
struct DecodedEntry<'a> {
    slot: Slot,
    entry: &'a Entry,
    stamp: Stamp,
    content: &'a EntryContent<&'a [u8]>,
}

impl Applier {
    pub(super) fn new(version_max: u16) -> Applier {
        Applier {
            work: WorkMeter::new(),
            version_max,
            is_halted: false,
            is_pausing: false,
            expired_before: 0,
            applied_bytes: 0,
            largest_drafts: (Slot::ZERO, 0),
        }
    }

    /// The clock was read.
    pub(super) fn on_clock(&mut self) {
        self.is_pausing = false;
        self.work.on_clock();
    }

    pub(super) fn is_halted(&self) -> bool {
        self.is_halted
    }

    /// Whether chosen entries are left to the next turn.
    pub(super) fn is_pausing(&self) -> bool {
        self.is_pausing
    }

    /// Whether entries are chosen that this turn must still apply.
    pub(super) fn has_to_apply(&self, replica: &Replica) -> bool {
        !self.is_halted && !self.is_pausing && replica.has_to_apply()
    }

    /// Bytes that the applied entries have copied beyond their own size, including those that the start has replayed.
    pub fn copied_bytes(&self) -> u64 {
        self.work.copied_bytes()
    }

    /// The entry that has held the most pages beside the stored strings, and their bytes, since the state was loaded.
    pub fn largest_drafts(&self) -> (Slot, u64) {
        self.largest_drafts
    }

    /// Keys that expired since the start.
    pub fn expired_keys(&self, state: &State) -> u64 {
        self.expired_before + state.expired_keys()
    }

    /// A snapshot has replaced the `old` state.
    pub(super) fn on_replaced(&mut self, old: &State) {
        self.expired_before += old.expired_keys();
        self.largest_drafts = (Slot::ZERO, 0);
    }

    /// Applies every entry that the log records recovered so far show as chosen.
    ///
    /// # Errors
    /// Which entry cannot be applied, and why.
    pub(super) fn replay(
        &mut self,
        state: &mut State,
        consensus: &mut Consensus,
        writes: &mut Writes,
    ) -> Result<(), String> {
        while let Some((slot, entry)) = consensus.replica.next_to_apply() {
            let batch = translate::completed_batch(slot, &entry, state)?;
            let whole = batch.as_ref().unwrap_or(&entry);
            let (stamp, content) = translate::content(slot, whole, self.version_max)?;
            self.apply_entry(DecodedEntry { slot, entry: whole, stamp, content: &content }, state, consensus, writes)?;
            state.forget_notices(); // nobody has subscribed yet
        }
        Ok(())
    }

    /// Applies the next chosen entry, or halts the node if it cannot be applied. A batch above `entry_bytes` is a
    /// chain.
    #[inline]
    pub(super) fn apply_next(
        &mut self,
        now: Time,
        entry_bytes: usize,
        state: &mut State,
        consensus: &mut Consensus,
        clients: &mut Clients,
        directives: &mut Vec<Directive>,
    ) -> Step {
        self.try_next(now, entry_bytes, state, consensus, clients, directives).unwrap_or_else(|reason| {
            self.is_halted = true;
            directives.push(Directive::Halt { reason });
            Step::Done
        })
    }

    /// Applies the next chosen entry, and answers the clients that wait for it.
    ///
    /// The entry is left to the next turn if this turn has used up its time, if a snapshot must catch up first, or if
    /// the entry needs a pause that has not been granted yet.
    fn try_next(
        &mut self,
        now: Time,
        entry_bytes: usize,
        state: &mut State,
        consensus: &mut Consensus,
        clients: &mut Clients,
        directives: &mut Vec<Directive>,
    ) -> Result<Step, String> {
        if !self.work.has_time() || state.is_snapshot_behind() {
            return Ok(self.pause(&consensus.replica));
        }
        let Some((slot, entry)) = consensus.replica.learner().peek_to_apply() else {
            return Ok(Step::Done);
        };

        // `pause-is-announced`: a part that may complete a large chain waits for the turn of its pause.
        if entry.kind == EntryKind::Part
            && let Some(length) = chains::pause_for(state.completing_bytes(), entry_bytes)
            && !clients.runner.pauses.ask(length)
        {
            return Ok(self.pause(&consensus.replica));
        }

        let batch = translate::completed_batch(slot, &entry, state)?;
        let whole = batch.as_ref().unwrap_or(&entry);
        let (stamp, content) = translate::content(slot, whole, self.version_max)?;
        if let Some(length) = self.pause_for_copying(content.commands(), state) {
            // If this entry completes a large chain, the chain's pause is used up by joining its parts. The next
            // attempt asks for that time again, so the new pause must cover both.
            let length = length + chains::pause_for(whole.body.len(), entry_bytes).unwrap_or_default();
            if !clients.runner.pauses.ask(length) {
                return Ok(self.pause(&consensus.replica));
            }
        }

        if let EntryContent::ClusterConfig(config) = &content
            && let Some(length) = self.work.pause_for_counting(state.keys_to_count(&config.settings))
            && !clients.runner.pauses.ask(length)
        {
            return Ok(self.pause(&consensus.replica));
        }

        // The entry was only peeked at so far, so that a pause would leave it in place. Now it is taken.
        consensus.replica.next_to_apply();
        self.applied_bytes += entry.body.len() as u64;
        let counted_bytes = state.snapshot_bytes_max() + whole.body.len() as u64;
        let decoded = DecodedEntry { slot, entry: whole, stamp, content: &content };
        let revision = state.revision();
        let applied = self.apply_entry(decoded, state, consensus, &mut clients.writes)?;
        note_flushes_after(revision, state, directives);

        // `next-snapshot-fits`: small keys, `COPY` and `SETRANGE` take more in a snapshot than in the log.
        consensus.replica.use_disk_space(state.snapshot_bytes_max().saturating_sub(counted_bytes));
        if entry.kind == EntryKind::Part {
            clients.on_chain_part(now);
        }

        // If this node has proposed a batch for this slot, its clients wait for the result.
        if let Some(batch) = clients.take_proposed(slot) {
            let agreement = consensus.agreement();
            match applied {
                Some(_) if entry.kind == EntryKind::Config && batch.entry == entry => {
                    return Ok(Step::ChangedMembers(Box::new(batch)));
                }
                Some(applied) => {
                    let results = Results { chosen: &entry, commands: content.commands(), applied };
                    clients.writes.answer(batch, results, state, &agreement, directives);
                }
                // The entry was void or only a part of a chain, so it has no results for these clients.
                None => batch.give_up(&agreement, directives),
            }
        }

        Ok(Step::Applied)
    }

    fn pause(&mut self, replica: &Replica) -> Step {
        self.is_pausing = replica.has_to_apply();
        Step::Done
    }

    /// The pause that `commands` need because they copy so much; `None`: they need none.
    fn pause_for_copying(&self, commands: &[Command<&[u8]>], state: &State) -> Option<Duration> {
        let replaced = LazyCell::new(|| ReplacedKeys::of(commands, state));
        let bytes = commands.iter().map(|command| {
            state.rebuilt_bytes(&command.op, |_| OpenLength::default(), |stored| replaced.includes(stored))
        });
        self.work.pause_for(bytes.sum())
    }

    /// Applies one entry to the state. Returns the results of its commands, or `None` if the entry is void or is a part
    /// that does not complete its chain.
    fn apply_entry(
        &mut self,
        decoded: DecodedEntry<'_>,
        state: &mut State,
        consensus: &mut Consensus,
        writes: &mut Writes,
    ) -> Result<Option<Vec<Applied>>, String> {
        let DecodedEntry { slot, entry, stamp, content } = decoded;
        let mut applied = Vec::with_capacity(content.commands().len().max(1));
        state.share(&entry.body);
        // If this node has proposed the entry, it has run its programs, so their data is in the processor's cache
        // already.
        state.is_prefetched = writes.has_proposed(slot);
        let is_void = state.is_void(stamp) || entry.kind == EntryKind::Part;

        let time = state.log_time();
        let revision = state.revision();
        apply_guard::catch_panic(slot, || state.apply_entry(slot, stamp, content, &mut applied))?;
        assert!(state.log_time() >= time, "log-time-never-falls: slot {slot} has lowered it from {}", time.0);
        assert!(state.revision() >= revision, "revision-counts-changes: slot {slot} has lowered it from {revision}");

        let work = state.take_work();
        self.work.on_applied(work, entry.body.len());
        if work.drafted_bytes > self.largest_drafts.1 {
            self.largest_drafts = (slot, work.drafted_bytes);
        }

        consensus.time.on_applied(!is_void && !entry.is_unstamped(), state);
        if entry.body.len() > ANSWER_BYTES_MAX {
            writes.large_replies.on_applied(slot, content.commands(), &applied);
        }
        consensus.replica.note_digest(slot, state.digest());
        Ok((!is_void).then_some(applied))
    }
}

/// `waiting-entries-are-bounded`: whether this node must neither propose nor accept further entries.
#[inline]
pub(super) fn is_backed_up(state: &State, replica: &Replica, backlog_bytes: usize) -> bool {
    // A snapshot that has just caught up is behind again a few entries later.
    state.has_snapshot_been_behind() && replica.learner().unapplied_bytes() >= backlog_bytes
}

/// Tells the operator of each flush since the store had `revision`, because an undo must know where it began.
#[inline]
fn note_flushes_after(revision: u64, state: &State, directives: &mut Vec<Directive>) {
    for Flush { db, revision, keys, mark, .. } in state.last_flushes().filter(|flush| flush.revision >= revision) {
        let user = state.users().name(mark.user()).map(String::from);
        directives.push(Directive::Note(Note::Flushed { db, revision, keys, user }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::testing::Parts;
    use synod_proto::wire::body;

    #[test]
    fn entries_are_applied_only_once_they_are_chosen() {
        let mut parts = Parts::leading();
        let noop = body::noop(parts.state.log_time());
        let Consensus { replica, out, .. } = &mut parts.consensus;
        let slots: [_; 2] = std::array::from_fn(|_| replica.propose(parts.now, noop.clone(), out).unwrap());
        assert_eq!(parts.apply(), 0);
        parts.sync();
        assert!(parts.applier.has_to_apply(&parts.consensus.replica));
        assert_eq!((parts.apply(), parts.state.applied()), (2, slots[1]));
    }

    #[test]
    fn an_entry_of_a_newer_version_halts_the_node_before_its_slot() {
        let mut parts = Parts::leading();
        let slot = parts.choose(body::version(parts.state.log_time(), parts.settings.version + 1));
        assert_eq!((parts.apply(), parts.state.applied()), (0, slot.prev()));
        assert!(
            matches!(parts.directives.last(), Some(Directive::Halt { reason }) if reason.contains("newer version"))
        );
        assert!(parts.applier.is_halted() && !parts.applier.has_to_apply(&parts.consensus.replica));
    }

    #[test]
    fn a_turn_that_has_done_its_work_leaves_entries_to_the_next() {
        let mut parts = Parts::leading();
        parts.choose(body::noop(parts.state.log_time()));
        parts.applier.work.on_applied(crate::kv::Work { keys: 1_000_000, ..Default::default() }, 0);
        assert!(parts.apply() == 0 && parts.applier.is_pausing());
        parts.applier.work.on_gathered();
        parts.applier.on_clock();
        assert!(parts.apply() == 1 && !parts.applier.is_pausing());
    }
}
