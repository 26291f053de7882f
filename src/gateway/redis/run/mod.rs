//! Turns the data commands of a connection into requests to the cluster.
//!
//! Consecutive commands and transactions form a [`Batch`], which is normally sent as one program. Plain GET and SET are
//! native requests, which cost less (`native`).
//!
//! Until `synod finish-upgrade`, a cluster of an older release runs no programs. `version2` serves it.

mod batch;
mod native;
mod runner;
mod split;
mod version2;

pub use batch::{Batch, Ended, Failure, Next, RedisCommand, Watched};
pub use runner::Runner;
pub use split::Split;
pub use version2::{UPGRADE_NEEDED, is_supported};
