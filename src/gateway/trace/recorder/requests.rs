//! The last requests of clients, and the slowest ones.
//!
//! A request is *open* until its reply. Its record then counts among the last requests, and displaces the oldest one,
//! whose place and memory the next request uses.

use super::slots::{SlotRecord, Slots};
use crate::trace::report::{self, at_us, micros};
use foldhash::fast::FixedState;
#[expect(clippy::disallowed_types, reason = "requests are looked up, and never listed")]
use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use std::borrow::Cow;
use std::collections::VecDeque;
use std::hash::BuildHasher;
use std::time::Duration;
use synod_engine::machine::RequestId;
use synod_paxos::time::Time;
use synod_paxos::{NodeId, Slot};
use synod_proto::kv::{Answer, Done, Op, Query};
use synod_proto::wire::{Code, Outcome, Reply, RequestOp, Served};
use synod_redis::excerpt;

/// Answered requests that are remembered.
pub const REQUESTS_MAX: usize = 1000;
/// The slowest requests that are remembered for longer.
pub const SLOWEST_MAX: usize = 100;
/// Open requests that are remembered. More can only wait on an overloaded node.
pub const OPEN_MAX: usize = 16_384;
/// How long a slow request is remembered.
const SLOW_FOR: Duration = Duration::from_secs(3600);
/// The memory for a longer key is freed with its request.
const KEY_BYTES_KEPT: usize = 64;
/// The initial capacity of an excerpt. It holds a typical Redis command with its value.
const EXCERPT_BYTES_RESERVED: usize = 512;

/// A request.
#[derive(Debug, Default)]
struct RequestRecord {
    id: RequestId,
    at: Time,
    took: Duration,
    op: &'static str,
    outcome: &'static str,
    /// Empty: it names none.
    key: Vec<u8>,
    keys: u32,
    /// The beginning of a Redis program, in place of `key`. Empty for other requests.
    excerpt: Vec<u8>,
    slot: Option<Slot>,
    /// The leader to which it was forwarded, and its number there.
    forwarded: Option<(NodeId, u64)>,
}

/// A slow request, with the times of its slot.
#[derive(Debug, Default)]
struct SlowRecord {
    request: RequestRecord,
    slot: Option<SlotRecord>,
}

#[derive(Debug, Default)]
#[expect(clippy::disallowed_types, reason = "requests are looked up, and never listed")]
pub(super) struct Requests {
    /// Open requests, the last answered ones, and unused places.
    records: Vec<RequestRecord>,
    /// The places of open requests by id.
    places: HashTable<u32>,
    unused: Vec<u32>,
    hasher: FixedState,
    /// The places of the last requests.
    last: VecDeque<u32>,
    slowest: Vec<SlowRecord>,
    /// Once [`SLOWEST_MAX`] slow requests are kept, a request must take longer than this to join them.
    slow_from: Duration,
    /// When the oldest of the slowest is forgotten.
    forget_at: Time,
}

impl RequestRecord {
    fn with_space_for_excerpt() -> RequestRecord {
        RequestRecord { excerpt: Vec::with_capacity(EXCERPT_BYTES_RESERVED), ..RequestRecord::default() }
    }

    fn report(&self) -> report::Request {
        let mut request = report::Request {
            at_us: at_us(self.at),
            took_us: micros(self.took),
            connection: self.id.connection,
            request: self.id.request,
            op: Cow::Borrowed(self.op),
            key: Some(self.key.clone()).filter(|key| !key.is_empty()),
            keys: self.keys.into(),
            outcome: Cow::Borrowed(self.outcome),
            slot: self.slot,
            forwarded_to: self.forwarded.map(|(node, _)| node),
            relay: self.forwarded.map(|(_, relay)| relay),
            slot_times: None,
        };

        // A Redis program is shown by the name and the key of its command, which are parsed from the excerpt only now.
        if let Some(subject) = excerpt::subject(&self.excerpt, self.op == report::PROGRAM) {
            request.op = subject.spec.name.to_uppercase().replace('|', " ").into();
            request.key = subject.key;
            request.keys = subject.keys as u64;
        }
        request
    }
}

