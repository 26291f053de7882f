//! Checks of elections: what a new leader proposes, and which elections should not happen.
//!
//! * `highest-ballot-wins`: A new leader proposes the entry of the highest ballot among the promises of some quorum
//!   that reached it.
//! * `pre-vote`: A leader that a quorum follows is deposed only by a node that a quorum allowed to campaign, or to
//!   which the leader handed over.
//! * `backoff`: A node that loses several elections waits between them.
//!
//! The last two are about liveness. Breaking them makes no reply wrong, and the liveness phase would notice only the
//! worst cases, so they are checked when they happen.
//!
//! Not here: whether ballots are used once, and which entries are chosen ([`super`]).

use super::configurations::Configurations;
use super::verdict::CheckResult;
use crate::report::Violation;
use crate::report::narrate;
use std::collections::BTreeMap;
use std::ops::Bound::Excluded;
use std::time::Duration;
use synod_paxos::message::Promise;
use synod_paxos::time::Time;
use synod_paxos::{Ballot, Entry, Message, NodeId, Note, Slot};

/// A node follows a leader for this time after its last heartbeat reply.
const FOLLOWED_WITHIN: Duration = Duration::from_millis(100);
/// This number of lost elections in a row must take at least [`LOST_TOO_FAST`]. With backoff, all waits except the
/// first five are drawn from up to a second. The probability that twenty of them add up to less than two seconds is
/// 2^20 / 20!, below one in 10^12.
const LOST_IN_A_ROW: u32 = 25;
/// Measured by the node's own clock.
const LOST_TOO_FAST: Duration = Duration::from_secs(2);
/// The ballot of entries that a promise shows as chosen.
const CHOSEN: Ballot = Ballot { round: u64::MAX, node: NodeId(u16::MAX) };

/// The checker's records of elections.
#[derive(Debug)]
pub(super) struct Elections {
    /// By index of the node.
    nodes: Vec<Candidacy>,
    /// Each prepared ballot, and whether its proposer was allowed to campaign.
    prepared: BTreeMap<Ballot, bool>,
    /// The promises that reached the proposer of each ballot, by acceptor.
    told: BTreeMap<Ballot, BTreeMap<NodeId, ReportedVotes>>,
}

/// The state of a node in elections.
#[derive(Clone, Debug, Default)]
struct Candidacy {
    /// Voters that granted each pre-vote attempt, as a bit set, since the last PREPARE.
    granted_by: BTreeMap<u32, u64>,
    /// Whether a leader has handed over to it.
    is_handed_over: bool,
    /// It duels: an injected fault.
    duels: bool,
    /// Whether it leads, or led when it moved to a higher ballot.
    leads: bool,
    /// Ballot and time of its last heartbeat reply.
    followed: (Ballot, Time),
    /// When its current series of lost elections began, by its own clock.
    losing_since: Time,
    /// Number of reasons to campaign without waiting since then.
    urgent_reasons: u32,
}

/// The parts of an acceptor's promise that have arrived.
#[derive(Debug, Default)]
struct ReportedVotes {
    is_whole: bool,
    accepted: BTreeMap<Slot, (Ballot, u32)>,
}

impl Elections {
    pub(super) fn new(nodes: usize) -> Elections {
        Elections { nodes: vec![Candidacy::default(); nodes], prepared: BTreeMap::new(), told: BTreeMap::new() }
    }

    fn candidacy(&mut self, node: NodeId) -> &mut Candidacy {
        &mut self.nodes[usize::from(node.0) - 1]
    }

    /// A node starts.
    pub(super) fn starts(&mut self, node: NodeId) {
        *self.candidacy(node) = Candidacy::default();
    }

    /// A node learns about a new link or a crashed peer: a reason to campaign without waiting.
    pub(super) fn on_link_change(&mut self, node: NodeId) {
        self.candidacy(node).urgent_reasons += 1;
    }

