//! The replica: the three roles of one node together, with time and durability.
//!
//! It owns the [`Acceptor`], the `Learner` and, while it campaigns or leads, the proposer's `Phase1` or `Phase2`,
//! and routes messages between them and the peers. Invariants:
//! * `sync-before-promise`: PREPARE, PROMISE, ACCEPTED and this node's own promise and votes wait for the sync of what
//!   they claim.
//! * `nonvoter-stays-silent`: A node that may not vote (a learner, not founded, state lost, acceptor failed) sends no promise, no
//!   vote, no pre-vote answer and no confirmation. It does not count itself as heard either.
//!
//! Modules:
//! * **`phase1` and `phase2`: the algorithm. Read these first.** `guards`: the checks that it does not need on paper.
//! * [`mod@self`]: routing, durability, deadlines. `config`: the settings. `replay`: restoring the log's records.
//! * `pre_vote`: whether to start phase 1. `roles`: losing an election, and following a leader. `leader`: a leader's
//!   timers and bookkeeping. `resend`: what is repeated if an answer is missing.
//! * `heartbeats`: the rounds that confirm a leader. `round_schedule`: when they are due. `followers`: what the answers
//!   report. `step_down`: refusals, loss of the quorum, and hand-over. `pauses`: announced silence.
//! * `read_leases`: read leases, granted and held. `catch_up`: watermarks and missing entries. `fetches`: which of them
//!   to request next. `state_recovery`: lost durable state. `reconfiguration`: the α window, and the switch to other members.
//! * `claims`: what waits for a sync. `slow_disk`: what happens if that takes long. `disk_space`: which entries fit.
//! * `duel`, `acceptor_restart`: injected faults. `thresholds`: the limits that a simulation lowers.

mod acceptor_restart;
mod catch_up;
mod claims;
mod config;
mod disk_space;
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
mod step_down;
#[cfg(test)]
mod tests;
mod thresholds;

pub use config::{BACKLOG_BYTES, Config, PART_BYTES};
pub use followers::PeerProgress;
pub use pauses::PAUSE_MAX;
pub use replay::HardState;
pub use slow_disk::SlowLeader;
pub use thresholds::Thresholds;

use super::acceptor::{AHEAD_SLOTS_MAX, Acceptor};
use super::digests::{Digests, Health};
use super::election::{Election, PreVote};
use super::identity::Incarnations;
use super::learner::Learner;
use super::outbox::{Note, Outbox, Write};
use super::proposer::Phase1;
use super::read_lease::Grants;
use super::recovery::Recovery;
use super::rounds::{Freshness, Pauser};
use super::{Ballot, Entry, Incarnation, Membership, Message, NodeId, Slot, Voter};
use crate::time::{SuspendDetector, Time};
use catch_up::CatchUp;
use claims::{DiskClaim, DiskClaims};
use disk_space::DiskSpace;
use leader::Leader;
use slow_disk::Backlog;
use std::time::Duration;

/// How far above its chosen prefix a node accepts or learns entries, in slots. For anything further ahead, it must
/// catch up first. This does not affect correct peers, because an acceptor stops at [`AHEAD_SLOTS_MAX`] votes anyway.
/// Without the limit, one message with a slot near 2^62 would make a new leader fill all slots up to it.
pub(crate) const REACH_SLOTS: u64 = 16 * AHEAD_SLOTS_MAX as u64;
/// Limit for the bytes of entries that one retry sends to one peer. The next retry sends the rest.
pub(crate) const RESEND_BYTES: usize = 4 << 20;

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

impl Replica {
    /// A replica that has promised, accepted and learned nothing. It does not vote before `set_may_vote`.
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

    /// Starts to take part. No leader is known, so the first campaign begins after one to two election timeouts.
    pub fn start(&mut self, now: Time) {
        self.forget_chosen();
        self.election.wait_for_leader(now);
    }

