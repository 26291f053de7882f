//! The requests of a bulk transfer, as many at a time as its [`Window`] holds. They may run in any order.
//!
//! A write has the client's timeout. The size of a reply is not known before it arrives, so a read may wait long behind
//! others. Reads therefore fail only if no request at all has ended within the timeout.

use super::window::Window;
use super::{Client, Error, INTERRUPT_WAIT_MAX, TxnDone};
use crate::calls;
use crate::options::FOREVER;
use crate::outcome::End;
use crate::pool::Completion;
use crate::write_id::WriteId;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::RangeInclusive;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_proto::kv::Op;
use synod_proto::kv::command::IN_FLIGHT_MAX;
use synod_proto::wire::{RequestOp, Served};

/// Bytes in flight. The maximum fills 400 Mbit/s over 150 ms, and fits into the queues of a node.
const WINDOW_BYTES: RangeInclusive<usize> = (32 << 10)..=(8 << 20);
/// With this many writes in a window, the link stays busy while one of them is answered.
const WRITES_PER_WINDOW: usize = 4;
/// Actions in flight, below which another transaction may begin. The cluster keeps their answers for a repeat, and refuses a
/// client's writes while it has about 32,000.
const OPEN_ACTIONS_MAX: usize = 30_000;
/// Next to the cluster, the fastest answer is quicker than many a disk sync. This much more work keeps the nodes busy.
const SLACK: Duration = Duration::from_millis(50);
/// The queue in which requests wait may also hold the heartbeats between distant nodes. If it grows longer, or
/// overflows, the nodes elect a new leader.
const QUEUEING_MAX: Duration = Duration::from_millis(130);
/// Bytes of a request and its reply, in addition to their payload.
const OVERHEAD_BYTES: usize = 128;
/// Bytes that the reply to a read is expected to have until one has arrived.
const FIRST_READ_BYTES: usize = 1 << 10;

/// Requests in flight on one [`Client`], each with a tag of the caller. The client must run nothing else until all have ended.
#[derive(Debug)]
pub struct Pipeline<T> {
    window: Window,
    /// The requests whose ends the caller has not taken, by token.
    open: BTreeMap<u64, Request<T>>,
    /// The token of the last request that has begun.
    last_token: u64,
    completions: VecDeque<Completion>,
    /// Bytes of the writes in `open`.
    write_bytes: usize,
    /// The actions of the transactions in `open`.
    actions: usize,
    /// The number of reads in `open`.
    reads: usize,
    /// Bytes that a read is expected to take: the size of the largest recent one.
    read_bytes: usize,
    /// Bytes of all answered requests.
    answered_bytes: usize,
    /// When a request last began or ended, or was seen to make progress.
    active_at: Time,
}

#[derive(Debug)]
struct Request<T> {
    tag: T,
    /// `None`: it is a read.
    write_bytes: Option<usize>,
    actions: usize,
    began: Time,
    /// [`Pipeline::answered_bytes`] at that time.
    answered_before: usize,
}

/// A request that has ended.
#[derive(Debug)]
pub struct Ended<T> {
    /// The caller's tag.
    pub tag: T,
    /// The outcome.
    pub end: End,
    /// The id for [`Pipeline::settle`], if it is a write whose outcome is unknown.
    pub write: Option<WriteId>,
}

impl<T> Ended<T> {
    /// The tag of a transaction, and its result. A rollback of several actions is an error. Any other failure of an action is
    /// among the answers.
    pub fn into_txn(self) -> (T, Result<TxnDone, Error>) {
        (self.tag, calls::result(self.end, self.write).and_then(calls::txn_unless_rolled_back))
    }
}

impl<T> Pipeline<T> {
    /// An empty pipeline for this client.
    pub fn new(client: &Client) -> Pipeline<T> {
        Pipeline {
            window: Window::new(WINDOW_BYTES, client.options.timeout).with_slack(SLACK).with_queueing_max(QUEUEING_MAX),
            open: BTreeMap::new(),
            last_token: 0,
            completions: VecDeque::new(),
            write_bytes: 0,
            actions: 0,
            reads: 0,
            read_bytes: FIRST_READ_BYTES,
            answered_bytes: 0,
            active_at: Time::ZERO,
        }
    }

    /// Whether another request should begin now, whatever its size.
    pub fn has_space(&self) -> bool {
        // Requests that have overtaken the oldest one count, too. A write that waited for a number would take that of
        // the oldest as soon as its outcome is unknown, and the oldest could then not be settled.
        let requests = self.open.first_key_value().map_or(0, |(oldest, _)| self.last_token - oldest + 1);
        let bytes = self.write_bytes + self.reads * self.read_bytes;
        bytes < self.window.size() && requests < IN_FLIGHT_MAX && self.actions < OPEN_ACTIONS_MAX
    }

    /// The size that suits the next write, if the caller can choose. Heartbeats between the nodes wait behind a write, so
    /// one that is too large for their links causes an election.
    pub fn write_bytes_max(&self) -> usize {
        (self.window.size() / WRITES_PER_WINDOW).max(*WINDOW_BYTES.start())
    }

