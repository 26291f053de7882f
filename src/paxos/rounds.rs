//! Confirmation rounds: how a leader knows that it still leads, and how old the state of a follower can be.
//!
//! A linearizable read needs no log entry. The leader sends heartbeats after the read has arrived, and a quorum of
//! answers proves that no higher ballot was promised before (read index; Ongaro's thesis, section 6.4). Votes for a
//! slot that was first proposed after the read arrived prove the same. The age of a stale read needs no comparison of
//! clocks: a heartbeat echoes a reading of the follower's own clock, so it was sent after that.
//!
//! A retry of an older slot confirms nothing new (`late_vote_confirms_no_read`). Although votes confirm a round too, a
//! leader sends heartbeats for reads: their answers need no sync, so reads do not wait for writes.
//!
//! A stale read reports an upper bound on the age of its state. A follower sends the reading of its clock with each
//! HEARTBEAT_ACK. The next heartbeat echoes it, and says how long ago a quorum confirmed the leader. Echoes from an
//! earlier process are ignored, and a new leader confirms nothing until everything that phase 1 reported is chosen.

use super::membership::MEMBERS_MAX;
use super::{Membership, NodeId, Slot, VoterSet};
use crate::time::{Boottime, Time};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The leader's rounds. Invariants:
/// * `confirmed-round-never-falls`: `confirmed` never falls while one ballot leads.
/// * `confirm-reads`: Messages that carry a round are sent after the round began, and so after the arrival of all reads
///   that wait for it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rounds {
    last: u64,
    confirmed: u64,
    confirmed_begun: Option<Begun>,
    begun: VecDeque<(u64, Begun)>,
    /// Which round a vote confirms. Each pair holds a slot and the last round that had begun when that slot was first
    /// proposed. It also applies to the following slots, up to the next pair.
    carried: VecDeque<(Slot, u64)>,
    answered: BTreeMap<NodeId, u64>,
    /// The voters that formed the quorum for the round `confirmed`. Voters that answered it later are not added.
    confirmed_by: VoterSet,
}

/// When a round began, before any of its messages was sent: on the clock of the timers, and on the clock that counts
/// suspension (`None`: no lease needs it).
#[derive(Clone, Copy, Debug)]
struct Begun {
    at: Time,
    clock: Option<Boottime>,
}

impl Rounds {
    /// Begins a round and returns its number, for the heartbeats that are sent next.
    /// `clock`: see [`super::read_lease`].
    pub(crate) fn begin(&mut self, now: Time, clock: Option<Boottime>) -> u64 {
        self.last += 1;
        self.begun.push_back((self.last, Begun { at: now, clock }));
        self.last
    }

    /// `slot` is proposed for the first time. Its ACCEPT is sent after the beginning of all rounds so far.
    pub(crate) fn propose(&mut self, slot: Slot) {
        let last_carried = self.carried.back().map_or(0, |(_, round)| *round);
        if self.last > last_carried {
            self.carried.push_back((slot, self.last));
        }
    }

    /// Counts the vote of `from` for `slot` as an answer to every round that began before the slot was first proposed.
    pub(crate) fn voted(&mut self, members: &Membership, from: NodeId, slot: Slot) {
        let carried = self.carried.iter().rev().find(|(first, _)| *first <= slot);
        if let Some(round) = carried.map(|(_, round)| *round)
            && round > self.confirmed
        {
            self.answer(members, from, round);
        }
    }

    /// Number of the last round.
    pub(crate) fn last(&self) -> u64 {
        self.last
    }

    /// The last round that `node` has answered; 0: none.
    pub(crate) fn answered_by(&self, node: NodeId) -> u64 {
        self.answered.get(&node).copied().unwrap_or(0)
    }

    /// Number of the last round that a quorum confirmed.
    pub(crate) fn confirmed(&self) -> u64 {
        self.confirmed
    }

    /// The quorum that was first to answer the last confirmed round; `None`: no round is confirmed.
    pub(crate) fn fastest_quorum(&self) -> Option<VoterSet> {
        Some(self.confirmed_by).filter(|quorum| !quorum.is_empty())
    }

    /// When the last confirmed round began.
    pub(crate) fn confirmed_begun(&self) -> Option<Time> {
        self.confirmed_begun.map(|begun| begun.at)
    }

