//! The acceptor: what this node has promised and accepted.
//!
//! Phases 1b and 2b of Lamport, "Paxos Made Simple", section 2.2. One promise covers all slots (section 3), so it is
//! stored once and not per slot. Together with quorums that overlap, these invariants make Paxos safe:
//! * `promise-survives-restart`: The promised ballot never falls. The caller makes it durable before it answers.
//! * `never-accept-below-promise`: The acceptor refuses every ballot below `promised`.
//! * `accepting-raises-promise`: No entry was accepted at a ballot above `promised`.
//! * `accepted-ballot-never-falls`: A slot is accepted at rising ballots.
//! * `one-entry-per-ballot`: One slot at one ballot has one entry.
//! * `promise-lists-votes`: A promise lists every vote for a slot that this node cannot send to others as chosen.
//!
//! Not here: counting quorums (`membership`), what is chosen (`learner`), when an answer may be sent (`replica`), time.

use super::{Ballot, Entry, LogTime, Slot};
use std::collections::BTreeMap;

/// The maximum total size of the accepted entries that are not known to be chosen. It exceeds a leader's window plus
/// one entry, so only a node that is missing slots can reach it.
pub(crate) const AHEAD_BYTES_MAX: usize = 20 << 20;
/// The maximum number of accepted entries that are not known to be chosen. It allows for several windows of a leader,
/// and bounds the work of checking the votes against a watermark.
pub const AHEAD_SLOTS_MAX: usize = 4096;

/// The state that Lamport gives an acceptor, for all slots that this node does not know as chosen.
#[derive(Clone, Debug, Default)]
pub struct Acceptor {
    promised: Ballot,
    accepted: BTreeMap<Slot, Vote>,
    /// Total size of the entries in `accepted`.
    bytes: usize,
    log_time: LogTime,
}

/// The vote for one slot at the highest ballot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Vote {
    /// The ballot at which the entry was accepted.
    pub ballot: Ballot,
    /// The accepted entry.
    pub entry: Entry,
    /// A peer's vote, copied after this node lost its durable state. Promises report it, but it does not count as a
    /// vote.
    pub is_copy: bool,
}

/// A higher ballot is promised. The acceptor is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refused {
    /// The higher ballot.
    pub promised: Ballot,
}

/// Whether the caller must write a record before it sends the answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// The record is written already, or on its way to the disk.
    Known,
    /// The state changed: write a record.
    New,
}

impl Acceptor {
    /// Phase 1b: promises `ballot`, unless a higher one is promised already.
    ///
    /// # Errors
    /// [`Refused`] with the higher ballot; nothing has changed then.
    ///
    /// Source: "Paxos Made Simple", section 2.2, phase 1(b).
    pub fn prepare(&mut self, ballot: Ballot) -> Result<Change, Refused> {
        // An equal ballot is granted again: the proposer repeats PREPARE if the first promise was lost.
        if ballot < self.promised {
            return Err(Refused { promised: self.promised });
        }

        let change = if ballot == self.promised { Change::Known } else { Change::New };
        self.promised = ballot;
        Ok(change)
    }

    /// Phase 2b: accepts `entry` for `slot` at `ballot`, unless a higher ballot is promised. Accepting also promises
    /// `ballot`.
    ///
    /// # Errors
    /// [`Refused`] with the higher ballot; nothing has changed then.
    ///
    /// Source: "Paxos Made Simple", section 2.2, phase 2(b).
    pub fn accept(&mut self, ballot: Ballot, slot: Slot, entry: &Entry) -> Result<Change, Refused> {
        // Compare with the promise, not with the slot's last vote: the promise covers slots that have no vote, too.
        if ballot < self.promised {
            return Err(Refused { promised: self.promised });
        }

        if let Some(vote) = self.accepted.get(&slot) {
            assert!(
                vote.ballot <= ballot,
                "accepted-ballot-never-falls: slot {slot} accepted at {}, now at {ballot}",
                vote.ballot
            );
            if vote.ballot == ballot {
                assert!(vote.entry == *entry, "one-entry-per-ballot: two entries for slot {slot} at ballot {ballot}");
                // A repeated ACCEPT changes nothing. A copy of a peer's vote, however, becomes this node's own vote
                // below.
                if !vote.is_copy {
                    return Ok(Change::Known);
                }
            }
        }

        self.promised = ballot;
        self.log_time = self.log_time.max(entry.stamp);
        self.hold(slot, Vote { ballot, entry: entry.clone(), is_copy: false });
        Ok(Change::New)
    }