    /// Lets followers learn of a chosen entry only from the next proposal or regular heartbeat. For the playground.
    pub fn omit_early_heartbeats(&mut self) {
        self.has_early_heartbeats = false;
    }

    /// Keeps the election timeout at its setting. For the simulator, which compares runs with and without its growth.
    pub fn fix_election_timeout(&mut self) {
        self.election.timeout.fix();
    }

    /// Sets whether this node may vote, which requires that its cluster is founded and its durable state is intact.
    pub fn set_may_vote(&mut self, may_vote: bool) {
        self.may_vote = may_vote;
    }

    /// Changes how many bytes of applied entries stay in memory, from the next entry on.
    pub fn set_cache_bytes(&mut self, bytes: usize) {
        self.learner.set_cache_bytes(bytes);
    }

    /// Sets how many bytes of records fit on the disk, without the reserve for promises and used ballots. Entries that
    /// do not fit are neither accepted nor learned.
    pub fn set_free_bytes(&mut self, free_bytes: u64) {
        self.space = DiskSpace::measured(free_bytes);
    }

    /// An entry that was just applied takes `bytes` more on each node's disk than its record. They count as used until that
    /// node has measured its disk again.
    pub fn use_disk_space(&mut self, bytes: u64) {
        self.space.take_bytes(bytes);
        if let Proposer::Leader(leader) = &mut self.proposer {
            leader.followers.on_applied(bytes);
        }
    }

    /// Free bytes on the disk, as [`Replica::set_free_bytes`] was last given them.
    #[inline]
    pub fn free_bytes(&self) -> u64 {
        self.space.measured_bytes()
    }

    /// [`Replica::free_bytes`], less the entries that were written since.
    #[inline]
    pub fn left_bytes(&self) -> u64 {
        self.space.left_bytes()
    }

    /// Whether this node may accept or learn in `slot` already ([`REACH_SLOTS`]).
    fn is_in_reach(&self, slot: Slot) -> bool {
        slot <= self.reach_end()
    }

    fn reach_end(&self) -> Slot {
        Slot(self.learner.chosen_upto().0.saturating_add(self.thresholds.reach_slots))
    }

    /// Records the digest of the state as of `applied`.
    pub fn note_digest(&mut self, applied: Slot, digest: u64) {
        self.digests.note(applied, digest);
    }

    /// A new incarnation or start of a peer is being written to disk. Votes of the peer do not count until
    /// [`Replica::know`], and this node's votes name the new generation from now on.
    pub fn expect(&mut self, node: NodeId, generation: u32) {
        if self.incarnations.expect(node, generation) {
            self.drop_votes_of(node);
        }
    }

    /// The newest generation that any node named for this node. If it is above its own, another process uses its id.
    pub fn own_generation_seen(&self) -> u32 {
        self.incarnations.newest(self.config.node)
    }

    /// An incarnation of a peer is durable here. Its votes count from now on.
    pub fn know(&mut self, node: NodeId, incarnation: Incarnation) {
        if self.incarnations.know(node, incarnation) {
            self.drop_votes_of(node);
        }
    }

