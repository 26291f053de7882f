//! Slots, sessions and the obstacle to a write, for the debug port.
//!
//! Reads only. No decision depends on it.

use super::admission::availability::Availability;
use super::clients::Clients;
use super::consensus::Consensus;
use super::health::reports::Reports;
use crate::kv::session::SessionView;
use crate::kv::{Command, State};
use synod_paxos::time::Time;
use synod_paxos::{Ballot, Entry, EntryKind, NodeId, Replica, Role, Slot};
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

/// At most `count` slots from `from` on, up to [`Consensus::last_slot`].
pub(super) fn slots(from: Slot, count: usize, applied: Slot, consensus: &Consensus) -> Vec<SlotView> {
    let numbers = (from.0.max(1)..=consensus.last_slot().0).take(count);
    numbers.map(|number| slot_view(Slot(number), applied, &consensus.replica)).collect()
}

fn slot_view(slot: Slot, applied: Slot, replica: &Replica) -> SlotView {
    let vote = replica.acceptor().and_then(|acceptor| acceptor.vote(slot));
    let open = replica.open_entry(slot);
    let known = replica.learner().entry(slot);

    let state = if slot <= applied {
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

/// Why a write at this node would be refused now, as far as the node knows. The memory quota does not count:
/// it depends on the size of the write. `reserve`: `--disk-reserve`.
pub(super) fn write_obstacle(
    now: Time,
    reserve: u64,
    availability: &Availability<'_>,
    clients: &Clients,
    reports: &Reports,
) -> Option<Code> {
    let replica = &availability.consensus.replica;
    if let Some(code) = availability.write_refusal(clients.check_queues(0).is_ok()) {
        return Some(code);
    }

    match replica.role() {
        Role::Leader(_) if !replica.hears_quorum(now) => Some(Code::NoQuorum),
        Role::Leader(_) => (!replica.has_reported_room(reserve)).then_some(Code::NoSpace),
        // It campaigns for a higher ballot, and continues to lead if a quorum promises.
        Role::Candidate { keeps_clients: true } => None,
        Role::Follower | Role::Candidate { keeps_clients: false } => {
            let agreement = availability.consensus.agreement();
            let is_reachable = agreement.reachable_leader().is_some();
            if !is_reachable {
                return Some(agreement.why_no_leader());
            }
            (!reports.has_room_at_quorum(reserve, replica)).then_some(Code::NoSpace)
        }
    }
}

/// The sessions, each with its idle time in log time, milliseconds. The longest idle one is first.
pub fn idle_sessions(state: &State) -> impl Iterator<Item = (SessionView, u64)> + '_ {
    let now = state.log_time();
    state.session_views().map(move |view| (view, now.0.saturating_sub(view.last_time.0)))
}
