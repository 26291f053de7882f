//! A running `synod archive`, and the files of its folder.

use super::process::Process;
use super::run::{Ran, Run, synod};
use super::{TestCluster, now, wait_for};
use rustix::process::{Pid, Signal, kill_process};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

/// An archiver that is killed when this is dropped.
pub struct Archiver(Process);

impl Archiver {
    /// Starts an archiver, and waits until it has stored a file, and its folder has a backup.
    pub fn start(cluster: &mut TestCluster, root: &Path, flags: &[&str]) -> Archiver {
        Archiver::start_with(cluster.synod(["--timeout=20s"]), cluster, root, flags)
    }

    /// Like [`Archiver::start`], with this `synod` and its global flags.
    pub fn start_with(mut command: Command, cluster: &mut TestCluster, root: &Path, flags: &[&str]) -> Archiver {
        let before = files(root, "log").pop();
        command.arg("archive").arg(root).args(flags).stdout(Stdio::null()).stderr(Stdio::piped());
        let archiver = Archiver(Process::spawn(&mut command));
        cluster.wait_for("the archiver is up to date", |_| {
            let newest = files(root, "log").pop();
            newest != before && newest.is_some_and(|log| log.with_file_name("backup.snap").exists())
        });
        archiver
    }

    /// Ends it after a last round, and returns its warnings.
    pub fn stop(mut self) -> String {
        let child = &mut self.0.0;
        kill_process(Pid::from_child(child), Signal::TERM).expect("it is a child");
        wait_for("the archiver ends", || child.try_wait().expect("it is a child").is_some());
        let warnings = std::io::read_to_string(child.stderr.take().expect("it is piped")).expect("it is text");
        assert!(child.wait().expect("it has ended").success(), "{warnings}");
        warnings
    }
}

/// The finished files with this extension, oldest first.
pub fn files(root: &Path, extension: &str) -> Vec<PathBuf> {
    let inside = |path: PathBuf| path.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
    let mut files = Vec::from_iter(inside(root.into()).flat_map(inside));
    files.retain(|file| file.extension().is_some_and(|end| end == extension));
    files.sort();
    files
}

/// The time and the peak memory in bytes of a salvage; the memory is NaN except on Linux. The backup must be larger than a
/// pipe, so that the process is still there when its first byte arrives.
pub fn measure_salvage(root: &Path, revision: u64) -> (Duration, f64) {
    let began = now();
    let mut child = synod(["salvage", "-", "--at", &revision.to_string(), "--archive"]).arg(root).start();
    let _ = child.stdout.as_mut().expect("it is piped").read_exact(&mut [0]); // the exit code shows a failure
    let took = began.elapsed();
    let status = std::fs::read_to_string(format!("/proc/{}/status", child.id())).unwrap_or_default();
    Ran::end_of(child).ok();
    let kib = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.trim_end_matches("kB").trim().parse().ok());
    (took, kib.unwrap_or(f64::NAN) * 1024.0)
}

/// Runs `synod archive --check`, with JSON output.
pub fn check(root: &Path) -> Ran {
    synod(["archive", "--check", "--output", "json"]).arg(root).run()
}
