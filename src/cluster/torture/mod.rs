//! Torture test: real nodes run a mixed workload while they are killed, stopped, partitioned and slowed down. The
//! schedule of faults depends only on a seed. In the end the clients' histories must be linearizable, and all nodes
//! must have the same state. Writes must have continued while a majority was available.
//!
//! * [`schedule`]: the schedule of faults. `nemesis`: injects them. `availability`: which nodes and links were
//!   available. `load`: the clients and the check of their histories. `redis`: the Redis clients. `report`: the
//!   result. `archive`: an archiver, and the moments that are restored from its archive.
//!
//! No process outlives the driver, however it ends. Nodes end when a pipe from the driver closes, and a stopped node is
//! woken by the operating system when its launcher dies (`synodd --exit-with-parent`).
//!
//! `make torture` has five nodes, and checks the history of each 20-second round. It also fails if a Redis client gets
//! a wrong reply or is not served after the faults, a node exits on its own, or no write succeeds for 5 seconds while a
//! majority is connected. `SEED=n` repeats the faults, but not the timing of the processes.
//!
//! Torture checks each round separately. If a crash loses a value from an earlier round, it notices only if the nodes
//! end up different. It uses no Sentinel port, RESP3, subscriptions or scripts.

mod archive;
mod availability;
mod load;
mod nemesis;
mod redis;
mod report;
pub mod schedule;

pub use load::{ClientResults, Operations};
pub use redis::RedisResults;
pub use report::Report;

use super::local::{ClusterError, LocalCluster, Options};
use archive::{ArchiveReport, ArchiveTest};
use load::{Load, now};
use nemesis::Nemesis;
use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::{Duration, Instant};
use synod_command::console;

/// Longest wait for log lines in one iteration of the driver's loop.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Time for the nodes to elect a leader before the first fault.
const LEADER_TIMEOUT: Duration = Duration::from_secs(20);
/// Time for a running node to confirm a fault, also on a busy machine. A fault that is not confirmed does not count.
const DEBUG_TIMEOUT: Duration = Duration::from_secs(5);
/// Time after the last fault for the nodes to reach the same state, and for the clients to end their operations.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(30);
/// Time after the last fault for the clients to do a minimum of operations.
const MINIMUM_TIMEOUT: Duration = Duration::from_secs(120);

/// The settings of a torture run.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Seed of the schedule of faults and of the workload.
    pub seed: u64,
    /// Time during which faults are injected.
    pub duration: Duration,
    /// Directory for histories and the nodes' logs.
    pub directory: PathBuf,
    /// Whether to print every fault.
    pub is_verbose: bool,
}

/// Starts a cluster, runs the torture test, and stops the cluster. Ends early when `is_interrupted` returns true.
///
/// # Errors
/// The cluster did not start, or this process had an I/O error. Failures of the cluster during the test are in the
/// report.
pub fn run(
    options: Options,
    settings: &Settings,
    is_interrupted: impl FnMut() -> bool,
) -> Result<Report, ClusterError> {
    run_with_minimum(options, settings, Operations::default(), is_interrupted)
}

/// Like [`run`], but after the faults the clients continue until they have done `minimum`, for at most two minutes.
pub fn run_with_minimum(
    options: Options,
    settings: &Settings,
    minimum: Operations,
    is_interrupted: impl FnMut() -> bool,
) -> Result<Report, ClusterError> {
    run_with_archiver(options, settings, minimum, None, is_interrupted).map(|(report, _)| report)
}

