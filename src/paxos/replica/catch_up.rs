//! Learning: what a watermark proves, and how missing entries are fetched. Invariants:
//! * `compare-ballots`: A watermark proves only entries that were accepted at the ballot of its leader. An older entry
//!   may have lost, so the chosen one is fetched.
//! * `fetch-waits-for-slow-link`: A request waits twice as long as the last answer took, and as long as its entries have been
//!   awaited. On a slow link, each needless copy of an answer would delay the next answer, and so cause further copies.
//!   It also waits while the leader that it has asked is silent, because heartbeats queue behind a slow answer.
//!
//! A node that lacks chosen slots fetches them from one peer at a time.
//!
//! Not here: which slots each request names (`fetches`).

use super::fetches::Fetches;
use super::{AcceptorState, Proposer, Replica};
use crate::acceptor::Vote;
use crate::message::{Heartbeat, HeartbeatAck};
use crate::outbox::{Note, Outbox, Output, RECORD_BYTES};
use crate::time::{Time, earliest};
use crate::{Ballot, Entry, Message, NodeId, Slot};
use std::collections::BTreeMap;
use std::time::Duration;

/// The longest wait for an answer, in election timeouts. By default, a full answer then needs 110 kB/s.
const WAIT_TIMEOUTS_MAX: u32 = 32;
/// How long a leader's silence is taken for a slow answer, in configured election timeouts. A peer that is cut off is as silent,
/// and a majority may need this node meanwhile. So a raised timeout must not multiply this wait.
const SILENT_TIMEOUTS_MAX: u32 = 8;

/// The fetch of missing entries.
#[derive(Clone, Debug, Default)]
pub(super) struct CatchUp {
    request: Option<FetchRequest>,
    /// All open requests. On a long link, there are several.
    pub(super) fetches: Option<Fetches>,
    /// The peer to ask next, because it has reported the missing slots as chosen.
    preferred: Option<NodeId>,
    /// Peers in later configurations, with their numbers. They need not be members of this one.
    ahead: BTreeMap<NodeId, u64>,
    /// Empty answers since the last entry arrived.
    empty_answers: usize,
    /// How long the last answer of this catch-up took.
    answer_time: Duration,
    is_logged: bool,
    /// A snapshot is being fetched. No request is open then.
    pub(super) is_installing: bool,
}

/// The wait for the next answer.
#[derive(Clone, Copy, Debug)]
struct FetchRequest {
    peer: NodeId,
    /// The first missing slot.
    first: Slot,
    /// Since when that slot is awaited, through all peers that stayed silent.
    since: Time,
    until: Time,
    /// If the peer may be the leader: when the last watermark of any leader, or an announcement of the peer, arrived.
    leader_heard_at: Option<Time>,
}

impl FetchRequest {
    /// For how long the answer has held up the leader's heartbeats, which queue behind it. `None`: no heartbeat is
    /// overdue, or the peer is not the leader.
    fn leader_silence(&self, now: Time, heartbeat: Duration) -> Option<Duration> {
        let silence = now.since(self.leader_heard_at?);
        (silence >= 2 * heartbeat).then_some(silence)
    }
}

impl CatchUp {
    pub(super) fn deadline(&self) -> Option<Time> {
        let next_request = self.fetches.as_ref().and_then(|fetches| fetches.window.deadline());
        earliest([self.request.map(|asked| asked.until), next_request])
    }

    /// Prefers `node` for the next request.
    pub(super) fn prefer(&mut self, node: NodeId) {
        self.preferred = Some(node);
    }

    /// `node` is in a later configuration. It is asked instead of a member of this one, which may be gone for good.
    pub(super) fn add_source(&mut self, now: Time, node: NodeId, config: u64) {
        self.ahead.insert(node, config);

        // This node cannot hear heartbeats yet, but an announcement also shows that no slow answer blocks the link.
        if let Some(FetchRequest { peer, leader_heard_at: Some(heard_at), .. }) = &mut self.request
            && *peer == node
        {
            *heard_at = now;
        }

        let is_asking_one_ahead = self.request.is_some_and(|asked| self.ahead.contains_key(&asked.peer));
        if !is_asking_one_ahead {
            self.close_requests();
            self.preferred = Some(node);
        }
    }

