//! The queue of future events, ordered by time. Events of the same time keep the order in which they were added.

use bytes::Bytes;
use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;
use synod_paxos::time::Time;

/// Something that happens at one moment.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Event {
    /// A node has an input or a deadline, or its pause ends.
    Wake(usize),
    /// A client has a deadline.
    ClientWake(usize),
    /// The timer of a Redis client fires.
    RedisTimer(usize),
    /// The timer of an HTTP client fires.
    HttpTimer(usize),
    /// A lane of a client begins its next operation.
    Submit {
        client: usize,
        /// How often the client had been replaced when this event was queued. The event is dropped if the client has
        /// been replaced since.
        generation: u32,
        lane: usize,
    },
    /// A dial reaches its acceptor.
    Connect(u64),
    /// The reply to a dial arrives.
    Connected {
        connection: u64,
        /// No process listens there.
        refused: bool,
    },
    /// A frame arrives.
    Frame {
        connection: u64,
        /// Direction: to the acceptor or to the dialler.
        to_acceptor: bool,
        bytes: Bytes,
        /// When it was sent.
        sent: Time,
    },
    /// A notification arrives that the other end has closed the connection.
    Closed {
        connection: u64,
        /// Direction: to the acceptor or to the dialler.
        to_acceptor: bool,
    },
    /// `synod init` sends its next request.
    Init,
    /// A node's process starts.
    Start(usize),
    /// A step of the plan, by index.
    PlannedFault(usize),
    /// All faults end.
    FaultsEnd,
    /// The only node that hears the leader loses its directory.
    LosesDirectory {
        node: usize,
        leader: usize,
        /// How long the two are cut off from each other afterwards.
        until: Time,
    },
    /// A temporary fault ends.
    FaultEnds(FaultEnd),
    /// The operator asks for other members, or another leader.
    Operator,
    /// A fault follows the proposal of a configuration, by its number among all faults.
    FaultInChange(u32),
    /// The administrator takes its next step.
    Administrator,
    /// A late copy of a client's write arrives at a node.
    LateCopy { node: usize, bytes: Bytes },
}

/// The end of a temporary fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultEnd {
    /// One direction of a link is restored: from the first node to the second.
    Link(usize, usize),
    /// All links between nodes are restored.
    Partition,
    /// The link between a client and a node is restored.
    Client(usize, usize),
    /// A failed acceptor restarts.
    Acceptor(usize),
    /// A node asks for pre-votes again before it campaigns.
    Duel(usize),
    /// A slow disk has its normal speed again.
    SlowDisk(usize),
    /// A full disk has space again.
    FullDisk(usize),
    /// A clock has its normal rate again.
    Clock(usize),
    /// A directory with the data of another cluster is emptied.
    Directory(usize),
    /// Heartbeats arrive again.
    HeartbeatLoss,
}

/// The queue.
#[derive(Debug, Default)]
pub struct Queue {
    heap: BinaryHeap<Reverse<Scheduled>>,
    count: u64,
}

#[derive(Debug)]
struct Scheduled {
    at: Time,
    number: u64,
    event: Event,
}

impl Queue {
    /// Adds an event.
    pub fn push(&mut self, at: Time, event: Event) {
        self.count += 1;
        let number = self.count;
        self.heap.push(Reverse(Scheduled { at, number, event }));
    }

    /// Moves these events forward to `at`, if they are due later.
    pub(super) fn hasten(&mut self, at: Time, is_chosen: impl Fn(&Event) -> bool) {
        let mut all = std::mem::take(&mut self.heap).into_vec();
        for Reverse(scheduled) in all.iter_mut().filter(|Reverse(scheduled)| is_chosen(&scheduled.event)) {
            scheduled.at = scheduled.at.min(at);
        }
        self.heap = all.into();
    }

    /// Time of the next event.
    pub fn next_at(&self) -> Option<Time> {
        self.heap.peek().map(|Reverse(next)| next.at)
    }

    /// Removes the next event.
    pub fn pop(&mut self) -> Option<(Time, Event)> {
        self.heap.pop().map(|Reverse(next)| (next.at, next.event))
    }
}

impl Ord for Scheduled {
    fn cmp(&self, other: &Scheduled) -> Ordering {
        (self.at, self.number).cmp(&(other.at, other.number))
    }
}

impl PartialOrd for Scheduled {
    fn partial_cmp(&self, other: &Scheduled) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Scheduled {
    fn eq(&self, other: &Scheduled) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Scheduled {}