/// Like [`run_with_minimum`]. If the program `synod` is given, it runs as an archiver. A run that is cut short has no
/// report about the archive.
pub(super) fn run_with_archiver(
    mut options: Options,
    settings: &Settings,
    minimum: Operations,
    synod: Option<&Path>,
    mut is_interrupted: impl FnMut() -> bool,
) -> Result<(Report, Option<ArchiveReport>), ClusterError> {
    fs::create_dir_all(&settings.directory).map_err(ClusterError::Io)?;
    let mut log = Log::create(settings).map_err(ClusterError::Io)?;
    options.serve_redis();
    let mut cluster = LocalCluster::start(options)?;
    cluster.set_debug_timeout(DEBUG_TIMEOUT);
    cluster.wait_for_leader_unless(LEADER_TIMEOUT, &mut is_interrupted, |id, line| log.take(id, line))?;

    let nodes = cluster.ids();
    let Settings { seed, duration, directory, .. } = settings;
    let archive = synod.map(|synod| ArchiveTest::start(synod, &cluster, directory, *seed, *duration));
    let archive = archive.transpose().map_err(ClusterError::Io)?;
    let beginning = now();
    let load = Load::start(&cluster, directory, *seed, beginning, *duration).map_err(ClusterError::Io)?;
    let mut driver = Driver {
        nemesis: Nemesis::new(nodes.clone(), settings.is_verbose),
        cluster,
        log,
        beginning,
        died: Vec::new(),
        is_interrupted: false,
    };

    // Errors are held back for now, so that the faults end and the clients are told to stop in any case.
    let outcome = driver.inject_faults(settings, &load, &mut is_interrupted);
    let lasted = beginning.elapsed();
    let ended = driver.end_faults();
    let outcome = outcome.and_then(|()| driver.wait_for_operations(minimum, &load, &mut is_interrupted));
    let end = beginning.elapsed();
    load.end();
    ended.map_err(ClusterError::Io)?;

    if driver.is_interrupted || driver.has_failed() || load.has_failed() || outcome.is_err() {
        load.interrupt();
    }
    let agreed = outcome.and_then(|()| driver.finish(&load, &mut is_interrupted));
    if agreed.is_err() {
        load.interrupt();
    }

    let is_healthy = matches!(agreed, Ok(None)) && !driver.is_cut_short(&load, &mut is_interrupted);
    let results = load.finish().map_err(ClusterError::Io)?;
    let archive = archive.and_then(|archive| archive.finish(is_healthy));
    driver.stop(&mut is_interrupted).map_err(ClusterError::Io)?;

    let report = Report {
        cycles: driver.nemesis.cycles().clone(),
        gap: driver.nemesis.availability().longest_gap(&results.writes, end),
        lasted,
        results,
        disagreement: agreed?,
        died: driver.died,
        is_interrupted: driver.is_interrupted,
    };
    Ok((report, archive))
}

/// The state of a run.
struct Driver {
    cluster: LocalCluster,
    nemesis: Nemesis,
    log: Log,
    beginning: Instant,
    /// Nodes that ended unexpectedly.
    died: Vec<(u16, ExitStatus)>,
    is_interrupted: bool,
}

impl Driver {
    /// Injects the scheduled faults until the time is over and none is left, or something has failed. A fault waits while
    /// its node is down, and the run is extended so that the fault lasts as long as it would have.
    fn inject_faults(
        &mut self,
        settings: &Settings,
        load: &Load,
        is_interrupted: &mut impl FnMut() -> bool,
    ) -> Result<(), ClusterError> {
        let mut faults = schedule::draw(settings.seed, self.nemesis.nodes().len(), settings.duration);
        let mut end = settings.duration;
        while !self.is_cut_short(load, is_interrupted) {
            let limit = if faults.is_empty() { end } else { end + CONVERGENCE_TIMEOUT };
            if self.beginning.elapsed() >= limit {
                break;
            }

            self.poll()?;
            let at = self.beginning.elapsed();
            let mut due = faults.iter().take_while(|fault| fault.at <= at);
            if let Some(index) = due.position(|fault| self.nemesis.can_begin(&self.cluster, fault)) {
                let fault = faults.remove(index);
                self.nemesis.begin_fault(&mut self.cluster, self.beginning, &fault);
                end = end.max(self.beginning.elapsed() + fault.duration.min(settings.duration - fault.at));
            }
        }
        Ok(())
    }

    fn wait_for_operations(
        &mut self,
        minimum: Operations,
        load: &Load,
        is_interrupted: &mut impl FnMut() -> bool,
    ) -> Result<(), ClusterError> {
        let until = now() + MINIMUM_TIMEOUT;
        while !load.has_done(minimum) && now() < until && !self.is_cut_short(load, is_interrupted) {
            self.poll()?;
        }
        Ok(())
    }