    /// Whether the caller has taken the ends of all requests.
    pub fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// The tags of the requests whose ends the caller has not taken.
    pub fn tags(&self) -> impl Iterator<Item = &T> {
        self.open.values().map(|request| &request.tag)
    }

    /// Begins a request. It is sent when the caller next waits or polls.
    pub fn submit(&mut self, client: &mut Client, op: RequestOp, tag: T) {
        // A connection may have ended while the client was idle, for example at a prompt. A write that is sent on it would
        // have an unknown outcome. If the poll fails, the next wait reports that.
        if self.open.is_empty() {
            let now = client.pool.now();
            let _ = self.turn(client, now);
        }

        let write_bytes = op.write().map(|_| OVERHEAD_BYTES + op.payload_bytes());
        let timeout = if write_bytes.is_some() { client.options.timeout } else { FOREVER };
        let actions = if let Some(Op::Txn(txn)) = op.write() { txn.actions().count() } else { 0 };
        let now = self.begin(client, write_bytes, actions, tag);
        client.pool.submit(now, 0, client.token, op, timeout);
    }

    /// Begins to decide a write whose outcome is unknown, as [`Client::settle`] does.
    pub fn settle(&mut self, client: &mut Client, write: WriteId, tag: T) {
        let now = self.begin(client, Some(OVERHEAD_BYTES), 0, tag);
        client.pool.settle(now, 0, client.token, write, client.options.timeout);
    }

    /// Notes a request under the client's next token, and returns the time.
    fn begin(&mut self, client: &mut Client, write_bytes: Option<usize>, actions: usize, tag: T) -> Time {
        self.actions += actions;
        match write_bytes {
            Some(bytes) => self.write_bytes += bytes,
            None => self.reads += 1,
        }

        let now = client.pool.now();
        client.token += 1;
        let request = Request { tag, write_bytes, actions, began: now, answered_before: self.answered_bytes };
        self.open.insert(client.token, request);
        self.last_token = client.token;
        self.active_at = now;
        now
    }

    /// Waits for the end of any request. `None`: the pipeline is empty.
    ///
    /// # Errors
    /// The poll failed, or the client was interrupted. The outcome of all open writes is unknown then.
    pub fn wait(&mut self, client: &mut Client) -> io::Result<Option<Ended<T>>> {
        while self.completions.is_empty() && !self.open.is_empty() {
            if client.is_interrupted() {
                client.start_again()?;
                *self = Pipeline::new(client);
                return Err(io::ErrorKind::Interrupted.into());
            }

            let stalled_at = self.active_at + client.options.timeout;
            self.turn(client, stalled_at.min(client.pool.now() + INTERRUPT_WAIT_MAX))?;
            if self.completions.is_empty() && client.pool.now() >= stalled_at {
                match client.pool.machine(0).last_transfer() {
                    Some(progressed) if progressed > self.active_at => self.active_at = progressed,
                    Some(_) | None => client.pool.time_out(0),
                }
            }
        }
        Ok(self.take_ended(client))
    }

    /// Sends and receives what it can without waiting, and returns a request that has ended.
    ///
    /// # Errors
    /// The poll failed.
    pub fn poll(&mut self, client: &mut Client) -> io::Result<Option<Ended<T>>> {
        if self.completions.is_empty() {
            self.turn(client, client.pool.now())?;
        }
        Ok(self.take_ended(client))
    }

    fn turn(&mut self, client: &mut Client, until: Time) -> io::Result<()> {
        let mut completions = Vec::new();
        client.pool.turn(Some(until), &mut completions)?;
        self.completions.extend(completions);
        Ok(())
    }

    /// Takes the next completion, and adjusts the window to it.
    fn take_ended(&mut self, client: &Client) -> Option<Ended<T>> {
        let Completion { token, ended, end, .. } = self.completions.pop_front()?;
        let request = self.open.remove(&token).expect("the client runs only the requests of this pipeline");
        self.active_at = self.active_at.max(ended);
        self.actions -= request.actions;
        match request.write_bytes {
            Some(bytes) => self.write_bytes -= bytes,
            None => self.reads -= 1,
        }

        if let End::Done(Served::Done(done)) = &end {
            let bytes = request.write_bytes.unwrap_or_else(|| OVERHEAD_BYTES + done.answer.payload_bytes());
            if request.write_bytes.is_none() {
                self.read_bytes = bytes.max(self.read_bytes - self.read_bytes / 8);
            }
            self.answered_bytes += bytes;
            self.window.on_answer(self.answered_bytes - request.answered_before, ended.since(request.began));
        }

        let write = if matches!(end, End::Unknown(_)) {
            client.pool.unknown_write(0, token)
        } else {
            None
        };
        let end = end.with_transit_note(request.write_bytes.unwrap_or(0));
        Some(Ended { tag: request.tag, end, write })
    }
}
