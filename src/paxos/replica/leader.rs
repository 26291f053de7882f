//! The leader: phase 2, heartbeats, and stepping down. Invariant:
//! * `leader-needs-quorum`: A leader that has heard no quorum for an election timeout steps down.

use super::read_leases::HeldReadLease;
use super::slow_disk::VoteLag;
use super::{Claim, Config, Proposer, RESEND_BYTES, Replica, Role};
use crate::election::PreVote;
use crate::message::{Confirmation, Heartbeat, HeartbeatAck};
use crate::outbox::{Note, Outbox, Write};
use crate::proposer::{Phase2, QuorumReport};
use crate::rounds::{LastHeard, Rounds};
use crate::time::Time;
use crate::{Ballot, Entry, Message, NodeId, Slot, Voter, VoterSet};
use std::collections::BTreeMap;
use std::time::Duration;

/// For this time after a round with all peers, rounds for reads ask only the fastest quorum. If a member of it stops
/// answering, a read waits at most this long for the next round with all peers.
const QUORUM_ROUNDS_FOR: Duration = Duration::from_millis(5);

/// The state of a leader.
#[derive(Clone, Debug)]
pub(super) struct Leader {
    pub(super) phase2: Phase2,
    pub(super) rounds: Rounds,
    /// A peer refused this leader, so it asks whether a quorum would follow it to a higher ballot; with the deadline.
    pub(super) challenge: Option<(PreVote, Time)>,
    /// The lease of this ballot.
    pub(super) held: HeldReadLease,
    pub(super) lag: VoteLag,
    heard: LastHeard,
    since: Time,
    /// When the last new entry was proposed.
    last_entry_at: Time,
    /// The last round that asked all peers, and when it began.
    full_round: (u64, Time),
    /// When the last round for reads began.
    read_round_at: Option<Time>,
    proposed: Proposed,
    /// The deadline for fetching the entries that phase 1 reported as chosen.
    fetch_due: Option<Time>,
    peers: BTreeMap<NodeId, PeerProgress>,
    /// The newest clock reading of each member, which heartbeats echo.
    clocks_ms: BTreeMap<NodeId, u64>,
    /// The learners were sent all chosen entries up to here.
    pushed_upto: Slot,
}

/// The last report of a follower.
#[derive(Clone, Copy, Debug, Default)]
pub struct PeerProgress {
    /// End of the prefix that the follower knows as chosen.
    pub chosen_upto: Slot,
    /// Free bytes on its disk.
    pub free_bytes: u64,
    /// When its last answer arrived.
    pub heard_at: Time,
    /// Bytes of proposed entries that `free_bytes` already accounts for.
    counted_bytes: u64,
    /// It would not campaign (`stalled-node-does-not-campaign`).
    is_stalled: bool,
}

/// The bytes that a leader has proposed. A follower reports its free space only with heartbeat answers. In between,
/// fast writers could use up the reserve, so the leader subtracts what the last report cannot include.
#[derive(Clone, Copy, Debug, Default)]
struct Proposed {
    /// Bytes on disk of the entries proposed at this ballot.
    bytes: u64,
    /// The value of `bytes` at the last two marks, the older one first.
    marks: [u64; 2],
    marked_at: Time,
}

impl Proposed {
    /// Marks the current value when a heartbeat is sent. Rounds of reads may follow each other faster than answers
    /// arrive, so marks are at least one heartbeat apart.
    fn mark(&mut self, now: Time, heartbeat: Duration) {
        if now >= self.marked_at + heartbeat {
            (self.marks, self.marked_at) = ([self.marks[1], self.bytes], now);
        }
    }

    /// Bytes that a follower has accounted for if its answer arrives now. It answers the last heartbeat or the one
    /// before.
    fn counted_bytes(&self) -> u64 {
        self.marks[0]
    }
}

impl Leader {
    /// When the next round with all peers is due: early, if a round with fewer is not confirmed.
    fn heartbeat_at(&self, config: &Config) -> Time {
        let (round, begun) = self.full_round;
        match self.rounds.last() > self.rounds.confirmed().max(round) {
            true => begun + QUORUM_ROUNDS_FOR.min(config.timing.heartbeat),
            false => begun + config.timing.heartbeat,
        }
    }

