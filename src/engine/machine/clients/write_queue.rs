//! Writes that wait to be proposed.

use super::attempt::{Attempt, Connection};
use super::reply::Requester;
use crate::kv::effect::PROGRAM_BYTES_MAX;
use crate::kv::elements::elements_bytes;
use crate::kv::{Author, Command, LeaseQuery, Op, Query};
use crate::machine::io::OWN_CONNECTION;
use bytes::Bytes;
use std::collections::VecDeque;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_proto::kv::Subject;
use synod_proto::wire::{Request, RequestOp};

/// The longest time for which short writes pass the first long one.
const PASSED_FOR_MAX: Duration = Duration::from_millis(100);

/// A write that waits to be proposed.
#[derive(Debug)]
pub(super) struct QueuedWrite {
    pub(super) requester: Requester,
    pub(super) command: Command,
    pub(super) author: Author,
    /// When the write arrived, in real time and by the service clock. `service_since` is reset when a long write joins
    /// the short ones.
    pub(super) since: Time,
    pub(super) service_since: Time,
    pub(super) deadline: Time,
    pub(super) bytes: usize,
    /// For a program: its next attempt, and whether it has waited for a slot.
    pub(super) attempt: Attempt,
    pub(super) has_waited: bool,
}

impl QueuedWrite {
    pub(super) fn program(&self) -> Option<&Bytes> {
        match &self.command.op {
            Op::Program(program) => Some(program),
            _ => None,
        }
    }

    /// About the size of its keys and values, or of its program.
    pub(super) fn payload_bytes(&self) -> usize {
        op_bytes(&self.command.op)
    }

    /// Whether this node has sent it for its own background work.
    pub(super) fn is_own(&self) -> bool {
        matches!(self.requester, Requester::Client(id) if id.connection == OWN_CONNECTION)
    }

    pub(super) fn connection(&self) -> Connection {
        Connection::of(self.requester, Some(self.command.writer.id()))
    }
}

/// A queue of writes, in order of arrival, except that short ones pass long ones.
///
/// The first long write joins the short ones once as many bytes as its own have passed it, or after [`PASSED_FOR_MAX`]. So
/// neither kind starves.
#[derive(Debug, Default)]
pub(super) struct WriteQueue {
    queue: VecDeque<QueuedWrite>,
    bytes: usize,
    programs: usize,
    /// This many writes at the end are long, and were never taken.
    long: usize,
    /// Since when short writes have passed the first long one, by the service clock, and their bytes.
    passed: Option<(Time, usize)>,
}

