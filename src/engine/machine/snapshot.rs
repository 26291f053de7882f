//! The machine's part in snapshots: to write one, to truncate the log before it, to start from one, and to continue
//! from one that was fetched.
//!
//! Invariants:
//! * `snapshot-covers-prefix`: A node knows all slots up to that of its snapshot as chosen, and can send them to
//!   others, also after a restart: the log records by CHOSEN_UPTO or INSTALLED that no start may use less.
//! * `checkpoint-carries-all`: A checkpoint contains everything that the machine would recover from the records before
//!   it, except entries after the older snapshot.
//!
//! Not here: files (`node::snapshots`), the content of a snapshot (`kv::snapshot`).

use super::io::{Directive, Note};
use super::machine::Machine;
use crate::kv::State;
use crate::kv::item::{ItemRef, Mismatch, Summary};
use std::time::Duration;
use synod_paxos::replica::HardState;
use synod_paxos::time::Time;
use synod_paxos::{Health, MemberRole, NodeId, Role, Slot};
use synod_proto::wire::Record;
use synod_proto::wire::hello::FEATURE_SNAPSHOTS;

/// The log is not kept for a peer that has been silent for this long.
const PEER_GONE: Duration = Duration::from_secs(5);

impl Machine {
    /// Starts from the state of a snapshot, before any record is recovered.
    pub fn restore(&mut self, state: State) {
        self.restored = state.applied();
        self.replica.skip_to(state.applied(), state.log_time());
        self.replica.note_digest(state.applied(), state.digest());
        self.state = state;
        self.fit_history();
    }

    /// The slot of the snapshot from which it started; 0 if there was none.
    pub fn restored(&self) -> Slot {
        self.restored
    }

    /// `snapshot-covers-prefix`, while the log is read: the slot up to which it is known to be complete.
    pub(super) fn note_marks(&mut self, record: &Record) {
        let proves = match record {
            Record::ChosenUpto(upto) => *upto,
            Record::Checkpoint { chosen_upto, .. } => *chosen_upto,
            Record::Installed { slot } => *slot,
            _ => return,
        };
        self.log_proves = self.log_proves.max(proves);
    }

    /// `snapshot-covers-prefix`, at the start: the log may lack entries up to the slot of the snapshot, and records
    /// that from now on.
    pub(super) fn note_start(&mut self, directives: &mut Vec<Directive>) {
        let slot = self.restored;
        if slot > self.log_proves {
            self.append(vec![Record::Installed { slot }], directives);
        }
    }

    /// Begins a snapshot of the present state. The record for `snapshot-covers-prefix` is the last one so far,
    /// and the snapshot may get its name only after that is synced.
    pub fn begin_snapshot(&mut self, directives: &mut Vec<Directive>) -> Summary {
        let (slot, chosen) = (self.state.applied(), self.replica.learner().chosen_upto());
        assert!(
            slot <= chosen || !self.settings.rules.apply_without_holes,
            "snapshot-covers-prefix: a snapshot of slot {slot}, chosen up to {chosen}"
        );
        self.replica.record_chosen_upto(&mut self.out);
        self.drain(directives);
        self.state.begin_snapshot()
    }