    /// The members that a round for reads asks; `None`: all. Beside writes any follower may be waiting for its disk, so
    /// the fastest quorum changes from round to round.
    fn quorum_for_reads(&self, now: Time) -> Option<VoterSet> {
        let is_recent = |at: Time| now < at + QUORUM_ROUNDS_FOR;
        let is_writing = self.phase2.open_size().0 > 0 || is_recent(self.last_entry_at);
        let is_reading = self.read_round_at.is_some_and(is_recent);
        self.rounds.fastest_quorum().filter(|_| is_reading && !is_writing && is_recent(self.full_round.1))
    }

    pub(super) fn deadline(&self, config: &Config) -> Time {
        let mut next =
            self.heartbeat_at(config).min(self.heard.quorum_until(&config.membership, config.timing.election_timeout));
        if let Some(sent) = self.phase2.oldest_sent() {
            next = next.min(sent + resend_after(config));
        }
        if let Some((_, until)) = &self.challenge {
            next = next.min(*until);
        }
        self.fetch_due.map_or(next, |due| next.min(due))
    }

    pub(super) fn extend_deadline(&mut self, span: Duration) {
        self.heard.extend_deadline(span);
    }

    pub(super) fn timers(&self, config: &Config) -> Vec<(&'static str, Time)> {
        let until = self.heard.quorum_until(&config.membership, config.timing.election_timeout);
        let mut timers = vec![("heartbeat", self.heartbeat_at(config)), ("step_down", until)];
        let resend = self.phase2.oldest_sent().map(|sent| sent + resend_after(config));
        timers.extend(resend.map(|due| ("resend_accept", due)));
        timers.extend(self.challenge.as_ref().map(|(_, until)| ("challenge", *until)));
        timers.extend(self.fetch_due.map(|due| ("fetch_mark", due)));
        timers
    }
}

/// A slot without a quorum is sent again after two heartbeats. Links are TCP, so a message is seldom lost without its
/// link.
fn resend_after(config: &Config) -> Duration {
    config.timing.heartbeat * 2
}

impl Replica {
    /// A quorum has promised. This node leads, and first completes the slots that phase 1 reported.
    pub(super) fn become_leader(&mut self, now: Time, out: &mut Outbox) {
        let Proposer::Candidate { phase1, .. } = &self.proposer else {
            return;
        };
        let (ballot, report) = (phase1.ballot, phase1.report(&self.config.membership, self.config.rules));
        // A chosen entry above the watermark must be learned now, or this leader would propose another one there.
        // Entries below it can be fetched.
        let (mark, chosen) = (report.chosen_upto, &report.chosen);
        if !chosen.range(mark.next()..).all(|(slot, entry)| self.learn_from_peer(*slot, entry, out)) {
            return self.lose_election(now, "its disk has no room for what is chosen".into(), out);
        }
        for (slot, entry) in chosen.range(..=mark) {
            self.learn_from_peer(*slot, entry, out);
        }
        let phase2 = Phase2::new(ballot, &report, self.learner.highest(), now).under(self.config.rules);
        let recovery_upto = phase2.recovery_upto;
        self.proposer = Proposer::Leader(Box::new(Leader {
            fetch_due: (phase2.phase1_chosen_upto > self.learner.chosen_upto())
                .then(|| now + self.config.timing.election_timeout),
            phase2,
            rounds: Rounds::default(),
            challenge: None,
            held: HeldReadLease::default(),
            lag: VoteLag::default(),
            heard: LastHeard::all(&self.config.membership, now),
            since: now,
            last_entry_at: now,
            full_round: (0, now),
            read_round_at: None,
            proposed: Proposed::default(),
            peers: BTreeMap::new(),
            clocks_ms: BTreeMap::new(),
            pushed_upto: self.learner.chosen_upto().max(report.chosen_upto),
        }));
        self.election.lead(ballot, now);
        let recovered = self.propose_recovered(now, &report, recovery_upto, out);
        out.note(Note::Leads { ballot, recovered, first_open: recovery_upto.next() });
        self.learner.observe(report.chosen_upto);
        if let Some(node) = report.chosen_upto_at {
            self.catch_up.prefer(node);
        }
        self.begin_round(now, out);
        self.tick_catch_up(now, out);
    }

