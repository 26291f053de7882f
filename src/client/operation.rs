//! One operation, and how its attempts determine its outcome.
//!
//! At most one attempt is awaited at a time. An attempt is lost if its connection ended, its time ran out, or the node
//! itself did not know the outcome. After that, a refusal of another attempt can no longer make the operation
//! "certainly not done". Reads have no effect, so a lost read leaves nothing uncertain.

use super::options::HANDOVER_TIME;
use super::outcome::{Cause, End, Failure};
use super::write_id::WriteId;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_proto::kv::{KeyChanges, Op};
use synod_proto::wire::{Code, Request, RequestOp};

/// A write in doubt is settled in the last quarter of its time.
const SETTLED_PART: u32 = 4;
/// The slowest upload that a client waits for, in bytes per second. A node drops one that is a little slower.
const UPLOAD_RATE_MIN: usize = 128 << 10;
/// How many times the timeout of an attempt doubles.
const ATTEMPT_DOUBLINGS_MAX: u32 = 3;

/// A watch goes on at another node after this time without a reply, even if its node answers PING. Nodes report progress
/// more than twice as often.
const WATCH_SILENCE_MAX: Duration = Duration::from_secs(25);

/// What an operation waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wait {
    /// A connection, or a write number if too many writes are outstanding. The operation is in the send queue.
    Queue,
    /// The end of its backoff.
    Backoff(Time),
    /// The answer to its attempt.
    Answer(Attempt),
}

/// One attempt of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Attempt {
    /// The id in the frame's header.
    pub(super) request_id: u64,
    /// The receiver.
    pub(super) endpoint: usize,
    /// The time of sending.
    pub(super) sent: Time,
    /// The attempt times out at this time.
    pub(super) until: Time,
}

/// An operation from its submission to its end.
#[derive(Debug)]
pub(super) struct Operation {
    /// The caller's token.
    pub(super) token: u64,
    pub(super) op: RequestOp,
    pub(super) deadline: Time,
    /// How long after its deadline a write may still run, in case that its upload postpones the deadline.
    upload_time: Duration,
    pub(super) wait: Wait,
    /// The name by which the cluster recognizes a retry of this write. It is set for the first attempt, and never
    /// changed while an attempt may have had an effect (`operation-keeps-name`).
    pub(super) name: Option<WriteId>,
    /// From this time on, a write whose outcome is in doubt is settled instead of repeated. `None`: it never is.
    settle_at: Option<Time>,
    /// The number of attempts. For a watch, only those since its last reply.
    pub(super) tries: u32,
    /// The attempts that were refused during a handover. They lengthen neither backoffs nor timeouts.
    handover_tries: u32,
    /// When the first handover that it has met should be over.
    handover_until: Option<Time>,
    /// Number of all attempts. It tells their replies apart.
    pub(super) attempts: u64,
    /// How many times a connected endpoint was not asked because it could not serve this operation.
    pub(super) passed_over: usize,
    /// For a watch or a read at a past revision: every node asked so far has discarded its history up to this revision.
    /// `None` if no node has said so, or the watch has advanced since.
    pub(super) compacted: Option<u64>,
    /// Since when the operation has been waiting for a node to serve it. `None`: it is a watch that a node is serving.
    pub(super) unserved_since: Option<Time>,
    /// Whether an attempt that may have reached a log was lost. Never reset.
    fate_open: bool,
    /// The last failure.
    failure: Option<Failure>,
}

impl Operation {
    pub(super) fn new(token: u64, op: RequestOp, now: Time, deadline: Time) -> Operation {
        Operation {
            token,
            op,
            deadline,
            upload_time: Duration::ZERO,
            wait: Wait::Queue,
            name: None,
            settle_at: Some(deadline - deadline.since(now) / SETTLED_PART),
            tries: 0,
            handover_tries: 0,
            handover_until: None,
            attempts: 0,
            passed_over: 0,
            compacted: None,
            unserved_since: Some(now),
            fate_open: false,
            failure: None,
        }
    }

    /// Decides an earlier write whose outcome is unknown.
    pub(super) fn settle(token: u64, write: WriteId, now: Time, deadline: Time) -> Operation {
        let op = RequestOp::Write(Op::Settle);
        Operation { name: Some(write), ..Operation::new(token, op, now, deadline) }
    }

    /// Whether it decides an earlier write.
    pub(super) fn is_settle(&self) -> bool {
        self.op == RequestOp::Write(Op::Settle)
    }

    /// Whether it has many replies.
    pub(super) fn is_watch(&self) -> bool {
        matches!(self.op, RequestOp::Watch { .. })
    }

    /// Whether it may have an effect.
    pub(super) fn is_write(&self) -> bool {
        self.op.has_effect()
    }

    /// Whether any node may serve it, with the same result everywhere.
    pub(super) fn is_for_any_node(&self) -> bool {
        matches!(self.op, RequestOp::Get { .. } | RequestOp::Query(_) | RequestOp::Watch { .. })
    }