    /// Handles a message of a peer.
    pub fn on_message(&mut self, now: Time, from: NodeId, message: Message, out: &mut Outbox) {
        if !self.accepts_message(from, &message) || self.drops_for_backlog(&message) {
            return;
        }

        match message {
            Message::Prepare { ballot, attempt, from_slot, .. } => {
                self.on_prepare(now, from, ballot, attempt, from_slot, out);
            }
            Message::Promise(promise) => self.on_promise(now, from, promise, out),
            Message::Accept { ballot, slot, chosen_upto, entry, .. } => {
                self.on_accept(now, from, ballot, slot, chosen_upto, &entry, out);
            }
            Message::Accepted { ballot, first, last, voter } => {
                self.on_accepted(now, from, ballot, first, last, &voter, out);
            }
            Message::Nack { ballot, promised } => self.on_nack(now, ballot, promised, out),
            Message::PreVote { attempt, highest } => self.on_pre_vote(now, from, attempt, highest, out),
            Message::PreVoteAnswer { attempt, granted, highest, voter } => {
                self.on_pre_vote_answer(now, from, attempt, granted, highest, &voter, out);
            }
            Message::Heartbeat(heartbeat) => self.on_heartbeat(now, from, heartbeat, out),
            Message::HeartbeatAck(ack) => self.on_heartbeat_ack(now, from, ack, out),
            Message::Fetch { from: first, to } => self.on_fetch(from, first, to, out),
            Message::Chosen { first, entries, chosen_upto } => {
                self.on_chosen(now, from, first, entries, chosen_upto, out);
            }
            Message::HandOver { ballot } => self.on_hand_over(now, from, ballot, out),
            Message::Release { ballot } if ballot.node == from => self.grants.release(ballot),
            Message::Release { .. } => {} // only the owner of a ballot may release its leases
            Message::Pause { ms } => self.allow_silence(now, from, Pauser::Peer, Duration::from_millis(ms.into())),
            Message::RecoverAnswer(answer) => self.on_recover_answer(now, from, answer, out),
            // The engine's `Machine` answers the reads that wait for this position. The replica only uses the
            // watermark, as it would that of a heartbeat.
            Message::ReadPositionAnswer { ballot, chosen_upto, .. } => {
                self.on_position(now, from, ballot, chosen_upto, out);
            }
            // The engine's `Machine` handles these, because they concern identities or clients.
            Message::Recover { .. } | Message::Forgotten { .. } | Message::ReadPosition { .. } => {}
        }
    }

    /// Compares the digests of peers with this node's own (`diverged-node-stops`). Called at the end of each step.
    pub fn check_digests(&mut self, now: Time, out: &mut Outbox) {
        if !self.digests.take_news() {
            return;
        }

        if let Proposer::Leader(_) = &self.proposer {
            self.digests.evaluate(&self.config.membership, self.config.node);
        }

        let health = self.digests.health();
        let previous = std::mem::replace(&mut self.health, health);
        if health == previous {
            return;
        }

        match health {
            Health::Sound => out.note(Note::DigestsAgree { slot: self.digests.agreed().0 }),
            Health::Suspect { slot, peer } => {
                out.note(Note::DigestsDiffer { slot, peer });
                // A leader asks for its followers' digests at once, so that a quorum shows which state is wrong.
                self.begin_round(now, out);
            }
            Health::Diverged { slot } => {
                out.note(Note::Diverged { slot });
                self.step_down(now, "its state is wrong".into(), out);
            }
        }
    }

    /// Runs the actions whose records are durable. Called at the end of each step, so an action that waits for no
    /// record runs at once.
    pub fn release(&mut self, now: Time, out: &mut Outbox) {
        self.finish_recovery(out);
        self.send_proposals(now, out);

        while let Some(claim) = self.claims.pop_durable(out.synced()) {
            match claim {
                DiskClaim::Send { to, message } => {
                    assert!(self.acceptor().is_some(), "nonvoter-stays-silent: a failed acceptor answers {to}");
                    out.send(to, message);
                }
                DiskClaim::OwnVote { ballot, slot } => self.on_own_vote(now, ballot, slot, out),
                DiskClaim::BallotUsed { ballot } => self.on_ballot_synced(now, ballot, out),
                DiskClaim::Recovered => self.on_recovered(out),
            }
        }

        self.update_backlog(now, out);
    }

    /// The end of a turn's inputs. If a vote is written in this turn, the watermark is written, too: it then needs no
    /// sync of its own.
    pub fn on_gathered(&mut self, out: &mut Outbox) {
        self.note_lease_changes(out);
        if std::mem::take(&mut self.wrote_acceptance) {
            self.record_chosen_upto(out);
        }
    }

    /// Writes the watermark if it rose since the last record.
    pub fn record_chosen_upto(&mut self, out: &mut Outbox) {
        if self.learner.chosen_upto() > self.recorded_upto {
            self.recorded_upto = self.learner.chosen_upto();
            out.write(Write::ChosenUpto(self.recorded_upto));
        }
    }