    /// The highest ballot promised.
    pub fn promised(&self) -> Ballot {
        self.promised
    }

    /// The latest timestamp that a leader has put on an accepted entry. It plays no part in the agreement.
    pub fn log_time(&self) -> LogTime {
        self.log_time
    }

    /// The number of slots with a vote.
    pub fn len(&self) -> usize {
        self.accepted.len()
    }

    /// Whether no slot has a vote.
    pub fn is_empty(&self) -> bool {
        self.accepted.is_empty()
    }

    /// Whether a vote for `slot` fits. At the limit, only slots below the highest one fit. A node that misses slots
    /// fetches the later ones when it catches up, and a gap that needs this node's vote can always be filled.
    pub fn has_room_for(&self, slot: Slot) -> bool {
        self.has_room_within(slot, AHEAD_SLOTS_MAX, AHEAD_BYTES_MAX)
    }

    pub(crate) fn has_room_within(&self, slot: Slot, slots_max: usize, bytes_max: usize) -> bool {
        let is_full = self.bytes >= bytes_max || self.accepted.len() >= slots_max;
        !is_full || self.accepted.last_key_value().is_none_or(|(last, _)| slot <= *last)
    }

    /// The vote for `slot`.
    pub fn vote(&self, slot: Slot) -> Option<&Vote> {
        self.accepted.get(&slot)
    }

    /// All votes from slot `from` on, in slot order, for a promise (`promise-lists-votes`). If one were left out, the
    /// next leader could propose over a chosen entry.
    pub fn votes_from(&self, from: Slot) -> impl Iterator<Item = (Slot, &Vote)> {
        self.accepted.range(from..).map(|(slot, vote)| (*slot, vote))
    }

    /// The votes up to `upto`, from the highest slot down.
    pub(crate) fn votes_down_from(&self, upto: Slot) -> impl Iterator<Item = (Slot, &Vote)> {
        self.accepted.range(..=upto).rev().map(|(slot, vote)| (*slot, vote))
    }

    /// Drops votes up to `upto`. The learner has these slots as chosen, and every promise says so.
    pub fn forget(&mut self, upto: Slot) {
        while let Some(first) = self.accepted.first_entry() {
            if *first.key() > upto {
                break;
            }
            self.bytes -= first.remove().entry.body.len();
        }

        assert!(
            !self.accepted.is_empty() || self.bytes == 0,
            "totals-match-contents: {} bytes without a vote",
            self.bytes
        );
    }

    /// Restores a promise from the log. It keeps the maximum, because an earlier record may have restored a higher
    /// ballot.
    pub(crate) fn recover_promised(&mut self, ballot: Ballot) {
        self.promised = self.promised.max(ballot);
    }

    /// Restores a vote from the log.
    pub(crate) fn recover_accepted(&mut self, slot: Slot, ballot: Ballot, entry: Entry) {
        self.promised = self.promised.max(ballot);
        self.log_time = self.log_time.max(entry.stamp);
        self.hold(slot, Vote { ballot, entry, is_copy: false });
    }

    /// Stores a copy of a peer's vote, so that promises report it. False if this node has a vote for the slot at that
    /// ballot or a higher one.
    pub fn copy(&mut self, slot: Slot, ballot: Ballot, entry: &Entry) -> bool {
        if self.accepted.get(&slot).is_some_and(|vote| vote.ballot >= ballot) {
            return false;
        }

        self.promised = self.promised.max(ballot); // `accepting-raises-promise`
        self.log_time = self.log_time.max(entry.stamp);
        self.hold(slot, Vote { ballot, entry: entry.clone(), is_copy: true });
        true
    }

    /// Stores a vote in place of the slot's previous one, and keeps the total size up to date.
    fn hold(&mut self, slot: Slot, vote: Vote) {
        let ballot = vote.ballot;
        let promised = self.promised;
        assert!(ballot <= promised, "accepting-raises-promise: slot {slot} accepted at {ballot}, promised {promised}");

        self.bytes += vote.entry.body.len();
        if let Some(before) = self.accepted.insert(slot, vote) {
            self.bytes -= before.entry.body.len();
        }
    }

