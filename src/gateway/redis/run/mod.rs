//! Turns the data commands of a connection into requests to the cluster.
//!
//! Consecutive commands and transactions form a [`Batch`], which is normally sent as one program. Plain GET and SET are
//! native requests, which cost less (`native`).
//!
//! Until `synod finish-upgrade`, a cluster runs no programs (`version2`). Commands that equal actions of a native
//! transaction are then sent as one (`direct`). The others run at this node on a `draft` of their keys, whose changes
//! are written if the keys still have the versions that were read.

mod batch;
mod direct;
mod draft;
mod native;
mod split;
mod version2;

pub use batch::{Batch, DataCommand, Ended, Failure, Next, Watched};
pub use split::Split;
pub use version2::{Runner, UPGRADE_NEEDED, is_supported};