    /// This node has reached configuration `config`.
    pub(super) fn forget_sources_upto(&mut self, config: u64) {
        self.ahead.retain(|_, ahead| *ahead > config);
    }

    /// The process of `peer` has ended. If it was asked, the next peer is asked at once.
    pub(super) fn on_died(&mut self, now: Time, peer: NodeId) {
        if let Some(asked) = self.request.as_mut().filter(|asked| asked.peer == peer) {
            asked.until = asked.until.min(now);
            asked.leader_heard_at = None;
        }
    }

    /// Stops waiting for the open requests, whose answers may have been lost with their link. The next one is sent at once.
    pub(super) fn close_requests(&mut self) {
        self.request = None;
        self.fetches = None;
    }

    fn awaits(&self, first: Slot) -> bool {
        self.fetches.as_ref().is_some_and(|fetches| fetches.awaits(first))
    }
}

impl Replica {
    /// Answers a heartbeat, and learns from its watermark.
    pub(super) fn on_heartbeat(&mut self, now: Time, from: NodeId, heartbeat: Heartbeat, out: &mut Outbox) {
        let Heartbeat {
            ballot,
            round,
            chosen_upto,
            confirmed_ms,
            echo_ms,
            applied,
            digest,
            agreed,
            agreed_digest,
            log_time: _,
        } = heartbeat;

        self.observe_ballot(ballot);
        if ballot.node != from || !self.on_leader_contact(now, ballot, out) {
            return;
        }

        self.on_watermark(now, from, ballot, chosen_upto, out);
        self.digests.on_peer_digest(from, applied, digest);
        self.digests.on_quorum_digest(agreed, agreed_digest);

        // The leader echoes the last clock reading that this node has sent it. The heartbeat left after that, which
        // bounds the age of this node's state (`stale-reads-state-their-age`).
        let sent_after = Time::from_millis(echo_ms);
        let confirmed = Duration::from_millis(confirmed_ms.into());
        let clock = self.suspends.with_suspends(now);
        // `u32::MAX` means that no round is confirmed, and 0 that the leader has no reading of this node's clock.
        let has_timing = confirmed_ms != u32::MAX && echo_ms != 0;
        // An echo from the future comes from before a restart, when this node's clock had a different origin.
        if has_timing && sent_after <= clock {
            self.freshness.heartbeat(sent_after, confirmed, chosen_upto, self.learner.applied());
        }

        // The answer confirms the leader, so it must also grant a lease (`lease-binds-quorum`).
        if self.is_voting() {
            self.grant_lease(ballot, out);
            let (applied, digest) = self.digests.newest();
            let ack = HeartbeatAck {
                ballot,
                round,
                chosen_upto: self.learner.chosen_upto(),
                clock_ms: self.clock_ms(now),
                free_bytes: self.space.left_bytes(),
                applied,
                digest,
                voter: self.voter(),
                unix_ms: None,
            };
            out.send(from, Message::HeartbeatAck(ack));
        }
    }

    /// Learns from a watermark that this node has requested for its reads.
    pub(super) fn on_position(&mut self, now: Time, from: NodeId, ballot: Ballot, upto: Slot, out: &mut Outbox) {
        self.observe_ballot(ballot);
        if ballot.node == from && self.on_leader_contact(now, ballot, out) {
            self.on_watermark(now, from, ballot, upto, out);
        }
    }

    /// The leader of `ballot` knows all slots up to `upto` as chosen. This node learns the entries that the watermark
    /// proves (`compare-ballots`), and fetches the others.
    pub(super) fn on_watermark(&mut self, now: Time, from: NodeId, ballot: Ballot, upto: Slot, out: &mut Outbox) {
        if let Some(FetchRequest { leader_heard_at: Some(heard_at), .. }) = &mut self.catch_up.request {
            *heard_at = now;
        }
        if upto > self.learner.chosen_upto() {
            self.learn_proven_votes(ballot, upto);
            self.learner.observe(upto);
            self.catch_up.prefer(from);
        }
        self.after_learning(now, out);
    }

