//! Running a program (a Redis command, transaction or script) against the state, before its entry is in the log.
//!
//! The program does not change the state. Its effects go into an overlay, where later programs of the same leader see them.
//!
//! * `interface`: the traits between the store and what runs programs. Other packages know it as [`crate::program`].
//! * `run`: the view that a program gets. `room`: the limits of its size and memory.
//! * `overlay`: the effects of the leader's entries that are not applied yet.
//! * `unit_keys`: the keys as the running unit sees them. `journal`: what it has replaced, so that it can be undone.
//!
//! Not here: applying the logged effects (`store::staged`).

pub mod interface;
mod journal;
pub(super) mod overlay;
pub(super) mod room;
pub(super) mod run;
pub(super) mod unit_keys;