    /// A node sends a message to a peer.
    pub(super) fn on_send(&mut self, node: NodeId, to: NodeId, message: &Message, now: Time, members: &Configurations) {
        match message {
            Message::PreVoteAnswer { attempt, granted: true, .. } => {
                *self.candidacy(to).granted_by.entry(*attempt).or_default() |= 1 << node.0;
            }
            Message::HandOver { .. } => self.candidacy(to).is_handed_over = true,
            Message::Prepare { ballot, .. } if !self.prepared.contains_key(ballot) => {
                self.prepares(node, *ballot, members.quorum(*ballot));
            }
            Message::HeartbeatAck(ack) => self.candidacy(node).followed = (ack.ballot, now),
            _ => {}
        }
    }

    fn prepares(&mut self, node: NodeId, ballot: Ballot, quorum: usize) {
        let candidate = self.candidacy(node);
        // Its own vote is not sent as a message.
        let is_granted = |by: &u64| (by | 1 << node.0).count_ones() as usize >= quorum;
        // A leader may move to a higher ballot without a pre-vote.
        let is_granted = candidate.granted_by.values().any(is_granted) || candidate.is_handed_over || candidate.leads;
        candidate.granted_by.clear();
        candidate.is_handed_over = false;
        self.prepared.insert(ballot, is_granted);
        self.told.retain(|before, _| before.node != node);
    }

    /// A part of a promise reaches the proposer.
    pub(super) fn on_receive(&mut self, node: NodeId, from: NodeId, promise: &Promise) {
        if promise.ballot.node != node {
            return;
        }
        let told = self.told.entry(promise.ballot).or_default().entry(from).or_default();
        told.is_whole |= promise.is_last;
        for accepted in &promise.accepted {
            let ballot = if accepted.chosen { CHOSEN } else { accepted.ballot };
            told.accepted.insert(accepted.slot, (ballot, accepted.entry.crc));
        }
    }

    /// Checks the first ACCEPT of a proposer for a slot. `own`: what its own acceptor holds there.
    ///
    /// # Errors
    /// No quorum of promises allows this entry.
    pub(super) fn check_proposal(
        &self,
        slot: Slot,
        ballot: Ballot,
        quorum: usize,
        entry: &Entry,
        own: Option<(Ballot, u32)>,
    ) -> CheckResult {
        let told = self.told.get(&ballot).into_iter().flat_map(BTreeMap::values);
        let whole = told.filter(|told| told.is_whole);
        let mut shown: Vec<Option<(Ballot, u32)>> = whole.map(|told| told.accepted.get(&slot).copied()).collect();
        shown.push(own);

        // The largest quorum that the leader may have counted: all promises that show nothing above the ballot of this
        // entry.
        let same = shown.iter().flatten().filter(|(_, crc)| *crc == entry.crc);
        let accepted_at = same.map(|(ballot, _)| *ballot).max().unwrap_or(Ballot::ZERO);
        let allow = shown.iter().filter(|shown| shown.is_none_or(|(ballot, _)| ballot <= accepted_at));
        if allow.count() >= quorum {
            return Ok(());
        }

        let highest = shown.iter().flatten().map(|(ballot, _)| *ballot).max();
        let why = match highest {
            Some(highest) if shown.len() >= quorum => format!("promises show another one accepted at {highest}"),
            _ => format!("at most {} of its quorum have promised", shown.len()),
        };
        let text =
            format!("{} proposes [{}] for slot {slot} at {ballot}, but {why}", ballot.node, narrate::entry(entry));
        let rule = "highest-ballot-wins";
        Err(Violation { rule, text })
    }

    /// Follows a node's elections through one of its notes, and checks each step-down and each lost election. `local`:
    /// the time of its own clock.
    ///
    /// # Errors
    /// A leader was deposed by a node without a pre-vote quorum, or a node does not wait between elections.
    pub(super) fn on_note(
        &mut self,
        node: NodeId,
        note: &Note,
        now: Time,
        local: Time,
        members: &Configurations,
    ) -> CheckResult {
        match note {
            Note::Leads { .. } => self.candidacy(node).leads = true,
            Note::Duels { is_on } => self.candidacy(node).duels = *is_on,
            Note::StartsPhase1 { ballot, .. } if self.candidacy(node).duels => {
                // A node in a duel needs no pre-vote, just like one that a leader has handed over to.
                self.candidacy(node).is_handed_over = true;
                self.prepares(node, *ballot, members.quorum(*ballot));
            }
            Note::StepsDown { ballot, .. } => {
                self.candidacy(node).leads = false;
                return self.check_deposed(*ballot, members.quorum(*ballot), now);
            }
            // In a duel, which is an injected fault, a node campaigns again without backing off. So its backoff is not
            // checked.
            Note::LostElection { .. } if self.candidacy(node).duels => self.candidacy(node).leads = false,
            Note::LostElection { tries, .. } => return self.check_backoff(node, *tries, local),
            _ => {}
        }
        Ok(())
    }

