//! One simulated client: the client's real state machine, with operations drawn from the seed.
//!
//! A client has one or more lanes. Each lane runs one operation after the other, with a pause between them. The replies
//! become the history that is checked at the end of a run. Every operation draws from a random stream of its own, so
//! leaving one out does not change the others.
//!
//! Not here: transactions and reads of several keys (`operations`).

use super::leases;
use super::loads::Loads;
use super::operations::{self, Pages};
use crate::options::OpId;
use crate::prng::{Prng, Stream};
use bytes::Bytes;
use fastrand::Rng;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_client::machine::{ClientMachine, Effect, Input};
use synod_client::{End, Options, ReadsFrom, WriteId};
use synod_paxos::Slot;
use synod_paxos::time::Time;
use synod_proto::kv::{Answer, Expect, Op};
use synod_proto::wire::{RequestOp, Served};

/// Bits of a token that hold the lane.
const LANE_BITS: u32 = 8;

/// While there are writes of unknown outcome, one operation in this number settles one.
const SETTLES: u8 = 80;

/// In a world with leases, one operation in this number uses them.
const LEASE_OPERATIONS: u8 = 3;

/// Of the clients with one lane, one in this number is brief.
const BRIEF: u8 = 2;

/// The workload of all clients of a run.
#[derive(Clone, Debug)]
pub struct Mix {
    /// Number of keys.
    pub keys: u64,
    /// Relative frequency of get, put, delete, cas and stale read.
    pub weights: [u32; 5],
    /// The share of transactions and queries, in eighths.
    pub newer: u8,
    /// Longest pause between two operations of a lane, microseconds.
    pub pause_us: u64,
    /// Longest deadline of an operation, milliseconds.
    pub deadline_ms: u64,
    /// Longest padding of a value, bytes.
    pub padding: usize,
}

/// One client.
#[expect(missing_docs, reason = "the names say it")]
pub struct SimClient {
    pub machine: ClientMachine,
    /// Open connections, by endpoint.
    pub connections: BTreeMap<usize, u64>,
    /// Number of times that the client crashed and was replaced.
    pub generation: u32,
    /// Time of the next scheduled wake-up.
    pub wake_at: Option<Time>,
    /// The operation in flight on each lane.
    pub lanes: Vec<Option<RequestOp>>,
    /// Operations that each lane completed after faults had ended.
    pub last_done: Vec<u32>,
    /// Start of the last operation that was done.
    pub served: Option<Time>,
    /// Start of the last operation of each lane.
    begun: Vec<Time>,
    /// Each operation has a process of its own, like a command in a shell.
    pub is_brief: bool,
    /// The only node that it knows; `None`: it knows all.
    only: Option<usize>,
    name: usize,
    pub mix: Mix,
    prng: Prng,
    /// Number of the next operation of each lane. Skipped operations count.
    numbers: Vec<u32>,
    tokens: u64,
    /// The last value seen for each key: the expected value of a cas.
    seen: BTreeMap<u64, Bytes>,
    /// The highest slot in any reply: the minimum slot of some stale reads.
    seen_slot: Slot,
    pages: Pages,
    loads: Loads,
    /// The write that each lane settles.
    settled: Vec<Option<UnknownWrite>>,
}

/// A write of which a client does not know the outcome.
#[derive(Clone, Debug)]
pub struct UnknownWrite {
    /// What the cluster calls it.
    pub write: WriteId,
    /// What the checker calls it; `None`: the checker cannot tell it from others.
    pub name: Option<Bytes>,
}

impl SimClient {
    /// A client that has done nothing yet.
    pub fn new(name: usize, lanes: usize, nodes: usize, mix: Mix, prng: Prng) -> SimClient {
        SimClient {
            machine: machine(nodes, &mut prng.stream(Stream::Client, name as u64, 0)),
            connections: BTreeMap::new(),
            generation: 0,
            wake_at: None,
            lanes: vec![None; lanes],
            last_done: vec![0; lanes],
            served: None,
            begun: vec![Time::ZERO; lanes],
            is_brief: lanes == 1 && prng.stream(Stream::Client, name as u64, u64::MAX).u8(0..BRIEF) == 0,
            only: None,
            name,
            mix,
            prng,
            numbers: vec![0; lanes],
            tokens: 0,
            seen: BTreeMap::new(),
            seen_slot: Slot::ZERO,
            pages: Pages::default(),
            loads: Loads::default(),
            settled: vec![None; lanes],
        }
    }

    /// A client that writes, and reaches the cluster through one node only.
    pub(crate) fn of_node(node: usize, prng: Prng) -> SimClient {
        let mix = Mix { keys: 4, weights: [0, 1, 0, 0, 0], newer: 0, pause_us: 1_000, deadline_ms: 1_000, padding: 0 };
        SimClient {
            machine: machine_at(node, &mut prng.stream(Stream::Client, node as u64, 0)),
            is_brief: false,
            only: Some(node),
            ..SimClient::new(node, 1, 1, mix, prng)
        }
    }

