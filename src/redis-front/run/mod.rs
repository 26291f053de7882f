//! Turns the data commands of a connection into requests to the cluster.
//!
//! Consecutive commands and transactions form a [`Batch`]. Each `command` is copied from the input into its `units`, which
//! are normally sent as one program. If they are all GET or all SET, the request is `native`, which costs less. The replies
//! are written to the client straight from the answer (`ends`).
//!
//! Until `synod finish-upgrade`, a cluster of an older release runs no programs. `version2` serves it.

mod batch;
mod command;
mod ends;
mod native;
mod released;
mod runner;
mod split;
mod units;
mod version2;

pub use batch::{Batch, Failure};
pub use command::RedisCommand;
pub use ends::Ended;
pub use released::{Next, SpareLists};
pub use runner::Runner;
pub use split::Split;
pub use units::Watched;
pub use version2::{UPGRADE_NEEDED, is_supported};

pub(crate) use batch::BatchStep;
pub(crate) use command::{CommandRef, Route, request_bytes};
pub(crate) use ends::EndedRef;
pub(crate) use units::Queued;
pub(crate) use version2::has_support;
