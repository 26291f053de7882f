//! A small stand-in for the engine's log and snapshots, and the state that a start reads from them.

use super::setup::{FIRST_GENERATION, incarnation};
use std::collections::BTreeMap;
use synod_paxos::replica::Config;
use synod_paxos::{Configurations, Entry, LogTime, NodeId, Replica, Slot, Write};

#[derive(Clone, Default)]
pub(crate) struct Snapshot {
    pub(crate) slot: Slot,
    pub(crate) configurations: Configurations,
}

/// One of the two snapshots of a disk. A start uses the older one if the newer one is damaged.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Age {
    Newer,
    Older,
}

#[derive(Clone)]
pub(crate) enum Record {
    Paxos(Write),
    /// This node's generation, and the configuration in which that generation has recovered.
    Identity {
        generation: u32,
        recovered_in: Option<u64>,
    },
    Peer {
        peer: NodeId,
        generation: u32,
    },
}

impl Record {
    fn entry(&self) -> Option<(Slot, &Entry)> {
        match self {
            Record::Paxos(
                Write::Accepted { slot, entry, .. }
                | Write::Learned { slot, entry }
                | Write::Copied { slot, entry, .. },
            ) => Some((*slot, entry)),
            _ => None,
        }
    }
}

/// What survives a crash.
#[derive(Clone, Default)]
pub(crate) struct Disk {
    pub(crate) log: Vec<Record>,
    newer: Snapshot,
    older: Snapshot,
}

impl Disk {
    pub(crate) fn snapshot(&self, age: Age) -> &Snapshot {
        match age {
            Age::Newer => &self.newer,
            Age::Older => &self.older,
        }
    }

    pub(crate) fn add_snapshot(&mut self, snapshot: Snapshot) {
        if snapshot.slot > self.newer.slot {
            self.older = std::mem::replace(&mut self.newer, snapshot);
        }
    }

    /// Replaces both snapshots, because the log does not lead from them to this one.
    pub(crate) fn install(&mut self, snapshot: Snapshot) {
        self.older = snapshot.clone();
        self.newer = snapshot;
    }

    /// Removes the log's beginning, up to the first entry after the older snapshot. The last `checkpoint` records stay.
    pub(crate) fn truncate(&mut self, checkpoint: usize) {
        let is_covered = |record: &&Record| record.entry().is_none_or(|(slot, _)| slot <= self.older.slot);
        let count = self.log[..self.log.len() - checkpoint].iter().take_while(is_covered).count();
        self.log.drain(..count);
    }

    /// The entry that a peer gets for a chosen slot: that of the slot's last record.
    pub(crate) fn read(&self, slot: Slot) -> Option<&Entry> {
        if slot <= self.older.slot {
            return None;
        }
        self.log.iter().rev().filter_map(Record::entry).find(|(found, _)| *found == slot).map(|(_, entry)| entry)
    }

    pub(crate) fn writes(&self) -> impl Iterator<Item = Write> {
        self.log.iter().filter_map(|record| match record {
            Record::Paxos(write) => Some(write.clone()),
            Record::Identity { .. } | Record::Peer { .. } => None,
        })
    }

    pub(crate) fn replay(&self, config: &Config, age: Age) -> State {
        let mut state =
            State { replica: Replica::new(config.clone()), generation: FIRST_GENERATION, peers: BTreeMap::new() };
        state.replica.skip_to(self.snapshot(age).slot, LogTime(0));
        for record in &self.log {
            state.recover(record);
        }
        state
    }
}

/// A replica, and the generations that the engine would keep beside it.
pub(crate) struct State {
    pub(crate) replica: Replica,
    pub(crate) generation: u32,
    pub(crate) peers: BTreeMap<NodeId, u32>,
}

impl State {
    pub(crate) fn recover(&mut self, record: &Record) {
        match *record {
            Record::Paxos(ref write) => self.replica.recover(write.clone()),
            Record::Identity { generation, recovered_in } => {
                self.generation = generation;
                self.replica.begin_incarnation(incarnation(generation));
                if let Some(config) = recovered_in {
                    self.replica.recover(Write::Recovered { config });
                }
            }
            Record::Peer { peer, generation } => self.know(peer, generation),
        }
    }

    /// Zero if this node has never heard of `peer`.
    pub(crate) fn generation_of(&self, peer: NodeId) -> u32 {
        self.peers.get(&peer).copied().unwrap_or(0)
    }

    /// A generation of a peer is durable.
    pub(crate) fn know(&mut self, peer: NodeId, generation: u32) {
        if generation >= self.generation_of(peer) {
            self.peers.insert(peer, generation);
            self.replica.know(peer, incarnation(generation));
        }
    }
}
