//! The commands of `synod` and the start of `synodd`, as a person or a script runs them.

mod basics;
mod bulk;
mod collections;
mod distance;
mod disturbances;
mod environment;
mod expiry_dates;
mod export;
mod history;
mod install;
mod large_writes;
mod lease;
mod libraries;
mod lock;
mod merge;
mod old_collections;
mod prefix_deletes;
#[cfg(target_os = "linux")]
mod process_1;
mod ready;
mod shell;
mod sync;
mod temporary;
mod two_clusters;
mod undo;
mod variables;
mod watch;
mod workloads;
