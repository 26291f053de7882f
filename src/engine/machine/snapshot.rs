//! The machine's part in snapshots: to write one, to truncate the log before it, and to continue from one that was
//! fetched. While a node runs, its memory is complete, so a damaged log is also written again from here.
//!
//! Invariants:
//! * `snapshot-covers-prefix`: A node knows all slots up to that of its snapshot as chosen, and can send them to
//!   others, also after a restart: the log records by CHOSEN_UPTO or INSTALLED that no start may use less.
//! * `checkpoint-carries-all`: A checkpoint contains everything that the machine would recover from the records before
//!   it, except entries after the older snapshot.
//!
//! Not here: files (`snapshots`), the content of a snapshot (`kv::snapshot`).

use super::consensus::Consensus;
use super::health::reports::Reports;
use super::io::{Directive, Note};
use super::translate;
use crate::kv::State;
use crate::kv::item::{ItemRef, Mismatch, Summary};
use crate::thresholds::Thresholds;
use std::time::Duration;
use synod_paxos::replica::HardState;
use synod_paxos::rules::Rules;
use synod_paxos::time::Time;
use synod_paxos::{MemberRole, NodeId, Slot};
use synod_proto::wire::Record;

/// The log is not kept for a peer that has been silent for this long.
const PEER_GONE: Duration = Duration::from_secs(5);

/// The state and the log of a node, for the code that writes their files.
#[derive(Debug)]
pub struct SnapshotAccess<'a> {
    pub(super) consensus: &'a mut Consensus,
    pub(super) state: &'a mut State,
    pub(super) reports: &'a Reports,
    pub(super) rules: &'a Rules,
}

