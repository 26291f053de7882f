//! Examines this machine before a node starts on it: the disk of the data directory, the limit of open files, and the
//! clock.
//!
//! The disk is measured with a file that has no name, or loses it at once. So nothing stays, also if the command is
//! killed. If the directory does not exist, the file is in the nearest one above that does.
//!
//! Not here: nodes that run ([`super::cluster`]).

use super::{Finding, rate_sync};
use std::fs;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use synod_engine::storage::files::volatile_file_system;
use synod_node::rlimit;
use synod_proto::units::round_size;

/// Size of each write that is measured: a small batch.
const WRITE_BYTES: usize = 4096;
/// Number of writes, unless they take too long.
const WRITES: usize = 250;
/// Time limit for all writes.
const MEASURE_TIME: Duration = Duration::from_secs(3);
/// What an empty cluster needs with the default flags: six times `--snapshot-bytes`, and `--disk-reserve`.
const FREE_BYTES_MIN: u64 = 400 << 20;
/// Below this, a cluster with data will soon need more.
const FREE_BYTES_LOW: u64 = 4 << 30;
/// The default of `--max-connections`.
const CONNECTIONS: usize = 10_000;
/// 2026-01-01. A clock before it is wrong.
const UNIX_TIME_MIN: u64 = 1_767_225_600;
/// Sources of time that a process reads without a system call.
const FAST_CLOCKS: [&str; 5] = ["tsc", "kvm-clock", "hyperv_clocksource_tsc_page", "arch_sys_counter", "xen"];

/// Examines this machine for a node with this data directory.
pub(super) fn examine(directory: &Path) -> Vec<Finding> {
    let mut findings = match nearest(directory) {
        Ok(existing) => vec![sync_time(&existing), file_system(&existing), free_space(&existing)],
        Err(error) => {
            let text = format!("{}: {error}", directory.display());
            vec![Finding::change("directory", text, "name a directory that this user can write")]
        }
    };
    findings.extend([open_files(), clock()]);
    findings
}

