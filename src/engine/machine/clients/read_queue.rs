//! Reads that wait.
//!
//! A linearizable read needs no log entry. Together with `barrier-before-service` and `ask-for-position` this gives
//! `linearizability`:
//! * `confirm-reads`: The leader answers a read after a quorum has replied to messages that were sent after the read
//!   arrived.
//! * `reads-see-done-writes`: The read is answered once the prefix that was chosen when it arrived is applied.
//!
//! All reads that arrive in one turn share one round. No read waits for a write that arrived with it or later. Any
//! other node takes the prefix from the leader (`read_index`). A stale read waits at most for a given slot.

use super::attempt::Attempt;
use super::reply::Requester;
use crate::kv::{Point, Query};
use bytes::Bytes;
use std::collections::VecDeque;
use synod_paxos::time::Time;
use synod_paxos::{LogTime, Slot};
use synod_proto::cluster_config::ConfigRequest;
use synod_proto::wire::{Request, RequestOp};

#[derive(Debug)]
pub(super) struct Read {
    pub(super) requester: Requester,
    pub(super) what: Lookup,
    pub(super) deadline: Time,
}

/// What a read asks for.
#[derive(Debug)]
pub(super) enum Lookup {
    Key(Bytes),
    /// Boxed, so that reads of one key stay small.
    Query(Box<Query>),
    /// Key, version and rank.
    Elements(Box<(Bytes, u64, u64)>),
    Program(Box<Bytes>),
    /// A request with a transaction that only reads. The whole request is kept, with its client id and number, because
    /// it may have to be forwarded as a write.
    Txn(Box<Request>),
    /// The cluster's users and settings.
    ClusterConfig(Box<ConfigRequest>),
}

impl Lookup {
    /// The point and the query of a read of the past.
    pub(super) fn old(&self) -> Option<(Point, Query)> {
        let Lookup::Query(query) = self else { return None };
        match &**query {
            Query::At { revision, query } => Some((Point::Revision(*revision), (**query).clone())),
            Query::RevisionAt(moment) => Some((Point::Time(*moment), Query::Keys(Vec::new()))),
            _ => None,
        }
    }
}

impl TryFrom<Request> for Lookup {
    /// The request itself, if it is not a linearizable read.
    type Error = Request;

    #[inline]
    fn try_from(request: Request) -> Result<Lookup, Request> {
        match request.op {
            RequestOp::Get { key } => Ok(Lookup::Key(key)),
            RequestOp::Query(query) => Ok(Lookup::Query(query.into())),
            RequestOp::Elements { key, version, rank } => Ok(Lookup::Elements((key, version, rank).into())),
            RequestOp::ReadProgram(program) => Ok(Lookup::Program(program.into())),
            RequestOp::ClusterConfig(asked) if asked.replacement.is_none() => Ok(Lookup::ClusterConfig(asked)),
            _ if request.op.read_only_txn().is_some() => Ok(Lookup::Txn(request.into())),
            _ => Err(request),
        }
    }
}

impl From<Lookup> for Request {
    fn from(what: Lookup) -> Request {
        Request::without_session(match what {
            Lookup::Key(key) => RequestOp::Get { key },
            Lookup::Query(query) => RequestOp::Query(*query),
            Lookup::Elements(asked) => {
                let (key, version, rank) = *asked;
                RequestOp::Elements { key, version, rank }
            }
            Lookup::Program(program) => RequestOp::ReadProgram(*program),
            Lookup::Txn(request) => return *request,
            Lookup::ClusterConfig(asked) => RequestOp::ClusterConfig(asked),
        })
    }
}

/// A read-only program that waits only for time to run.
#[derive(Debug)]
pub(super) struct ReadyProgram {
    pub(super) requester: Requester,
    pub(super) program: Bytes,
    pub(super) deadline: Time,
    /// See [`ReadIndex::clock`].
    pub(super) clock: Option<LogTime>,
    pub(super) attempt: Attempt,
}