impl SnapshotAccess<'_> {
    /// Begins a snapshot of the current state. The record for `snapshot-covers-prefix` is the last one so far,
    /// and the snapshot may get its name only after that is synced.
    pub fn begin(&mut self, directives: &mut Vec<Directive>) -> Summary {
        let slot = self.state.applied();
        let chosen = self.consensus.replica.learner().chosen_upto();
        assert!(
            slot <= chosen || !self.rules.apply_without_holes,
            "snapshot-covers-prefix: a snapshot of slot {slot}, chosen up to {chosen}"
        );
        self.consensus.replica.record_chosen_upto(&mut self.consensus.out);
        self.consensus.drain(self.state, directives);
        self.state.begin_snapshot()
    }

    /// See [`State::next_of_snapshot`].
    pub fn next_items(
        &mut self,
        bytes_max: usize,
        give: &mut dyn FnMut(ItemRef<'_>) -> usize,
    ) -> Result<bool, Mismatch> {
        self.state.next_of_snapshot(bytes_max, give)
    }

    /// See [`State::pace_snapshot`].
    pub(crate) fn pace(&mut self, thresholds: &Thresholds) {
        self.state.pace_snapshot(thresholds);
    }

    /// See [`State::note_snapshot_written`].
    pub(crate) fn note_written(&mut self, bytes: u64) {
        self.state.note_snapshot_written(bytes);
    }

    /// Ends a snapshot that is not completed.
    pub(crate) fn end(&mut self) {
        self.state.end_snapshot();
    }

    /// Writes a checkpoint (`checkpoint-carries-all`): a snapshot of `slot` is durable, and the log is going to begin
    /// with `segment`. False while the acceptor is failed: then its promises are stored in the log alone.
    pub fn write_checkpoint(&mut self, segment: u32, slot: Slot, directives: &mut Vec<Directive>) -> bool {
        let Some(carried) = self.consensus.replica.hard_state() else {
            return false;
        };
        let HardState { promised, used, chosen_upto } = carried;
        let mut records = self.consensus.identity.carried(self.consensus.replica.recovered_in());
        // The checkpoint record comes last in its unit, so the other records are durable whenever it is.
        records.push(Record::Checkpoint { segment, slot, promised, used, chosen_upto });
        self.consensus.append(records, self.state, directives);
        true
    }

    /// The slot after which a peer that is up still needs entries, as far as a leader knows.
    pub(crate) fn wanted_by_peers(&self, now: Time) -> Option<Slot> {
        let peers = self.consensus.replica.peer_progress().into_iter();
        let living = peers.filter(|(_, peer)| now.since(peer.heard_at) < PEER_GONE);
        let voters = living.map(|(_, peer)| peer.chosen_upto);
        if self.consensus.replica.leads_since().is_none() {
            return voters.min();
        }

        // The log is kept for a learner that is to become a voter, but not for a read replica.
        let members = self.state.configurations().current().into_iter().flat_map(|current| &current.members);
        let joining = members.filter(|member| member.target == Some(MemberRole::Voter) && !member.is_voter());
        let joining = joining.filter_map(|member| self.reports.recent(member.node, now, PEER_GONE));
        voters.chain(joining.map(|report| report.applied)).min()
    }

    /// Begins to fetch a snapshot from `from` instead of entries. Until [`SnapshotAccess::end_fetch`] or the
    /// installation, this node requests no entries, and neither leads nor campaigns. Returns `false` if `from` was not
    /// asked for entries. The resulting directives come out of the next step, which every turn makes.
    pub(crate) fn begin_fetch(&mut self, now: Time, from: NodeId) -> bool {
        self.consensus.replica.begin_install(now, from, &mut self.consensus.out)
    }

    /// The snapshot will not come, at least not from `from`: entries are requested again, from other nodes first.
    pub(crate) fn end_fetch(&mut self, now: Time, from: Option<NodeId>) {
        self.consensus.replica.end_install(now, from);
    }

    /// Replaces the state by that of a fetched snapshot, and returns the old one.
    ///
    /// # Errors
    /// The fetched state, if its entries were learned meanwhile.
    pub(super) fn replace_state(
        &mut self,
        now: Time,
        fetched: State,
        directives: &mut Vec<Directive>,
    ) -> Result<State, Box<State>> {
        self.consensus.replica.end_install(now, None);
        let slot = fetched.applied();
        if slot <= self.state.applied() {
            return Err(Box::new(fetched));
        }
        self.consensus.skip_to(&fetched);
        let old = std::mem::replace(self.state, fetched);
        self.consensus.time.follow(self.state);
        self.consensus.append(vec![Record::Installed { slot }], self.state, directives);
        directives.push(Directive::Note(Note::SnapshotInstalled { slot }));
        Ok(old)
    }

    /// Writes the entries of these slots to the log again, from memory, up to about `bytes_max`.
    pub(crate) fn write_again(&mut self, slots: &[Slot], bytes_max: usize, directives: &mut Vec<Directive>) {
        let mut written = Vec::new();
        let mut bytes = 0;
        for record in slots.iter().filter_map(|slot| self.consensus.replica.record_of(*slot)).map(translate::record) {
            bytes += record.body().map_or(0, |body| body.len());
            if bytes > bytes_max && !written.is_empty() {
                break;
            }
            written.push(record);
        }
        self.consensus.append(written, self.state, directives);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::testing::Parts;

    fn with<T>(parts: &mut Parts, call: impl FnOnce(SnapshotAccess<'_>, &mut Vec<Directive>) -> T) -> T {
        let Parts { settings, consensus, state, directives, .. } = parts;
        call(SnapshotAccess { consensus, state, reports: &Reports::new(settings), rules: &settings.rules }, directives)
    }

    #[test]
    fn a_checkpoint_is_the_last_record_after_those_that_it_carries() {
        let mut parts = Parts::leading();
        assert!(with(&mut parts, |mut snapshots, directives| snapshots.write_checkpoint(2, Slot(1), directives)));
        assert!(parts.directives.iter().any(|directive| matches!(directive, Directive::Append(Record::Founded))));
        assert!(matches!(parts.directives.last(), Some(Directive::Append(Record::Checkpoint { segment: 2, .. }))));
        parts.consensus.replica.fail_acceptor(&mut parts.consensus.out);
        assert!(!with(&mut parts, |mut snapshots, directives| snapshots.write_checkpoint(3, Slot(1), directives)));
    }

    #[test]
    fn only_a_newer_state_is_installed() {
        let mut parts = Parts::of(3);
        parts.start();
        for is_newer in [true, false] {
            parts.directives.clear();
            let now = parts.now;
            let fetched = Parts::leading().state;
            let slot = fetched.applied();
            let replaced =
                with(&mut parts, |mut snapshots, directives| snapshots.replace_state(now, fetched, directives));
            let is_recorded = parts
                .directives
                .iter()
                .any(|directive| matches!(directive, Directive::Append(Record::Installed { .. })));
            assert_eq!((replaced.is_ok(), is_recorded), (is_newer, is_newer));
            assert_eq!((parts.state.applied(), parts.consensus.replica.learner().chosen_upto()), (slot, slot));
        }
    }
}