/// The directory itself, or the nearest one above it that exists.
fn nearest(directory: &Path) -> io::Result<PathBuf> {
    let above = directory.ancestors().map(|path| if path.as_os_str().is_empty() { Path::new(".") } else { path });
    for path in above {
        match fs::metadata(path) {
            Ok(found) if found.is_dir() => return Ok(path.to_owned()),
            Ok(_) => return Err(io::Error::other(format!("{} is no directory", path.display()))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Err(io::ErrorKind::NotFound.into())
}

fn sync_time(directory: &Path) -> Finding {
    match measure(directory) {
        Ok(times) => judge(&times),
        Err(error) => {
            let text = format!("a file in {} cannot be written: {error}", directory.display());
            Finding::change("sync", text, advice_for_write(&error))
        }
    }
}

fn advice_for_write(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::PermissionDenied => "make the node's user the owner of the directory, and run this as that user",
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => "free up space",
        io::ErrorKind::ReadOnlyFilesystem => {
            "mount the file system for writing; if it has turned read-only by itself, check the disk and the system log first"
        }
        _ => "check the disk and the system log",
    }
}

/// Measures how long it takes to write and sync, and returns the times in ascending order. Like a log segment, the file
/// has its full size before the first measured write.
fn measure(directory: &Path) -> io::Result<Vec<Duration>> {
    #[expect(clippy::disallowed_methods, reason = "this measures a real disk")]
    let now = Instant::now;

    let file = tempfile::tempfile_in(directory)?;
    file.write_all_at(&vec![0; WRITES * WRITE_BYTES], 0)?;
    file.sync_all()?;

    let begin = now();
    let mut times = Vec::new();
    for number in 0..WRITES {
        let before = now();
        file.write_all_at(&[1; WRITE_BYTES], (number * WRITE_BYTES) as u64)?;
        file.sync_data()?;
        times.push(before.elapsed());
        if begin.elapsed() > MEASURE_TIME {
            break;
        }
    }

    times.sort_unstable();
    Ok(times)
}

/// `times`: in ascending order, at least one.
fn judge(times: &[Duration]) -> Finding {
    let at = |hundredth: usize| times[(times.len() * hundredth / 100).min(times.len() - 1)];
    rate_sync(at(50), at(99))
}

fn file_system(directory: &Path) -> Finding {
    let shown = directory.display();
    match volatile_file_system(directory) {
        Some((kind, end)) => Finding::change(
            "file_system",
            format!("{shown} is on {kind}: all of it is lost {end}"),
            "use a directory on a disk, or a volume in a container",
        ),
        None if synod_platform::file_system_magic(directory).is_none() => Finding::hint(
            "file_system",
            format!("the type of the file system of {shown} is unknown"),
            "check that it is on a disk, and not in memory",
        ),
        None => Finding::fine("file_system", format!("{shown} is neither in memory nor in a container's own layer")),
    }
}

fn free_space(directory: &Path) -> Finding {
    let free = match rustix::fs::statvfs(directory) {
        Ok(found) => found.f_bavail.saturating_mul(found.f_frsize),
        Err(error) => {
            let text = format!("the free space of {} is unknown: {error}", directory.display());
            return Finding::hint("free_space", text, "check it with df");
        }
    };

    let text = format!("{} are free on this disk", round_size(free));
    match free {
        ..FREE_BYTES_MIN => Finding::change("free_space", text, "free up space: an empty node needs 400 MiB"),
        FREE_BYTES_MIN..FREE_BYTES_LOW => {
            Finding::hint("free_space", text, "a node needs four times its data, and 400 MiB")
        }
        _ => Finding::fine("free_space", text),
    }
}

fn open_files() -> Finding {
    match rlimit::permitted(CONNECTIONS).clients {
        CONNECTIONS => {
            Finding::fine("open_files", format!("the open file limit of this shell allows {CONNECTIONS} clients"))
        }
        clients => Finding::hint(
            "open_files",
            format!("the open file limit of this shell allows {clients} clients, not {CONNECTIONS}"),
            "raise it with ulimit -Hn, or under systemd with LimitNOFILE, if more will connect",
        ),
    }
}

#[expect(clippy::disallowed_methods, reason = "this judges the clock of the machine")]
fn clock() -> Finding {
    let unix_time = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_secs());
    if unix_time < UNIX_TIME_MIN {
        let now = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(unix_time));
        let text = format!("the clock of this machine shows {now}");
        return Finding::change("clock", text, "set it and synchronize it with NTP, or certificates will be rejected");
    }

    match synod_platform::clock_source() {
        Some(source) if !FAST_CLOCKS.contains(&source.as_str()) => Finding::hint(
            "clock",
            format!("the system reads the time from {source}, which is slow"),
            "if the machine's TSC is reliable, boot it with clocksource=tsc",
        ),
        _ => Finding::fine("clock", "the date is plausible; only a running cluster can compare its clocks"),
    }
}

#[cfg(test)]
mod tests {
    use super::super::Level;
    use super::*;

    #[test]
    fn slow_syncs_are_judged_by_median_and_tail() {
        let millis = |times: &[u64]| times.iter().copied().map(Duration::from_millis).collect::<Vec<_>>();
        let level = |times: &[u64]| judge(&millis(times)).level;
        assert_eq!(level(&[1]), Level::Fine);
        assert_eq!(level(&[1, 12, 14]), Level::Hint);
        assert_eq!(level(&[1, 1, 400]), Level::Change);
        let text = judge(&millis(&[2; 100])).text;
        assert_eq!(text, "a sync takes 2 ms; one in a hundred takes 2 ms or more");
    }

    #[test]
    fn the_advice_for_a_failed_write_follows_its_cause() {
        use rustix::io::Errno;
        for (errno, words) in [
            (Errno::ROFS, "mount the file system for writing"),
            (Errno::ACCESS, "make the node's user the owner"),
            (Errno::DQUOT, "free up space"),
            (Errno::IO, "check the disk"),
        ] {
            assert!(advice_for_write(&errno.into()).starts_with(words), "{errno}");
        }
    }

    #[test]
    fn a_directory_that_is_missing_is_measured_above_and_nothing_stays() {
        let temp = tempfile::tempdir().unwrap();
        assert_eq!(nearest(&temp.path().join("a/b")).unwrap(), temp.path());
        assert!(!measure(temp.path()).unwrap().is_empty());
        assert_eq!(fs::read_dir(temp.path()).unwrap().count(), 0);
        let file = temp.path().join("file");
        fs::write(&file, "").unwrap();
        assert_eq!(examine(&file.join("below"))[0].level, Level::Change);
    }
}