    /// Proposes again what phase 1 reported above the watermark: the entry of the highest ballot, or a no-op
    /// (`highest-ballot-wins`, `never-propose-over-chosen`). Returns the number of slots.
    fn propose_recovered(&mut self, now: Time, report: &QuorumReport, upto: Slot, out: &mut Outbox) -> u64 {
        let mut slot = report.chosen_upto.max(self.learner.chosen_upto()).next();
        let mut recovered = 0;
        while slot <= upto {
            if !self.learner.knows(slot) {
                let noop = self.config.noop;
                let entry = report.accepted.get(&slot).map_or_else(noop, |(_, entry)| entry.clone());
                self.open(now, slot, entry);
                recovered += 1;
            }
            slot = slot.next();
        }
        self.use_window(now, out);
        recovered
    }

    /// Proposes `entry` for the next free slot. `None` if this node does not lead. The caller limits the number of open
    /// slots.
    pub fn propose(&mut self, now: Time, entry: Entry, out: &mut Outbox) -> Option<Slot> {
        let Proposer::Leader(leader) = &self.proposer else {
            return None;
        };
        let slot = leader.phase2.next_slot;
        self.open(now, slot, entry);
        self.use_window(now, out);
        Some(slot)
    }

    fn open(&mut self, now: Time, slot: Slot, entry: Entry) {
        assert!(!self.learner.knows(slot), "never-propose-over-chosen: slot {slot} proposed, and known as chosen");
        if let Proposer::Leader(leader) = &mut self.proposer {
            leader.phase2.open(slot, entry, now);
        }
    }

    /// Phase 2a. ACCEPT is sent before the sync, so that all disks work at the same time.
    pub(super) fn send_accept(&mut self, now: Time, slot: Slot, entry: Entry, out: &mut Outbox) {
        let Proposer::Leader(leader) = &mut self.proposer else {
            return;
        };
        let ballot = leader.phase2.ballot;
        leader.last_entry_at = now;
        leader.rounds.propose(slot);
        leader.proposed.bytes += entry.body.len() as u64 + super::RECORD_BYTES;
        let message = self.accept_message(ballot, slot, entry.clone());
        for node in self.others() {
            out.send(node, message.clone());
        }
        self.accept_own(ballot, slot, &entry, out);
    }

    /// The leader's acceptor votes like any other, after its sync (`sync-before-own-vote`). A quorum of others chooses the
    /// entry without it.
    fn accept_own(&mut self, ballot: Ballot, slot: Slot, entry: &Entry, out: &mut Outbox) {
        if !self.votes() || !self.accept(ballot, slot, entry, out) {
            return;
        }
        if let Proposer::Leader(leader) = &mut self.proposer {
            leader.lag.on_own_accept(slot);
        }
        let record = if self.config.rules.sync_before_own_vote { out.written() } else { 0 };
        self.claims.push(record, Claim::OwnVote { ballot, slot });
    }

    fn accept_message(&self, ballot: Ballot, slot: Slot, entry: Entry) -> Message {
        let config = self.config.membership.number;
        Message::Accept { ballot, config, slot, chosen_upto: self.learner.chosen_upto(), entry }
    }

    /// This node's own vote is durable (`sync-before-promise`).
    pub(super) fn on_own_vote(&mut self, now: Time, ballot: Ballot, slot: Slot, out: &mut Outbox) {
        let Some(leader) = self.proposer.leader_of(ballot) else {
            return;
        };
        let Config { membership, timing, .. } = &self.config;
        leader.lag.on_own_vote(now, membership, slot, timing.heartbeat);
        if self.votes() {
            self.add_votes(now, self.config.node, slot, slot, out);
        }
    }