    /// Handles the deadlines that have passed.
    pub fn on_deadline(&mut self, now: Time, out: &mut Outbox) {
        self.allow_for_own_delay(now);
        match &self.proposer {
            Proposer::Leader(_) => self.tick_leader(now, out),
            Proposer::Candidate { .. } => self.tick_candidate(now, out),
            Proposer::PreCandidate(_) if now >= self.election.deadline() => {
                self.lose_election(now, "no quorum answered the pre-vote".into(), out);
            }
            Proposer::Follower if now >= self.election.deadline() => self.start_pre_vote(now, out),
            Proposer::PreCandidate(_) | Proposer::Follower => {}
        }

        self.tick_duel(now, out);
        self.tick_catch_up(now, out);
        self.tick_recovery(now, out);
    }

    /// The next time at which [`Replica::on_deadline`] must be called.
    pub fn deadline(&self) -> Option<Time> {
        let mut next = self.election.deadline();
        match &self.proposer {
            Proposer::Leader(leader) => next = next.min(leader.deadline(&self.config, self.election.timeout())),
            Proposer::Candidate { phase1, .. } => next = next.min(phase1.resend_at),
            _ => {}
        }

        let other_timers = [self.catch_up.deadline(), self.recovery_deadline(), self.duel_at];
        next = other_timers.into_iter().flatten().fold(next, Time::min);
        (next != Time(u64::MAX)).then_some(next)
    }

    /// If the event loop woke much later than planned, this node was blocked, and its peers got nothing to answer. The
    /// deadlines for their answers move by that delay. The earliest timer still fires: a follower that finds no
    /// message of its leader after the block starts its pre-vote.
    fn allow_for_own_delay(&mut self, now: Time) {
        let Some(due) = self.deadline() else { return };
        let late = now.since(due);
        if late <= self.config.timing.heartbeat / 2 {
            return;
        }

        self.election.extend_deadline(late);
        if let Proposer::Leader(leader) = &mut self.proposer {
            leader.extend_deadline(late.min(self.config.timing.election_timeout));
        }
    }

    /// The link to `peer` is up. Messages that it may have missed are sent again, and a node without a leader campaigns
    /// soon.
    pub fn on_link_up(&mut self, now: Time, peer: NodeId, out: &mut Outbox) {
        self.forget_clock_of(peer);
        self.resend_to(now, peer, out);

        if matches!(self.proposer, Proposer::Follower) && self.election.following().is_none() {
            self.election.campaign_soon(now);
        }

        self.catch_up.close_requests();
        self.tick_catch_up(now, out);
    }

    /// The process of `peer` has ended. If it led, this node campaigns without waiting for the election timeout.
    pub fn on_died(&mut self, now: Time, peer: NodeId, out: &mut Outbox) {
        self.catch_up.on_died(now, peer);

        let was_leader = self.election.following().is_some_and(|ballot| ballot.node == peer);
        if was_leader && !matches!(self.proposer, Proposer::Leader(_)) {
            self.election.lose_leader();
            self.election.campaign_soon(now);
            out.note(Note::LeaderLost { leader: peer, reason: "its process is gone" });
        }
    }

    /// Whether entries are chosen and not applied.
    pub fn has_to_apply(&self) -> bool {
        self.learner.has_to_apply()
    }

    /// The next entry to apply, in slot order.
    pub fn next_to_apply(&mut self) -> Option<(Slot, Entry)> {
        self.learner.next_to_apply()
    }

    /// The role of this node.
    pub fn role(&self) -> Role {
        match &self.proposer {
            Proposer::Follower => Role::Follower,
            Proposer::PreCandidate(_) => Role::Candidate { keeps_clients: false },
            Proposer::Candidate { keeps_clients, .. } => Role::Candidate { keeps_clients: *keeps_clients },
            Proposer::Leader(leader) => Role::Leader(leader.phase2.ballot),
        }
    }

