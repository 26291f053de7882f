//! The format of an archive, and the decisions about it, as pure functions. A node runs none of this.
//!
//! * `names`: the names of folders and files. `log_file`: the contents of a log file.
//! * `continuity`: whether a log continues, and where a file ends. `retention`: what may be deleted.
//! * `restore`: which history has a target.
//!
//! Not here: files, clocks, connections and messages (`cli::archive`), and applying entries ([`crate::salvage`]).

mod continuity;
mod log_file;
mod names;
mod restore;
mod retention;
#[cfg(test)]
mod tests;

pub use continuity::{Head, is_file_due};
pub use log_file::{LogReader, MAGIC, read_frame};
pub use names::{BACKUP_NAME, FolderName, Link, LogName, Position, UNFINISHED_NAME};
pub use restore::choose_history;
pub use retention::{Expired, expired};