    /// When the last confirmed round began, on the clock that counts suspension. The leader's lease counts from then.
    pub(crate) fn confirmed_clock(&self) -> Option<Boottime> {
        self.confirmed_begun.and_then(|begun| begun.clock)
    }

    /// Records that `from` answered `round`, and confirms the round if that completes a quorum. The leader's own answer
    /// is recorded like any other, because it gives none while its acceptor has failed.
    pub(crate) fn answer(&mut self, members: &Membership, from: NodeId, round: u64) {
        let highest = self.answered.entry(from).or_insert(0);
        *highest = (*highest).max(round.min(self.last));

        // The highest round that a quorum has reached is confirmed.
        let answered = |node| self.answered_by(node);
        let reached = reached_by_quorum(members, answered);
        if reached > self.confirmed {
            let mut quorum = VoterSet::EMPTY;
            for node in members.voters().iter().filter(|node| answered(**node) >= reached) {
                members.add(&mut quorum, *node);
            }
            assert!(
                members.is_majority(quorum),
                "confirm-reads: round {reached} has {} answers in {members}",
                quorum.len()
            );
            self.confirmed_by = quorum;
        }

        self.confirm(reached);
    }

    /// Drops the answers of `node`, which lost the state that gave them.
    pub(crate) fn forget(&mut self, node: NodeId) {
        self.answered.remove(&node);
    }

    /// Marks all rounds up to `round` as confirmed, and drops what was kept for them.
    fn confirm(&mut self, round: u64) {
        while let Some((number, begun)) = self.begun.front().copied() {
            if number > round {
                break;
            }
            self.begun.pop_front();
            assert!(number > self.confirmed, "confirmed-round-never-falls: round {number} after {}", self.confirmed);
            self.confirmed = number;
            self.confirmed_begun = Some(begun);
        }

        // The last pair always stays, because votes for later slots confirm its round.
        while self.carried.len() > 1 && self.carried[1].1 <= self.confirmed {
            self.carried.pop_front();
        }
    }
}

/// Whose pause excuses a peer's silence.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Pauser {
    /// This node pauses, and reads no messages meanwhile.
    Own,
    Peer,
}

/// When a peer's silence begins to count: at its last message, or at the end of a pause.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Heard {
    at: Time,
    /// The end of this node's pause and of the peer's, indexed by [`Pauser`]. They are kept apart because they may
    /// overlap, and the end of one must not end the other.
    paused_until: [Time; 2],
}

impl Heard {
    pub(crate) fn new(at: Time) -> Heard {
        Heard { at, ..Heard::default() }
    }

    pub(crate) fn at(&self) -> Time {
        self.paused_until.into_iter().fold(self.at, Time::max)
    }

    pub(crate) fn hear(&mut self, now: Time) {
        self.at = self.at.max(now);
    }

    /// The next `length` does not count as silence. This replaces the last pause of `pauser`.
    pub(crate) fn allow_silence(&mut self, pauser: Pauser, now: Time, length: Duration) {
        self.at = self.at().min(now);
        self.paused_until[pauser as usize] = self.at + length;
    }
}

/// When a leader last heard each member. Without a quorum it steps down.
#[derive(Clone, Debug, Default)]
pub(crate) struct LastHeard(BTreeMap<NodeId, Heard>);

impl LastHeard {
    /// All members count as heard at `now`: a new leader gives them one election timeout.
    pub(crate) fn all(members: &Membership, now: Time) -> LastHeard {
        LastHeard(members.voters().iter().map(|node| (*node, Heard::new(now))).collect())
    }

    /// `from` confirmed the leader. A refusal does not count.
    pub(crate) fn hear(&mut self, from: NodeId, now: Time) {
        self.0.entry(from).or_default().hear(now);
    }

    /// If `node` was heard within `timeout`, the next `length` does not count as its silence.
    pub(crate) fn allow_silence(
        &mut self,
        node: NodeId,
        pauser: Pauser,
        now: Time,
        length: Duration,
        timeout: Duration,
    ) {
        if let Some(heard) = self.0.get_mut(&node).filter(|heard| now.since(heard.at()) < timeout) {
            heard.allow_silence(pauser, now, length);
        }
    }

    /// When the quorum is lost if no node is heard again.
    pub(crate) fn quorum_until(&self, members: &Membership, timeout: Duration) -> Time {
        let heard = |node| self.0.get(&node).map_or(Time::ZERO, Heard::at);
        reached_by_quorum(members, heard) + timeout
    }