    /// The answer to phase 2. Only votes at the leader's ballot count.
    #[expect(clippy::too_many_arguments, reason = "the fields of one message, in its order")]
    pub(super) fn on_accepted(
        &mut self,
        now: Time,
        from: NodeId,
        ballot: Ballot,
        first: Slot,
        last: Slot,
        voter: &Voter,
        out: &mut Outbox,
    ) {
        let counts = self.counts(from, voter);
        let Some(leader) = self.proposer.leader_of(ballot) else {
            return;
        };
        // A vote can only be for a slot that was proposed.
        let last = last.min(leader.phase2.next_slot.prev());
        leader.lag.on_vote(now, &self.config.membership, from, last);
        if !counts {
            return;
        }
        leader.heard.hear(from, now);
        self.incarnations.note_vote(from, ballot, last);
        leader.rounds.voted(&self.config.membership, from, last);
        self.renew_lease();
        self.add_votes(now, from, first, last, out);
    }

    fn add_votes(&mut self, now: Time, from: NodeId, first: Slot, last: Slot, out: &mut Outbox) {
        let Proposer::Leader(leader) = &mut self.proposer else {
            return;
        };
        let mut chosen = Vec::new();
        let open = leader.phase2.open_in(first, last);
        if from != self.config.node
            && let Some(last) = open.last()
        {
            leader.phase2.note_voted(*last, now);
        }
        for slot in open {
            if let Some(entry) = leader.phase2.vote(&self.config.membership, slot, from) {
                chosen.push((slot, entry));
            }
        }
        for (slot, entry) in chosen {
            // If this node's own acceptor is down, the entry is not on its disk yet.
            if !self.learn_from_peer(slot, &entry, out) {
                // This node could not send the entry to others. Another leader will find it at the quorum.
                return self.step_down(now, "its disk has no room for what is chosen".into(), out);
            }
        }
        self.after_learning(now, out);
    }

    /// Learners get no ACCEPT, so the leader sends them each entry once it is chosen.
    pub(super) fn push_to_learners(&mut self, out: &mut Outbox) {
        let Proposer::Leader(leader) = &mut self.proposer else {
            return;
        };
        let last = self.learner.chosen_upto();
        let mut first = leader.pushed_upto.next();
        leader.pushed_upto = leader.pushed_upto.max(last);
        while first <= last && !self.config.membership.learners().is_empty() {
            let entries = self.entries_in_memory(first, last);
            for node in self.config.membership.learners() {
                self.send_chosen(*node, first, entries.clone(), out);
            }
            first.0 += entries.len().max(1) as u64;
        }
    }

    /// Begins a round of confirmation with a heartbeat to all peers. Returns its number, or `None` if this node does
    /// not lead, or may confirm no read.
    pub fn begin_round(&mut self, now: Time, out: &mut Outbox) -> Option<u64> {
        self.begin_round_with(now, None, out)
    }

    /// As [`Replica::begin_round`], for reads. Their rounds may follow each other closely, and then most of them ask only
    /// a quorum. To the other peers this is the same as a lost heartbeat.
    pub fn begin_read_round(&mut self, now: Time, out: &mut Outbox) -> Option<u64> {
        let (true, Proposer::Leader(leader)) = (self.may_confirm_reads(), &mut self.proposer) else {
            return None;
        };
        let asked = leader.quorum_for_reads(now);
        leader.read_round_at = Some(now);
        self.begin_round_with(now, asked, out)
    }

    /// `asked`: the members that get a heartbeat; `None`: all.
    fn begin_round_with(&mut self, now: Time, asked: Option<VoterSet>, out: &mut Outbox) -> Option<u64> {
        let (votes, clock, may_confirm) = (self.votes(), self.grants.clock(), self.may_confirm_reads());
        let Proposer::Leader(leader) = &mut self.proposer else {
            return None;
        };
        // Heartbeats that repeat the last round keep the followers, and confirm nothing new.
        let begun = may_confirm.then(|| leader.rounds.begin(now, clock));
        let (round, ballot) = (leader.rounds.last(), leader.phase2.ballot);
        if asked.is_none() {
            leader.full_round = (round, now);
            leader.proposed.mark(now, self.config.timing.heartbeat);
        }
        if votes {
            leader.heard.hear(self.config.node, now);
            leader.rounds.answer(&self.config.membership, self.config.node, round);
            self.grant(ballot, out);
            self.renew_lease(); // a cluster of one
        }
        let is_asked = |node: &NodeId| asked.is_none_or(|asked| self.config.membership.has(asked, *node));
        for node in self.other_members().into_iter().filter(is_asked) {
            self.send_heartbeat_to(now, node, out);
        }
        begun
    }

