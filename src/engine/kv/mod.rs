//! The meaning of the entries that Paxos agrees on: an ordered map. Pure, and the same on every node.
//!
//! The state depends only on the log: not on a clock, on randomness, or on the order of a hash table. Cached replies
//! make
//! each write run exactly once, after an idea in Ongaro, "Consensus: Bridging Theory and Practice", 2014, section 6.3.
//!
//! Each folder imports only from those below it in this list. Start with [`state`].
//!
//! | module | subject |
//! |---|---|
//! | `programs` | running a program against the state and the leader's unapplied entries |
//! | `reads` | queries, read-only transactions, and reads of the past |
//! | `cost` | the memory that the quota counts, and upper bounds for what a write will take |
//! | [`state`] | the whole state, applied entry by entry, and its [`snapshot`] |
//! | `store` | the replicated map with its revisions, TTLs and leases, and what each write does to it |
//! | [`clients`] | the records that make each write run exactly once, and the users who own them |
//! | `history` | the recent changes, old values, ended collections and messages that this node remembers |
//! | `data` | stored values, deadlines, and the [items](item) of a snapshot |
//! | `collection` | the value of a hash, list, set or stream: an ordered map that is cheap to clone |
//! | `digest` | the digest that replicas compare |
//! | `tables` | the containers for keys and records |
//!
//! Commands and answers ([`command`], [`txn`], [`query`] and others) come from `synod_proto`.

pub mod clients;
mod collection;
mod cost;
mod data;
pub(crate) mod digest;
#[expect(hidden_glob_reexports, reason = "`synod_proto::kv::history` is used under that name")]
mod history;
pub mod inspection;
pub(crate) mod programs;
mod reads;
pub mod state;
mod store;
mod tables;
#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub mod testing;
#[cfg(test)]
mod tests;

pub(crate) use clients::holdings::Held;
pub(crate) use clients::replies::{ACTION_OVERHEAD_BYTES, REPLY_OVERHEAD_BYTES};
pub use clients::session;
pub(crate) use collection::tree::Garbage;
pub use collection::tree::{Range as TreeRange, Tree};
pub use collection::{Collection, HoldsCollection, field_ttls};
pub use cost::WriteCost;
pub(crate) use cost::footprint::native_footprint;
pub(crate) use cost::limit_growth::{Growth, LimitGrowth};
pub(crate) use cost::open_values::{OpenLength, OpenValues};
pub use cost::overheads::{Overheads, string_usage};
pub(crate) use cost::replaced::ReplacedKeys;
pub(crate) use cost::unloaded::{entry_usage, item_usage};
pub use cost::usage::ATTACHMENT_OVERHEAD_BYTES;
pub(crate) use cost::work::COUNTED_KEY_BYTES;
pub(crate) use cost::{COMMAND_HEAD_BYTES, UNIT_BYTES_MAX};
pub use data::expiry::{Expiry, LeaseNumber, Lifetime};
pub use data::found::{Found, Value};
pub use data::item;
pub use data::item::PrefixDelete;
pub use data::mark::Mark;
pub use data::paged::PagedString;
pub use data::stored::Stored;
pub use data::string_ref::StringRef;
pub(crate) use data::timeline::REVISION_GAP;
pub use data::timeline::Timeline;
pub use history::changes::Recorded;
pub(crate) use history::ended::DatedTime;
pub use history::ended::{EndedCollections, ended_usage};
pub use history::notices::{Notice, NoticeContent};
pub(crate) use history::old_values::HISTORY_BYTES;
pub use programs::overlay::Overlay;
pub(crate) use programs::room::{EntryRoom, UnitGrowth, UnitLimits, UnitMemory};
pub use programs::run::{Access, Ran, Run, SpaceCheck, Terms};
pub(crate) use programs::run::{Ended, UnitTimes};
pub use reads::collections::CollectionVersion;
pub(crate) use reads::filling::Filled;
pub(crate) use reads::old_read::{OldRead, Searches};
pub(crate) use reads::past::{NoRevision, PastChange, Step};
pub use reads::replayed::{ReplacedCollection, ReplayedChange};
pub use state::State;
pub use state::snapshot;
pub(crate) use store::Work;
pub use store::databases;
pub use store::flushed_versions::FlushedVersions;
pub use store::limit_usage::Limited;
pub use synod_proto::kv::*;
pub use tables::key::Key;
