//! The Linux implementation of the platform-specific calls.

mod socket_diagnostics;

pub use socket_diagnostics::send_queue;

use super::{MemoryUse, Process};
use mio::unix::SourceFd;
use mio::{Interest, Registry, Token};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, getpid, set_child_subreaper, set_parent_process_death_signal};
use rustix::time::{
    ClockId, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
};
use std::ffi::OsStr;
use std::num::NonZeroU64;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{fs, io};

pub(super) const BOOTTIME: ClockId = ClockId::Boottime;
pub(super) const COARSE: ClockId = ClockId::MonotonicCoarse;

/// A timer that wakes a poll with a precision of microseconds.
#[derive(Debug)]
pub struct Timer(OwnedFd);

impl Timer {
    /// Creates a timer that wakes the poll of `registry` with `token`.
    pub fn new(registry: &Registry, token: Token) -> io::Result<Timer> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timer = timerfd_create(TimerfdClockId::Monotonic, flags)?;
        // Edge-triggered: each expiry is a separate event, so the descriptor need not be read.
        registry.register(&mut SourceFd(&timer.as_raw_fd()), token, Interest::READABLE)?;
        Ok(Timer(timer))
    }

    /// Wakes the poll once, after `wait`, which is not zero.
    pub fn set(&self, wait: Duration) -> io::Result<()> {
        let once = Itimerspec {
            it_interval: Timespec { tv_sec: 0, tv_nsec: 0 },
            it_value: wait.try_into().map_err(io::Error::other)?,
        };
        timerfd_settime(&self.0, TimerfdTimerFlags::empty(), &once)?;
        Ok(())
    }
}

/// The kernel's name for the hardware from which it reads the time, such as `tsc`.
pub fn clock_source() -> Option<String> {
    let source = fs::read_to_string("/sys/devices/system/clocksource/clocksource0/current_clocksource").ok()?;
    Some(source.trim_ascii_end().into())
}

/// Drops a part of a file from the page cache. Unsynced pages stay, and the kernel begins to write them.
pub fn drop_cached_pages(file: &fs::File, offset: u64, length: u64) -> io::Result<()> {
    rustix::fs::fadvise(file, offset, NonZeroU64::new(length), rustix::fs::Advice::DontNeed)?;
    Ok(())
}

/// The magic number of the file system that holds `path`, as in `statfs(2)`.
pub fn file_system_magic(path: &Path) -> Option<u32> {
    Some(rustix::fs::statfs(path).ok()?.f_type as u32)
}

/// Closes a connection whose data stays unacknowledged for `timeout`, and makes it writable only while less than
/// `unsent_bytes_max` wait to be sent.
pub fn limit_unsent_data(socket: &socket2::Socket, timeout: Option<Duration>, unsent_bytes_max: u32) -> io::Result<()> {
    let timed = socket.set_tcp_user_timeout(timeout);
    socket.set_tcp_notsent_lowat(unsent_bytes_max).and(timed)
}

/// Whether this is `ENONET`, with which `accept` reports the failure of one new connection.
pub fn is_off_network(error: &io::Error) -> bool {
    error.raw_os_error() == Some(Errno::NONET.raw_os_error())
}

/// RAM, or the lowest limit of this process's control groups, bytes.
pub(super) fn system_memory() -> Option<u64> {
    memory_below(Path::new("/"))
}

/// Like `system_memory`, but reads `proc` and `sys` below `root`, so that tests can supply their own files.
fn memory_below(root: &Path) -> Option<u64> {
    let machine = rustix::system::sysinfo();
    let ram = u64::try_from(u128::from(machine.totalram) * u128::from(machine.mem_unit)).ok();
    let groups = fs::read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    let of_groups = cgroup_memory(&groups, &root.join("sys/fs/cgroup"));
    // A container that cannot see its control group may be shown the limit here, as by LXCFS.
    let shown = labelled_bytes(&root.join("proc/meminfo"), "MemTotal:");
    [ram, of_groups, shown].into_iter().flatten().min()
}

