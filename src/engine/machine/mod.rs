//! One node as a pure state machine: inputs in, directives out. No sockets, no files, no clock, no randomness of its own.
//!
//! [`Machine`] routes inputs to components that own their state: `consensus` agrees on entries, `applying` applies them
//! to the [`crate::kv::State`], `clients` queues, forwards and answers requests, `batcher` and `read_path` serve them
//! at a leader, `admission` decides which writes are proposed, `watches` reports changes, `health` observes the
//! members, and `members` and `upgrade` decide about the cluster. Imports go one way: only `machine` and
//! `routing` know [`Machine`], so a component can be tested without it. Some, such as `shutdown`, `chains` and
//! `consensus::peers`, are tested only through a whole machine.
//!
//! One loop calls the machine, [`crate::turn`], in a real node and in the simulator. How to drive it:
//!
//! 1. Call `step` once for each input, in the order of arrival, with the time at which the turn began.
//! 2. End the inputs of a turn with [`Input::Gathered`]: writes that came together become one batch.
//! 3. Carry out the directives in order. [`Directive::Send`] and [`Directive::Reply`] may leave at once: a message that claims
//!    durability is produced only by [`Input::Synced`].
//! 4. Append the records in order and sync them. After each sync, step [`Input::Synced`] with the number of the last
//!    record that it covers. Any number of turns may pass during a sync.
//! 5. Wait until `deadline` at most.

mod admission;
mod agreement;
mod apply_guard;
mod applying;
mod batch_wait;
mod batcher;
mod bounds;
mod chains;
mod clients;
mod cluster_config;
mod consensus;
mod eviction;
mod founding_values;
mod health;
mod identity;
mod init;
pub mod io;
mod leadership;
mod log_time;
#[expect(clippy::module_inception, reason = "the machine itself, beside what it is made of")]
mod machine;
mod members;
mod node_list;
mod notices;
mod pauses;
mod read_path;
mod refusals;
mod requests;
mod resignation;
mod routing;
mod shutdown;
mod snapshot;
mod status;
mod survey;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod translate;
mod upgrade;
mod views;
mod watches;
mod work;

pub use admission::capacity::{DiskLimits, Limits};
pub use admission::delays::{QUEUE_WAIT_MAX, busy_for};
pub use admission::memory::Memory;
pub use admission::quota::{Quota, QuotaView};
pub use admission::reply_room::SMALL_REPLY_BYTES;
pub use admission::revokes::WritableKeys;
pub(crate) use apply_guard::catch_panic;
pub use applying::Applier;
pub use bounds::Bounded;
pub use clients::{Clients, ReadIndexCounts};
pub use consensus::Consensus;
pub use eviction::{CachePrefix, Evictor};
pub use founding_values::FoundingUsers;
pub use health::peer_delays::PeerDelays;
pub use health::standing::Standing;
pub use identity::{DialList, Identity, Origin, ReadLeaseView};
pub use io::{DamageFinding, Directive, Input, Note, RequestId, Settings};
pub use machine::Machine;
pub use members::Planner;
pub use pauses::ServiceClock;
pub use snapshot::SnapshotAccess;
pub use status::Status;
pub use survey::{Answer, Probe, Survey};
pub(crate) use translate::{completed_batch, content as decode_entry};
pub use upgrade::Upgrade;
pub use views::{SlotState, SlotView, idle_sessions};
pub use watches::PROGRESS_EVERY;
pub(crate) use work::TURN_COPIED_BYTES;