impl WriteQueue {
    pub(super) fn len(&self) -> usize {
        self.queue.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// How many of the writes are programs.
    pub(super) fn programs(&self) -> usize {
        self.programs
    }

    /// About how long a write that arrives now would wait: as long as the first of its size has. Pauses do not count.
    pub(super) fn wait(&self, service_time: Time, is_long: bool) -> Duration {
        let short = self.len() - self.long;
        let first = if is_long {
            self.queue.get(short).or(self.queue.front())
        } else {
            self.queue.range(..short).next()
        };
        first.map_or(Duration::ZERO, |first| service_time.since(first.service_since))
    }

    #[inline]
    pub(super) fn push(&mut self, write: QueuedWrite, is_long: bool) {
        self.bytes += write.bytes;
        self.programs += usize::from(write.program().is_some());
        if !is_long && self.long > 0 {
            self.pass_first_long(write.service_since, write.bytes);
        }
        if is_long || self.long == 0 {
            self.queue.push_back(write);
        } else {
            self.queue.insert(self.len() - self.long, write);
        }
        self.long += usize::from(is_long);
    }

    /// A short write of `bytes` arrives while long ones wait.
    fn pass_first_long(&mut self, service_time: Time, bytes: usize) {
        let index = self.len() - self.long;
        let first = &mut self.queue[index];
        let (since, passed) = self.passed.get_or_insert((service_time, 0));
        if *passed < first.bytes && service_time.since(*since) < PASSED_FOR_MAX {
            *passed += bytes;
        } else {
            first.service_since = service_time; // otherwise its long wait would get short writes refused
            self.long -= 1;
            self.passed = None;
        }
    }

    /// Puts back the write that was taken last.
    pub(super) fn push_front(&mut self, write: QueuedWrite) {
        self.bytes += write.bytes;
        self.programs += usize::from(write.program().is_some());
        self.queue.push_front(write);
    }

    /// The next attempt of the first write, if that is a program or has its turn for a chain.
    pub(super) fn first_attempt(&self) -> Option<Attempt> {
        let first = self.queue.front()?;
        (first.program().is_some() || first.attempt.is_full()).then_some(first.attempt)
    }

    /// Whether the first write is a program that has waited for a slot.
    pub(super) fn has_first_waited(&self) -> bool {
        self.queue.front().is_some_and(|first| first.has_waited)
    }

    /// The next write, if it fits into `free_bytes` or `is_first` in its batch: one command always fits.
    pub(super) fn pop_fitting(&mut self, free_bytes: usize, is_first: bool) -> Option<QueuedWrite> {
        let next = self.queue.front()?;
        if !is_first && next.bytes > free_bytes {
            return None;
        }

        let write = self.queue.pop_front()?;
        // The long writes are at the end of the queue. If their count now exceeds its length, the first of them was
        // just taken, and nothing passes it any more.
        if self.long > self.len() {
            self.long = self.len();
            self.passed = None;
        }
        self.bytes -= write.bytes;
        self.programs -= usize::from(write.program().is_some());
        assert!(
            !self.is_empty() || self.bytes == 0,
            "totals-match-contents: {} bytes without a queued write",
            self.bytes
        );
        Some(write)
    }

    /// Takes the requesters of all writes whose deadline has passed.
    pub(super) fn take_expired(&mut self, now: Time) -> Vec<Requester> {
        self.take_if(|write| now >= write.deadline)
    }

    pub(super) fn take_all(&mut self) -> Vec<Requester> {
        self.take_if(|_| true)
    }

    /// Removes the writes for which `is_taken` holds, and returns their requesters.
    fn take_if(&mut self, is_taken: impl Fn(&QueuedWrite) -> bool) -> Vec<Requester> {
        let mut taken = Vec::new();
        self.long = self.queue.range(self.len() - self.long..).filter(|write| !is_taken(write)).count();
        if self.long == 0 {
            self.passed = None;
        }

        let bytes = &mut self.bytes;
        let programs = &mut self.programs;
        self.queue.retain(|write| {
            let is_taken = is_taken(write);
            if is_taken {
                *bytes -= write.bytes;
                *programs -= usize::from(write.program().is_some());
                taken.push(write.requester);
            }
            !is_taken
        });
        taken
    }
}

/// The approximate memory of a request in bytes, as the queues count it. The payload counts only up to
/// `PROGRAM_BYTES_MAX`, so that a large request fits into a queue and does not keep others out. The rest of its memory
/// is reserved where it came from: in the gateway, or in `uploads`.
#[inline]
pub(super) fn request_bytes(request: &Request) -> usize {
    let payload = match &request.op {
        RequestOp::Write(op) => op_bytes(op),
        RequestOp::Get { key } | RequestOp::GetStale { key, .. } | RequestOp::Elements { key, .. } => key.len(),
        RequestOp::ReadProgram(program) => program.len(),
        RequestOp::Query(query) | RequestOp::QueryStale { query, .. } => query_bytes(query),
        RequestOp::ClusterConfig(_) => synod_proto::cluster_config::CONFIG_BYTES_MAX,
        RequestOp::Members(_) => synod_proto::wire::members::VIEW_BYTES_MAX,
        RequestOp::Status
        | RequestOp::FinishUpgrade
        | RequestOp::Nodes
        | RequestOp::Init(_)
        | RequestOp::ReplyPart { .. }
        | RequestOp::WritePart(_)
        | RequestOp::Watch { .. }
        | RequestOp::Unwatch { .. } => 0, // replied to at once
    };
    payload.min(PROGRAM_BYTES_MAX) + size_of::<QueuedWrite>()
}

fn query_bytes(query: &Query) -> usize {
    match query {
        Query::Keys(keys) | Query::Leases(LeaseQuery::OfKeys(keys)) => {
            keys.iter().map(|key| key.len() + size_of::<Bytes>()).sum()
        }
        Query::Range(range) | Query::Changes { range, .. } | Query::Leases(LeaseQuery::Range(range)) => {
            range.start.len() + range.end.len() + size_of::<Query>()
        }
        Query::RevisionAt(_) => size_of::<Query>(),
        Query::At { query, .. } => query_bytes(query) + size_of::<Query>(),
        Query::Leases(LeaseQuery::Keys { lease, start }) => lease.len() + start.len() + size_of::<Query>(),
    }
}

fn op_bytes(op: &Op) -> usize {
    match op.describe() {
        Subject::Session { .. } | Subject::Replies => 0,
        Subject::Key { key, value, expected, .. } => {
            key.len() + value.map_or(0, Bytes::len) + expected.map_or(0, Bytes::len)
        }
        Subject::Collection { key, elements, .. } => key.len() + elements_bytes(elements) + size_of_val(elements),
        Subject::Prefix(prefix) => prefix.len(),
        Subject::Txn(txn) => txn.memory_bytes(),
        Subject::Program(program) => program.len(),
        Subject::Effects(effects) => effects.encoded_bytes(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::Writer;
    use crate::machine::RequestId;
    use synod_paxos::LogTime;

    fn write(bytes: usize, now: Time) -> QueuedWrite {
        let writer = Writer::Client { id: 1, valid_until: LogTime(0) };
        QueuedWrite {
            requester: Requester::Client(RequestId { connection: 1, request: 1 }),
            command: Command { writer, number: 1, low: 1, op: Op::Settle },
            author: Author::NOBODY,
            since: now,
            service_since: now,
            deadline: now,
            bytes,
            attempt: Attempt::First,
            has_waited: false,
        }
    }

    #[test]
    fn long_writes_get_their_turns_while_short_ones_keep_the_queue_busy() {
        const LONG: usize = 70_000;
        // One short write arrives and one write leaves every 10 ms.
        for (short, expected) in [(60_000, [3, 7]), (100, [11, 23])] {
            let mut queue = WriteQueue::default();
            let mut turns = Vec::new();
            for bytes in [LONG, LONG, short] {
                queue.push(write(bytes, Time::ZERO), bytes == LONG);
            }
            for turn in 1..100 {
                let now = Time::from_millis(10 * turn);
                queue.push(write(short, now), false);
                assert!(queue.wait(now, false) <= Duration::from_millis(30));
                if queue.pop_fitting(0, true).unwrap().bytes == LONG {
                    turns.push(turn);
                }
            }
            assert_eq!(turns, expected);
        }
    }
}