/// Returns the lowest memory limit of the process's cgroups and of all groups above them.
fn cgroup_memory(groups: &str, root: &Path) -> Option<u64> {
    memory_groups(groups, root).iter().filter_map(MemoryGroup::limit_bytes).min()
}

/// The memory that this process and its neighbours can still take before the machine or one of their control groups runs
/// out, bytes. Cached files count as free.
pub fn free_memory() -> Option<u64> {
    free_memory_below(Path::new("/"))
}

fn free_memory_below(root: &Path) -> Option<u64> {
    let groups = fs::read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    let groups = memory_groups(&groups, &root.join("sys/fs/cgroup"));
    let of_machine = labelled_bytes(&root.join("proc/meminfo"), "MemAvailable:");
    groups.iter().filter_map(MemoryGroup::free_bytes).chain(of_machine).min()
}

/// The most swap space that this process may use beside [`MemoryLimits::resident`](crate::MemoryLimits::resident), bytes.
pub fn swap_limit() -> u64 {
    swap_below(Path::new("/"))
}

fn swap_below(root: &Path) -> u64 {
    let groups = fs::read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    let groups = memory_groups(&groups, &root.join("sys/fs/cgroup"));
    let of_machine = labelled_bytes(&root.join("proc/meminfo"), "SwapTotal:").unwrap_or(0);
    groups.iter().filter_map(MemoryGroup::swap_bytes).fold(of_machine, u64::min)
}

/// The directory of a control group that may limit memory.
struct MemoryGroup {
    directory: PathBuf,
    is_version_1: bool,
}

/// The process's cgroups, and all groups above them. `groups` has the lines of `/proc/self/cgroup`. In a container, the
/// directory of the group itself may be mounted at `root`.
fn memory_groups(groups: &str, root: &Path) -> Vec<MemoryGroup> {
    let mut found = Vec::new();
    for line in groups.lines() {
        let mut fields = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(group)) = (fields.next(), fields.next()) else {
            continue;
        };

        // Version 2 of cgroups names no controllers. Version 1 has a separate mount for the memory controller.
        let is_version_1 = !controllers.is_empty();
        if is_version_1 && !controllers.split(',').any(|name| name == "memory") {
            continue;
        }

        for group in Path::new(group.trim_start_matches('/')).ancestors() {
            found.push(MemoryGroup { directory: root.join(controllers).join(group), is_version_1 });
        }
    }
    found
}

impl MemoryGroup {
    /// A group without a limit has the text "max", which is no number and so adds no limit.
    fn limit_bytes(&self) -> Option<u64> {
        let limits = if self.is_version_1 {
            // Version 1 also reports the limits of groups above the mounted one.
            [self.bytes("memory.limit_in_bytes", ""), self.bytes("memory.stat", "hierarchical_memory_limit ")]
        } else {
            [self.bytes("memory.max", ""), self.bytes("memory.high", "")]
        };
        limits.into_iter().flatten().min()
    }

    fn swap_bytes(&self) -> Option<u64> {
        if !self.is_version_1 {
            return self.bytes("memory.swap.max", "");
        }
        // Version 1 limits the sum of memory and swap space, and shows no limit as a huge number.
        let sum = self.bytes("memory.memsw.limit_in_bytes", "").filter(|bytes| *bytes < 1 << 62)?;
        Some(sum.saturating_sub(self.limit_bytes()?))
    }

    fn free_bytes(&self) -> Option<u64> {
        let limit = self.limit_bytes()?;
        let (usage, cached) = if self.is_version_1 {
            ("memory.usage_in_bytes", ["total_active_file ", "total_inactive_file "])
        } else {
            ("memory.current", ["active_file ", "inactive_file "])
        };

        let cached: u64 = cached.into_iter().filter_map(|label| self.bytes("memory.stat", label)).sum();
        Some(limit.saturating_sub(self.bytes(usage, "")?.saturating_sub(cached)))
    }

    fn bytes(&self, file: &str, label: &str) -> Option<u64> {
        labelled_bytes(&self.directory.join(file), label)
    }
}