impl From<ReadyProgram> for Read {
    fn from(ready: ReadyProgram) -> Read {
        Read { requester: ready.requester, what: Lookup::Program(ready.program.into()), deadline: ready.deadline }
    }
}

/// A read with what it waits for.
#[derive(Debug)]
struct Waiting<For> {
    read: Read,
    until: For,
}

/// At the leader: a read is answered once `round` is confirmed and `index` is applied.
#[derive(Debug)]
struct Confirmation {
    round: u64,
    index: Slot,
}

impl Confirmation {
    fn is_complete(&self, confirmed_round: u64, applied: Slot) -> bool {
        self.round <= confirmed_round && self.index <= applied
    }
}

/// A read index: a read is answered once `slot` is applied.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadIndex {
    pub(super) slot: Slot,
    /// The leader's log clock after the read arrived; `None` before version 3 of the protocol.
    pub(super) clock: Option<LogTime>,
}

/// All waiting reads. Linearizable reads move through the queues below from top to bottom, skipping those that do not
/// apply. Stale reads have their own.
#[derive(Debug, Default)]
pub(super) struct ReadQueue {
    /// Arrived in this turn.
    new: Vec<Read>,
    /// At the leader, in order of their rounds.
    confirming: VecDeque<Waiting<Confirmation>>,
    /// At a node that does not lead: reads that wait for a read index, in order of their request numbers.
    requested: VecDeque<Waiting<u64>>,
    /// At a node that does not lead: reads that have their read index, and wait until that slot is applied.
    indexed: VecDeque<Waiting<ReadIndex>>,
    /// Reads that have met a due key, in order of the slots after which they are tried again.
    deferred: VecDeque<Waiting<ReadIndex>>,
    /// Programs that wait for their first attempt. Other reads do not wait for them.
    pub(super) programs: VecDeque<ReadyProgram>,
    /// Stale reads, each with the slot that must be applied first.
    stale: Vec<(Read, Slot)>,
}

impl ReadQueue {
    pub(super) fn len(&self) -> usize {
        self.linearizable() + self.stale.len()
    }

    pub(super) fn push(&mut self, read: Read) {
        self.new.push(read);
    }

    pub(super) fn push_stale(&mut self, read: Read, at_least: Slot) {
        self.stale.push((read, at_least));
    }

    /// How many reads have neither a round nor a read index request.
    pub(super) fn new_count(&self) -> usize {
        self.new.len()
    }

    pub(super) fn linearizable(&self) -> usize {
        let unready = self.new.len() + self.confirming.len() + self.requested.len() + self.indexed.len();
        unready + self.deferred.len() + self.programs.len()
    }

    /// Whether reads wait for a read index that was requested.
    pub(super) fn await_index(&self) -> bool {
        !self.requested.is_empty()
    }

    /// All new reads are answered once `round`, which began after they arrived, is confirmed and `index` is applied.
    pub(super) fn begin_round(&mut self, round: u64, index: Slot) {
        self.confirming.extend(self.new.drain(..).map(|read| Waiting { read, until: Confirmation { round, index } }));
    }

    /// All new reads wait for the answer to read index request `number`, which leaves after they arrived.
    pub(super) fn request_index(&mut self, number: u64) {
        let last = self.requested.back().map_or(0, |waiting| waiting.until);
        assert!(
            self.new.is_empty() || number > last,
            "read-index-requested-after-reads: new reads wait for request {number}, and {last} has left"
        );

        self.requested.extend(self.new.drain(..).map(|read| Waiting { read, until: number }));
    }

    /// Request `number` was answered with `index`. This holds for all reads that waited when the request left; returns
    /// their number.
    pub(super) fn on_index(&mut self, number: u64, index: ReadIndex) -> usize {
        let count = self.requested.partition_point(|waiting| waiting.until <= number);
        self.indexed.extend(self.requested.drain(..count).map(|waiting| Waiting { read: waiting.read, until: index }));
        count
    }