    /// See [`State::next_of_snapshot`].
    pub fn next_of_snapshot(
        &mut self,
        bytes_max: usize,
        give: &mut dyn FnMut(ItemRef<'_>) -> usize,
    ) -> Result<bool, Mismatch> {
        self.state.next_of_snapshot(bytes_max, give)
    }

    /// Ends a snapshot that is not completed.
    pub(crate) fn end_snapshot(&mut self) {
        self.state.end_snapshot();
    }

    /// Writes a checkpoint (`checkpoint-carries-all`): a snapshot of `slot` is durable, and the log is going to begin
    /// with `segment`. False while the acceptor is failed: then its promises are stored in the log alone.
    pub fn write_checkpoint(&mut self, segment: u32, slot: Slot, directives: &mut Vec<Directive>) -> bool {
        let Some(carried) = self.replica.hard_state() else {
            return false;
        };
        let HardState { promised, used, chosen_upto } = carried;
        let mut records = self.identity.carried(self.replica.recovered_in());
        // The last record of its unit: the others are durable when it is.
        records.push(Record::Checkpoint { segment, slot, promised, used, chosen_upto });
        self.append(records, directives);
        true
    }

    /// The slot after which a peer that is up still needs entries, as far as a leader knows.
    pub(crate) fn wanted_by_peers(&self, now: Time) -> Option<Slot> {
        let peers = self.replica.peer_progress().into_iter();
        let living = peers.filter(|(_, peer)| now.since(peer.heard_at) < PEER_GONE);
        let voters = living.map(|(_, peer)| peer.chosen_upto);
        // No log is kept for a read replica.
        let members = self.state.configurations().current().into_iter().flat_map(|current| &current.members);
        let joining = members.filter(|member| member.target == Some(MemberRole::Voter) && !member.is_voter());
        let joining = joining.filter_map(|member| self.reports.recent(member.node, now, PEER_GONE));
        let is_leader = matches!(self.replica.role(), Role::Leader(_));
        voters.chain(joining.filter(|_| is_leader).map(|report| report.applied)).min()
    }

    /// Whether a peer that needs entries that no log contains may be offered a snapshot of this node.
    pub(crate) fn may_offer_snapshot(&self, to: NodeId) -> bool {
        self.is_sound() && self.identity.both_know(to, FEATURE_SNAPSHOTS)
    }

    /// A snapshot is going to be fetched from `from`, in place of entries. Until [`Machine::end_fetch`] or
    /// [`Machine::install`] no entries are requested, and this node neither leads nor campaigns. False if `from` was
    /// not asked for entries. The directives are those of the next step, which the turn always makes.
    pub(crate) fn begin_fetch(&mut self, now: Time, from: NodeId) -> bool {
        self.replica.begin_install(now, from, &mut self.out)
    }

    /// The snapshot will not come, at least not from `from`: entries are requested again, from other nodes first.
    pub(crate) fn end_fetch(&mut self, now: Time, from: Option<NodeId>) {
        self.replica.end_install(now, from);
    }

    /// Continues from the state of a snapshot whose file is complete, durable and proven. Returns the replaced state,
    /// to be freed.
    pub fn install(&mut self, now: Time, state: State, directives: &mut Vec<Directive>) -> State {
        self.replica.end_install(now, None);
        if state.applied() <= self.state.applied() {
            return state; // the entries were learned meanwhile
        }
        let slot = state.applied();
        self.replica.skip_to(slot, state.log_time());
        self.replica.note_digest(slot, state.digest());
        let old = std::mem::replace(&mut self.state, state);
        self.fit_history();
        self.time.follow(&self.state);
        self.expired_before += old.expired_keys();
        self.append(vec![Record::Installed { slot }], directives);
        directives.push(Directive::Note(Note::SnapshotInstalled { slot }));
        self.follow_configuration(now, directives);
        let earlier = directives.len();
        self.after_step(now, directives);
        self.clients.split_long_replies(now, &mut directives[earlier..]);
        self.apply(now, directives); // entries after the snapshot that were chosen already
        old
    }

    /// Whether its state agrees with that of the other nodes. Only then may a snapshot replace the log.
    pub(crate) fn is_sound(&self) -> bool {
        self.replica.digests().health() == Health::Sound
    }

    /// An empty state, into which a snapshot is loaded.
    pub(crate) fn empty_state(&self) -> State {
        State::under(self.settings.rules, self.settings.seed)
    }

    /// Whether *founded* is durable here.
    pub fn is_founded(&self) -> bool {
        self.identity.is_founded()
    }

    /// The cluster's id, once a roster is held; else 0.
    pub fn cluster_id(&self) -> u64 {
        self.identity.cluster_id()
    }

    /// The shortest silence after which a peer is taken as lost.
    pub fn election_timeout(&self) -> Duration {
        self.settings.election_timeout
    }

    /// Bytes of a snapshot that are requested from a peer at once.
    pub fn piece_bytes(&self) -> u32 {
        self.settings.piece_bytes
    }

    /// Free space that snapshots must leave, bytes.
    pub fn disk_reserve(&self) -> u64 {
        self.settings.disk_reserve
    }
}
