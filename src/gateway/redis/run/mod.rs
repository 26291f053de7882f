//! Runs commands on the keys that they name.
//!
//! Commands that follow each other on a connection, and those of one transaction, run together as a [`group`]. There are
//! two ways:
//! * [`direct`]: each command is the same as actions of the store, so all are one transaction without conditions.
//! * [`draft`]: the keys are read, the commands run on a copy of them (`commands`, `bits`, `lcs`, `scripts`), and one transaction writes the
//!   changes. Its conditions are the versions that were read. If they do not hold, all begins again.

mod bits;
mod commands;
pub mod direct;
pub mod draft;
pub mod group;
mod lcs;
mod scripts;

pub use draft::Draft;
pub use group::{Failure, Group, Next, Watched};
pub use scripts::Call;
