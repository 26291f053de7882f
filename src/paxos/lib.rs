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
//! Why this is safe: `docs/safety.md`. Not here: what an entry means ([`synod_engine::kv`]), bytes ([`synod_proto::wire`]), log
//! time (`machine::log_time`), files, sockets and clocks.

pub mod acceptor;
pub mod ballot;
pub mod digests;
pub mod election;
pub mod entry;
pub mod identity;
pub mod ids;
pub mod learner;
pub mod lease;
pub mod membership;
pub mod message;
pub mod outbox;
pub mod promises;
pub mod proposer;
pub mod recovery;
pub mod replica;
pub mod rounds;
pub mod rules;
#[doc(hidden)]
pub mod testing;
pub mod time;

pub use ballot::{Ballot, NodeId, Slot};
pub use digests::Health;
pub use entry::{Entry, EntryKind, LogTime};
pub use identity::{Incarnation, PeerIdentity, Start, Voter};
pub use membership::{Membership, VoterSet};
pub use message::Message;
pub use outbox::{Note, Outbox, Output, PeerFault, Write};
pub use replica::{Replica, Role};
