//! The system calls that differ between Linux and other Unix systems.
//!
//! No other package has a `cfg(target_os)`, or reads `/proc` or `/sys` outside its tests. They call the functions here:
//!
//! | subject | examples |
//! |---|---|
//! | clocks | [`boottime`], which keeps counting during suspend; [`Timer`], which wakes a poll within microseconds |
//! | memory and CPU | [`MemoryLimits`], [`MemoryGauge`], [`resident_bytes`], [`free_memory`], the module [`mod@process`] |
//! | files and sockets | [`drop_cached_pages`], [`file_system_magic`], [`limit_unsent_data`], [`send_queue`] |
//! | processes and signals | [`processes`], [`adopt_orphans`], [`signal_when_parent_dies`], [`own_program`] |
//!
//! There are two implementations with the same functions, and one is selected at compile time. Read `linux.rs` first:
//! it documents what each function does. `portable.rs` is meant for macOS. Where the system has no equivalent, it
//! returns `None`, fails as unsupported or does nothing, and its comment says what is lost. Callers must work in either
//! case. `make check-macos` checks that it compiles.
//!
//! To add a call, define it in both files with the same signature.
//!
//! Not here: calls that are the same on every Unix system. Those are made where they are needed.

#[cfg(any(target_os = "linux", target_os = "android"))]
#[path = "linux.rs"]
mod system;
#[cfg(not(any(target_os = "linux", target_os = "android")))]
#[path = "portable.rs"]
mod system;

pub mod process;

pub use system::*;

/// Whether this is a release build. The other profiles turn on this package's debug assertions.
pub const IS_OPTIMIZED: bool = !cfg!(debug_assertions);

use rustix::process::{Pid, Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};
use std::time::Duration;

/// Time since the machine started, including the time it was suspended. All processes of a machine read the same clock,
/// and it never goes back.
pub fn boottime() -> Duration {
    read(BOOTTIME)
}

/// A monotonic time that may advance only every few milliseconds. It is cheaper to read than [`boottime`].
pub fn coarse_time() -> Duration {
    read(COARSE)
}

fn read(clock: ClockId) -> Duration {
    let now = clock_gettime(clock);
    Duration::from_secs(now.tv_sec.unsigned_abs()) + Duration::from_nanos(now.tv_nsec.unsigned_abs())
}

/// The most memory that this process can use, bytes: the lowest of RAM, the limits of its control groups, `RLIMIT_AS` and
/// `RLIMIT_DATA`. `None`: none of them is known.
pub fn memory_limit() -> Option<u64> {
    let MemoryLimits { resident, data, mapped } = MemoryLimits::read();
    [resident, data, mapped].into_iter().flatten().min()
}

/// The limits on the fields of [`MemoryUse`] with the same names, bytes. `None`: no limit is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryLimits {
    /// The lowest of RAM and the limits of the control groups.
    pub resident: Option<u64>,
    /// `RLIMIT_DATA`.
    pub data: Option<u64>,
    /// `RLIMIT_AS`.
    pub mapped: Option<u64>,
}

impl MemoryLimits {
    /// The current limits of this process.
    pub fn read() -> MemoryLimits {
        MemoryLimits {
            resident: system_memory(),
            data: getrlimit(Resource::Data).current,
            mapped: getrlimit(Resource::As).current,
        }
    }
}

/// The memory of a process, bytes: see [`MemoryGauge`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryUse {
    /// What is in RAM.
    pub resident: u64,
    /// The part of it that belongs to files, such as the program.
    pub resident_files: u64,
    /// Heap and stacks, whether they are in RAM or not.
    pub data: u64,
    /// The process's whole address space.
    pub mapped: u64,
}

/// What a TCP connection has yet to deliver: see [`send_queue`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SendQueue {
    /// The bytes that the socket has accepted, and the other machine has not acknowledged.
    pub bytes: u32,
    /// Consecutive retransmissions or window probes without an answer. A machine whose program does not read still
    /// answers the probes.
    pub unanswered: u8,
}

/// An entry of the process table: see [`processes`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Process {
    /// The process id.
    pub pid: Pid,
    /// `None`, here and in the next two fields: outside of this PID namespace.
    pub parent: Option<Pid>,
    /// The id of the process group.
    pub group: Option<Pid>,
    /// The id of the session.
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