    /// The ballot of the leader that this node follows, or its own while it leads.
    pub fn leader(&self) -> Option<Ballot> {
        self.election.following()
    }

    /// The highest ballot that this node's acceptor has promised; zero while the acceptor is down.
    pub fn promised(&self) -> Ballot {
        self.acceptor().map_or(Ballot::ZERO, Acceptor::promised)
    }

    /// The learner.
    pub fn learner(&self) -> &Learner {
        &self.learner
    }

    /// The state of elections.
    pub fn election(&self) -> &Election {
        &self.election
    }

    /// The highest ballot that this node has used.
    pub fn used(&self) -> Ballot {
        self.used
    }

    /// The highest ballot seen in any message.
    pub fn highest_seen(&self) -> Ballot {
        self.highest_seen
    }

    /// The deadlines of this replica by name, for status output.
    pub fn timers(&self) -> Vec<(&'static str, Time)> {
        let mut timers = match &self.proposer {
            Proposer::Leader(leader) => leader.timers(&self.config, self.election.timeout()),
            Proposer::Candidate { phase1, .. } => vec![("resend_prepare", phase1.resend_at)],
            Proposer::PreCandidate(_) | Proposer::Follower => Vec::new(),
        };

        let election = match &self.proposer {
            Proposer::Follower if self.election.following().is_some() => "leader_lost",
            Proposer::Follower => "stand_up",
            Proposer::PreCandidate(_) | Proposer::Candidate { .. } | Proposer::Leader(_) => "campaign_lost",
        };
        timers.push((election, self.election.deadline()));

        timers.extend(self.catch_up.deadline().map(|due| ("catch_up", due)));
        timers.extend(self.recovery_deadline().map(|due| ("ask_for_memory", due)));
        timers.extend(self.duel_at.map(|due| ("duel", due)));
        timers.retain(|(_, due)| *due != Time(u64::MAX));
        timers
    }

    /// The members of the current configuration.
    pub fn membership(&self) -> &Membership {
        &self.config.membership
    }

    /// The acceptor, unless it is down.
    pub fn acceptor(&self) -> Option<&Acceptor> {
        match &self.acceptor {
            AcceptorState::Up(acceptor) => Some(acceptor),
            AcceptorState::Down | AcceptorState::Rereading(_) => None,
        }
    }

    /// Whether this node votes (`nonvoter-stays-silent`). A node whose state is wrong does not vote, because its votes
    /// may be wrong, too.
    pub fn votes(&self) -> bool {
        self.may_lead() && self.acceptor().is_some()
    }

    /// Whether this node may campaign and lead. Unlike [`Replica::votes`], this holds while its acceptor is down,
    /// because a proposer can work with a quorum of other nodes.
    fn may_lead(&self) -> bool {
        self.may_vote && self.recovery.is_none() && self.is_entitled() && !self.digests.is_diverged()
    }

    /// The clock that heartbeats echo, in milliseconds. It includes suspensions.
    pub fn clock_ms(&self, now: Time) -> u64 {
        self.suspends.with_suspends(now).0 / 1_000_000
    }

    /// This node's digests, and the result of comparing them.
    pub fn digests(&self) -> &Digests {
        &self.digests
    }

    /// The highest possible age of the applied state. `None`: unknown.
    pub fn age(&mut self, now: Time) -> Option<Duration> {
        match &self.proposer {
            // Once a leader has applied all that phase 1 reported, its state is as recent as its last confirmed round.
            Proposer::Leader(leader) if self.learner.applied() >= leader.phase2.recovery_upto => {
                let begun = leader.rounds.confirmed_begun();
                begun.map(|begun| self.suspends.age(now, begun))
            }
            _ => self.freshness.age(self.suspends.with_suspends(now), self.learner.applied()),
        }
    }

