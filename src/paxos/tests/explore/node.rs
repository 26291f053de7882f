//! One node: a running replica, its disk, and the writes that are between them.

use super::claims::Claims;
use super::disk::{Age, Disk, Record, Snapshot, State};
use std::collections::VecDeque;
use std::ops::{Index, IndexMut};
use synod_paxos::replica::Config;
use synod_paxos::{Ballot, Configurations, NodeId, Outbox, Slot, Ticket, Write};

/// A change of the disk. It happens once all earlier ones are durable.
pub(crate) enum Unsynced {
    Record(Record),
    Snapshot(Snapshot),
    /// Follows a checkpoint of this many records.
    Truncation(usize),
}

/// The last ballot at which a process has led.
#[derive(Clone, Copy, Default)]
pub(crate) struct Leadership {
    pub(crate) ballot: Ballot,
    /// The last slot that its phase 1 reported.
    pub(crate) reported_upto: Slot,
}

/// A read that waits at a leader, and that a follower's request has confirmed.
pub(crate) struct Read {
    pub(crate) ballot: Ballot,
    /// The last slot that was acknowledged before the read began.
    pub(crate) needed: Slot,
}

pub(crate) struct Node {
    pub(crate) config: Config,
    pub(crate) live: State,
    /// The state that a restart from the older snapshot would produce now.
    pub(crate) durable: State,
    pub(crate) disk: Disk,
    pub(crate) unsynced: VecDeque<Unsynced>,
    pub(crate) out: Outbox,
    pub(crate) claims: Claims,
    pub(crate) configurations: Configurations,
    /// A peer's snapshot that is being transferred.
    pub(crate) incoming: Option<Snapshot>,
    pub(crate) leadership: Leadership,
    pub(crate) reads: Vec<Read>,
    /// The leader's own reads, each with the last slot that was acknowledged before it began.
    pub(crate) tickets: Vec<(Ticket, Slot)>,
}

impl Node {
    pub(crate) fn new(config: Config, disk: Disk, age: Age, claims: Claims) -> Node {
        Node {
            live: disk.replay(&config, age),
            durable: disk.replay(&config, Age::Older),
            configurations: disk.snapshot(age).configurations.clone(),
            config,
            disk,
            unsynced: VecDeque::new(),
            out: Outbox::default(),
            claims,
            incoming: None,
            leadership: Leadership::default(),
            reads: Vec::new(),
            tickets: Vec::new(),
        }
    }

    pub(crate) fn id(&self) -> NodeId {
        self.config.node
    }

    /// Queues a change that the engine would make, and the replica does not know of.
    fn append(&mut self, change: Unsynced) {
        assert!(self.out.is_empty(), "the replica's own records must be queued first");
        self.out.count_record(0);
        self.unsynced.push_back(change);
    }

    /// Begins to store a peer's generation, if it is new.
    pub(crate) fn hear_of(&mut self, peer: NodeId, generation: u32) {
        if peer != self.id() && generation > self.live.generation_of(peer) {
            self.live.peers.insert(peer, generation);
            self.live.replica.expect(peer, generation);
            self.append(Unsynced::Record(Record::Peer { peer, generation }));
        }
    }

    /// Writes a snapshot and a checkpoint, and then truncates the log.
    pub(crate) fn take_snapshot(&mut self) {
        let slot = self.live.replica.learner().applied();
        self.append(Unsynced::Snapshot(Snapshot { slot, configurations: self.configurations.clone() }));
        let State { replica, generation, peers } = &self.live;
        let Some(hard) = replica.hard_state() else { return };
        let mut checkpoint = vec![Record::Identity { generation: *generation, recovered_in: replica.recovered_in() }];
        checkpoint.extend(peers.iter().map(|(&peer, &generation)| Record::Peer { peer, generation }));
        let writes = [Write::Promised(hard.promised), Write::Used(hard.used), Write::ChosenUpto(hard.chosen_upto)];
        checkpoint.extend(writes.map(Record::Paxos));
        let count = checkpoint.len();
        for record in checkpoint {
            self.append(Unsynced::Record(record));
        }
        self.append(Unsynced::Truncation(count));
    }

    /// Makes the change durable that was first in `unsynced`.
    pub(crate) fn store(&mut self, change: Unsynced) {
        self.out.note_synced(self.out.synced() + 1);
        match change {
            Unsynced::Record(record) => {
                if let Record::Peer { peer, generation } = record {
                    self.live.know(peer, generation);
                }
                self.durable.recover(&record);
                self.disk.log.push(record);
            }
            Unsynced::Snapshot(snapshot) => {
                self.disk.add_snapshot(snapshot);
                self.replay_disk();
            }
            Unsynced::Truncation(checkpoint) => {
                self.disk.truncate(checkpoint);
                self.replay_disk();
            }
        }
    }

    pub(crate) fn replay_disk(&mut self) {
        self.durable = self.disk.replay(&self.config, Age::Older);
    }
}

/// All nodes, numbered from 1.
pub(crate) struct Nodes(pub(crate) Vec<Node>);

impl Index<NodeId> for Nodes {
    type Output = Node;

    fn index(&self, id: NodeId) -> &Node {
        &self.0[usize::from(id.0) - 1]
    }
}

impl IndexMut<NodeId> for Nodes {
    fn index_mut(&mut self, id: NodeId) -> &mut Node {
        &mut self.0[usize::from(id.0) - 1]
    }
}