    pub(super) fn send_heartbeat_to(&self, now: Time, node: NodeId, out: &mut Outbox) {
        let Proposer::Leader(leader) = &self.proposer else {
            return;
        };
        // Until everything that phase 1 reported is chosen, the watermark may lack writes that the previous leader
        // acknowledged.
        let is_recovered = self.learner.chosen_upto() >= leader.phase2.recovery_upto;
        let begun = leader.rounds.confirmed_begun().filter(|_| is_recovered);
        let confirmed = begun.map(|begun| now.since(begun).as_millis());
        let ((applied, digest), (agreed, agreed_digest)) = (self.digests.newest(), self.digests.agreed());
        let heartbeat = Heartbeat {
            ballot: leader.phase2.ballot,
            round: leader.rounds.last(),
            chosen_upto: self.learner.chosen_upto(),
            // Round up, so that state never looks younger than it is.
            confirmed_ms: confirmed.map_or(u32::MAX, |ms| u32::try_from(ms + 1).unwrap_or(u32::MAX)),
            echo_ms: leader.clocks_ms.get(&node).copied().unwrap_or(0),
            applied,
            digest,
            agreed,
            agreed_digest,
            log_time: None,
        };
        out.send(node, Message::Heartbeat(heartbeat));
    }

    /// A follower confirms that it has promised no higher ballot.
    pub(super) fn on_heartbeat_ack(&mut self, now: Time, from: NodeId, ack: HeartbeatAck, out: &mut Outbox) {
        if !self.counts(from, &ack.voter) || self.role() != Role::Leader(ack.ballot) {
            return;
        }
        let Proposer::Leader(leader) = &mut self.proposer else {
            return;
        };
        leader.heard.hear(from, now);
        leader.rounds.answer(&self.config.membership, from, ack.round);
        let peer = leader.peers.entry(from).or_default();
        *peer = PeerProgress {
            chosen_upto: peer.chosen_upto.max(ack.chosen_upto),
            free_bytes: ack.free_bytes,
            heard_at: now,
            counted_bytes: leader.proposed.counted_bytes(),
            ..*peer
        };
        self.note_clock_of(from, ack.clock_ms);
        self.renew_lease();
        self.digests.on_peer_digest(from, ack.applied, ack.digest);
        // A follower may know slots as chosen that this leader misses.
        self.learner.observe(ack.chosen_upto.min(self.fetch_limit()));
        self.tick_catch_up(now, out);
    }

    /// What this node can confirm now, under the conditions of a heartbeat's answer.
    pub fn confirmation(&self) -> Option<Confirmation> {
        // After a switch, a node follows the last leader until it hears its new ballot.
        let is_current =
            |ballot: &Ballot| ballot.config() == self.config.membership.number && *ballot >= self.promised();
        let ballot = self.leader().filter(|ballot| self.votes() && is_current(ballot))?;
        let voter = self.voter();
        Some(Confirmation { ballot, voter })
    }

    /// `confirm-reads`: whether this leader and the voter `from` are a quorum that has promised no higher ballot. That
    /// holds only for reads that had arrived at `from` when it sent `confirmation`, and grants no lease.
    pub fn is_confirmed_by(&mut self, from: NodeId, confirmation: &Confirmation) -> bool {
        let members = &self.config.membership;
        self.role() == Role::Leader(confirmation.ballot)
            && self.votes()
            && members.contains(from)
            && members.suffice(2)
            && self.may_confirm_reads()
            && self.counts(from, &confirmation.voter)
    }

    /// The last slot to fetch. A leader fetches only slots that phase 1 reported as chosen. The slots above are chosen
    /// by votes at its own ballot.
    pub(super) fn fetch_limit(&self) -> Slot {
        match &self.proposer {
            Proposer::Leader(leader) => leader.phase2.phase1_chosen_upto,
            _ => Slot(u64::MAX),
        }
    }