    /// Whether the run was interrupted, or something has failed.
    fn is_cut_short(&mut self, load: &Load, is_interrupted: &mut impl FnMut() -> bool) -> bool {
        self.is_interrupted |= is_interrupted();
        self.is_interrupted || self.has_failed() || load.has_failed()
    }

    /// Reads the nodes' logs, checks for ended processes, and ends faults that are due.
    fn poll(&mut self) -> Result<(), ClusterError> {
        let log = &mut self.log;
        let ended = self.cluster.pump(POLL_INTERVAL, |id, line| log.take(id, line));
        for (id, status) in ended.map_err(ClusterError::Io)? {
            if !self.nemesis.on_exit(id, status) {
                self.died.push((id, status));
            }
        }
        self.nemesis.end_due_faults(&mut self.cluster, self.beginning)
    }

    fn has_failed(&self) -> bool {
        !self.died.is_empty()
    }

    /// Ends all faults immediately.
    fn end_faults(&mut self) -> std::io::Result<()> {
        self.nemesis.end_all_soon();
        // Nodes that are terminating end first; then all nodes that are not running are started.
        let until = now() + CONVERGENCE_TIMEOUT;
        while !self.nemesis.all_running() && now() < until && !self.has_failed() {
            self.poll().map_err(std::io::Error::other)?;
        }
        for id in self.cluster.ids() {
            let _ = self.cluster.ask(id, "fault clear"); // a node that does not reply has no faults
        }
        Ok(())
    }

    /// Waits until the clients have ended and all nodes have the same state. Returns the nodes' states if they still
    /// differ after `CONVERGENCE_TIMEOUT`.
    fn finish(
        &mut self,
        load: &Load,
        is_interrupted: &mut impl FnMut() -> bool,
    ) -> Result<Option<String>, ClusterError> {
        let until = now() + CONVERGENCE_TIMEOUT;
        loop {
            if self.is_cut_short(load, is_interrupted) {
                return Ok(None); // another failure is reported
            }
            self.poll()?;

            let is_late = now() >= until;
            if !load.has_ended() && !is_late {
                continue;
            }

            let (are_equal, states) = self.states();
            if are_equal {
                return Ok(None);
            }
            if is_late {
                return Ok(Some(states));
            }
        }
    }

    /// Whether all nodes have the same applied slot and digest, and a description of these.
    fn states(&self) -> (bool, String) {
        let mut states = Vec::new();
        for id in self.cluster.ids() {
            let status = self.cluster.status(id).unwrap_or_default();
            states.push((id, status["applied"].clone(), status["digest"].clone()));
        }
        let are_equal = states.windows(2).all(|pair| pair[0].1 == pair[1].1 && pair[0].2 == pair[1].2);
        let words = states.iter().map(|(id, applied, digest)| format!("n{id} applied={applied} digest={digest}"));
        (are_equal && states.iter().all(|(_, applied, _)| !applied.is_null()), words.collect::<Vec<_>>().join(", "))
    }

    fn stop(&mut self, is_interrupted: &mut impl FnMut() -> bool) -> std::io::Result<()> {
        let was_interrupted = self.is_interrupted;
        let log = &mut self.log;
        // The first Ctrl-C ended the run. Only another one kills the nodes.
        self.cluster.stop(|| !was_interrupted && is_interrupted(), |id, line| log.take(id, line))?;
        log.file.flush()
    }
}

/// The nodes' logs, which are written to a file. Errors are also printed.
struct Log {
    file: BufWriter<File>,
    begun: Instant,
}

impl Log {
    fn create(settings: &Settings) -> std::io::Result<Log> {
        let file = File::create(settings.directory.join("nodes.log"))?;
        Ok(Log { file: BufWriter::new(file), begun: now() })
    }

    fn take(&mut self, id: u16, line: &str) {
        // A log that cannot be written must not end the run.
        let _ = writeln!(self.file, "{:9.3} n{id} {line}", self.begun.elapsed().as_secs_f64());
        if line.contains("ERROR") || line.contains("panicked") {
            console::print_note(format_args!("n{id} {line}"));
        }
    }
}
