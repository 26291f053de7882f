//! Read index: how a node that does not lead answers linearizable reads from its own state.
//!
//! It requests the leader's chosen prefix once a turn, for all reads that have arrived (message READ_POSITION). The
//! leader handles the request like a read of its own: it notes the chosen prefix, confirms that it still leads, and
//! answers once it has applied that prefix. Every write that was acknowledged before the request is at or below the
//! slot in the answer. The other node applies up to that slot and then answers its reads. Source: Ongaro's thesis,
//! section 6.4, "Processing read-only queries more efficiently".
//!
//! A voter's request also confirms the leader. Where two voters are a quorum, the leader then needs no round, and the read
//! takes one round trip. Invariants:
//! * `read-index-requested-after-reads`: A request leaves after the arrival of all reads that wait under its number or
//!   a lower one. So an answer holds for all of these, whichever leader sends it and however late, and for no others.
//! * `read-index-request-names-start`: A request names the start of the process that sent it. An answer to an earlier
//!   process serves no read.
//! * `ask-for-position`: A read is answered by a state that has applied its read index. Whether this node votes does
//!   not matter: all that it has applied was chosen.
//!
//! No request is refused. A node that does not lead, or stops leading before the request is confirmed, sends no reply.
//! A request without an answer is sent again, with a growing pause, and at once to a new leader or over a new
//! connection.
//!
//! A request confirms the ballot that its voter follows, under the conditions of a HEARTBEAT_ACK. That is enough
//! because the voter and the leader have both checked their promises after the read arrived
//! (`confirmation_must_complete_a_quorum`). It confirms no other read, and grants no read lease.
//! Two of five voters are no quorum, so there the leader still needs its round (`two_of_five_confirm_no_read`).
//!
//! A follower does not count the votes on a write that it has forwarded, although that would save a round trip. It
//! could then answer ahead of the leader's read index, so every read would have to wait for open writes.
//!
//! Reads survive a leader change, but not a period without a leader. A node that is cut off refuses them, so that its
//! clients try other nodes.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use synod_paxos::message::ReadPositionId;
use synod_paxos::time::Time;
use synod_paxos::{NodeId, Slot, Start};

/// Most requests that wait for a leader's confirmation; those of one peer and turn count once. Further ones are
/// dropped, and sent again by their nodes.
pub(super) const PENDING_MAX: usize = 1_024;
/// How often the pause before a request is sent again doubles.
const PAUSE_DOUBLINGS_MAX: u32 = 3;

/// Read index requests since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadIndexCounts {
    /// Requests that this node sent.
    pub requested: u64,
    /// Requests that this node answered as the leader.
    pub answered: u64,
    /// Reads that this node answered, or will answer, from its own state with a read index.
    pub reads: u64,
}

/// At a node that does not lead: its last request to the leader.
#[derive(Debug)]
pub(super) struct ReadIndexRequest {
    last: ReadPositionId,
    /// When the last request is sent again, if no answer comes; `None` while no read waits for one.
    resend_at: Option<Time>,
    /// How often it was sent again since the last answer.
    repeats: u32,
}

/// At the leader: requests of other nodes that are not confirmed yet.
#[derive(Debug, Default)]
pub(super) struct PendingReadIndex {
    /// Arrived in this turn: the last request of each node, whose answer serves the earlier ones.
    new: BTreeMap<NodeId, ReadPositionId>,
    /// In order of their rounds. Bound: [`PENDING_MAX`].
    confirming: VecDeque<Confirming>,
}

#[derive(Debug)]
struct Confirming {
    from: NodeId,
    request: ReadPositionId,
    round: u64,
    index: Slot,
}

impl ReadIndexRequest {
    pub(super) fn new(start: Start) -> ReadIndexRequest {
        ReadIndexRequest { last: ReadPositionId { start: start.token, number: 0 }, resend_at: None, repeats: 0 }
    }

    /// Whether `request` was sent by this process.
    pub(super) fn is_own(&self, request: ReadPositionId) -> bool {
        request.start == self.last.start
    }

    /// There is a new leader or a new connection to it: a request that is not answered is sent again at the end of this
    /// turn.
    pub(super) fn resend_now(&mut self, now: Time) {
        self.resend_at = self.resend_at.map(|_| now);
        self.repeats = 0;
    }

    pub(super) fn is_overdue(&self, now: Time) -> bool {
        self.resend_at.is_some_and(|due| now >= due)
    }

    /// The request to send now: a new one if there are new reads (`read-index-requested-after-reads`), else the last
    /// one again.
    pub(super) fn next(&mut self, now: Time, has_new_reads: bool, pause: Duration) -> ReadPositionId {
        if self.is_overdue(now) {
            self.repeats = (self.repeats + 1).min(PAUSE_DOUBLINGS_MAX);
        }
        self.last.number += u64::from(has_new_reads);
        self.resend_at = Some(now + pause * (1 << self.repeats));
        self.last
    }

    /// An answer has arrived. `is_awaited`: whether reads still wait for the answer to a later request.
    pub(super) fn on_answer(&mut self, is_awaited: bool) {
        self.repeats = 0;
        if !is_awaited {
            self.resend_at = None;
        }
    }
}