    /// The ballot or the leader changed: rounds and requests under way do not count any more, and their reads are new
    /// again.
    pub(super) fn restart(&mut self) {
        self.new.extend(self.confirming.drain(..).map(|waiting| waiting.read));
        self.new.extend(self.requested.drain(..).map(|waiting| waiting.read));
    }

    /// The keys of the reads that [`ReadQueue::next_ready`] returns next, up to the first query.
    pub(super) fn ready_keys(&self, confirmed_round: u64, applied: Slot) -> impl Iterator<Item = &[u8]> {
        let is_ready = move |waiting: &&Waiting<Confirmation>| waiting.until.is_complete(confirmed_round, applied);
        let confirmed = self.confirming.iter().take_while(is_ready).map(|waiting| &waiting.read);
        let indexed = self.indexed.iter().take_while(move |waiting| waiting.until.slot <= applied);
        let ready = confirmed.chain(indexed.map(|waiting| &waiting.read));
        ready.map_while(|read| match &read.what {
            Lookup::Key(key) => Some(&**key),
            Lookup::Query(_) | Lookup::Elements(_) | Lookup::Program(_) | Lookup::Txn(_) | Lookup::ClusterConfig(_) => {
                None
            }
        })
    }

    /// The next linearizable read that can be answered, and the clock by which keys are due for it. `own_clock` returns
    /// this node's log clock, if it leads.
    pub(super) fn next_ready(
        &mut self,
        confirmed_round: u64,
        applied: Slot,
        own_clock: impl FnOnce() -> Option<LogTime>,
    ) -> Option<(Read, Option<LogTime>)> {
        let is_ready = |waiting: &Waiting<Confirmation>| waiting.until.is_complete(confirmed_round, applied);
        if self.confirming.front().is_some_and(is_ready) {
            return self.confirming.pop_front().map(|waiting| (waiting.read, own_clock()));
        }

        let mut queues = [&mut self.indexed, &mut self.deferred].into_iter();
        let ready = queues.find(|queue| queue.front().is_some_and(|waiting| waiting.until.slot <= applied))?;
        ready.pop_front().map(|waiting| (waiting.read, waiting.until.clock))
    }

    /// Tries a read again later. Other reads do not wait for it.
    pub(super) fn defer(&mut self, read: Read, until: ReadIndex) {
        self.deferred.push_back(Waiting { read, until });
    }

    pub(super) fn has_stale(&self) -> bool {
        !self.stale.is_empty()
    }

    /// Takes the stale reads whose slot is applied, except those for which `is_held` returns true. Each query uses up
    /// one of `pages`, and stays queued if none is left.
    pub(super) fn take_stale(
        &mut self,
        applied: Slot,
        pages: &mut usize,
        is_held: impl Fn(&Lookup) -> bool,
    ) -> Vec<Read> {
        let is_taken = |(read, at_least): &mut (Read, Slot)| {
            let is_page = matches!(read.what, Lookup::Query(_));
            let lacks_page = is_page && *pages == 0;
            let is_taken = *at_least <= applied && !lacks_page && !is_held(&read.what);
            *pages -= usize::from(is_taken && is_page);
            is_taken
        };
        self.stale.extract_if(.., is_taken).map(|(read, _)| read).collect()
    }

    /// Takes the stale reads whose deadline has passed.
    pub(super) fn take_expired_stale(&mut self, now: Time) -> Vec<Read> {
        self.stale.extract_if(.., |(read, _)| now >= read.deadline).map(|(read, _)| read).collect()
    }