/// The size in the first line of `file` that begins with `label`. Its unit is bytes, unless it ends in `kB`.
fn labelled_bytes(file: &Path, label: &str) -> Option<u64> {
    let text = fs::read_to_string(file).ok()?;
    let size = text.lines().find_map(|line| line.strip_prefix(label))?.trim();
    match size.strip_suffix(" kB") {
        Some(kib) => kib.parse::<u64>().ok()?.checked_mul(1024),
        None => size.parse().ok(),
    }
}

/// Reads the memory of this process with one system call, which needs neither memory nor a further descriptor.
#[derive(Debug)]
pub struct MemoryGauge {
    statm: fs::File,
    page_bytes: u64,
}

impl MemoryGauge {
    /// `None`: `/proc` is not mounted.
    pub fn open() -> Option<MemoryGauge> {
        let statm = fs::File::open("/proc/self/statm").ok()?;
        let page_bytes = rustix::fs::fstatvfs(&statm).ok()?.f_bsize; // a block of `/proc` is a page
        Some(MemoryGauge { statm, page_bytes })
    }

    /// The current use.
    pub fn read(&self) -> Option<MemoryUse> {
        let mut line = [0; 160];
        let length = self.statm.read_at(&mut line, 0).ok()?;
        let line = std::str::from_utf8(&line[..length]).ok()?;
        let field = |index| Some(line.split(' ').nth(index)?.parse::<u64>().ok()? * self.page_bytes);
        Some(MemoryUse { mapped: field(0)?, resident: field(1)?, resident_files: field(2)?, data: field(5)? })
    }
}

/// Resident memory of this process, bytes.
pub fn resident_bytes() -> Option<u64> {
    labelled_bytes(Path::new("/proc/self/status"), "VmRSS:")
}

/// The CPU time of this process in user mode, and in the kernel.
pub fn cpu_times() -> Option<[Duration; 2]> {
    let stat = fs::read("/proc/self/stat").ok()?;
    let stat = String::from_utf8_lossy(&stat);
    // Fields 14 and 15 of `proc(5)`, in hundredths of a second.
    let mut ticks = stat.rsplit_once(") ")?.1.split(' ').skip(14 - 3).map(|field| field.parse::<u64>().ok());
    Some([ticks.next()??, ticks.next()??].map(|ticks| Duration::from_millis(10 * ticks)))
}

/// Whether this process ignores a signal, as it does SIGHUP under `nohup`.
pub fn is_signal_ignored(signal: i32) -> bool {
    let process = fs::read("/proc/self/stat").ok().and_then(|stat| parse_stat(&stat));
    process.is_some_and(|process| process.ignores(signal))
}

/// Whether a signal with this `si_code` came from the kernel, as Ctrl-C does, and not from `kill`. `None`: unknown.
pub fn is_signal_from_kernel(si_code: i32) -> Option<bool> {
    const SI_KERNEL: i32 = 0x80;
    Some(si_code == SI_KERNEL)
}

/// Asks for a signal when the thread that started this process ends. The request survives `exec`, but not `fork`.
pub fn signal_when_parent_dies(signal: Signal) -> io::Result<()> {
    Ok(set_parent_process_death_signal(Some(signal))?)
}

/// Whether descendants that lose their parent become children of this process, instead of `init`.
pub fn adopt_orphans(is_on: bool) -> io::Result<()> {
    Ok(set_child_subreaper(is_on.then(getpid))?)
}

/// Sets the name that `ps`, `pkill` and `killall` see: at most 15 bytes.
pub fn set_process_name(name: &str) -> io::Result<()> {
    fs::write("/proc/self/comm", name)
}

