//! The state of a replica: the [`Acceptor`], the `Learner` and, while it campaigns or leads, the proposer's `Phase1` or
//! `Phase2`. Invariants:
//! * `sync-before-promise`: PREPARE, PROMISE, ACCEPTED and this node's own promise and votes wait for the sync of what
//!   they claim.
//! * `nonvoter-stays-silent`: A node that may not vote (a learner, not founded, state lost, acceptor failed) sends no
//!   promise, no vote, no pre-vote answer and no confirmation. It does not count itself as heard either.
//!
//! The modules hold what a replica does:
//! * **`interface`: the calls that every program makes.** `config`: the settings. `status`: questions about the state.
//! * **`phase1` and `phase2`: the algorithm. Read these first.** `guards`: the checks that it does not need on paper.
//!   `voters`: whose votes count.
//! * `claims`: what waits for a sync. `watermark`: logging what is chosen. `replay`: restoring the log's records.
//!   `slow_disk`: what happens if a sync takes long. `disk_space`: which entries fit.
//! * `pre_vote`: whether to start phase 1. `roles`: losing an election, and following a leader. `leader`: a leader's
//!   timers and bookkeeping. `timers`: what moves a deadline. `resend`: what is repeated if an answer is missing.
//! * `heartbeats`: the rounds that confirm a leader. `round_schedule`: when they are due. `followers`: what the answers
//!   report. `step_down`: refusals, loss of the quorum, and hand-over. `pauses`: announced silence.
//! * `read_leases`: read leases, granted and held. `catch_up`: watermarks and missing entries. `fetches`: which of them
//!   to request next. `state_recovery`: lost durable state. `divergence`: a wrong state. `reconfiguration`: the α window,
//!   and the switch to other members.
//! * `duel`, `acceptor_restart`: injected faults. `thresholds`: the limits that a simulation lowers.

// This module stands apart, so that rustdoc lists its methods before all others.
mod interface;

mod acceptor_restart;
mod catch_up;
mod claims;
mod config;
mod disk_space;
mod divergence;
mod duel;
mod fetches;
mod followers;
mod guards;
mod heartbeats;
mod leader;
mod pauses;
mod phase1;
mod phase2;
mod pre_vote;
mod read_leases;
mod reconfiguration;
mod replay;
mod resend;
mod roles;
mod round_schedule;
mod slow_disk;
mod state_recovery;
mod status;
mod step_down;
#[cfg(test)]
mod tests;
mod thresholds;
mod timers;
mod voters;
mod watermark;

pub use config::{BACKLOG_BYTES, Config, FixedConfig, PART_BYTES};
pub use followers::PeerProgress;
pub use pauses::PAUSE_MAX;
pub use replay::HardState;
pub use slow_disk::SlowLeader;
pub use thresholds::Thresholds;

use super::acceptor::Acceptor;
use super::digests::{Digests, Health};
use super::election::{Election, PreVote};
use super::identity::Incarnations;
use super::learner::Learner;
use super::proposer::Phase1;
use super::read_lease::Grants;
use super::recovery::Recovery;
use super::rounds::Freshness;
use super::{Ballot, Incarnation, NodeId, Slot};
use crate::time::{SuspendDetector, Time};
use catch_up::CatchUp;
use claims::{DiskClaim, DiskClaims};
use disk_space::DiskSpace;
use leader::Leader;
use slow_disk::Backlog;

/// The state of this node's proposer.
#[derive(Clone, Debug)]
enum Proposer {
    /// Follows a leader, or waits for one.
    Follower,
    /// Asks whether a quorum would promise a higher ballot.
    PreCandidate(PreVote),
    /// Runs phase 1. `keeps_clients`: it led just before, and its clients wait.
    Candidate { phase1: Phase1, keeps_clients: bool },
    /// Leads.
    Leader(Box<Leader>),
}

impl Proposer {
    /// The leader's state, if this node leads at `ballot`.
    fn leader_of(&mut self, ballot: Ballot) -> Option<&mut Leader> {
        match self {
            Proposer::Leader(leader) if leader.phase2.ballot == ballot => Some(leader),
            _ => None,
        }
    }
}

/// The role of a node, as others see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Follows a leader, or waits for one.
    Follower,
    /// Runs a pre-vote or phase 1.
    Candidate {
        /// Whether the node has just led and is moving to a higher ballot, so that its clients keep waiting.
        keeps_clients: bool,
    },
    /// Leads at this ballot.
    Leader(Ballot),
}

impl Role {
    /// Whether client requests may keep waiting at this node: it leads, or has just led and is moving to a higher
    /// ballot.
    pub fn keeps_clients(self) -> bool {
        matches!(self, Role::Leader(_) | Role::Candidate { keeps_clients: true })
    }
}

/// The state of the acceptor, which can fail and restart separately (fault injection).
#[derive(Clone, Debug)]
enum AcceptorState {
    Up(Acceptor),
    Down,
    /// Reads its promises and votes again from the disk.
    Rereading(Acceptor),
}