    /// Members that were heard after `since`.
    pub(crate) fn after(&self, members: &Membership, since: Time) -> VoterSet {
        let mut set = VoterSet::EMPTY;
        for (node, _) in self.0.iter().filter(|(_, heard)| heard.at() > since) {
            members.add(&mut set, *node);
        }
        set
    }

    /// This node's own event loop was blocked for `span`, so others may have been heard late.
    pub(crate) fn extend_deadline(&mut self, span: Duration) {
        for heard in self.0.values_mut() {
            *heard = Heard { at: heard.at + span, paused_until: heard.paused_until.map(|end| end + span) };
        }
    }
}

/// The highest value that a quorum has reached, where `of` gives the value of each voter. It is needed in every turn,
/// so it allocates nothing.
fn reached_by_quorum<T: Copy + Default + Ord>(members: &Membership, of: impl Fn(NodeId) -> T) -> T {
    // Small clusters get a small array. This runs several times per iteration of the event loop, and clearing the large
    // array would cost more than the rest of the function.
    let reached = match members.voters().len() {
        count @ ..=7 => &mut [T::default(); 7][..count],
        count => &mut [T::default(); MEMBERS_MAX][..count],
    };
    for (place, node) in reached.iter_mut().zip(members.voters()) {
        *place = of(*node);
    }

    reached.sort_unstable_by(|a, b| b.cmp(a));
    reached[members.quorum() - 1]
}

/// How old the state of this node can be, compared with the leader's. Invariant:
/// * `stale-reads-state-their-age`: The age is counted from the last moment for which a quorum confirmed the leader. So
///   the state includes every write that was acknowledged longer ago.
#[derive(Clone, Debug, Default)]
pub(crate) struct Freshness {
    /// The applied state includes all that the leader had chosen at this time.
    fresh_at: Option<Time>,
    /// A slot, and the value that `fresh_at` takes once that slot is applied.
    pending: Option<(Slot, Time)>,
}

impl Freshness {
    /// Records a heartbeat that was sent after `sent_after` on this node's clock. A quorum had confirmed the leader at
    /// most `confirmed` before it was sent. So once `chosen_upto` is applied, the state is current as of
    /// `sent_after - confirmed`.
    pub(crate) fn heartbeat(&mut self, sent_after: Time, confirmed: Duration, chosen_upto: Slot, applied: Slot) {
        let at = sent_after - confirmed;

        // Keep an older pending slot until it is applied. A slow follower would otherwise wait for newer slots for
        // ever. The exception is a new slot that is already applied, because it needs no wait.
        let is_waiting = self.pending.is_some_and(|(slot, _)| slot > applied);
        if !is_waiting || applied >= chosen_upto {
            self.advance(applied);
            self.pending = Some((chosen_upto, at));
        }
        self.advance(applied);
    }

    /// The highest possible age of the state applied up to `applied`. `None`: unknown.
    pub(crate) fn age(&self, now: Time, applied: Slot) -> Option<Duration> {
        let reached = self.pending.filter(|(slot, _)| *slot <= applied).map(|(_, at)| at);
        self.fresh_at.max(reached).map(|at| now.since(at))
    }