    /// Replaces the client with a new one that has another client id and no knowledge.
    pub fn replace(&mut self, nodes: usize) {
        self.generation += 1;
        let mut rng = self.prng.stream(Stream::Client, self.name as u64, self.generation.into());
        self.machine = match self.only {
            Some(node) => machine_at(node, &mut rng),
            None => machine(nodes, &mut rng),
        };
        self.connections.clear();
        self.lanes.fill(None);
        self.settled.fill(None);
        self.wake_at = None;
    }

    /// The endpoint of a connection.
    pub fn endpoint_of(&self, connection: u64) -> Option<usize> {
        let mut all = self.connections.iter();
        all.find(|(_, number)| **number == connection).map(|(endpoint, _)| *endpoint)
    }

    /// The node at an endpoint.
    pub(crate) fn node_of(&self, endpoint: usize) -> usize {
        let address = self.machine.address(endpoint).trim_end_matches(":7001");
        let number = address.strip_prefix('n').and_then(|number| number.parse::<usize>().ok());
        number.expect("every address in a simulated world is n and the node's id") - 1
    }

    /// The pause before the next operation of a lane.
    pub fn pause(&self, lane: usize) -> Duration {
        let mut rng = self.stream(self.next_id(lane));
        Duration::from_micros(rng.u64(0..=self.mix.pause_us))
    }

    /// Number of operations that a lane starts within `span` on average, if they take no time.
    pub(crate) fn operations_within(&self, span: Duration) -> u64 {
        2 * span.as_micros() as u64 / self.mix.pause_us
    }

    /// The id of the next operation of a lane.
    pub fn next_id(&self, lane: usize) -> OpId {
        OpId { client: self.name as u32, lane: lane as u32, number: self.numbers[lane] }
    }

    /// Skips the next operation of a lane.
    pub fn leave_out(&mut self, lane: usize) {
        self.numbers[lane] += 1;
    }

    /// The random stream of an operation.
    pub(crate) fn stream(&self, id: OpId) -> Rng {
        let lane = u64::from(id.client) << LANE_BITS | u64::from(id.lane);
        self.prng.stream(Stream::Operation, lane, id.number.into())
    }

    /// Draws the next operation of a lane. `patience`: a fixed deadline; `None`: the deadline is drawn. `unknown`: writes
    /// that wait to be settled.
    pub fn next(
        &mut self,
        lane: usize,
        now: Time,
        patience: Option<Duration>,
        has_leases: bool,
        unknown: &mut Vec<UnknownWrite>,
    ) -> (RequestOp, Input) {
        let id = self.next_id(lane);
        let mut rng = self.stream(id);
        rng.u64(..); // skip the first number of the stream, which gave the pause before this operation
        let drawn = Duration::from_millis(rng.u64(100..=self.mix.deadline_ms));
        let at_least = if patience.is_none() && rng.bool() { self.seen_slot } else { Slot::ZERO };

        // Only plain operations are drawn from `rng`, so that other kinds do not change the plain ones of a seed.
        let mut other = Rng::with_seed(!rng.clone().u64(..));
        // Only a few operations settle an unknown write. So that mostly happens some seconds later, when the write can
        // no longer run.
        let settles = patience.is_none() && !unknown.is_empty() && other.u8(0..SETTLES) == 0;
        self.settled[lane] = settles.then(|| unknown.swap_remove(other.usize(0..unknown.len())));
        let op = if self.settled[lane].is_some() {
            RequestOp::Write(Op::Settle)
        } else if has_leases && other.u8(0..LEASE_OPERATIONS) == 0 {
            let load = self.loads.draw(id, &mut Rng::with_seed(!other.clone().u64(..)));
            load.unwrap_or_else(|| leases::draw(id, at_least, &mut other))
        } else if other.u8(0..8) < self.mix.newer {
            operations::draw(id, at_least, patience.is_none(), &mut self.pages, &mut other)
        } else {
            self.draw(id, at_least, &mut rng)
        };

        self.numbers[lane] += 1;
        self.tokens += 1;
        let token = self.tokens << LANE_BITS | lane as u64;
        self.lanes[lane] = Some(op.clone());
        self.begun[lane] = now;

        let deadline = now + patience.unwrap_or(drawn);
        let input = match &self.settled[lane] {
            Some(UnknownWrite { write, .. }) => Input::Settle { token, write: *write, deadline },
            None => Input::Submit { token, op: op.clone(), deadline },
        };
        (op, input)
    }

    /// The write that a lane was settling.
    pub(crate) fn take_settled(&mut self, lane: usize) -> Option<UnknownWrite> {
        self.settled[lane].take()
    }