    /// Handles a reply to a watch, and returns the changes that the caller has not seen yet. The watch's next attempt
    /// will resume after them.
    pub(super) fn take_changes(&mut self, now: Time, mut changes: KeyChanges) -> KeyChanges {
        if let RequestOp::Watch { after, .. } = &mut self.op {
            changes.changes.retain(|change| change.revision > *after);
            changes.emptied = changes.emptied.into_iter().filter(|emptied| emptied.revision > *after).collect();
            changes.revision = changes.revision.max(*after);
            if changes.revision != *after {
                self.compacted = None;
            }
            *after = changes.revision;
        }

        // The watch is being served, so its earlier failures no longer count.
        self.tries = 0;
        self.failure = None;
        self.unserved_since = None;
        self.handover_tries = 0;
        self.handover_until = None;
        // While the watch is looking for a node with enough history, keep the count of nodes tried. A node that is cut
        // off always replies without the missing changes, and resetting the count would make the search endless.
        if self.compacted.is_none() {
            self.passed_over = 0;
        }

        if let Wait::Answer(attempt) = &mut self.wait {
            attempt.sent = now;
            attempt.until = now + WATCH_SILENCE_MAX;
        }
        changes
    }

    /// Whether it needs a name.
    pub(super) fn needs_name(&self) -> bool {
        matches!(self.op, RequestOp::Write(_))
    }

    /// The attempt that is awaited.
    pub(super) fn attempt(&self) -> Option<&Attempt> {
        match &self.wait {
            Wait::Answer(attempt) => Some(attempt),
            Wait::Queue | Wait::Backoff(_) => None,
        }
    }

    /// The request of an attempt sent at `now`.
    pub(super) fn request(&self, now: Time, low: u64) -> Request {
        let deadline_ms = self.deadline_ms(now);
        let op = self.request_op(now);
        match self.name {
            Some(name) => Request { deadline_ms, writer: name.writer(), number: name.number, low, op },
            None => Request { deadline_ms, ..Request::without_session(op) },
        }
    }

    /// The operation to put into the request. Near its deadline, a write that is in doubt is replaced by a `settle`.
    /// That succeeds even where the write itself would be refused, and either answer makes the outcome certain.
    fn request_op(&self, now: Time) -> RequestOp {
        if self.settles_at().is_some_and(|at| now >= at) {
            RequestOp::Write(Op::Settle)
        } else {
            self.op.clone()
        }
    }

    /// When an attempt that is sent at `now` times out. Each attempt waits for twice as long as the one before, and `first`
    /// is the wait of the first. But a write in doubt leaves time to settle it, perhaps at another node.
    pub(super) fn attempt_until(&self, now: Time, first: Duration) -> Time {
        let until = now + first * (1 << self.slow_tries().min(ATTEMPT_DOUBLINGS_MAX)) + self.op.transfer_time();
        match self.settles_at() {
            Some(settle_at) if now < settle_at => until.min(settle_at),
            Some(_) => now + first,
            None => until,
        }
    }

    /// Counts the time of the awaited attempt from `progressed`, when its connection last made progress. Returns whether the
    /// attempt has time left then. `first`: the wait of a first attempt.
    pub(super) fn extend_attempt(&mut self, now: Time, progressed: Time, first: Duration) -> bool {
        let doublings = self.slow_tries().saturating_sub(1).min(ATTEMPT_DOUBLINGS_MAX);
        let mut until = progressed + first * (1 << doublings) + self.op.transfer_time();
        let is_write = self.is_write();
        let can_be_settled = self.name.is_some();
        let Wait::Answer(attempt) = &mut self.wait else {
            return false;
        };

        // The leader passes a write on to the others, which may take as long as the way there.
        if is_write {
            until = until + progressed.since(attempt.sent);
        }
        if can_be_settled && let Some(settle_at) = self.settle_at.filter(|at| attempt.sent < *at) {
            until = until.min(settle_at);
        }

        attempt.until = until;
        now < until
    }

    /// Lets a write run even if it arrives long after its present deadline. Its time limit is part of the request, so
    /// that cannot be postponed during the upload.
    pub(super) fn allow_for_upload(&mut self) {
        self.upload_time = Duration::from_secs((self.op.payload_bytes() / UPLOAD_RATE_MIN) as u64);
    }

    /// Until when the cluster must be willing to run the write.
    pub(super) fn runs_until(&self) -> Time {
        self.deadline + self.upload_time
    }

    /// Moves the deadline to this time, if that is later. A write is settled that much later, too.
    pub(super) fn postpone(&mut self, deadline: Time) {
        let delay = deadline.since(self.deadline);
        self.deadline = self.deadline + delay;
        self.settle_at = self.settle_at.map(|at| at + delay);
    }

    /// From when the write is settled instead of repeated. `None`: it is not in doubt, or cannot be settled.
    pub(super) fn settles_at(&self) -> Option<Time> {
        let can_be_settled = self.fate_open && self.name.is_some();
        if can_be_settled { self.settle_at } else { None }
    }

    /// The attempts that count for backoffs and timeouts.
    pub(super) fn slow_tries(&self) -> u32 {
        self.tries.saturating_sub(self.handover_tries)
    }