    /// A peer has promised a higher ballot.
    pub(super) fn on_nack(&mut self, now: Time, ballot: Ballot, promised: Ballot, out: &mut Outbox) {
        self.observe(promised);
        match &self.proposer {
            Proposer::Candidate { phase1, .. } if phase1.ballot == ballot => {
                self.lose_election(now, format!("refused, {promised} is promised"), out);
            }
            Proposer::Leader(leader) if leader.phase2.ballot == ballot && leader.challenge.is_none() => {
                if !self.config.rules.pre_vote {
                    return self.step_down(now, format!("refused, {promised} is promised"), out);
                }
                let ask = self.send_pre_vote(now, out);
                out.note(Note::StartsPreVote {
                    attempt: ask.attempt,
                    reason: "refused by a promise to a higher ballot",
                });
                if let Proposer::Leader(leader) = &mut self.proposer {
                    leader.challenge = Some((ask, now + self.config.timing.election_timeout));
                }
            }
            _ => {}
        }
    }

    /// Handles the leader's deadlines.
    pub(super) fn tick_leader(&mut self, now: Time, out: &mut Outbox) {
        // A leader hears itself, however long it was paused. A lone voter would otherwise step down.
        if let (true, Proposer::Leader(leader)) = (self.votes(), &mut self.proposer) {
            leader.heard.hear(self.config.node, now);
        }
        let Proposer::Leader(leader) = &self.proposer else {
            return;
        };
        if !self.hears_quorum(now) {
            return self.step_down(now, "no quorum is heard".into(), out);
        }
        if leader.challenge.as_ref().is_some_and(|(_, until)| now >= *until) {
            return self.step_down(now, "refused, and no quorum would follow to a higher ballot".into(), out);
        }
        if leader.fetch_due.is_some_and(|due| now >= due) {
            if self.learner.chosen_upto() < leader.phase2.phase1_chosen_upto {
                // The node that reported the entries as chosen does not send them. Another phase 1 asks the nodes that
                // answer now.
                return self.campaign(now, true, out);
            }
            if let Proposer::Leader(leader) = &mut self.proposer {
                leader.fetch_due = None;
            }
        }
        if let Proposer::Leader(leader) = &self.proposer
            && now >= leader.heartbeat_at(&self.config)
        {
            self.begin_round(now, out);
        }
        self.resend_overdue(now, out);
    }

    /// Sends open slots without progress again: the same entry at the same ballot.
    fn resend_overdue(&mut self, now: Time, out: &mut Outbox) {
        let after = resend_after(&self.config);
        let Proposer::Leader(leader) = &mut self.proposer else {
            return;
        };
        let ballot = leader.phase2.ballot;
        let mut bytes = 0;
        for (slot, open) in leader.phase2.overdue(now - after, now) {
            bytes += open.entry.body.len();
            if bytes > RESEND_BYTES.max(open.entry.body.len()) {
                break; // the rest is sent after the same time
            }
            for node in self.others().filter(|node| !self.config.membership.has(open.votes, *node)) {
                out.send(node, self.accept_message(ballot, slot, open.entry.clone()));
            }
            let voted = self.config.membership.has(open.votes, self.config.node);
            // This node's own acceptor may have restarted, or have disk space again.
            if !voted && !self.is_backlogged() {
                self.accept_own(ballot, slot, &open.entry, out);
            }
        }
    }

    /// A new link to `peer`: sends the open slots for which the peer has not voted.
    pub(super) fn resend_open_to(&mut self, peer: NodeId, out: &mut Outbox) {
        let Proposer::Leader(leader) = &self.proposer else {
            return;
        };
        let ballot = leader.phase2.ballot;
        let mut bytes = 0;
        for (slot, open) in leader.phase2.iter_open() {
            bytes += open.entry.body.len();
            if bytes > RESEND_BYTES.max(open.entry.body.len()) {
                break;
            }
            if !self.config.membership.has(open.votes, peer) {
                out.send(peer, self.accept_message(ballot, slot, open.entry.clone()));
            }
        }
    }

    /// A new link to `peer` may lead to a new process with another clock. Its clock is echoed again after its next
    /// answer.
    pub(super) fn forget_clock_of(&mut self, peer: NodeId) {
        if let Proposer::Leader(leader) = &mut self.proposer {
            leader.clocks_ms.remove(&peer);
        }
    }