impl PendingReadIndex {
    pub(super) fn len(&self) -> usize {
        self.new.len() + self.confirming.len()
    }

    /// Whether requests wait for a round of confirmation to begin.
    pub(super) fn needs_round(&self) -> bool {
        !self.new.is_empty()
    }

    pub(super) fn push(&mut self, from: NodeId, request: ReadPositionId) {
        if self.len() < PENDING_MAX {
            self.new.insert(from, request);
        }
    }

    /// Adds a request that needs no round. It goes before those that wait for one.
    pub(super) fn push_confirmed(&mut self, from: NodeId, request: ReadPositionId, index: Slot) {
        if self.len() < PENDING_MAX {
            let place = self.confirming.partition_point(|waiting| waiting.round == 0);
            self.confirming.insert(place, Confirming { from, request, round: 0, index });
        }
    }

    /// All new requests are answered once `round`, which began after they arrived, is confirmed and `index` is applied.
    pub(super) fn begin_round(&mut self, round: u64, index: Slot) {
        let new = std::mem::take(&mut self.new).into_iter();
        self.confirming.extend(new.map(|(from, request)| Confirming { from, request, round, index }));
    }

    /// This leader campaigns for a higher ballot: rounds under way no longer count, and their requests are new again.
    pub(super) fn restart(&mut self) {
        // The newer requests are inserted last, so that the last request of each node is kept.
        let newer = std::mem::take(&mut self.new);
        let older = self.confirming.drain(..);
        self.new.extend(older.map(|Confirming { from, request, .. }| (from, request)));
        self.new.extend(newer);
    }

    pub(super) fn clear(&mut self) {
        *self = PendingReadIndex::default();
    }

    /// Takes the requests that can be answered: the last one of each node, which serves the others.
    pub(super) fn take_ready(&mut self, confirmed_round: u64, applied: Slot) -> BTreeMap<NodeId, ReadPositionId> {
        let mut ready = BTreeMap::<NodeId, ReadPositionId>::new();
        while let Some(next) = self.confirming.front()
            && next.round <= confirmed_round
            && next.index <= applied
        {
            // A confirmed request may have overtaken an earlier one.
            let last = ready.entry(next.from).or_insert(next.request);
            if last.start != next.request.start || last.number < next.request.number {
                *last = next.request;
            }
            self.confirming.pop_front();
        }
        ready
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(number: u64) -> ReadPositionId {
        ReadPositionId { start: 7, number }
    }

    #[test]
    fn a_request_is_answered_when_its_round_is_confirmed_and_its_index_is_applied() {
        let n2 = NodeId(2);
        let n3 = NodeId(3);
        let mut pending = PendingReadIndex::default();
        pending.push(n2, request(1));
        pending.begin_round(4, Slot(9));
        pending.push(n2, request(2));
        pending.push(n3, request(1));
        pending.begin_round(5, Slot(9));
        pending.push(n2, request(3));
        assert!(pending.take_ready(3, Slot(9)).is_empty(), "not confirmed");
        assert!(pending.take_ready(5, Slot(8)).is_empty(), "not applied");
        assert_eq!(pending.take_ready(4, Slot(9)), [(n2, request(1))].into());
        assert_eq!(pending.take_ready(9, Slot(9)), [(n2, request(2)), (n3, request(1))].into());
        assert!(pending.needs_round() && pending.len() == 1, "the last has no round yet");
    }

    #[test]
    fn requests_beyond_the_bound_are_dropped_and_a_new_ballot_keeps_the_last_of_each_node() {
        let mut pending = PendingReadIndex::default();
        for number in 1..=PENDING_MAX as u64 + 5 {
            pending.push(NodeId(2), request(number));
            pending.begin_round(number, Slot(1));
        }
        assert_eq!(pending.len(), PENDING_MAX);
        pending.restart();
        assert_eq!(pending.len(), 1);
        pending.begin_round(1, Slot(1));
        assert_eq!(pending.take_ready(1, Slot(1)), [(NodeId(2), request(PENDING_MAX as u64))].into());
    }

    #[test]
    fn a_request_is_sent_again_after_growing_pauses_under_its_own_number() {
        let ms = Time::from_millis;
        let pause = Duration::from_millis(10);
        let mut last = ReadIndexRequest::new(Start { counter: 1, token: 7 });
        assert_eq!(last.next(ms(0), true, pause), request(1));
        assert!(!last.is_overdue(ms(9)) && last.is_overdue(ms(10)));
        assert_eq!(last.next(ms(10), false, pause), request(1));
        assert!(!last.is_overdue(ms(29)) && last.is_overdue(ms(30)));
        last.resend_now(ms(12));
        assert!(last.is_overdue(ms(12)), "there is a new leader");
        assert_eq!(last.next(ms(12), true, pause), request(2));
        last.on_answer(false);
        assert!(!last.is_overdue(ms(1_000)));
        last.resend_now(ms(1_000));
        assert!(!last.is_overdue(ms(1_000)), "no read waits for an answer");
    }
}