    /// Frees the lane of an operation that has ended, and remembers what its answer shows for later operations. Returns
    /// the lane and the operation.
    pub fn ended(&mut self, token: u64, end: &End) -> (usize, Option<RequestOp>) {
        let lane = (token & ((1 << LANE_BITS) - 1)) as usize;
        let op = self.lanes[lane].take();
        if let End::Done(_) = end {
            self.served = Some(self.begun[lane]);
        }

        if let End::Done(Served::Done(done) | Served::StaleDone { done, .. }) = end {
            self.seen_slot = self.seen_slot.max(done.slot);
            if let (Answer::Page(page), Some(RequestOp::Query(query) | RequestOp::QueryStale { query, .. })) =
                (&done.answer, &op)
            {
                self.pages.on_page(query, page, done.revision);
            }
            if let Some(RequestOp::Write(Op::Load(load))) = &op {
                self.loads.on_done(load, done);
            }
        }

        if let End::Done(Served::Done(done)) = end
            && let Answer::Found(found) | Answer::CasFailed { current: Some(found) } = &done.answer
        {
            // A later cas expects this value. It is filed under a key picked by the token, which is only sometimes the
            // key that was read. So some of those cas operations can succeed, and others fail.
            let key = (token >> LANE_BITS) % self.mix.keys;
            self.seen.insert(key, found.value.clone());
        }
        (lane, op)
    }

    /// Steps the client's state machine.
    pub fn step(&mut self, now: Time, input: Input) -> Vec<Effect> {
        let mut effects = Vec::new();
        self.machine.step(now, input, &mut effects);
        effects
    }

    /// Draws a plain operation on one key, by the weights of the mix.
    fn draw(&mut self, id: OpId, at_least: Slot, rng: &mut Rng) -> RequestOp {
        let number = rng.u64(0..self.mix.keys);
        let key = Bytes::from(format!("k{number}"));
        let want_previous = rng.u8(0..4) == 0;

        let mut chance = rng.u32(0..self.mix.weights.iter().sum());
        let kind = self.mix.weights.iter().position(|weight| match chance.checked_sub(*weight) {
            Some(rest) => {
                chance = rest;
                false
            }
            None => true,
        });

        // The weights are those of get, put, delete, cas and stale read, in this order.
        match kind {
            Some(0) | None => RequestOp::Get { key },
            Some(1) => RequestOp::Write(Op::Put {
                key,
                value: self.value(id, number, rng),
                if_absent: rng.u8(0..8) == 0,
                want_previous,
            }),
            Some(2) => RequestOp::Write(Op::Del { key, want_previous }),
            Some(4) => RequestOp::GetStale { key, at_least },
            Some(_) => {
                let expect = self.seen.get(&number).cloned().unwrap_or_default();
                RequestOp::Write(Op::Cas {
                    key,
                    expect: Expect::Value(expect),
                    value: self.value(id, number, rng),
                    want_previous,
                })
            }
        }
    }

    /// A value that no other operation writes.
    fn value(&mut self, id: OpId, key: u64, rng: &mut Rng) -> Bytes {
        let padding = "+".repeat(rng.usize(0..=self.mix.padding));
        let value = Bytes::from(format!("{id}{padding}"));
        self.seen.insert(key, value.clone());
        value
    }
}

impl Mix {
    /// Draws a workload. The pauses grow with the number of lanes, so that the history stays small enough to check.
    pub fn draw(lanes: usize, rng: &mut Rng) -> Mix {
        let padding = if rng.bool() { rng.usize(0..4_000) } else { 0 };
        Mix {
            keys: rng.u64(2..=16),
            weights: [rng.u32(1..8), rng.u32(1..8), rng.u32(0..3), rng.u32(0..5), rng.u32(0..3)],
            newer: if rng.bool() { rng.u8(1..8) } else { 0 },
            pause_us: lanes as u64 * rng.u64(20_000..60_000),
            deadline_ms: rng.u64(500..8_000),
            padding,
        }
    }
}

fn machine(nodes: usize, rng: &mut Rng) -> ClientMachine {
    let mut options = Options::new(rng.u64(..), rng.u128(..));
    options.attempt_timeout = Duration::from_millis(rng.u64(100..1_000));
    options.connect_timeout = Duration::from_millis(rng.u64(50..1_000));
    options.follow_leader = rng.u8(0..4) > 0;
    options.reads_from = if rng.bool() { ReadsFrom::Any } else { ReadsFrom::Leader };
    let endpoints = (1..=nodes).map(|node| format!("n{node}")).collect();
    ClientMachine::new(endpoints, options)
}

/// A machine that goes to no other node, and tries again soon.
fn machine_at(node: usize, rng: &mut Rng) -> ClientMachine {
    let options = Options {
        follow_leader: false,
        attempt_timeout: Duration::from_millis(50),
        connect_timeout: Duration::from_millis(50),
        backoff_max: Duration::from_millis(10),
        ..Options::new(rng.u64(..), rng.u128(..))
    };
    ClientMachine::new(vec![format!("n{}", node + 1)], options)
}
