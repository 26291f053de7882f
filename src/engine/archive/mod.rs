//! The format of an archive, and the decisions about it, as pure functions. A node runs none of this.
//!
//! * `names`: the names of folders and files. `log_file`: the contents of a log file.
//! * `continuity`: whether a log continues, and where a file ends. `retention`: what may be deleted, and
//!   what stays free.
//! * `restore`: which history has a target, and whether its dates can be trusted.
//!
//! Not here: files, clocks, connections and messages (`cli::archive`), and applying entries ([`crate::salvage`]).

mod continuity;
mod log_file;
mod names;
mod restore;
mod retention;
#[cfg(test)]
mod tests;

pub use continuity::{Head, has_recent_gap, is_file_due, joins_up};
pub use log_file::{LogReader, MAGIC, read_frame};
pub use names::{BACKUP_NAME, FolderName, KeepName, Link, LogName, Position, UNFINISHED_NAME};
pub use restore::{choose_history, is_misdated, may_stop_too_early};
pub use retention::{Expired, KEEP_DEFAULT, expired, implied_keep, reserve_bytes};