    /// Learns the accepted entries that the watermark proves to be chosen: first those that extend the chosen prefix,
    /// then those after a gap, from the highest down to the first one already known. It stops there because thousands
    /// of votes may wait after a gap, and scanning them all for each message would stall the node.
    fn learn_proven_votes(&mut self, ballot: Ballot, upto: Slot) {
        let AcceptorState::Up(acceptor) = &self.acceptor else {
            return;
        };

        let learner = &mut self.learner;
        let is_proven = |vote: &Vote| vote.ballot == ballot || !self.config.rules.compare_ballots;

        while let next = learner.chosen_upto().next()
            && let Some(vote) = acceptor.vote(next).filter(|vote| next <= upto && is_proven(vote))
        {
            learner.learn(next, &vote.entry);
        }

        for (slot, vote) in acceptor.votes_down_from(upto) {
            // A slot that is already known goes to `learn`, too, which asserts that the entries are equal.
            if is_proven(vote) && !learner.learn(slot, &vote.entry) {
                break;
            }
        }
    }

    /// The chosen prefix may have grown. The acceptor drops its votes there, and missing entries are fetched.
    pub(super) fn after_learning(&mut self, now: Time, out: &mut Outbox) {
        self.forget_chosen();
        self.push_to_learners(out);
        self.tick_catch_up(now, out);
    }

    /// Notes that this node begins to fetch a snapshot, because the peer `from` has nothing else for the requested
    /// entries. Until [`Replica::end_install`], it requests no entries and does not lead. Returns false, and changes
    /// nothing, if that peer was not asked.
    pub fn begin_install(&mut self, now: Time, from: NodeId, out: &mut Outbox) -> bool {
        if self.catch_up.request.is_none_or(|asked| asked.peer != from) {
            return false;
        }

        self.catch_up.close_requests();
        self.catch_up.is_installing = true;

        // A node must not lead while it fetches a snapshot (`no-leader-while-installing`).
        match &self.proposer {
            Proposer::Leader(_) => self.step_down(now, "it is so far behind that it needs a snapshot".into(), out),
            Proposer::Candidate { .. } | Proposer::PreCandidate(_) => {
                self.lose_election(now, "it is so far behind that it needs a snapshot".into(), out);
            }
            Proposer::Follower => {}
        }
        true
    }

    /// Whether a snapshot is being fetched.
    pub(super) fn is_installing(&self) -> bool {
        self.catch_up.is_installing
    }

    /// The snapshot is installed, or cannot be fetched from `from`. Entries are requested again, first from other
    /// peers.
    pub fn end_install(&mut self, now: Time, from: Option<NodeId>) {
        self.catch_up.is_installing = false;
        self.catch_up.close_requests();

        // A request that has already timed out makes the next one go to another peer.
        let first = self.learner.chosen_upto().next();
        self.catch_up.request =
            from.map(|peer| FetchRequest { peer, first, since: now, until: now, leader_heard_at: None });
    }

    /// Requests missing entries, or asks another peer if the last one did not answer.
    pub(super) fn tick_catch_up(&mut self, now: Time, out: &mut Outbox) {
        if self.catch_up.is_installing {
            return;
        }

        // A leader fetches nothing above `fetch_limit`. It has proposed those slots itself, and learns them from votes.
        let wanted_upto = self.learner.observed_upto().min(self.fetch_limit());
        let chosen_upto = self.learner.chosen_upto();
        if chosen_upto >= wanted_upto {
            self.catch_up.close_requests();
            self.catch_up.is_logged = false;
            self.catch_up.answer_time = Duration::ZERO;
            return;
        }
        if self.is_backlogged() {
            return; // the next watermark tries again
        }

        self.wait_for_slow_answer(now);
        let silent_peer = match self.catch_up.request {
            Some(asked) if now < asked.until => return self.send_fetches(now, wanted_upto, out),
            Some(timed_out) => Some(timed_out.peer),
            None => None,
        };
        let Some(peer) = self.catch_up_peer(silent_peer) else {
            self.catch_up.fetches = None;
            return;
        };

        // The open requests and their window last for as long as one peer keeps answering.
        if silent_peer.is_some() || self.catch_up.fetches.as_ref().is_none_or(|fetches| fetches.peer != peer) {
            self.catch_up.fetches = Some(Fetches::new(peer));
        }

        let first = chosen_upto.next();
        if !self.catch_up.is_logged {
            self.catch_up.is_logged = true;
            out.note(Note::CatchesUp { from: peer, first, last: wanted_upto });
        }

        // The timeout grows on a slow link, where a needless repeat would delay the answer
        // (`fetch-waits-for-slow-link`).
        let since = self.catch_up.request.filter(|asked| asked.first == first).map_or(now, |asked| asked.since);
        let wait = now.since(since).max(2 * self.catch_up.answer_time);
        let until = now + wait.clamp(self.election.timeout(), WAIT_TIMEOUTS_MAX * self.election.timeout());

        // A node that has missed a change of members follows no leader yet, so any peer that is ahead may be the leader.
        let is_leader = self.election.following().is_some_and(|ballot| ballot.node == peer);
        let may_lead = is_leader || self.catch_up.ahead.contains_key(&peer);
        self.catch_up.request =
            Some(FetchRequest { peer, first, since, until, leader_heard_at: may_lead.then_some(now) });
        self.send_fetches(now, wanted_upto, out);
    }

