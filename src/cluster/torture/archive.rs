//! An archiver that runs beside the faults, and is killed too. In the end, moments of the run are restored from its
//! archive, and their digests are compared with those that the nodes had.
//!
//! The archiver is killed every few seconds. Its archive must have no damage, and about eight moments and the end are
//! restored. Gaps are only counted, because one is correct if all nodes restart from snapshots while the archiver is
//! down.

use super::load::now;
use crate::local::LocalCluster;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, UNIX_EPOCH};
use std::{fmt, io};
use synod_client::Security;
use synod_engine::storage::snapshot::SnapshotReader;
use synod_proto::kv::details::format_date;

/// About this many moments are restored, beside the end.
const MOMENTS: u32 = 8;
/// Time between two kills, in milliseconds. Some archivers live long enough to finish a file by its age.
const LIFE_MS: std::ops::Range<u64> = 500..14_000;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const DEBUG_TIMEOUT: Duration = Duration::from_millis(500);
/// Time before and after the faults for the archiver to finish a backup.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(20);

/// What the archive of a run has shown.
#[derive(Debug, Default)]
pub(crate) struct ArchiveReport {
    kills: u32,
    /// Gaps that the archive admits. One is legitimate if all nodes restart from a snapshot while the archiver is down.
    gaps: usize,
    /// Restored moments with the nodes' digest.
    equal: u32,
    pub(crate) violation: Option<String>,
}

/// The thread that runs and kills archivers. Dropping this ends it.
pub(super) struct ArchiveTest {
    finish: Sender<()>,
    thread: JoinHandle<ArchiveReport>,
}

struct Run {
    synod: PathBuf,
    directory: PathBuf,
    duration: Duration,
    endpoints: String,
    tls: Vec<(&'static str, PathBuf)>,
    security: Security,
    debug_addresses: Vec<String>,
    /// The Unix times to restore, in milliseconds, and the nodes' digests of the slots around them.
    moments: Vec<u64>,
    digests: BTreeMap<u64, String>,
    report: ArchiveReport,
}

/// A process that is killed when this is dropped.
struct Archiver(Child);

impl ArchiveTest {
    pub(super) fn start(
        synod: &Path,
        cluster: &LocalCluster,
        directory: &Path,
        seed: u64,
        duration: Duration,
    ) -> io::Result<ArchiveTest> {
        let mut run = Run {
            synod: synod.into(),
            directory: directory.into(),
            duration,
            endpoints: cluster.endpoints(),
            tls: cluster.tls_variables(),
            security: cluster.security()?,
            debug_addresses: cluster.ids().into_iter().map(|id| cluster.debug_address(id).to_string()).collect(),
            moments: Vec::new(),
            digests: BTreeMap::new(),
            report: ArchiveReport::default(),
        };

        // Moments can be restored only from the first backup on, which the faults could put off for long.
        let archiver = run.start_archiver()?;
        run.wait_for_backup();

        let (finish, finished) = channel();
        let thread = thread::Builder::new().name("archive".into()).spawn(move || {
            run.report.violation = run.torture(archiver, seed, &finished).err().map(|error| error.to_string());
            run.report
        })?;
        Ok(ArchiveTest { finish, thread })
    }

    /// Ends the archiver. `verifies`: the cluster is healthy and its clients have ended, so the archive can be checked.
    pub(super) fn finish(self, verifies: bool) -> Option<ArchiveReport> {
        if verifies {
            let _ = self.finish.send(()); // the thread may have ended with a violation
        }
        drop(self.finish);
        let report = self.thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        verifies.then_some(report)
    }
}

impl Run {
    /// Kills and restarts the archiver at random times, and samples moments, until the run is `finished`.
    fn torture(&mut self, mut archiver: Archiver, seed: u64, finished: &Receiver<()>) -> io::Result<()> {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut life = || Duration::from_millis(random.u64(LIFE_MS));
        let mut kill_at = now() + life().min(self.duration / 2);
        let mut sample_at = now();

        loop {
            match finished.recv_timeout(POLL_INTERVAL) {
                Ok(()) => return self.verify(archiver),
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
                Err(RecvTimeoutError::Timeout) => {}
            }

            if let Some(status) = archiver.0.try_wait()? {
                return Err(io::Error::other(format!("the archiver has ended by itself: {status}")));
            }

            if now() >= kill_at {
                drop(archiver);
                self.report.kills += 1;
                archiver = self.start_archiver()?;
                kill_at = now() + life();
            }

            if now() >= sample_at && self.has_backup() && self.is_written() {
                self.sample();
                sample_at = now() + self.duration / MOMENTS;
            }
        }
    }

    fn synod(&self, words: &[&str]) -> Command {
        let mut command = Command::new(&self.synod);
        // Inherited variables are meant for another cluster, and Ctrl-C is meant for the driver.
        command.env_clear().env("SYNOD_ENDPOINTS", &self.endpoints).envs(self.tls.clone()).process_group(0);
        command.current_dir(&self.directory).args(words);
        command
    }

    fn start_archiver(&self) -> io::Result<Archiver> {
        let log = File::options().append(true).create(true).open(self.directory.join("archiver.log"))?;
        let every = format!("{}s", (self.duration.as_secs() / 3).max(5));
        let mut command = self.synod(&["archive", "archive", "--backup-every", &every, "--exit-with-parent"]);
        command.stdin(Stdio::piped()).stdout(log.try_clone()?).stderr(log).spawn().map(Archiver)
    }

