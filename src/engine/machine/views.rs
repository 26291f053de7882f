//! Slots, timers, sessions and the obstacle to a write, for the debug port.
//!
//! Reads only. No decision depends on it.

use super::agreement::Agreement;
use super::io::RequestId;
use super::machine::Machine;
use crate::kv::session::SessionView;
use crate::kv::{Command, Range};
use synod_paxos::time::Time;
use synod_paxos::{Ballot, Entry, EntryKind, NodeId, Role, Slot};
use synod_proto::wire::{Code, body};

/// One slot at this node.
#[expect(missing_docs, reason = "the names say it")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotView {
    pub slot: Slot,
    pub state: SlotState,
    /// The ballot at which this node proposed or accepted the entry, while it is known.
    pub ballot: Option<Ballot>,
    /// The nodes that have accepted it, if this node has proposed it.
    pub votes: Vec<NodeId>,
    /// `None` if it is not in memory.
    pub entry: Option<Entry>,
}

/// The state of a slot at this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotState {
    /// Chosen, and applied here.
    Applied,
    /// Known as chosen. An earlier slot is not applied yet.
    Chosen,
    /// Proposed by this leader; votes are counted.
    Open,
    /// Accepted here; whether it is chosen is not known yet.
    Accepted,
    /// Another node knows more of it than this one.
    Missing,
}

impl SlotState {
    /// The name for output.
    pub fn name(self) -> &'static str {
        match self {
            SlotState::Applied => "applied",
            SlotState::Chosen => "chosen",
            SlotState::Open => "open",
            SlotState::Accepted => "accepted",
            SlotState::Missing => "missing",
        }
    }
}

impl SlotView {
    /// The commands in the entry. Empty if the entry is not in memory, or is no batch.
    pub fn commands(&self) -> Vec<Command> {
        match &self.entry {
            Some(entry) if entry.kind == EntryKind::Batch => body::commands(entry).unwrap_or_default(),
            Some(_) | None => Vec::new(),
        }
    }
}

impl Machine {
    /// The watches of this node's clients, with their ranges.
    pub fn watched(&self) -> impl Iterator<Item = (RequestId, &Range)> {
        self.watches.iter()
    }

    /// The highest slot that this node knows in any state.
    pub fn last_slot(&self) -> Slot {
        let replica = self.replica();
        let accepted = replica
            .acceptor()
            .and_then(|acceptor| acceptor.votes_from(Slot::ZERO).last())
            .map_or(Slot::ZERO, |(slot, _)| slot);
        accepted.max(replica.first_open().prev()).max(replica.learner().observed_upto())
    }

    /// At most `count` slots from `from` on, up to [`Machine::last_slot`].
    pub fn slots(&self, from: Slot, count: usize) -> Vec<SlotView> {
        let first = from.0.max(1);
        (first..=self.last_slot().0).take(count).map(|slot| self.slot(Slot(slot))).collect()
    }

    fn slot(&self, slot: Slot) -> SlotView {
        let replica = self.replica();
        let vote = replica.acceptor().and_then(|acceptor| acceptor.vote(slot));
        let open = replica.open_entry(slot);
        let known = replica.learner().entry(slot);
        let state = if slot <= self.state().applied() {
            SlotState::Applied
        } else if replica.learner().knows(slot) {
            SlotState::Chosen
        } else if open.is_some() {
            SlotState::Open
        } else if vote.is_some() {
            SlotState::Accepted
        } else {
            SlotState::Missing
        };
        let proposed_at = open.and(replica.leader());
        SlotView {
            slot,
            state,
            ballot: proposed_at.or(vote.map(|vote| vote.ballot)),
            votes: replica.open_votes(slot).unwrap_or_default(),
            entry: known.or(open).or(vote.map(|vote| &vote.entry)).cloned(),
        }
    }

    /// The timers of this node, each with the time at which it is due.
    pub fn timers(&self) -> Vec<(&'static str, Time)> {
        let mut timers = self.replica().timers();
        timers.extend(self.time.idle_entry_at(&self.state).map(|due| ("idle_entry", due)));
        timers.extend(self.next_batch_at().map(|due| ("next_batch", due)));
        timers.extend(self.clients.deadline().map(|due| ("request_deadlines", due)));
        timers.extend(self.reports.deadline().map(|due| ("progress", due)));
        timers.extend(self.identity.members.deadline().map(|due| ("close_links", due)));
        timers.extend(self.leadership.deadline().map(|due| ("transfer", due)));
        timers
    }

    /// Why a write at this node would be refused now, as far as the node knows. The memory quota does not count:
    /// it depends on the size of the write.
    pub fn write_obstacle(&self, now: Time) -> Option<Code> {
        if let Some(code) = self.write_refusal() {
            return Some(code);
        }
        match self.replica().role() {
            Role::Leader(_) if !self.replica().hears_quorum(now) => Some(Code::NoQuorum),
            Role::Leader(_) => {
                let reserve = self.settings.disk_reserve;
                let has_room = self.replica().has_room_at_quorum(reserve);
                (!has_room).then_some(Code::NoSpace)
            }
            // It campaigns for a higher ballot, and continues to lead if a quorum promises.
            Role::Candidate { keeps_clients: true } => None,
            Role::Follower | Role::Candidate { keeps_clients: false } => {
                let agreement = Agreement::of(self.replica(), self.identity());
                let is_reachable = agreement.reachable_leader().is_some();
                if !is_reachable {
                    return Some(agreement.why_no_leader());
                }
                (!self.is_room_reported(self.settings.disk_reserve)).then_some(Code::NoSpace)
            }
        }
    }

    /// The sessions, each with its idle time in log time, milliseconds. The longest idle one is first.
    pub fn sessions(&self) -> impl Iterator<Item = (SessionView, u64)> + '_ {
        let now = self.state().log_time();
        self.state().session_views().map(move |view| (view, now.0.saturating_sub(view.last_time.0)))
    }
}