/// One node's part in Multi-Paxos: its proposer, acceptor and learner.
#[derive(Clone, Debug)]
pub struct Replica {
    config: Config,
    thresholds: Thresholds,
    /// Whether a chosen entry that no proposal follows brings the next heartbeat forward.
    has_early_heartbeats: bool,
    acceptor: AcceptorState,
    /// The leases that the acceptor has granted.
    grants: Grants,
    suspends: SuspendDetector,
    /// The last PREPARE that was not answered because of a lease.
    blocked_ballot: Ballot,
    learner: Learner,
    proposer: Proposer,
    election: Election,
    incarnations: Incarnations,
    catch_up: CatchUp,
    freshness: Freshness,
    /// The highest ballot that this node has used, durable or not yet (`use-ballots-once`).
    used: Ballot,
    /// The highest ballot seen in any message. The next ballot that this node uses is above it.
    highest_seen: Ballot,
    claims: DiskClaims,
    backlog: Backlog,
    may_vote: bool,
    /// The incarnation of this node that the configuration names; `None`: this node is no voter.
    named: Option<Incarnation>,
    /// The configuration in which the current incarnation finished its recovery. `None`: it has not finished one.
    recovered_in: Option<u64>,
    /// The last slot of this configuration, once the next one is chosen and applied.
    last_slot: Option<Slot>,
    recovery: Option<Recovery>,
    space: DiskSpace,
    /// An entry was written in this turn, so the watermark can share its sync.
    wrote_acceptance: bool,
    /// The caller marks the ends of its turns, so the watermark waits for them.
    has_gathered: bool,
    /// The last watermark that was written to the log.
    recorded_upto: Slot,
    digests: Digests,
    /// The last result of comparing digests.
    health: Health,
    /// The next campaign of a duel, which is an injected fault.
    duel_at: Option<Time>,
    /// When the last duel ended; `None`: the wait after it is logged.
    duel_ended_at: Option<Time>,
    /// When this node's last announced pause ends. Delays before that time do not count as a slow disk.
    paused_until: Time,
    /// This node has stepped aside as unfit to lead, and does not campaign before this time.
    aside_until: Time,
}

/// # The calls that only a full server needs
///
/// These and all further methods serve snapshots, changes of members, lost disks, read leases, monitoring and tests.
impl Replica {
    /// A replica that has promised, accepted and learned nothing, for a caller with snapshots or changing members. That
    /// caller then takes the steps of [`Replica::with_fixed_members`] itself, and calls [`Replica::follow`] after each
    /// applied entry.
    pub fn new(config: Config) -> Replica {
        let mut incarnations = Incarnations::new(config.node, config.incarnation);
        incarnations.set_voters(config.membership.voters());

        Replica {
            thresholds: Thresholds::REAL,
            has_early_heartbeats: true,
            acceptor: AcceptorState::Up(Acceptor::default()),
            grants: Grants::under(config.rules),
            suspends: SuspendDetector::default(),
            blocked_ballot: Ballot::ZERO,
            learner: Learner::new(config.base, config.cache_bytes, config.rules),
            proposer: Proposer::Follower,
            election: Election::new(config.timing.clone(), config.rules, config.seed),
            incarnations,
            catch_up: CatchUp::default(),
            freshness: Freshness::default(),
            used: Ballot::ZERO,
            highest_seen: Ballot::ZERO,
            claims: DiskClaims::default(),
            backlog: Backlog::default(),
            may_vote: false,
            named: config.membership.contains(config.node).then_some(config.incarnation),
            recovered_in: None,
            last_slot: None,
            recovery: None,
            space: DiskSpace::UNMEASURED,
            wrote_acceptance: false,
            has_gathered: false,
            recorded_upto: config.base,
            digests: Digests::default(),
            health: Health::Sound,
            duel_at: None,
            duel_ended_at: None,
            paused_until: Time::ZERO,
            aside_until: Time::ZERO,
            config,
        }
    }

    fn acceptor_mut(&mut self) -> Option<&mut Acceptor> {
        match &mut self.acceptor {
            AcceptorState::Up(acceptor) => Some(acceptor),
            AcceptorState::Down | AcceptorState::Rereading(_) => None,
        }
    }

    /// Notes a ballot, so that this node's next one is higher. A ballot of a later configuration is ignored, because
    /// the next ballot must belong to the current one (`ballot-has-one-configuration`).
    fn observe_ballot(&mut self, ballot: Ballot) {
        if ballot.config() <= self.config.membership.number {
            self.highest_seen = self.highest_seen.max(ballot);
        }
    }

    /// The voters, without this node.
    fn others(&self) -> impl Iterator<Item = NodeId> + use<> {
        let own = self.config.node;
        self.config.membership.voters().to_vec().into_iter().filter(move |node| *node != own)
    }

    /// The voters and the learners, without this node.
    fn other_members(&self) -> Vec<NodeId> {
        let membership = &self.config.membership;
        let members = membership.voters().iter().chain(membership.learners());
        members.copied().filter(|node| *node != self.config.node).collect()
    }

    /// Drops the votes that the learner has as chosen, without waiting for peers to learn them. This keeps promises
    /// short.
    fn forget_chosen(&mut self) {
        let upto = self.learner.chosen_upto();
        match &mut self.acceptor {
            AcceptorState::Up(acceptor) | AcceptorState::Rereading(acceptor) => acceptor.forget(upto),
            AcceptorState::Down => {}
        }
    }
}