    /// Extends an overdue request to the leader while its heartbeats are missing too (`fetch-waits-for-slow-link`). If it
    /// had dropped the request, they would arrive. If it is gone, those of its successor will.
    fn wait_for_slow_answer(&mut self, now: Time) {
        let heartbeat = self.config.timing.heartbeat;
        let silence_max = SILENT_TIMEOUTS_MAX * self.config.timing.election_timeout;
        if let Some(asked) = self.catch_up.request.as_mut().filter(|asked| now >= asked.until)
            && asked.leader_silence(now, heartbeat).is_some_and(|silence| silence < silence_max)
        {
            asked.until = now + heartbeat;
        }
    }

    /// The peer does not have the entries, so the next one is asked at once. After all peers were asked there is a
    /// pause. Otherwise requests and empty answers would follow each other at network speed.
    fn on_empty_answer(&mut self, now: Time) {
        self.catch_up.empty_answers += 1;
        let mut pause = Duration::ZERO;
        if self.catch_up.empty_answers >= self.sources().len() {
            self.catch_up.empty_answers = 0;
            pause = self.config.timing.heartbeat;
        }

        if let Some(asked) = &mut self.catch_up.request {
            asked.since = now;
            asked.until = now + pause;
            asked.leader_heard_at = None;
        }
    }

    /// The peers that may have missing entries, in ascending order.
    fn sources(&self) -> Vec<NodeId> {
        let mut sources = self.other_members();
        sources.extend(self.catch_up.ahead.keys());
        sources.sort_unstable();
        sources.dedup();
        sources
    }

    /// The peer to ask: one that has reported the entries as chosen, or the next one after a peer that did not answer.
    fn catch_up_peer(&mut self, silent: Option<NodeId>) -> Option<NodeId> {
        let others = self.sources();
        let Some(silent) = silent else {
            let is_source = |node: &NodeId| others.contains(node);
            let preferred = self.catch_up.preferred.filter(is_source);
            let leader = self.election.following().map(|ballot| ballot.node).filter(is_source);
            return preferred.or(leader).or(others.first().copied());
        };

        self.catch_up.preferred = None;
        others.iter().find(|node| **node > silent).or(others.first()).copied()
    }

    /// Sends chosen entries to a peer, from memory or from the disk.
    pub(super) fn on_fetch(&mut self, from: NodeId, first: Slot, last: Slot, out: &mut Outbox) {
        // A member keeps `ahead_bytes` of new entries while it closes a gap. If it lacks more, it would drop some of them.
        if let Proposer::Leader(leader) = &mut self.proposer {
            let lacking_bytes = self.learner.estimate_bytes_from(first);
            leader.followers.on_fetch(from, lacking_bytes > self.thresholds.ahead_bytes as u64);
        }

        let last = last.min(self.learner.chosen_upto());
        if first == Slot::ZERO || first > last {
            return self.send_chosen(from, first, Vec::new(), out);
        }

        if self.learner.entry(first).is_none() {
            return out.push(Output::ReadChosen { to: from, first, last }); // the entry is no longer in memory
        }
        self.send_chosen(from, first, self.entries_in_memory(first, last), out);
    }

