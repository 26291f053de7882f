//! The meaning of the entries that Paxos agrees on: an ordered map. Pure, and the same on every node.
//!
//! The state depends only on the log: not on a clock, on randomness, or on the order of a hash table. Kept replies make
//! each write run exactly once, after an idea in Ongaro, "Consensus: Bridging Theory and Practice", 2014, section 6.3.
//!
//! * [`command`]: commands of clients, and their answers. [`txn`]: transactions. [`query`]: reads of several keys. These
//!   three come from `synod_proto`.
//! * `store`: the map with its revisions. `expiry`: when keys expire. `changes`: the last changes, and
//!   `headroom`: their space for one large entry. `pages`: the answers to queries.
//! * `old_values`: what the last changes replaced. `old_read`: queries at an old revision. `past`: both as clients get them.
//! * `mark`: the time and author of a change. `calendar`: where those times come from.
//! * `actions`: what transactions do to the map. `read_txn`: those that only read. `decimal`: sums of decimal numbers.
//! * `leases`: one deadline for many keys. `lease_actions`: what transactions do to them.
//! * `draft`: what effects do to a key. `staged`: how they enter the map. `notices`: their messages and events.
//!   `collection`: a value with elements.
//! * `overlay`: the effects of a leader's open entries. `run`: the view of a program. `room`: its limits.
//!   `unit_keys`: its changes. `footprint`: their memory.
//!   `journal`: what they have replaced. `key_table`: the changed keys, there and while effects are applied.
//! * [`clients`]: writes that run exactly once. [`session`]: the same for version 1 of the protocol. `records`: the
//!   table that both are. `replies`: the numbers and kept replies of one client.
//! * `users`: the numbers of the users who have written. `holdings`: the kept replies of each.
//! * [`state`]: all of this, applied entry by entry. `write`: the steps of one write. `chain`: a batch in several entries.
//! * `map`: the ordered map below all tables. `key` and `stored`: its keys and values.
//! * `tree`: the elements of a collection.
//! * [`databases`]: the key prefixes whose keys are counted separately.
//! * `usage`: the memory that the quota counts. `open_values`: the lengths that unapplied writes may store.
//! * `digest`: the digests that replicas compare.
//! * [`snapshot`]: the state as of one slot, read while later slots are applied. [`item`]: its parts.
//!   `cut`: the map's share of it. `snapshot_cursor`: how far it has been read.

mod actions;
mod calendar;
mod chain;
mod changes;
pub mod clients;
mod collection;
mod cost;
mod cut;
pub mod databases;
pub(crate) mod digest;
mod draft;
mod expiry;
mod footprint;
mod headroom;
mod holdings;
pub mod item;
mod journal;
mod key;
mod key_table;
mod large_values;
mod lease_actions;
mod leases;
mod map;
mod mark;
mod notices;
mod old_read;
mod old_values;
mod open_values;
mod overlay;
mod pages;
mod past;
mod read_txn;
mod records;
mod replies;
mod room;
mod run;
pub mod session;
pub mod snapshot;
mod snapshot_cursor;
mod staged;
pub mod state;
mod store;
mod stored;
mod timeline;
mod tree;
mod unit_keys;
mod usage;
mod users;
mod work;
mod write;

#[cfg(test)]
mod details_tests;
#[cfg(test)]
mod history_tests;
#[cfg(test)]
mod lease_tests;
#[cfg(test)]
mod model_tests;
#[cfg(test)]
mod program_tests;
#[cfg(test)]
mod serial_tests;
#[doc(hidden)]
pub mod testing;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod user_tests;

pub use changes::Recorded;
pub use collection::{Collection, HoldsCollection};
pub use cost::WriteCost;
pub use expiry::{Expiry, LeaseNumber, Lifetime};
pub(crate) use footprint::native_footprint;
pub(crate) use holdings::Held;
pub use key::Key;
pub use mark::Mark;
pub use notices::{Notice, What};
pub(crate) use old_read::OldRead;
pub use old_values::HISTORY_BYTES;
pub(crate) use open_values::{OpenLength, OpenValues};
pub use overlay::Overlay;
pub(crate) use pages::Filled;
pub(crate) use past::{NoRevision, PastChange, Step};
pub(crate) use replies::CLIENT_REPLY_BYTES_MAX;
pub(crate) use room::{COMMAND_HEAD_BYTES, EntryRoom, UNIT_BYTES_MAX, UnitLimits, UnitMemory};
pub use run::{Access, Ran, Run, SpaceCheck, Terms};
pub(crate) use run::{Ended, UnitTimes};
pub use state::State;
pub use stored::Stored;
pub use synod_proto::kv::*;
pub use timeline::{REVISION_GAP, Timeline};
pub use tree::{Garbage, Range as TreeRange, Tree};
pub use usage::key_usage;
pub(crate) use work::Work;
