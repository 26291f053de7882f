//! The plain data that the tables of the state hold, and that a snapshot lists.
//!
//! * `stored`: a value in the map. `expiry`: when its key expires. `mark`: the time and author of its last change.
//! * `timeline`: what the state knows about leaders and real time.
//! * [`item`]: the items of a snapshot.

pub(super) mod expiry;
pub mod item;
pub(super) mod mark;
pub(super) mod stored;
pub(super) mod timeline;