    /// Checks that a leader which a quorum still follows was deposed only by a node that had won a pre-vote.
    fn check_deposed(&self, ballot: Ballot, quorum: usize, now: Time) -> CheckResult {
        let follows = |candidacy: &&Candidacy| {
            candidacy.followed.0 == ballot && now.since(candidacy.followed.1) <= FOLLOWED_WITHIN
        };
        let followers = self.nodes.iter().filter(follows).count();

        // `above` holds the higher ballots that were prepared in the same configuration, and whether each was allowed.
        let mut above = self.prepared.range((Excluded(ballot), Excluded(Ballot::below_config(ballot.config() + 1))));
        let Some((highest, _)) = above.clone().next_back() else {
            return Ok(());
        };
        if followers + 1 < quorum || above.any(|(_, is_granted)| *is_granted) {
            return Ok(());
        }

        Err(Violation {
            rule: "pre-vote",
            text: format!(
                "{} leads at {ballot} with a majority, and is deposed by {highest}, although {} has won no pre-vote",
                ballot.node, highest.node
            ),
        })
    }

    /// Checks that a node does not lose many elections in a row without waiting between them.
    fn check_backoff(&mut self, node: NodeId, tries: u32, local: Time) -> CheckResult {
        let loser = self.candidacy(node);
        loser.leads = false;
        if tries <= 1 {
            loser.losing_since = local;
            loser.urgent_reasons = 0;
        }

        let took = local.since(loser.losing_since);
        if tries < LOST_IN_A_ROW + loser.urgent_reasons || took >= LOST_TOO_FAST {
            return Ok(());
        }

        Err(Violation {
            rule: "backoff",
            text: format!("{node} has lost {tries} elections in a row, within {took:.1?}"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use synod_paxos::message::AcceptedEntry;
    use synod_paxos::{EntryKind, Incarnation, LogTime, Voter};

    fn ballot(round: u64, node: u16) -> Ballot {
        let node = NodeId(node);
        Ballot { round, node }
    }

    fn entry(body: &'static [u8]) -> Entry {
        Entry { kind: EntryKind::Batch, stamp: LogTime(0), body: Bytes::from_static(body), crc: crc32fast::hash(body) }
    }

    fn promise(at: Ballot, accepted: Vec<AcceptedEntry>) -> Promise {
        Promise {
            ballot: at,
            attempt: 1,
            first: Slot(1),
            last: Slot(1),
            is_last: true,
            chosen_upto: Slot::ZERO,
            log_time: LogTime(0),
            voter: Voter { incarnation: Incarnation::default(), generations: [].into() },
            accepted,
        }
    }

    #[test]
    fn a_quorum_of_the_arrived_promises_must_allow_an_entry() {
        let mut elections = Elections::new(3);
        let old = entry(b"old");
        let new = entry(b"new");
        let mine = entry(b"mine");
        let accepted = AcceptedEntry { slot: Slot(1), ballot: ballot(2, 2), chosen: false, entry: new.clone() };
        elections.on_receive(NodeId(1), NodeId(2), &promise(ballot(3, 1), vec![accepted]));
        let own = Some((ballot(1, 1), old.crc));
        let judge =
            |elections: &Elections, entry| elections.check_proposal(Slot(1), ballot(3, 1), 2, entry, own).is_ok();
        assert!(judge(&elections, &new));
        assert!(!judge(&elections, &old), "2.2 is above 1.1");
        assert!(!judge(&elections, &mine), "the slot is not free");
        elections.on_receive(NodeId(1), NodeId(3), &promise(ballot(3, 1), vec![]));
        assert!(judge(&elections, &old), "n1 and n3 are a quorum, too");
        assert!(!judge(&elections, &mine));
    }
}
