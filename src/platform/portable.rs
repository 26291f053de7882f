//! Fallbacks for systems other than Linux. `linux.rs` documents what each call is for.

use super::{MemoryUse, Process, SendQueue};
use mio::{Registry, Token};
use rustix::process::{Pid, Signal};
use rustix::time::ClockId;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::{fs, io};

/// On macOS this clock counts during sleep. `std::time::Instant` uses `CLOCK_UPTIME_RAW` there, which does not.
pub(super) const BOOTTIME: ClockId = ClockId::Monotonic;
pub(super) const COARSE: ClockId = ClockId::Monotonic;

fn unsupported() -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// A timer that cannot be set. Waits have the precision of the poll.
#[derive(Debug)]
pub struct Timer(());

impl Timer {
    /// Always succeeds.
    pub fn new(_: &Registry, _: Token) -> io::Result<Timer> {
        Ok(Timer(()))
    }

    /// Unsupported.
    pub fn set(&self, _wait: Duration) -> io::Result<()> {
        unsupported()
    }
}

/// Unknown.
pub fn clock_source() -> Option<String> {
    None
}

/// Unsupported: the scrub may read cached pages instead of the disk.
pub fn drop_cached_pages(_: &fs::File, _offset: u64, _length: u64) -> io::Result<()> {
    unsupported()
}

/// Unknown, so a node cannot warn that its data directory is on an in-memory file system.
pub fn file_system_magic(_: &Path) -> Option<u32> {
    None
}

/// Unsupported: the system's own timeouts apply.
pub fn limit_unsent_data(_: &socket2::Socket, _timeout: Option<Duration>, _unsent_bytes_max: u32) -> io::Result<()> {
    unsupported()
}

/// Unknown: a job that the network has lost counts as delivered.
pub fn send_queue(_local: SocketAddr, _remote: SocketAddr) -> Option<SendQueue> {
    None
}

/// The system has no such error.
pub fn is_off_network(_: &io::Error) -> bool {
    false
}

/// RAM, as the program `sysctl` reports it.
pub(super) fn system_memory() -> Option<u64> {
    let mut sysctl = Command::new("/usr/sbin/sysctl");
    let output = sysctl.args(["-n", "hw.memsize"]).output().ok()?;
    std::str::from_utf8(&output.stdout).ok()?.trim().parse().ok()
}

/// Unknown: `synod undo` cannot refuse before memory runs out.
pub fn free_memory() -> Option<u64> {
    None
}

/// Unknown. Without a gauge, no start is refused for lack of memory anyway.
pub fn swap_limit() -> u64 {
    0
}

/// A gauge that cannot be opened: only the configured quota protects a node.
#[derive(Debug)]
pub struct MemoryGauge(());

impl MemoryGauge {
    /// Unsupported.
    pub fn open() -> Option<MemoryGauge> {
        None
    }

    /// Unknown.
    pub fn read(&self) -> Option<MemoryUse> {
        None
    }
}

/// Unknown.
pub fn resident_bytes() -> Option<u64> {
    None
}

/// Unknown.
pub fn cpu_times() -> Option<[Duration; 2]> {
    None
}

/// Unknown, so false: `nohup` does not protect a process that handles SIGHUP.
pub fn is_signal_ignored(_signal: i32) -> bool {
    false
}

/// Unknown.
pub fn is_signal_from_kernel(_si_code: i32) -> Option<bool> {
    None
}

/// Does nothing: no signal comes.
pub fn signal_when_parent_dies(_: Signal) -> io::Result<()> {
    Ok(())
}

/// Unsupported: orphans become children of `init`.
pub fn adopt_orphans(_is_on: bool) -> io::Result<()> {
    unsupported()
}

/// Unsupported: a process has the name of its program.
pub fn set_process_name(_name: &str) -> io::Result<()> {
    unsupported()
}

/// Uses the path of this process's program. After an upgrade, it starts the new version.
pub fn own_program() -> io::Result<Command> {
    std::env::current_exe().map(Command::new)
}

/// Unknown.
pub fn process(_: Pid) -> Option<Process> {
    None
}

/// The group of this process.
#[expect(clippy::disallowed_methods, reason = "only Linux has PID namespaces")]
pub fn process_group() -> Option<Pid> {
    Some(rustix::process::getpgrp())
}

/// Whether this process leads a session.
#[expect(clippy::disallowed_methods, reason = "only Linux has PID namespaces")]
pub fn is_session_leader() -> bool {
    rustix::process::getsid(None) == Ok(rustix::process::getpid())
}

/// Unknown.
pub fn processes() -> Option<Vec<Process>> {
    None
}