    /// Moves `fresh_at` forward if the pending slot has been applied.
    fn advance(&mut self, applied: Slot) {
        if let Some((slot, at)) = self.pending
            && slot <= applied
        {
            self.fresh_at = self.fresh_at.max(Some(at));
            self.pending = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quorum_of_answers_confirms_a_round() {
        let members = Membership::founding([NodeId(1), NodeId(2), NodeId(3)]);
        let mut rounds = Rounds::default();
        let first = rounds.begin(Time::from_millis(1), None);
        let second = rounds.begin(Time::from_millis(2), None);
        rounds.answer(&members, NodeId(2), first);
        rounds.answer(&members, NodeId(2), first);
        assert_eq!(rounds.confirmed(), 0, "one node answering twice is no quorum");
        rounds.answer(&members, NodeId(1), second);
        assert_eq!((rounds.confirmed(), rounds.confirmed_begun()), (first, Some(Time::from_millis(1))));
        rounds.answer(&members, NodeId(3), 99);
        assert_eq!(rounds.confirmed(), second, "a round that was never begun is not confirmed");
    }

    #[test]
    fn overlapping_pauses_end_independently() {
        let ms = Time::from_millis;
        let second = Duration::from_secs(1);
        for (long, short) in [(Pauser::Peer, Pauser::Own), (Pauser::Own, Pauser::Peer)] {
            let mut heard = Heard::new(ms(100));
            heard.allow_silence(long, ms(100), 2 * second);
            heard.allow_silence(short, ms(150), second);
            heard.allow_silence(short, ms(300), Duration::ZERO);
            assert_eq!(heard.at(), ms(2_100));
            heard.allow_silence(long, ms(900), Duration::ZERO);
            assert_eq!(heard.at(), ms(900));
        }
    }

    #[test]
    fn answer_of_a_lost_incarnation_is_dropped() {
        let members = Membership::founding((1..=5).map(NodeId));
        let mut rounds = Rounds::default();
        let round = rounds.begin(Time::from_millis(1), None);
        rounds.answer(&members, NodeId(1), round);
        rounds.answer(&members, NodeId(2), round);
        rounds.forget(NodeId(2));
        rounds.answer(&members, NodeId(3), round);
        assert_eq!(rounds.confirmed(), 0, "n1 and n3 are two of five");
        rounds.answer(&members, NodeId(4), round);
        assert_eq!(rounds.confirmed(), round);
    }

    #[test]
    fn vote_confirms_only_earlier_rounds() {
        let members = Membership::founding([NodeId(1), NodeId(2), NodeId(3)]);
        let mut rounds = Rounds::default();
        rounds.propose(Slot(1)); // before any round: it carries none
        let first = rounds.begin(Time::from_millis(1), None);
        rounds.answer(&members, NodeId(1), first);
        rounds.voted(&members, NodeId(2), Slot(1));
        assert_eq!(rounds.confirmed(), 0, "the slot was proposed before the round began");
        rounds.propose(Slot(2));
        rounds.propose(Slot(3));
        let second = rounds.begin(Time::from_millis(2), None);
        rounds.answer(&members, NodeId(1), second);
        rounds.voted(&members, NodeId(2), Slot(3));
        assert_eq!(rounds.confirmed(), first, "slot 3 was proposed before the second round");
        rounds.propose(Slot(4));
        rounds.voted(&members, NodeId(3), Slot(5));
        assert_eq!(rounds.confirmed(), second);
        rounds.propose(Slot(6));
        assert_eq!(rounds.carried, [(Slot(4), second)], "memory does not grow with slots or confirmed rounds");
    }

    #[test]
    fn quorum_times_out_with_its_oldest_answer() {
        let ms = Time::from_millis;
        let timeout = Duration::from_millis(100);
        let members = Membership::founding((1..=5).map(NodeId));
        let mut heard = LastHeard::all(&members, ms(10));
        assert_eq!(heard.quorum_until(&members, timeout), ms(110));
        heard.hear(NodeId(4), ms(30));
        heard.hear(NodeId(2), ms(20));
        assert_eq!(heard.quorum_until(&members, timeout), ms(110), "two of five are not a quorum");
        heard.hear(NodeId(1), ms(40));
        assert_eq!(heard.quorum_until(&members, timeout), ms(120));
        let most = Membership::founding((1..=64).map(NodeId));
        let mut heard = LastHeard::default();
        for node in 1..=64 {
            heard.hear(NodeId(node), ms(u64::from(node) * 37 % 64));
        }
        assert_eq!(heard.quorum_until(&most, timeout), ms(131), "33 of 64 were heard at 31 ms or later");
    }

    #[test]
    fn stale_read_age_is_an_upper_bound() {
        let ms = Time::from_millis;
        let mut fresh = Freshness::default();
        assert_eq!(fresh.age(ms(5), Slot(0)), None);
        fresh.heartbeat(ms(10), Duration::from_millis(4), Slot(7), Slot(5));
        assert_eq!(fresh.age(ms(20), Slot(6)), None, "slot 7 is not applied yet");
        assert_eq!(fresh.age(ms(20), Slot(7)), Some(Duration::from_millis(14)));
    }

    #[test]
    fn lagging_follower_still_learns_its_age() {
        let ms = Time::from_millis;
        let mut fresh = Freshness::default();
        fresh.heartbeat(ms(10), Duration::ZERO, Slot(7), Slot(5));
        fresh.heartbeat(ms(20), Duration::ZERO, Slot(9), Slot(6));
        assert_eq!(fresh.age(ms(30), Slot(7)), Some(Duration::from_millis(20)));
    }
}