    /// Asserts the invariants that are visible in the state.
    pub fn check(&self) {
        for (slot, vote) in &self.accepted {
            assert!(
                vote.ballot <= self.promised,
                "accepting-raises-promise: slot {slot} accepted at {}, promised {}",
                vote.ballot,
                self.promised
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{ballot, entry};

    #[test]
    fn promised_ballot_never_falls() {
        let mut acceptor = Acceptor::default();
        // ballot of PREPARE, is it granted?, promised afterwards
        let table = [((1, 1), true, (1, 1)), ((1, 1), true, (1, 1)), ((2, 3), true, (2, 3)), ((2, 2), false, (2, 3))];
        for ((round, node), granted, (r, n)) in table {
            assert_eq!(acceptor.prepare(ballot(round, node)).is_ok(), granted, "{round}.{node}");
            assert_eq!(acceptor.promised(), ballot(r, n));
        }
    }

    #[test]
    fn accept_below_the_promise_is_refused() {
        let mut acceptor = Acceptor::default();
        acceptor.accept(ballot(3, 1), Slot(1), &entry(b"a")).expect("nothing is promised");
        assert_eq!(acceptor.promised(), ballot(3, 1), "accepting promises, too");
        acceptor.prepare(ballot(5, 2)).expect("higher");
        // Slot 2 has no vote. The promise alone refuses the entry.
        let refused = acceptor.accept(ballot(4, 1), Slot(2), &entry(b"b")).expect_err("promised 5.2");
        assert_eq!(refused.promised, ballot(5, 2));
        assert!(acceptor.vote(Slot(2)).is_none(), "a refusal changes nothing");
    }

    #[test]
    fn replayed_vote_raises_the_promise() {
        let mut acceptor = Acceptor::default();
        acceptor.recover_promised(ballot(2, 1));
        acceptor.recover_accepted(Slot(1), ballot(3, 1), entry(b"a"));
        assert_eq!(acceptor.promised(), ballot(3, 1));
    }

    #[test]
    fn only_a_higher_ballot_replaces_a_vote() {
        let mut acceptor = Acceptor::default();
        assert_eq!(acceptor.accept(ballot(1, 1), Slot(7), &entry(b"a")), Ok(Change::New));
        assert_eq!(acceptor.accept(ballot(1, 1), Slot(7), &entry(b"a")), Ok(Change::Known));
        assert_eq!(acceptor.accept(ballot(2, 2), Slot(7), &entry(b"b")), Ok(Change::New));
        assert_eq!(acceptor.vote(Slot(7)).map(|vote| vote.ballot), Some(ballot(2, 2)));
        assert!(
            acceptor.votes_down_from(Slot(9)).all(|(_, vote)| vote.ballot != ballot(1, 1)),
            "a watermark of ballot 1.1 proves nothing here"
        );
        acceptor.check();
    }

    #[test]
    fn copy_becomes_a_vote_only_by_accept() {
        let mut acceptor = Acceptor::default();
        assert!(acceptor.copy(Slot(1), ballot(2, 2), &entry(b"a")));
        assert!(!acceptor.copy(Slot(1), ballot(1, 1), &entry(b"b")), "a lower ballot does not replace the copy");
        assert_eq!((acceptor.promised(), acceptor.votes_from(Slot(1)).count()), (ballot(2, 2), 1));
        assert!(acceptor.accept(ballot(1, 1), Slot(1), &entry(b"b")).is_err());
        assert_eq!(acceptor.accept(ballot(2, 2), Slot(1), &entry(b"a")), Ok(Change::New));
        assert_eq!(acceptor.accept(ballot(2, 2), Slot(1), &entry(b"a")), Ok(Change::Known));
        assert!(!acceptor.copy(Slot(1), ballot(2, 2), &entry(b"a")), "a copy does not replace a vote");
        acceptor.check();
    }

    #[test]
    #[should_panic(expected = "one-entry-per-ballot")]
    fn two_entries_for_one_slot_and_ballot_stop_the_node() {
        let mut acceptor = Acceptor::default();
        let _ = acceptor.accept(ballot(1, 1), Slot(1), &entry(b"a"));
        let _ = acceptor.accept(ballot(1, 1), Slot(1), &entry(b"b"));
    }

    #[test]
    #[should_panic(expected = "accepting-raises-promise")]
    fn vote_above_the_promise_panics() {
        let mut acceptor = Acceptor::default();
        acceptor.recover_accepted(Slot(1), ballot(2, 1), entry(b"a"));
        acceptor.promised = ballot(1, 1);
        acceptor.check();
    }

    #[test]
    fn full_acceptor_takes_only_lower_slots() {
        let mut acceptor = Acceptor::default();
        for slot in 2..2 + AHEAD_SLOTS_MAX as u64 {
            acceptor.recover_accepted(Slot(slot), ballot(1, 1), entry(b"a"));
        }
        assert!(acceptor.has_room_for(Slot(1)) && !acceptor.has_room_for(Slot(9000)));
    }
}
