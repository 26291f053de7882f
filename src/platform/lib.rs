//! Everything that differs between operating systems. No other module of the product has a `cfg(target_os)`, or reads
//! `/proc` or `/sys`.
//!
//! `linux` and `portable` have the same functions. `portable` is for macOS: it uses POSIX alone, and says for each
//! function what is lost. `make check-macos` compiles it.
//!
//! Not here: calls that are the same on every Unix system.

#[cfg(any(target_os = "linux", target_os = "android"))]
#[path = "linux.rs"]
mod system;
#[cfg(not(any(target_os = "linux", target_os = "android")))]
#[path = "portable.rs"]
mod system;

pub mod process;

pub use system::*;

use rustix::process::{Pid, Resource, getrlimit};
use rustix::time::clock_gettime;
use std::time::Duration;

/// Time since the machine started, including the time it was suspended. All processes of a machine read the same clock,
/// and it never goes back.
pub fn boottime() -> Duration {
    let now = clock_gettime(BOOTTIME);
    Duration::from_secs(now.tv_sec.unsigned_abs()) + Duration::from_nanos(now.tv_nsec.unsigned_abs())
}

/// The most memory that this process can use, bytes: the lowest of RAM, the limits of its control groups, `RLIMIT_AS` and
/// `RLIMIT_DATA`. `None`: none of them is known.
pub fn memory_limit() -> Option<u64> {
    let of_process = [Resource::As, Resource::Data].map(|resource| getrlimit(resource).current);
    of_process.into_iter().chain([system_memory()]).flatten().min()
}

/// An entry of the process table: see [`processes`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Process {
    /// Its id.
    pub pid: Pid,
    /// `None`, here and in the next two fields: outside of this PID namespace.
    pub parent: Option<Pid>,
    /// Its process group.
    pub group: Option<Pid>,
    /// Its session.
    pub session: Option<Pid>,
    /// When it started, in clock ticks since boot.
    pub started_ticks: u64,
    /// Bit N - 1 is set if it ignores signal N.
    pub ignored_signals: u64,
}

impl Process {
    /// Whether the process ignores this signal.
    pub fn ignores(&self, signal: i32) -> bool {
        (1..=64).contains(&signal) && self.ignored_signals >> (signal - 1) & 1 == 1
    }
}