/// A command that starts the program of this process again, even after an upgrade has replaced its file.
pub fn own_program() -> io::Result<Command> {
    let mut arguments = std::env::args_os();
    let Ok(line) = fs::read("/proc/self/cmdline") else {
        return Ok(Command::new(arguments.next().ok_or(Errno::NOENT)?));
    };
    // After `ld.so PROGRAM`, the executable is the loader. Its arguments are in `cmdline`, but hidden from the program.
    let words = line.strip_suffix(b"\0").unwrap_or(&line).split(|byte| *byte == 0);
    let hidden = words.clone().count().saturating_sub(arguments.len());
    let mut command = Command::new("/proc/self/exe");
    command.args(words.skip(1).take(hidden).map(OsStr::from_bytes));
    Ok(command)
}

/// The process with this id, which may be a zombie.
pub fn process(pid: Pid) -> Option<Process> {
    parse_stat(&fs::read(format!("/proc/{}/stat", pid.as_raw_nonzero())).ok()?)
}

/// Whether this process leads a session. `getsid` returns 0 for a leader outside this PID namespace, which rustix does
/// not allow for.
pub fn is_session_leader() -> bool {
    let own = fs::read("/proc/self/stat").ok().and_then(|stat| parse_stat(&stat));
    own.is_some_and(|own| own.session == Some(own.pid))
}

/// The group of this process. `None`: it began outside this PID namespace. `getpgrp` then returns 0, which rustix does not
/// allow for.
#[expect(clippy::disallowed_methods, reason = "without `/proc`, there is no other way")]
pub fn process_group() -> Option<Pid> {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let is_outside = status.lines().any(|line| line.starts_with("NSpgid:") && line.ends_with("\t0"));
    (!is_outside).then(rustix::process::getpgrp)
}

/// All processes, zombies included. They are read one by one, so those that start or change their parent meanwhile may
/// be missing or out of date. `None`: `/proc` is not mounted, or shows another PID namespace.
pub fn processes() -> Option<Vec<Process>> {
    let pid_of = |name: &Path| Pid::from_raw(name.to_str()?.parse::<i32>().ok()?.max(0));
    if pid_of(&fs::read_link("/proc/self").ok()?) != Some(getpid()) {
        return None;
    }
    let entries = fs::read_dir("/proc").ok()?.flatten();
    let pids = entries.filter_map(|entry| pid_of(entry.file_name().as_ref()));
    Some(pids.filter_map(process).collect())
}

