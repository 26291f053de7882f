//! Turns the data commands of a connection into requests to the cluster.
//!
//! Consecutive commands and transactions form a [`Batch`]. Each `command` is copied from the input into its `units`, which
//! are normally sent as one program. If they are all GET or all SET, the request is `native`, which costs less. The replies
//! are written to the client straight from the answer (`ends`).

mod batch;
mod command;
mod ends;
mod native;
mod units;

pub use batch::{Batch, Failure};
pub use command::RedisCommand;
pub(crate) use units::Watched;

pub(crate) use batch::BatchStep;
pub(crate) use command::{CommandRef, Route, request_bytes};
pub(crate) use ends::EndedRef;
pub(crate) use units::Queued;