impl Requests {
    /// Opens the record of a request, unless it is not about keys, is open already, or too many are open.
    pub(super) fn begin(&mut self, at: Time, id: RequestId, op: &RequestOp) {
        let Some((mut key, keys)) = keys_of(op) else { return };
        let hash = hash(&self.hasher, id);
        let mut name = op.name();
        if let Some(Op::Txn(txn)) = op.write() {
            if op.read_only_txn().is_some() {
                // The libraries send concurrent gets as one transaction. Its first key need not be the one that is read
                // most, so the hash picks one of its keys at random.
                name = "query";
                if !txn.then.is_empty() {
                    key = txn.then[hash as usize % txn.then.len()].key();
                }
            } else if let Some((command, _)) = report::single_write(txn) {
                name = command;
            }
        }

        if self.places.len() == OPEN_MAX {
            return;
        }
        let records = &mut self.records;
        let rehash = |place: &u32| hash_of(&self.hasher, records, *place);
        let entry = self.places.entry(hash, |place| records[*place as usize].id == id, rehash);
        let Entry::Vacant(entry) = entry else { return };

        if records.is_empty() {
            records.reserve(2 * REQUESTS_MAX); // the answered requests, and as many open ones
            records.resize_with(REQUESTS_MAX, RequestRecord::with_space_for_excerpt);
            self.unused.extend((0..REQUESTS_MAX as u32).rev());
        }
        let place = self.unused.pop().unwrap_or_else(|| {
            records.push(RequestRecord::with_space_for_excerpt());
            (records.len() - 1) as u32
        });
        entry.insert(place);

        // The reply sets the other fields.
        let record = &mut records[place as usize];
        record.id = id;
        record.at = at;
        record.op = name;
        record.forwarded = None;
        record.keys = u32::try_from(keys).unwrap_or(u32::MAX);
        record.key.clear();
        record.key.extend_from_slice(key);
        record.excerpt.clear();
        if let (RequestOp::ReadProgram(program), _) | (_, Some(Op::Program(program))) = (op, op.write()) {
            record.excerpt.extend_from_slice(excerpt::of(program).unwrap_or_default());
        }
    }

    fn find(&self, id: RequestId) -> Option<u32> {
        let is_it = |place: &u32| self.records[*place as usize].id == id;
        self.places.find(hash(&self.hasher, id), is_it).copied()
    }

    pub(super) fn forwarded(&mut self, id: RequestId, to: NodeId, relay: u64) {
        if let Some(place) = self.find(id) {
            self.records[place as usize].forwarded = Some((to, relay));
        }
    }

    /// Ends an open request, and returns the place of its record.
    #[inline(always)]
    fn close(&mut self, id: RequestId) -> Option<u32> {
        let is_it = |place: &u32| self.records[*place as usize].id == id;
        let found = self.places.find_entry(hash(&self.hasher, id), is_it).ok()?;
        Some(found.remove().0)
    }

    pub(super) fn omit(&mut self, id: RequestId) {
        if let Some(place) = self.close(id) {
            self.unused.push(place);
        }
    }

    /// Completes the record of a request with its reply. It displaces the oldest of the last requests.
    pub(super) fn end(&mut self, at: Time, id: RequestId, reply: &Reply, outcome: &'static str, slots: &Slots) {
        let Some(place) = self.close(id) else { return };
        let records = &mut self.records;

        if self.last.len() == REQUESTS_MAX
            && let Some(oldest) = self.last.pop_front()
        {
            self.unused.push(oldest);
            let key = &mut records[oldest as usize].key;
            if key.capacity() > KEY_BYTES_KEPT {
                *key = Vec::new();
            }
            // So many records are unused only after an overload. Free this one's buffer, which is unlikely to be needed
            // soon.
            if self.unused.len() > REQUESTS_MAX {
                records[oldest as usize].excerpt = Vec::new();
            }
        }
        self.last.push_back(place);

        let record = &mut records[place as usize];
        record.took = at.since(record.at);
        record.outcome = if is_program_without_space(reply) { Code::NoSpace.name() } else { outcome };
        record.slot = slot_of(reply);

        let is_slow = self.slowest.len() < SLOWEST_MAX || record.took > self.slow_from;
        if is_slow || at >= self.forget_at {
            let slot = record.slot.and_then(|slot| slots.get(slot));
            self.keep_slow(at, place, slot);
        }
    }