    /// Asserts the invariants that are visible in the state of the three roles.
    pub fn check(&self) {
        self.learner.check();

        let chosen = self.learner.chosen_upto();
        let recorded = self.recorded_upto;
        assert!(chosen >= recorded, "watermarks-never-fall: chosen up to {chosen}, and the log says {recorded}");

        if let Proposer::Leader(leader) = &self.proposer {
            let ballot = leader.phase2.ballot;
            assert!(ballot <= self.used, "use-ballots-once: leads at {ballot}, used only {}", self.used);
        }

        if cfg!(debug_assertions)
            && let Some(acceptor) = self.acceptor()
        {
            acceptor.check();
        }
    }

    fn recovering_acceptor(&mut self) -> &mut Acceptor {
        match &mut self.acceptor {
            AcceptorState::Up(acceptor) | AcceptorState::Rereading(acceptor) => acceptor,
            AcceptorState::Down => unreachable!("records are recovered into an acceptor that is up or rereads"),
        }
    }

    fn acceptor_mut(&mut self) -> Option<&mut Acceptor> {
        match &mut self.acceptor {
            AcceptorState::Up(acceptor) => Some(acceptor),
            AcceptorState::Down | AcceptorState::Rereading(_) => None,
        }
    }

    fn voter(&self) -> Voter {
        self.incarnations.voter()
    }

    /// Whether a vote of `from` counts. If the vote names newer incarnations of other nodes, their old votes are
    /// dropped.
    fn counts_as_voter(&mut self, from: NodeId, voter: &Voter) -> bool {
        if !self.config.rules.drop_forgotten_votes {
            return true;
        }

        let mut outdated = Vec::new();
        let counts = self.incarnations.counts(from, voter, &mut outdated);
        for node in outdated {
            self.drop_votes_of(node);
        }
        counts
    }

    /// Drops all that `node` has contributed to a quorum, because it has lost the state behind those answers
    /// (`drop-forgotten-votes`).
    fn drop_votes_of(&mut self, node: NodeId) {
        if !self.config.rules.drop_forgotten_votes {
            return;
        }

        let members = &self.config.membership;
        if let Some(recovery) = &mut self.recovery {
            recovery.forget(members, node);
        }
        match &mut self.proposer {
            Proposer::Follower => {}
            Proposer::PreCandidate(ask) => members.remove(&mut ask.granted, node),
            Proposer::Candidate { phase1, .. } => phase1.forget(members, node),
            Proposer::Leader(leader) => {
                leader.phase2.forget(members, node);
                leader.rounds.forget(node);
            }
        }
    }

    /// Notes a ballot, so that this node's next one is higher. A ballot of a later configuration is ignored, because
    /// the next ballot must belong to the current one (`ballot-has-one-configuration`).
    fn observe_ballot(&mut self, ballot: Ballot) {
        if ballot.config() <= self.config.membership.number {
            self.highest_seen = self.highest_seen.max(ballot);
        }
    }

    /// Runs `claim` once all records written so far are durable (`sync-before-promise`).
    fn run_after_sync(&mut self, claim: DiskClaim, out: &mut Outbox) {
        self.claims.push(out.written(), claim);
    }

    /// Runs `claim` without waiting for a record. Only a rule that is broken on purpose does this.
    fn run_without_sync(&mut self, claim: DiskClaim) {
        self.claims.push(0, claim);
    }

    /// Writes a record that holds an entry. The watermark will share its sync ([`Replica::on_gathered`]).
    fn write_entry(&mut self, record: Write, out: &mut Outbox) {
        out.write(record);
        self.wrote_acceptance = true;
    }

    /// The voters, without this node.
    fn others(&self) -> impl Iterator<Item = NodeId> + use<> {
        let own = self.config.node;
        self.config.membership.voters().to_vec().into_iter().filter(move |node| *node != own)
    }

    /// The voters and the learners, without this node.
    fn other_members(&self) -> Vec<NodeId> {
        let learners = self.config.membership.learners().iter().copied();
        let learners = learners.filter(|node| *node != self.config.node);
        self.others().chain(learners).collect()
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
