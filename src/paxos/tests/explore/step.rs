//! What can happen to a node. A step that is impossible does nothing, so any part of a schedule is a schedule.

use super::disk::Age;
use super::network::Address;
use std::time::Duration;
use synod_paxos::NodeId;

#[derive(Clone, Debug)]
pub(crate) enum Step {
    /// A message arrives.
    Receive(Address),
    /// A copy of a message arrives, and the message may arrive again. Ordered links make no copies.
    ReceiveCopy(Address),
    /// All messages on the way to this node are lost.
    LoseMessages,
    /// A new link to this peer is up.
    LinkUp(NodeId),
    /// Up to this many records become durable, one at a time.
    Sync(usize),
    /// Time passes for all nodes, and this one runs the timers that are due.
    Wait(Duration),
    Campaign,
    HandOver(NodeId),
    Propose,
    /// Proposes a configuration with these voters. All other nodes become learners.
    ProposeVoters(Vec<NodeId>),
    Read,
    TakeSnapshot,
    /// The transfer of a peer's snapshot ends.
    InstallSnapshot,
    /// Loses the unsynced records, and restarts from this snapshot.
    Crash(Age),
    LoseDisk,
    /// Loses the log, and keeps the newer snapshot.
    LoseLog,
    CopyDisk,
    /// Restarts from the copy, and notices that it is one.
    RestoreCopy,
    FailAcceptor,
    RestartAcceptor,
    SetFreeBytes(u64),
}