/// Parses `/proc/PID/stat`. The second field is a name in parentheses, which may contain any bytes.
fn parse_stat(stat: &[u8]) -> Option<Process> {
    let stat = String::from_utf8_lossy(stat);
    let pid = stat.split_once(' ')?.0;
    let rest = stat.rsplit_once(") ")?.1;
    let fields: Vec<&str> = rest.split(' ').collect();

    // Fields are numbered as in `proc(5)`, and `rest` begins with the third.
    let field = |number: usize| fields.get(number - 3).copied();
    let id = |text: &str| Pid::from_raw(text.parse::<i32>().ok()?.max(0));
    Some(Process {
        pid: id(pid)?,
        parent: id(field(4)?),
        group: id(field(5)?),
        session: id(field(6)?),
        started_ticks: field(22)?.parse().ok()?,
        ignored_signals: field(33)?.parse().ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_process_cannot_forge_its_fields() {
        let rest = b"S 7 8 0 0 -1 4194304 1 0 0 0 0 0 0 0 20 0 1 0 4711 1 1 1 1 1 1 0 0 0 0 4097 0 0 0 0 17 0\n";
        let process = parse_stat(&[b"42 (a) S 1 1 \xff\n) ", &rest[..]].concat()).unwrap();
        let expected = Process {
            pid: Pid::from_raw(42).unwrap(),
            parent: Pid::from_raw(7),
            group: Pid::from_raw(8),
            session: None,
            started_ticks: 4711,
            ignored_signals: 0x1001,
        };
        assert_eq!(process, expected);
        assert!(process.ignores(Signal::HUP.as_raw()) && !process.ignores(Signal::INT.as_raw()));
        assert_eq!(parse_stat(b"42 (a) S 7"), None);
    }

    #[test]
    fn this_process_is_in_the_table_and_ignores_sigpipe() {
        let own = processes().unwrap().into_iter().find(|process| process.pid == getpid());
        assert_eq!(own.unwrap().parent, rustix::process::getppid());
        assert!(is_signal_ignored(Signal::PIPE.as_raw()), "every Rust program does");
        assert!(!is_signal_ignored(Signal::KILL.as_raw()));
    }

    #[test]
    fn the_lowest_memory_limit_of_a_control_group_and_its_parents_counts() {
        let root = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("a/b/memory.max", "max\n"),
            ("a/b/memory.high", "900\n"),
            ("a/memory.max", "700\n"),
            ("c/memory.max", "max\n"),
            ("memory/memory.limit_in_bytes", "500\n"),
            ("cpu,memory/memory.limit_in_bytes", "9223372036854771712\n"),
            ("cpu,memory/memory.stat", "cache 0\nhierarchical_memory_limit 300\n"),
        ] {
            let file = root.path().join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, text).unwrap();
        }
        for (groups, limit) in [
            ("0::/a/b\n", Some(700)),
            ("0::/c\n", None),
            ("5:cpu,cpuacct:/a\n4:memory:/docker/1f\n0::/c\n", Some(500)),
            ("4:cpu,memory:/task/1f\n", Some(300)),
            ("", None),
        ] {
            assert_eq!(cgroup_memory(groups, root.path()), limit, "{groups}");
        }
    }

    #[test]
    fn free_memory_is_that_of_the_tightest_group_without_its_cached_files() {
        let root = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("proc/meminfo", "MemAvailable:    1 kB\n"),
            ("sys/fs/cgroup/pod/memory.max", "900\n"),
            ("sys/fs/cgroup/pod/memory.current", "800\n"),
            ("sys/fs/cgroup/pod/memory.stat", "file 700\nshmem 400\ninactive_file 200\nactive_file 100\n"),
            ("sys/fs/cgroup/pod/node/memory.max", "max\n"),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "500\n"),
            ("sys/fs/cgroup/memory/memory.usage_in_bytes", "450\n"),
            ("sys/fs/cgroup/memory/memory.stat", "total_inactive_file 20\ntotal_active_file 10\n"),
            ("proc/self/cgroup", ""),
        ] {
            let file = root.path().join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, text).unwrap();
        }
        for (groups, free) in [("0::/pod/node\n", 400), ("4:memory:/docker/1f\n", 80), ("0::/other\n", 1024)] {
            fs::write(root.path().join("proc/self/cgroup"), groups).unwrap();
            assert_eq!(free_memory_below(root.path()), Some(free), "{groups}");
        }
    }

    #[test]
    fn swap_is_that_of_the_machine_unless_a_group_allows_less() {
        let root = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("proc/meminfo", "SwapTotal:    1 kB\n"),
            ("sys/fs/cgroup/pod/memory.swap.max", "0\n"),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "500\n"),
            ("sys/fs/cgroup/memory/memory.memsw.limit_in_bytes", "800\n"),
            ("proc/self/cgroup", ""),
        ] {
            let file = root.path().join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, text).unwrap();
        }
        for (groups, swap) in [("0::/pod/node\n", 0), ("4:memory:/docker/1f\n", 300), ("0::/other\n", 1024)] {
            fs::write(root.path().join("proc/self/cgroup"), groups).unwrap();
            assert_eq!(swap_below(root.path()), swap, "{groups}");
        }
    }

    #[test]
    fn a_limit_that_shows_only_in_meminfo_counts() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("proc")).unwrap();
        fs::write(root.path().join("proc/meminfo"), "MemTotal:    2048 kB\nMemFree: 1 kB\n").unwrap();
        assert_eq!(memory_below(root.path()), Some(2 << 20));
    }

    #[test]
    fn the_gauge_reads_bytes() {
        let block = std::hint::black_box(vec![1_u8; 4 << 20]);
        let found = MemoryGauge::open().unwrap().read().unwrap();
        let sizes = [block.len() as u64, found.resident - found.resident_files, found.data, found.mapped];
        assert!(sizes.is_sorted(), "{found:?}");
    }
}
