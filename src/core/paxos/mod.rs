//! Multi-Paxos over opaque entries, without I/O: time, randomness and durability are inputs.
//!
//! Start with Lamport, "Paxos Made Simple" (2001): section 2.2 agrees on one value, section 3 on a log of slots.
//! Chandra et al., "Paxos Made Live" (2007), describe what a real leader needs. The paper's three roles are three
//! structs, each in a file of its own with the state that the paper gives it. One [`Replica`] owns them and routes
//! messages between them.
//!
//! Read in this order:
//! * [`ballot`], [`entry`], [`message`]: identifiers, what is agreed on, and what nodes send.
//! * [`acceptor`], [`proposer`], [`learner`]: the three roles. They contain all of the safety argument, and no time.
//! * [`membership`]: quorums as sets of distinct voters. [`promises`]: what a quorum of acceptors reports.
//! * [`replica`]: the roles together, with time and durability. [`outbox`]: what it asks of its environment.
//! * [`election`]: when to campaign. [`rounds`]: whether a leader still leads, asked for each batch of reads.
//!   [`lease`]: the same, known for a while without asking.
//! * [`identity`], [`recovery`]: nodes that lose their durable state. [`digests`]: nodes whose states differ.
//!
//! Why this is safe: `docs/safety.md`. Not here: what an entry means ([`crate::kv`]), bytes ([`crate::wire`]), log
//! time (`machine::log_time`), files, sockets and clocks.

#[cfg(feature = "server")]
pub mod acceptor;
pub mod ballot;
#[cfg(feature = "server")]
pub mod digests;
#[cfg(feature = "server")]
pub mod election;
pub mod entry;
pub mod identity;
#[cfg(feature = "server")]
pub mod learner;
#[cfg(feature = "server")]
pub mod lease;
pub mod membership;
pub mod message;
#[cfg(feature = "server")]
pub mod outbox;
#[cfg(feature = "server")]
pub mod promises;
#[cfg(feature = "server")]
pub mod proposer;
#[cfg(feature = "server")]
pub mod recovery;
#[cfg(feature = "server")]
pub mod replica;
#[cfg(feature = "server")]
pub mod rounds;
#[cfg(test)]
#[cfg(feature = "server")]
pub(crate) mod testing;

pub use ballot::{Ballot, NodeId, Slot};
#[cfg(feature = "server")]
pub use digests::Health;
pub use entry::{Entry, EntryKind, LogTime};
pub use identity::{Incarnation, PeerIdentity, Start, Voter};
pub use membership::{Membership, VoterSet};
pub use message::Message;
#[cfg(feature = "server")]
pub use outbox::{Note, Outbox, Output, PeerFault, Write};
#[cfg(feature = "server")]
pub use replica::{Replica, Role};