    /// Takes a reading of a member's [`Replica::clock_ms`]. Learners answer no heartbeats, so they report it separately.
    pub fn note_clock_of(&mut self, peer: NodeId, clock_ms: u64) {
        if let Proposer::Leader(leader) = &mut self.proposer {
            let newest = leader.clocks_ms.entry(peer).or_default();
            *newest = clock_ms.max(*newest);
        }
    }

    /// Leaves the ballot. It is never used again.
    pub(super) fn step_down(&mut self, now: Time, reason: String, out: &mut Outbox) {
        self.release_lease(out);
        if let Proposer::Leader(leader) = &self.proposer {
            out.note(Note::StepsDown { ballot: leader.phase2.ballot, reason });
            self.proposer = Proposer::Follower;
            self.election.lose_leader();
            self.election.wait_for_leader(now);
        }
    }

    /// The disk of this leader is almost full. Offers leadership to a follower with at least `bytes` free. The leader
    /// must have led for an election timeout, so that two nodes without space do not alternate. If no follower has
    /// space, it stays.
    pub fn hand_over_for_space(&mut self, now: Time, bytes: u64, out: &mut Outbox) {
        if let Proposer::Leader(leader) = &self.proposer
            && now >= leader.since + self.config.timing.election_timeout
        {
            self.hand_over_with_space(now, bytes, out);
        }
    }

    /// Takes whether a follower has reported a stalled sync. Its heartbeat answers do not show that.
    pub fn note_stalled(&mut self, node: NodeId, is_stalled: bool) {
        if let Proposer::Leader(leader) = &mut self.proposer
            && let Some(peer) = leader.peers.get_mut(&node)
        {
            peer.is_stalled = is_stalled;
        }
    }

    /// Hands leadership to the follower that knows most and answered lately, and steps down. `None` if there is none,
    /// or if this node does not lead.
    pub fn hand_over(&mut self, now: Time, out: &mut Outbox) -> Option<NodeId> {
        self.hand_over_with_space(now, 0, out)
    }

    fn hand_over_with_space(&mut self, now: Time, free_bytes_min: u64, out: &mut Outbox) -> Option<NodeId> {
        let Proposer::Leader(leader) = &self.proposer else {
            return None;
        };
        let since = now - self.config.timing.heartbeat * 3;
        let fresh = leader
            .peers
            .iter()
            .filter(|(_, peer)| peer.heard_at >= since && peer.free_bytes >= free_bytes_min && !peer.is_stalled);
        let (to, _) = fresh.max_by_key(|(node, peer)| (peer.chosen_upto, std::cmp::Reverse(**node)))?;
        let to = *to;
        self.hand_over_to(now, to, out);
        Some(to)
    }

    /// Asks the voter `to` to campaign at once, and steps down.
    pub fn hand_over_to(&mut self, now: Time, to: NodeId, out: &mut Outbox) {
        let Role::Leader(ballot) = self.role() else { return };
        // With the last watermark, the successor need not fetch entries that it has accepted.
        self.send_heartbeat_to(now, to, out);
        self.release_lease(out); // otherwise the lease would keep others from promising the successor's ballot
        out.send(to, Message::HandOver { ballot });
        out.note(Note::HandsOver { to });
        self.step_down(now, format!("hands over to {to}"), out);
    }

    /// The number of open slots, and the bytes of their entries.
    pub fn open_size(&self) -> (usize, usize) {
        match &self.proposer {
            Proposer::Leader(leader) => leader.phase2.open_size(),
            _ => (0, 0),
        }
    }

    /// The entry that this leader has proposed for the open `slot`.
    pub fn open_entry(&self, slot: Slot) -> Option<&Entry> {
        match &self.proposer {
            Proposer::Leader(leader) => leader.phase2.open_entry(slot),
            _ => None,
        }
    }

    /// The nodes that have accepted the entry of the open `slot` durably.
    pub fn open_votes(&self, slot: Slot) -> Option<Vec<NodeId>> {
        let Proposer::Leader(leader) = &self.proposer else {
            return None;
        };
        let votes = leader.phase2.open_votes(slot)?;
        let members = &self.config.membership;
        let voted = members.voters().iter().filter(|node| members.has(votes, **node));
        Some(voted.copied().collect())
    }