    /// Notes a refusal, and returns whether it belongs to a handover.
    pub(super) fn meets_handover(&mut self, now: Time, code: Code) -> bool {
        if matches!(code, Code::NotLeader | Code::ShuttingDown) {
            self.handover_until.get_or_insert(now + HANDOVER_TIME);
        }
        let is_expected = matches!(code, Code::NotLeader | Code::ShuttingDown | Code::NoLeader);
        let is_met = is_expected && self.handover_until.is_some_and(|until| now < until);
        self.handover_tries += u32::from(is_met);
        is_met
    }

    /// The write has never run and never will: it may be tried again under another name.
    pub(super) fn forget_name(&mut self) {
        self.name = None;
        self.fate_open = false;
    }

    /// Lets the next attempt settle the write. Returns `false` if it is not in doubt, or cannot be settled.
    pub(super) fn settle_from(&mut self, now: Time) -> bool {
        self.settle_at = self.settle_at.map(|at| at.min(now));
        self.settles_at().is_some()
    }

    pub(super) fn never_settle(&mut self) {
        self.settle_at = None;
    }

    /// Whether an attempt that may have had an effect was lost.
    pub(super) fn is_in_doubt(&self) -> bool {
        self.fate_open
    }

    /// The time limit for the cluster. It is a little shorter than the client's. So a reply that nothing was done
    /// arrives before the client has to report an unknown outcome.
    fn deadline_ms(&self, now: Time) -> u32 {
        let left = self.deadline.since(now).as_millis();
        let margin = (left / 10).min(100);
        u32::try_from(left - margin).unwrap_or(u32::MAX).max(1)
    }

    /// Ends an attempt whose effect is unknown.
    pub(super) fn lose_attempt(&mut self, failure: Failure) {
        self.fate_open |= self.is_write();
        self.refuse_attempt(failure);
    }

    /// Ends an attempt that had no effect. Earlier attempts may have had one.
    pub(super) fn refuse_attempt(&mut self, failure: Failure) {
        self.wait = Wait::Queue;
        self.failure = Some(failure);
    }

    /// The outcome without any further answer. `otherwise`: the reason, if there was no failure yet.
    pub(super) fn give_up(&self, otherwise: Failure) -> End {
        let in_flight = self.is_write() && self.attempt().is_some();
        let mut failure = match &self.failure {
            // Prefer the last failure, which is usually a node's reply. Use `otherwise` if a write is still in flight,
            // because then the deadline is the cause, or after a lost connection, which the later dial failures explain
            // better.
            Some(failure) if !in_flight && failure.cause != Cause::ConnectionLost => failure.clone(),
            Some(earlier) if otherwise.detail.is_empty() => {
                Failure { detail: format!("before that: {}", earlier.cause.name()), ..otherwise }
            }
            Some(_) | None => otherwise,
        };
        failure.tries = self.tries;

        if self.fate_open || in_flight {
            End::Unknown(failure)
        } else {
            End::NotDone(failure)
        }
    }

    /// The outcome of a write that has not run and never will.
    pub(super) fn never(&self) -> End {
        let failure = self.failure.clone().unwrap_or_else(Operation::out_of_time);
        End::NotDone(Failure { tries: self.tries, ..failure })
    }

    /// The last failure.
    pub(super) fn failure(&self) -> Option<&Failure> {
        self.failure.as_ref()
    }

    /// The reason if the time ran out without any failure.
    pub(super) fn out_of_time() -> Failure {
        Failure::new(Cause::Deadline, "")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    fn write() -> Operation {
        let op = Op::Del { key: Bytes::from_static(b"k"), want_previous: false };
        Operation::new(1, RequestOp::Write(op), Time::ZERO, Time::from_millis(1000))
    }

    fn read() -> Operation {
        let op = RequestOp::Get { key: Bytes::from_static(b"k") };
        Operation::new(1, op, Time::ZERO, Time::from_millis(1000))
    }

    fn code(code: Code) -> Failure {
        Failure::new(Cause::Code(code), "")
    }

    #[test]
    fn a_refusal_speaks_for_its_own_attempt_alone() {
        let mut refused = write();
        refused.refuse_attempt(code(Code::Busy));
        assert_eq!(refused.give_up(Operation::out_of_time()), End::NotDone(code(Code::Busy)));

        let mut lost = write();
        lost.lose_attempt(Failure::new(Cause::ConnectionLost, ""));
        lost.refuse_attempt(code(Code::NumberForgotten));
        assert_eq!(lost.give_up(Operation::out_of_time()), End::Unknown(code(Code::NumberForgotten)));
    }

    #[test]
    fn a_read_leaves_nothing_open() {
        let mut lost = read();
        lost.lose_attempt(code(Code::LeaderLost));
        assert_eq!(lost.give_up(Operation::out_of_time()), End::NotDone(code(Code::LeaderLost)));
    }

    #[test]
    fn the_cluster_is_told_a_little_less_time_than_is_left() {
        let operation = write();
        assert_eq!(operation.request(Time::ZERO, 1).deadline_ms, 900);
        assert_eq!(operation.request(Time::from_millis(990), 1).deadline_ms, 9);
        assert_eq!(operation.request(Time::from_millis(2000), 1).deadline_ms, 1);
    }
}