    /// Takes the linearizable reads whose deadline has passed.
    pub(super) fn take_expired(&mut self, now: Time) -> Vec<Read> {
        let mut expired: Vec<Read> = self.new.extract_if(.., |read| now >= read.deadline).collect();
        take_expired_of(&mut self.confirming, now, &mut expired);
        take_expired_of(&mut self.requested, now, &mut expired);
        take_expired_of(&mut self.indexed, now, &mut expired);
        take_expired_of(&mut self.deferred, now, &mut expired);

        let (gone, kept): (VecDeque<_>, _) = self.programs.drain(..).partition(|ready| now >= ready.deadline);
        self.programs = kept;
        expired.extend(gone.into_iter().map(Read::from));
        expired
    }

    /// Takes all linearizable reads.
    pub(super) fn take_all(&mut self) -> Vec<Read> {
        self.restart();
        let indexed = self.indexed.drain(..).chain(self.deferred.drain(..));
        self.new.extend(indexed.map(|waiting| waiting.read));
        self.new.extend(self.programs.drain(..).map(Read::from));
        std::mem::take(&mut self.new)
    }

    /// Takes the linearizable reads that have no read index yet.
    pub(super) fn take_without_index(&mut self) -> Vec<Read> {
        self.restart();
        std::mem::take(&mut self.new)
    }
}

fn take_expired_of<For>(queue: &mut VecDeque<Waiting<For>>, now: Time, expired: &mut Vec<Read>) {
    let (gone, kept): (VecDeque<Waiting<For>>, _) = queue.drain(..).partition(|waiting| now >= waiting.read.deadline);
    *queue = kept;
    expired.extend(gone.into_iter().map(|waiting| waiting.read));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::RequestId;

    fn read(request: u64) -> Read {
        let requester = Requester::Client(RequestId { connection: 1, request });
        Read { requester, what: Lookup::Key(Bytes::from_static(b"k")), deadline: Time::from_millis(1_000 + request) }
    }

    fn answered(reads: &mut ReadQueue, applied: Slot) -> Vec<u64> {
        std::iter::from_fn(|| reads.next_ready(0, applied, || None))
            .map(|(read, _)| match read.requester {
                Requester::Client(id) => id.request,
                Requester::Peer { .. } => panic!("no peer forwards here"),
            })
            .collect()
    }

    fn index(slot: u64) -> ReadIndex {
        let slot = Slot(slot);
        let clock = None;
        ReadIndex { slot, clock }
    }

    #[test]
    fn an_index_serves_the_reads_of_its_request_and_of_earlier_ones_once_it_is_applied() {
        let mut reads = ReadQueue::default();
        for request in 1..=3 {
            reads.push(read(request));
            reads.request_index(request);
        }
        assert_eq!(reads.on_index(0, index(9)), 0, "no read waits for a request that old");
        assert_eq!(reads.on_index(2, index(5)), 2, "the third read arrived after the second request");
        assert_eq!(reads.on_index(1, index(1)), 0, "the late answer to the first changes nothing");
        assert!(answered(&mut reads, Slot(4)).is_empty(), "not applied yet");
        assert_eq!(answered(&mut reads, Slot(5)), [1, 2]);
        assert_eq!((reads.on_index(3, index(5)), reads.await_index()), (1, false));
        assert_eq!(answered(&mut reads, Slot(5)), [3]);
        assert_eq!(reads.len(), 0);
    }

    #[test]
    fn a_read_ends_at_its_deadline_at_every_step() {
        let mut reads = ReadQueue::default();
        for request in 1..=4 {
            reads.push(read(request));
            match request {
                1 => reads.begin_round(1, Slot(1)),
                4 => {}
                _ => reads.request_index(request),
            }
        }
        reads.on_index(2, index(7));
        reads.push_stale(read(5), Slot(9));
        assert_eq!((reads.linearizable(), reads.len()), (4, 5));
        for request in 1..=4 {
            let expired = reads.take_expired(Time::from_millis(1_000 + request));
            assert_eq!(expired.len(), 1, "read {request}");
        }
        assert_eq!((reads.linearizable(), reads.len()), (0, 1));
    }
}