    /// Keeps a request among the slowest, in the place of one that is forgotten or faster.
    #[cold]
    fn keep_slow(&mut self, now: Time, place: u32, slot: Option<&SlotRecord>) {
        let request = &self.records[place as usize];
        if self.slowest.len() < SLOWEST_MAX {
            self.slowest.push(SlowRecord::default());
        }

        // Replace an expired record if there is one, and otherwise the fastest. A record that was just added took no
        // time, so it counts as the fastest.
        let rank = |slow: &SlowRecord| (!is_over(slow, now), slow.request.took);
        let Some(place) = self.slowest.iter_mut().min_by_key(|slow| rank(slow)) else {
            return;
        };

        // Reuse the buffers of the record that is replaced.
        let mut key = std::mem::take(&mut place.request.key);
        key.clone_from(&request.key);
        let mut excerpt = std::mem::take(&mut place.request.excerpt);
        excerpt.clone_from(&request.excerpt);
        place.request = RequestRecord { key, excerpt, ..*request };
        match (&mut place.slot, slot) {
            (Some(kept), Some(slot)) => kept.copy_from(slot),
            (kept, slot) => *kept = slot.cloned(),
        }

        let slowest = self.slowest.iter().map(|slow| &slow.request);
        self.slow_from = slowest.clone().map(|request| request.took).min().unwrap_or_default();
        let oldest = slowest.map(|request| request.at + request.took).min();
        self.forget_at = oldest.unwrap_or_default() + SLOW_FOR;
    }

    pub(super) fn last(&self) -> Vec<report::Request> {
        let report = |place: &u32| self.records[*place as usize].report();
        self.last.iter().map(report).collect()
    }

    pub(super) fn slowest(&self, now: Time, node: NodeId) -> Vec<report::Request> {
        let kept = self.slowest.iter().filter(|slow| !is_over(slow, now));
        let mut slowest: Vec<report::Request> = kept
            .map(|slow| report::Request {
                slot_times: slow.slot.as_ref().map(|slot| slot.report(node)),
                ..slow.request.report()
            })
            .collect();
        slowest.sort_by_key(|request| std::cmp::Reverse(request.took_us));
        slowest
    }
}

fn is_over(slow: &SlowRecord, now: Time) -> bool {
    slow.request.at + slow.request.took + SLOW_FOR <= now
}

fn hash(hasher: &FixedState, id: RequestId) -> u64 {
    hasher.hash_one((id.connection, id.request))
}

fn hash_of(hasher: &FixedState, records: &[RequestRecord], place: u32) -> u64 {
    hash(hasher, records[place as usize].id)
}

/// The first key that an operation names, and the number of keys that it names. `None`: it is not about keys, so it is
/// not recorded.
fn keys_of(op: &RequestOp) -> Option<(&[u8], usize)> {
    match op {
        RequestOp::Write(Op::Txn(txn)) => {
            match txn.then.iter().find(|action| action.has_key()) {
                Some(action) => Some((action.key(), txn.then.len().max(txn.otherwise.len()))),
                // The id of a lease is recorded for `explain`, but does not count as a key.
                None => Some(txn.then.first().map_or((&[][..], txn.otherwise.len()), |action| (action.key(), 0))),
            }
        }
        RequestOp::Write(op) => {
            let key = op.key().map_or(&[][..], |key| key);
            Some((key, usize::from(!key.is_empty())))
        }
        RequestOp::Get { key } | RequestOp::GetStale { key, .. } | RequestOp::Elements { key, .. } => Some((key, 1)),
        RequestOp::ReadProgram(_) => Some((&[], 0)),
        RequestOp::Query(query) | RequestOp::QueryStale { query, .. } => match query {
            Query::Keys(keys) => Some((keys.first().map_or(&[][..], |key| key), keys.len())),
            // The HTTP API reads even a single key as a range.
            Query::Range(range) => Some((&range.start, usize::from(!range.start.is_empty()))),
            Query::Changes { .. } | Query::Leases(_) | Query::At { .. } | Query::RevisionAt(_) => Some((&[], 0)),
        },
        RequestOp::Status
        | RequestOp::FinishUpgrade
        | RequestOp::ClusterConfig(_)
        | RequestOp::Members(_)
        | RequestOp::Nodes
        | RequestOp::Init(_)
        | RequestOp::ReplyPart { .. }
        | RequestOp::WritePart(_)
        | RequestOp::Watch { .. }
        | RequestOp::Unwatch { .. } => None,
    }
}

/// A program counts as done even if its command was refused, because the refusal is a Redis reply.
fn is_program_without_space(reply: &Reply) -> bool {
    matches!(&reply.outcome, Outcome::Done(Served::Done(Done { answer: Answer::Program(outcomes), .. }))
        if excerpt::lacks_space(outcomes))
}

fn slot_of(reply: &Reply) -> Option<Slot> {
    match &reply.outcome {
        Outcome::Done(Served::Done(Done { slot, .. }) | Served::StaleDone { done: Done { slot, .. }, .. }) => {
            Some(*slot)
        }
        Outcome::Done(Served::Stale { slot, .. }) => Some(*slot),
        _ => None,
    }
}