    /// The chosen entries from `first` on, as many as fit one message.
    pub(super) fn entries_in_memory(&self, first: Slot, last: Slot) -> Vec<Entry> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        let mut slot = first;
        while slot <= last
            && let Some(entry) = self.learner.entry(slot)
            && (entries.is_empty() || bytes + entry.body.len() <= self.config.part_bytes)
        {
            bytes += entry.body.len();
            entries.push(entry.clone());
            slot = slot.next();
        }
        entries
    }

    /// Sends chosen entries from slot `first` on, without a gap. Empty: this node does not have them.
    pub fn send_chosen(&self, to: NodeId, first: Slot, entries: Vec<Entry>, out: &mut Outbox) {
        let chosen_upto = self.learner.chosen_upto();
        out.send(to, Message::Chosen { first, entries, chosen_upto });
    }

    /// Learns the chosen entries that a peer has sent.
    pub(super) fn on_chosen(
        &mut self,
        now: Time,
        from: NodeId,
        first: Slot,
        entries: Vec<Entry>,
        chosen_upto: Slot,
        out: &mut Outbox,
    ) {
        let asked = if self.catch_up.awaits(first) { self.catch_up.request } else { None };
        if entries.is_empty() {
            if asked.is_some_and(|asked| asked.peer == from) {
                self.on_empty_answer(now);
            }
            return;
        }

        // The leader sends a non-voting member each new entry. One that is behind keeps as many of them as a voter would,
        // and fetches the others later. Otherwise it would hold in memory all that is written while it catches up.
        let is_pushed_after_gap = self.named.is_none() && asked.is_none() && first > self.learner.chosen_upto().next();
        if is_pushed_after_gap
            && (self.learner.after_gap_bytes() >= self.thresholds.ahead_bytes || !self.is_in_reach(first))
        {
            self.learner.observe(chosen_upto);
            self.catch_up.prefer(from);
            return self.tick_catch_up(now, out);
        }

        let mut slot = first;
        for entry in &entries {
            if self.was_chosen_by_higher_ballot(slot, entry) {
                return self.step_down(now, format!("{from} shows what a higher ballot chose in slot {slot}"), out);
            }

            // A slot that this leader has open is skipped, because only votes at its own ballot close it.
            if self.open_entry(slot).is_none() {
                let is_learned = self.is_in_reach(slot) && self.learn_chosen(slot, entry, out);
                if !is_learned {
                    // The entry is too far ahead, or the disk has no space for it, so the rest is dropped like a lost
                    // message. The open request still waits for its deadline, but that time does not lengthen the
                    // timeout of the next request.
                    if let Some(asked) = &mut self.catch_up.request {
                        asked.since = asked.until;
                    }
                    return self.after_learning(now, out);
                }
            }
            slot = slot.next();
        }

        // A leader does not take the peer's watermark as a reason to fetch more. It learns the slots that it has
        // proposed from votes.
        if !matches!(self.proposer, Proposer::Leader(_)) {
            self.learner.observe(chosen_upto);
        }

        // The answer closes the request, even if it comes late from a peer that was asked earlier.
        self.catch_up.empty_answers = 0;
        if let Some(asked) = asked
            && let Some(fetches) = &mut self.catch_up.fetches
            && let Some(took) = fetches.on_answer(now, first, &entries, self.config.part_bytes)
        {
            // Heartbeats keep arriving on a long link, but not while an answer occupies a thin one.
            if let Some(silence) = asked.leader_silence(now, self.config.timing.heartbeat) {
                fetches.window.on_slow_transmission(silence);
            }

            self.catch_up.answer_time = took.max(now.since(asked.since));
            self.catch_up.request = None;

            // After a long answer, the same peer is asked again. A short one shows that the end is near. The leader is
            // then asked if it has been heard meanwhile, because only a FETCH tells it that this node needs new entries
            // again (`far-behind-member-is-spared`).
            let bytes: usize = entries.iter().map(|entry| entry.body.len() + RECORD_BYTES).sum();
            let is_near_end = bytes < self.config.part_bytes / 4;
            if !is_near_end || self.catch_up.preferred.is_none() {
                self.catch_up.prefer(from);
            }
        }
        self.after_learning(now, out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_sources_in_later_configurations_are_kept() {
        let mut catch_up = CatchUp::default();
        for config in 2..=4 {
            catch_up.add_source(Time::ZERO, NodeId(config), config.into());
        }
        catch_up.forget_sources_upto(3);
        assert_eq!(catch_up.ahead, [(NodeId(4), 4)].into());
    }
}
