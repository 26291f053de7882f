//! Applying chosen entries to the state, and replying to the clients that wait for them.
//!
//! Invariants:
//! * `apply-without-holes`: Entries are applied in slot order without gaps. One that cannot be applied stops the node.
//!
//! Not here: how much one turn applies (`work`).

use super::agreement::Agreement;
use super::io::Directive;
use super::machine::Machine;
use super::{apply_guard, translate};
use crate::kv::txn::ANSWER_BYTES_MAX;
use crate::kv::{Applied, Command, EntryContent, OpenLength, Stamp};
use synod_paxos::time::Time;
use synod_paxos::{Entry, EntryKind, Slot};

impl Machine {
    /// Whether entries are chosen and not applied: [`Machine::apply`] must follow before the turn ends.
    pub fn has_to_apply(&self) -> bool {
        !self.is_halted && !self.is_pausing && self.replica.has_to_apply()
    }

    /// Bytes that the applied entries have copied beyond their own size, including those that the start has replayed.
    pub fn copied_bytes(&self) -> u64 {
        self.work.copied_bytes()
    }

    /// Applies what is chosen, and replies to the clients that wait for it. This is not part of [`Machine::step`], so
    /// that messages to other nodes can leave first.
    pub fn apply(&mut self, now: Time, directives: &mut Vec<Directive>) {
        let earlier = directives.len();
        if self.has_to_apply() && self.apply_or_halt(now, directives) {
            self.after_step(now, directives);
        }
        self.clients.split_long_replies(now, &mut directives[earlier..]);
    }

    /// Returns `false` if an entry cannot be applied: the node stops there.
    pub(super) fn apply_or_halt(&mut self, now: Time, directives: &mut Vec<Directive>) -> bool {
        if !self.settings.rules.expire_by_log_time {
            self.state.look_at_clock(now);
        }
        if let Err(reason) = self.apply_chosen(now, directives) {
            self.is_halted = true;
            directives.push(Directive::Halt { reason });
        }
        !self.is_halted
    }

    /// Leaves the rest to the next turn once this one has done its work, and before an entry that needs a pause.
    fn apply_chosen(&mut self, now: Time, directives: &mut Vec<Directive>) -> Result<(), String> {
        while self.work.has_time() {
            let Some((slot, entry)) = self.replica.learner().peek_to_apply() else {
                return Ok(());
            };
            if entry.kind == EntryKind::Part && self.awaits_pause_for_chain() {
                break;
            }
            let batch = translate::completed_batch(slot, &entry, &mut self.state)?;
            let whole = batch.as_ref().unwrap_or(&entry);
            let (stamp, content) = translate::content(slot, whole, self.settings.version)?;
            if self.awaits_pause_for_copying(whole, content.commands()) {
                break;
            }
            self.replica.next_to_apply();
            let applied = self.apply_entry(slot, whole, stamp, &content)?;
            if entry.kind == EntryKind::Part {
                self.clients.on_chain_part(now);
            }
            if let Some(batch) = self.clients.take_proposed(slot) {
                let agreement = Agreement::of(&self.replica, &self.identity);
                match applied {
                    Some(_) if entry.kind == EntryKind::Config && batch.entry == entry => {
                        batch.answer_all(&self.members_outcome(now), &agreement, directives);
                    }
                    Some(applied) => {
                        let results = ((&entry, content.commands()), applied);
                        self.clients.writes.answer(batch, results, &self.state, &agreement, directives);
                    }
                    None => batch.give_up(&agreement, directives),
                }
            }
            self.follow_configuration(now, directives);
        }
        self.is_pausing = self.replica.has_to_apply();
        Ok(())
    }

    /// `pause-is-announced`: whether the commands of `batch` copy so much that they must wait for the turn of their pause.
    /// That of a large chain has then served only to join its parts, so this one is longer by as much.
    fn awaits_pause_for_copying(&mut self, batch: &Entry, commands: &[Command<&[u8]>]) -> bool {
        let bytes = commands.iter().map(|command| self.state.rebuilt_bytes(&command.op, |_| OpenLength::default()));
        let Some(length) = self.work.pause_for(bytes.sum()) else { return false };
        let length = length + self.pause_for_chain(batch.body.len()).unwrap_or_default();
        !self.clients.runner.pauses.ask(length)
    }

    /// Returns the results of the entry's commands unless it is void, or a part without its batch.
    pub(super) fn apply_entry(
        &mut self,
        slot: Slot,
        entry: &Entry,
        stamp: Stamp,
        content: &EntryContent<&[u8]>,
    ) -> Result<Option<Vec<Applied>>, String> {
        let mut applied = Vec::with_capacity(content.commands().len().max(1));
        self.state.share(&entry.body);
        self.state.is_prefetched = self.clients.writes.has_proposed(slot);
        let is_void = self.state.is_void(stamp) || entry.kind == EntryKind::Part;
        let (time, revision) = (self.state.log_time(), self.state.revision());
        apply_guard::catch_panic(slot, || self.state.apply_entry(slot, stamp, content, &mut applied))?;
        assert!(self.state.log_time() >= time, "log-time-never-falls: slot {slot} has lowered it from {}", time.0);
        assert!(
            self.state.revision() >= revision,
            "revision-counts-changes: slot {slot} has lowered it from {revision}"
        );
        self.work.on_applied(self.state.take_work(), entry.body.len());
        self.time.on_applied(!is_void && !entry.is_unstamped(), &self.state);
        if entry.body.len() > ANSWER_BYTES_MAX {
            self.clients.writes.large_replies.on_applied(slot, content.commands(), &applied);
        }
        self.replica.note_digest(slot, self.state.digest());
        Ok((!is_void).then_some(applied))
    }
}
