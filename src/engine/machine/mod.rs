//! One node as a pure state machine: inputs in, directives out. No sockets, no files, no clock, no randomness of its own.
//!
//! [`Machine`] routes inputs to parts that own their state: [`synod_paxos`] agrees on entries, [`crate::kv`] applies
//! them, `identity` founds the cluster and knows the peers, `clients` batches, forwards and answers requests,
//! `admission` decides which writes are proposed, `log_time` stamps entries, `watches` reports changes, and `members` decides about other members and leaders.
//! Imports go one way: the parts know `io`, `machine` knows the parts, and only the files that connect several parts
//! (such as `members`, `admission::capacity` and `status`) know `machine`. One loop calls it, [`crate::turn`], in a real
//! node and in the simulator. How to drive it:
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
mod bounds;
mod chains;
mod clients;
mod damage;
mod identity;
mod init;
pub mod io;
mod lag;
mod leadership;
mod log_time;
#[expect(clippy::module_inception, reason = "the machine itself, beside what it is made of")]
mod machine;
mod members;
mod node_list;
mod notices;
mod pauses;
mod progress;
mod queries;
mod reconfiguration;
mod refusals;
mod reports;
mod requests;
mod shutdown;
mod snapshot;
mod status;
mod survey;
mod sync_times;
#[cfg(test)]
mod tests;
mod translate;
mod upgrade;
mod views;
mod watches;
mod work;

pub use admission::delays::{QUEUE_WAIT_MAX, busy_for};
pub use admission::memory::{Memory, is_quota_lowered};
pub use admission::quota::{Quota, QuotaView};
pub use admission::reply_room::SMALL_REPLY_BYTES;
pub(crate) use apply_guard::catch_panic;
pub use bounds::Bounded;
pub use clients::ReadIndexCounts;
pub use identity::{DialList, Identity, Origin, ReadLeaseView};
pub use io::{DamageFinding, Directive, Input, Note, RequestId, Settings};
pub use machine::Machine;
pub use notices::{awaits_confirmation, has_lost_state, is_id_in_use, is_superseded};
pub use pauses::ServiceClock;
pub use status::Status;
pub use survey::{Answer, Probe, Survey};
pub(crate) use translate::{completed_batch, content as decode_entry};
pub use views::{SlotState, SlotView};
pub use watches::PROGRESS_EVERY;
pub(crate) use work::TURN_COPIED_BYTES;