    /// A leader's first free slot; otherwise the first slot that this node does not know as chosen.
    pub fn first_open(&self) -> Slot {
        match &self.proposer {
            Proposer::Leader(leader) => leader.phase2.next_slot,
            _ => self.learner.highest().next(),
        }
    }

    /// The last round that a quorum confirmed at this ballot.
    pub fn confirmed_round(&self) -> u64 {
        match &self.proposer {
            Proposer::Leader(leader) => leader.rounds.confirmed(),
            _ => 0,
        }
    }

    /// Whether a quorum has at least `bytes` free on disk, after writing everything that this leader has proposed.
    pub fn has_room_at_quorum(&self, bytes: u64) -> bool {
        let Proposer::Leader(leader) = &self.proposer else {
            return true;
        };
        let has_room = |node: &NodeId| match leader.peers.get(node) {
            _ if *node == self.config.node => self.room >= bytes,
            Some(peer) => peer.free_bytes >= bytes.saturating_add(leader.proposed.bytes - peer.counted_bytes),
            None => true, // a peer that has not answered yet is no reason to refuse writes
        };
        let membership = &self.config.membership;
        let with_room = membership.voters().iter().filter(|node| has_room(node)).count();
        membership.suffice(with_room)
    }

    /// The last report of each follower.
    pub fn peer_progress(&self) -> Vec<(NodeId, PeerProgress)> {
        match &self.proposer {
            Proposer::Leader(leader) => leader.peers.iter().map(|(node, peer)| (*node, *peer)).collect(),
            _ => Vec::new(),
        }
    }

    /// Whether a quorum, this node included, was heard within the election timeout (`leader-needs-quorum`).
    pub fn hears_quorum(&self, now: Time) -> bool {
        let Proposer::Leader(leader) = &self.proposer else {
            return false;
        };
        let heard = leader.heard.after(&self.config.membership, now - self.config.timing.election_timeout);
        self.config.membership.is_quorum(heard)
    }

    /// Whether a chosen entry shows that this leader's ballot has lost: another entry than the one that it proposed for
    /// the slot, or an entry for a slot where it has proposed nothing. Phase 1 reported everything that lower ballots
    /// chose, so a higher ballot chose this one. If the leader learned the entry and continued, its watermark would
    /// cover a slot for which it then proposes another entry.
    pub(super) fn was_chosen_by_higher_ballot(&self, slot: Slot, entry: &Entry) -> bool {
        let Proposer::Leader(leader) = &self.proposer else {
            return false;
        };
        let open = leader.phase2.open_entry(slot);
        slot >= leader.phase2.next_slot || open.is_some_and(|open| open != entry)
    }

    /// Learns a chosen entry, and writes it unless the record of this node's own vote holds it. False if the disk has no
    /// space for it. Nothing has changed then.
    pub(super) fn learn_from_peer(&mut self, slot: Slot, entry: &Entry, out: &mut Outbox) -> bool {
        let is_on_disk =
            self.acceptor().and_then(|acceptor| acceptor.vote(slot)).is_some_and(|vote| vote.entry == *entry);
        if !is_on_disk && !self.learner.knows(slot) && !self.take_room(entry) {
            return false;
        }
        if self.learner.learn(slot, entry) && !is_on_disk {
            out.write(Write::Learned { slot, entry: entry.clone() });
            self.wrote_acceptance = true;
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_counts_only_what_was_proposed_before_the_heartbeat_that_it_may_answer() {
        let heartbeat = Duration::from_millis(50);
        let mut proposed = Proposed::default();
        let mut counted = Vec::new();
        for ms in (100..=200).step_by(10) {
            proposed.bytes += 1;
            proposed.mark(Time::from_millis(ms), heartbeat);
            counted.push(proposed.counted_bytes());
        }
        // Marks are made at 100, 150 and 200 ms, whatever rounds there are between them.
        assert_eq!(counted, [0, 0, 0, 0, 0, 1, 1, 1, 1, 1, 6]);
    }
}
