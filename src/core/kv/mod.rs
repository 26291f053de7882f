//! The meaning of the entries that Paxos agrees on: an ordered map. Pure, and the same on every node.
//!
//! The state depends only on the log: not on a clock, on randomness, or on the order of a hash table. Kept replies make
//! each write run exactly once, after an idea in Ongaro, "Consensus: Bridging Theory and Practice", 2014, section 6.3.
//!
//! * [`command`]: commands of clients, and their answers. [`txn`]: transactions. [`query`]: reads of several keys. A build
//!   without the feature `server` has only these.
//! * [`store`]: the map with its revisions. `expiry`: when keys expire. `changes`: the last changes. `pages`: the
//!   answers to queries.
//! * [`actions`]: what transactions do to the map. `decimal`: sums of decimal numbers.
//! * [`clients`]: writes that run exactly once. [`session`]: the same for version 1 of the protocol. `records`: the
//!   table that both are. `replies`: the numbers and kept replies of one client.
//! * [`state`]: all of this, applied entry by entry.
//! * `map`: the ordered map below all tables. `key` and `stored`: its keys and values.
//! * [`usage`]: the memory that the quota counts.
//! * [`digest`]: the digests that replicas compare.
//! * [`snapshot`]: the state as of one slot, read while later slots are applied. [`item`]: its parts.

pub mod command;
pub mod query;
#[cfg(feature = "server")]
mod timeline;
pub mod txn;

#[cfg(feature = "server")]
pub mod actions;
#[cfg(feature = "server")]
mod changes;
#[cfg(feature = "server")]
pub mod clients;
#[cfg(feature = "server")]
pub mod decimal;
#[cfg(feature = "server")]
pub mod digest;
#[cfg(feature = "server")]
mod expiry;
#[cfg(feature = "server")]
pub mod item;
#[cfg(feature = "server")]
mod key;
#[cfg(feature = "server")]
mod map;
#[cfg(feature = "server")]
mod pages;
#[cfg(feature = "server")]
mod records;
#[cfg(feature = "server")]
mod replies;
#[cfg(feature = "server")]
pub mod session;
#[cfg(feature = "server")]
pub mod snapshot;
#[cfg(feature = "server")]
pub mod state;
#[cfg(feature = "server")]
pub mod store;
#[cfg(feature = "server")]
mod stored;
#[cfg(feature = "server")]
pub mod usage;

#[cfg(test)]
#[cfg(feature = "server")]
mod model_tests;
#[cfg(test)]
#[cfg(feature = "server")]
pub(crate) mod testing;
#[cfg(test)]
#[cfg(feature = "server")]
mod tests;

#[cfg(feature = "server")]
pub use changes::Recorded;
pub use command::{
    Answer, Applied, Command, Done, EntryContent, Expect, Op, Previous, Refusal, SessionRef, Stamp, ValueRef,
    Versioned, Writer,
};
#[cfg(feature = "server")]
pub use expiry::Expiry;
pub use query::{Entry, KeyChange, KeyChanges, Page, Query, Range, RangeContent};
#[cfg(feature = "server")]
pub use state::State;
#[cfg(feature = "server")]
pub use stored::Stored;
#[cfg(feature = "server")]
pub use timeline::{REVISION_GAP, TIMELINE_VERSION, Timeline};
pub use txn::{Action, ActionAnswer, ActionError, Condition, Test, Ttl, Txn, TxnAnswer};