    fn wait_for_backup(&self) {
        let until = now() + BACKUP_TIMEOUT;
        while !self.has_backup() && now() < until {
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Whether the newest folder has its backup.
    fn has_backup(&self) -> bool {
        let folders =
            self.directory.join("archive").read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
        folders
            .filter(|path| !path.ends_with("unfinished.tmp"))
            .max()
            .is_some_and(|path| path.join("backup.snap").exists())
    }

    fn ask(&self, address: &str, line: &str) -> Option<Value> {
        let reply = self.security.ask_debug(address, line, DEBUG_TIMEOUT).ok()?;
        serde_json::from_str(reply.lines().next()?).ok()
    }

    /// Before the first write, the log may have no date.
    fn is_written(&self) -> bool {
        let revision = |address: &String| self.ask(address, "json status")?["revision"].as_u64();
        !self.moments.is_empty() || self.debug_addresses.iter().any(|address| revision(address) > Some(0))
    }

    /// Notes the present moment, and the latest digests of each node that answers.
    fn sample(&mut self) {
        self.moments.push(UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64);
        thread::sleep(POLL_INTERVAL); // for the entries that are dated and not yet applied
        self.collect_digests();
    }

    fn collect_digests(&mut self) {
        for address in &self.debug_addresses {
            let Some(last) = self.ask(address, "json digests").and_then(|reply| reply["last"].as_u64()) else {
                continue;
            };
            let reply =
                self.ask(address, &format!("json digests {} 1000", last.saturating_sub(999))).unwrap_or_default();
            let rows = reply["digests"].as_array().into_iter().flatten();
            self.digests.extend(rows.filter_map(|row| Some((row["slot"].as_u64()?, row["digest"].as_str()?.into()))));
        }
    }

    /// Lets the archiver finish, checks the archive, and restores the sampled moments and the newest state from it.
    fn verify(&mut self, mut archiver: Archiver) -> io::Result<()> {
        self.collect_digests();
        let last = self.digests.last_key_value().map_or(0, |(slot, _)| *slot);
        self.wait_for_backup();

        // Enough moments must restore to the digest that the nodes had: a third of those sampled during the faults,
        // plus one, because even the shortest run has the sample that is taken next.
        let required = self.moments.len() / 3 + 1;
        self.sample();
        archiver.0.wait()?; // this closes its standard input, and so it does a last round
        self.collect_digests();

        let checked = self.synod(&["archive", "archive", "--check", "--output", "json"]).output()?;
        let report: Value = serde_json::from_slice(&checked.stdout).map_err(|_| failure("--check", &checked))?;
        for finding in report["findings"].as_array().into_iter().flatten() {
            match finding["kind"].as_str() {
                Some("pending") => {}
                Some("gap") => self.report.gaps += 1,
                _ => return Err(failure("--check", &checked)),
            }
        }

        for time in self.moments.clone().into_iter().map(format_date) {
            let contains_time = |range: &Value| {
                (range["from"]["time"].as_str()..=range["to"]["time"].as_str()).contains(&Some(time.as_str()))
            };
            let is_in_gap =
                self.report.gaps > 0 && !report["ranges"].as_array().into_iter().flatten().any(contains_time);
            self.restore(&["--at", &time], is_in_gap)?;
        }
        if (self.report.equal as usize) < required {
            return Err(io::Error::other("most moments are in gaps, or far from the slots that the nodes had then"));
        }

        // Without `--at`, the newest state is restored.
        match self.restore(&[], false)? {
            Some(slot) if slot >= last => Ok(()),
            _ => Err(io::Error::other(format!("it does not end with the nodes' state of slot {last}"))),
        }
    }

    /// Restores a moment, and returns its slot. `None`: it lies in a gap, or no node has reported its digest.
    fn restore(&mut self, at: &[&str], is_in_gap: bool) -> io::Result<Option<u64>> {
        let salvaged = self.synod(&["salvage", "moment.snap", "--force", "--archive", "archive"]).args(at).output()?;
        match salvaged.status.code() {
            Some(0) => {}
            // `salvage` exits with 3 (not done) or 6 (damaged), which is expected for a moment in a gap.
            Some(3 | 6) if is_in_gap => return Ok(None),
            _ => return Err(failure("salvage", &salvaged)),
        }

        let reader = SnapshotReader::over(File::open(self.directory.join("moment.snap"))?, "moment.snap");
        let summary = reader.map_err(|error| io::Error::other(error.to_string()))?.header().summary;
        let Some(expected) = self.digests.get(&summary.slot.0) else { return Ok(None) };
        let found = format!("{:016x}", summary.digest);
        if found != *expected {
            return Err(io::Error::other(format!("slot {} has the digest {found}, and not {expected}", summary.slot)));
        }

        self.report.equal += 1;
        Ok(Some(summary.slot.0))
    }
}

fn failure(command: &str, output: &Output) -> io::Error {
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    io::Error::other(format!("{command}: {}", text.trim_end()))
}

impl Drop for Archiver {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl fmt::Display for ArchiveReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:6} kills of the archiver\n{:6} gaps in the archive", self.kills, self.gaps)?;
        writeln!(f, "{:6} moments restored from the archive with the nodes' digest", self.equal)?;
        self.violation.iter().try_for_each(|words| writeln!(f, "THE ARCHIVE IS WRONG: {words}"))
    }
}
