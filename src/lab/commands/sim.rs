//! `synod sim`: runs simulated clusters under faults, one per seed. Exit code 0 if all checks passed, 1 if one failed.
//!
//! Before a seed runs, the command that replays it is printed; afterwards, the digest over all its events. A seed that
//! fails is shrunk, and the smallest failing run is printed as a transcript, with the command that replays it.

mod search;

use clap::Args;
use std::collections::BTreeSet;
use std::fmt;
use std::fs;
use std::io::{self, Write};
use std::panic;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use synod_command::console::{counted, print_error};
use synod_paxos::rules::UnknownRule;
use synod_proto::units::parse_positive_duration;
use synod_sim::narrate;
use synod_sim::options::{OpId, Options, parse_list};
use synod_sim::report::Counts;
use synod_sim::searches::Search;
use synod_sim::shrink::{Budget, SmallestRun, shrink};
use synod_sim::{self as sim, Fault, FaultSet, Report, Transcript, Violation};

/// Test simulated clusters under faults: the real code, with simulated time, network and disks
#[derive(Args, Clone, Debug)]
#[command(mut_args(search::refuse_other_flags))]
#[command(after_help = "Example:\n  synod sim --seed 7 --nodes 3 --storm 1s --service false")]
pub(super) struct SimArgs {
    /// Instead of random faults, run this search: harm, sickness, full-disks, fields or flushes
    #[arg(long, value_name = "NAME", value_parser = Search::named)]
    search: Option<Search>,
    /// Run only this seed
    #[arg(long)]
    pub(super) seed: Option<u64>,
    /// Run new seeds for this long
    #[arg(long, default_value = "60s", value_parser = parse_positive_duration, conflicts_with = "seed")]
    pub(super) duration: Duration,
    /// Run this many seeds, regardless of --duration
    #[arg(long, conflicts_with = "seed")]
    pub(super) seeds: Option<u64>,
    /// Run consecutive seeds, starting with this one [default: random]
    #[arg(long, conflicts_with = "seed")]
    pub(super) from: Option<u64>,
    /// Number of threads [default: the number of cores]
    #[arg(long)]
    pub(super) jobs: Option<usize>,
    /// Inject only these kinds of faults [default: all]
    #[arg(long, value_delimiter = ',', value_parser = Fault::named)]
    pub(super) only: Vec<Fault>,
    /// Do not inject these kinds of faults
    #[arg(long, value_delimiter = ',', value_parser = Fault::named)]
    pub(super) without: Vec<Fault>,
    /// Plan these kinds of faults but skip them, leaving the rest of the plan unchanged
    #[arg(long, value_delimiter = ',', value_parser = Fault::named)]
    pub(super) mute: Vec<Fault>,
    /// Keep only these of the seed's planned faults, by number, or "none"
    #[arg(long, value_name = "NUMBERS", value_parser = parse_list::<u32>, requires = "seed")]
    pub(super) keep_faults: Option<BTreeSet<u32>>,
    /// Keep only these client operations, as client.lane.number, or "none"
    #[arg(long, value_name = "OPERATIONS", value_parser = parse_list::<OpId>, requires = "seed")]
    pub(super) keep_ops: Option<BTreeSet<OpId>>,
    /// Make the nodes break these rules, which the simulator should detect (`synod lesson` lists them)
    #[arg(long = "break", value_name = "RULES", value_delimiter = ',', value_parser = parse_rule)]
    pub(super) broken: Vec<String>,
    /// Ignore these checks to see the later effects of a broken rule (docs/internals/invariants.md lists them)
    #[arg(long, value_name = "RULES", value_delimiter = ',', value_parser = parse_check)]
    pub(super) overlook: Vec<String>,
    /// Nodes per cluster [default: random]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=9))]
    pub(super) nodes: Option<u16>,
    /// Vary message delays and losses for the same seed
    #[arg(long, default_value_t = 0)]
    pub(super) luck: u32,
    /// Maximum number of clients
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    pub(super) clients: Option<u16>,
    /// Maximum operations in flight per client
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    pub(super) lanes: Option<u16>,
    /// Number of clients that watch a key range [default: random]
    #[arg(long)]
    pub(super) watchers: Option<u16>,
    /// Number of clients that compete for a lock [default: random]
    #[arg(long)]
    pub(super) lockers: Option<u16>,
    /// Number of Redis clients [default: random]
    #[arg(long, value_parser = clap::value_parser!(u16).range(..=synod_workload::redis::CLIENTS_MAX as i64))]
    pub(super) redis_clients: Option<u16>,
    /// Number of clients of the HTTP API [default: random]
    #[arg(long, value_parser = clap::value_parser!(u16).range(..=16))]
    pub(super) http_clients: Option<u16>,
    /// Whether clients authenticate as users whose rights change [default: random]
    #[arg(long)]
    pub(super) users: Option<bool>,
    /// Whether clients use leases [default: random]
    #[arg(long)]
    pub(super) leases: Option<bool>,
    /// Whether an operator changes the members [default: random]
    #[arg(long)]
    pub(super) members: Option<bool>,
    /// Whether nodes have --join, and `synod init` initializes the cluster [default: random]
    #[arg(long)]
    pub(super) join: Option<bool>,
    /// Whether the faults are followed by overload and every kind of refusal [default: overload and a few refusals]
    #[arg(long)]
    pub(super) service: Option<bool>,
    /// Read lease duration, or 0s for none [default: random]
    #[arg(long, value_name = "DURATION", value_parser = synod_proto::units::parse_duration)]
    pub(super) read_lease: Option<Duration>,
    /// Duration of each run's fault phase, in simulated time
    #[arg(long, default_value = "30s", value_parser = parse_positive_duration)]
    pub(super) storm: Duration,
    /// Transcript lines to print after a failure that is not shrunk
    #[arg(long, default_value_t = 200)]
    pub(super) transcript: usize,
    /// Also print the transcript of a successful run
    #[arg(long)]
    pub(super) tell: bool,
    /// Do not shrink a failure
    #[arg(long)]
    pub(super) no_shrink: bool,
    /// Maximum number of runs to shrink a failure
    #[arg(long, default_value_t = 1_000)]
    pub(super) shrink_runs: u32,
    /// Write a Mermaid diagram of the end of the smallest failing run to this file
    #[arg(long, value_name = "FILE")]
    pub(super) mermaid: Option<PathBuf>,
}

/// State shared by all threads.
struct SeedRuns {
    next: AtomicU64,
    left: AtomicU64,
    has_failed: AtomicBool,
    /// Standard output was closed, as by `| head`.
    is_stdout_closed: AtomicBool,
    sum: Mutex<Sum>,
}

#[derive(Default)]
struct Sum {
    seeds: u64,
    counts: Counts,
    simulated: Duration,
    shortest: Option<Duration>,
    fewest: Option<u64>,
}

#[expect(clippy::disallowed_methods, reason = "measures the speed of the simulator; no run depends on it")]
pub(super) fn execute(args: &SimArgs) -> io::Result<ExitCode> {
    if let Some(search) = args.search {
        return search::execute(search, args);
    }

    let begun = Instant::now();
    let runs = run_seeds(args, |runs, seed| run_seed(args, runs, seed))?;
    if args.seed.is_none() {
        let sum = runs.sum.lock().unwrap_or_else(PoisonError::into_inner);
        runs.print_line(format_args!("{}", sum.words(begun.elapsed(), args.threads())));
    }
    Ok(if runs.has_failed.load(Ordering::Relaxed) {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    })
}

/// Calls `run` for each seed that the flags choose, on several threads.
#[expect(clippy::disallowed_methods, reason = "limits the number of seeds; no run depends on it")]
fn run_seeds(args: &SimArgs, run: impl Fn(&SeedRuns, u64) + Sync) -> io::Result<SeedRuns> {
    let begun = Instant::now();
    let first = match args.seed.or(args.from) {
        Some(seed) => seed,
        None => u64::from(
            getrandom::u32().map_err(|error| io::Error::other(format!("cannot get random numbers: {error}")))?,
        ),
    };

    let has_many_seeds = args.seed.is_none();
    let runs = SeedRuns {
        next: AtomicU64::new(first),
        left: AtomicU64::new(if has_many_seeds { args.seeds.unwrap_or(u64::MAX) } else { 1 }),
        has_failed: AtomicBool::new(false),
        is_stdout_closed: AtomicBool::new(false),
        sum: Mutex::default(),
    };

    let until = (has_many_seeds && args.seeds.is_none()).then_some(args.duration);
    let work = || {
        while until.is_none_or(|until| begun.elapsed() < until)
            && let Some(seed) = runs.next_seed()
        {
            run(&runs, seed);
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..args.threads() {
            scope.spawn(work);
        }
    });
    Ok(runs)
}

fn run_seed(args: &SimArgs, runs: &SeedRuns, seed: u64) {
    let options = args.options(seed);
    let replay = replay(&options);
    runs.print_line(format_args!("seed {seed}: {replay}"));

    let transcript = Transcript::of_last(if args.tell { args.transcript } else { 0 });
    match sim::attempt(&options, &transcript) {
        Ok(report) => {
            runs.print_transcript(&transcript);
            let line = one_line(&report);
            let digest = report.digest;
            if args.seed.is_some() {
                runs.print_line(format_args!("{}{line}\ndigest {digest:016x}", report.counts));
            } else {
                runs.print_line(format_args!("seed {seed}: {line}\ndigest {digest:016x}"));
            }
            let mut sum = runs.sum.lock().unwrap_or_else(PoisonError::into_inner);
            sum.add(&report);
        }
        Err(violation) => {
            // Only the first failure is reported; other threads drop theirs.
            if !runs.has_failed.swap(true, Ordering::Relaxed) {
                runs.report_failure(args, &options, &violation, &replay);
            }
        }
    }
}

impl SeedRuns {
    fn next_seed(&self) -> Option<u64> {
        if self.has_failed.load(Ordering::Relaxed) || self.is_stdout_closed.load(Ordering::Relaxed) {
            return None;
        }
        self.left.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).ok()?;
        Some(self.next.fetch_add(1, Ordering::Relaxed))
    }

    /// Prints a line. A closed standard output is not an error: it ends the run.
    fn print_line(&self, line: fmt::Arguments<'_>) {
        let Err(error) = writeln!(io::stdout().lock(), "{line}") else {
            return;
        };
        let was_closed = self.is_stdout_closed.swap(true, Ordering::Relaxed);
        if !was_closed && error.kind() != io::ErrorKind::BrokenPipe {
            print_error(&format!("standard output: {error}"));
        }
    }

    fn print_transcript(&self, transcript: &Transcript) {
        for line in &transcript.lines() {
            self.print_line(format_args!("{line}"));
        }
    }

    fn report_failure(&self, args: &SimArgs, options: &Options, violation: &Violation, replay: &str) {
        let seed = options.seed;
        self.print_line(format_args!("seed {seed} FAILED: {violation}"));
        self.print_line(format_args!("seed {seed}: {replay}"));

        // Shrinking repeats the same panic many times: do not print it.
        let hook = panic::take_hook();
        panic::set_hook(Box::new(|_| {}));
        if args.no_shrink {
            self.replay_transcript(options, args.transcript);
        } else {
            self.shrink_failure(args, options);
        }
        panic::set_hook(hook);
    }

    /// Runs a failed seed again and prints its last lines.
    fn replay_transcript(&self, options: &Options, lines: usize) {
        let transcript = Transcript::of_last(lines);
        if sim::attempt(options, &transcript).is_ok() {
            return report_nondeterminism(options.seed);
        }
        self.print_transcript(&transcript);
    }

    /// Prints the smallest run that fails the same check.
    fn shrink_failure(&self, args: &SimArgs, options: &Options) {
        let budget = Budget { runs: args.shrink_runs, ..Budget::default() };
        let mut progress = |line: &str| self.print_line(format_args!("shrinking: {line}"));
        let Some(smallest) = shrink(options, budget, &mut progress) else {
            return report_nondeterminism(options.seed);
        };
        let story = smallest.story();
        self.print_line(format_args!("\nthe smallest run that fails the same check: {story}"));
        self.print_line(format_args!("to run it again: {}", smallest.options.command()));
        if let Some(path) = &args.mermaid {
            self.write_diagram(path, &smallest);
        }
    }

    fn write_diagram(&self, path: &Path, smallest: &SmallestRun) {
        match fs::write(path, smallest.mermaid()) {
            Ok(()) => self.print_line(format_args!("its diagram: {}", path.display())),
            Err(error) => print_error(&format!("cannot write {}: {error}", path.display())),
        }
    }
}

fn report_nondeterminism(seed: u64) {
    print_error(&format!("seed {seed} failed, and does not fail when it is repeated: the simulator has a defect"));
}

fn one_line(report: &Report) -> String {
    let Report { nodes, simulated, counts, .. } = report;
    format!(
        "{}, {:.1} s simulated, {} events, {} slots, operations: {} done, {} not done, {} unknown",
        counted(*nodes as u64, "node"),
        simulated.as_secs_f64(),
        counts.events,
        counts.slots,
        counts.done,
        counts.not_done,
        counts.unknown
    )
}

impl SimArgs {
    fn threads(&self) -> usize {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        if self.seed.is_some() { 1 } else { self.jobs.unwrap_or(cores).max(1) }
    }

    fn options(&self, seed: u64) -> Options {
        let all = if self.only.is_empty() { FaultSet::ALL } else { FaultSet::NONE };
        let faults = self.only.iter().fold(all, |set, fault| set.with(*fault));
        let faults = self.without.iter().fold(faults, |set, fault| set.without(*fault));

        let options = Options {
            faults,
            fault_duration: self.storm,
            nodes: self.nodes.map(usize::from),
            clients: self.clients.map(usize::from),
            lanes: self.lanes.map(usize::from),
            watchers: self.watchers.map(usize::from),
            lockers: self.lockers.map(usize::from),
            redis_clients: self.redis_clients.map(usize::from),
            http_clients: self.http_clients.map(usize::from),
            users: self.users,
            leases: self.leases,
            members: self.members,
            join: self.join,
            service: self.service,
            mute: self.mute.iter().fold(FaultSet::NONE, |set, fault| set.with(*fault)),
            keep_faults: self.keep_faults.clone(),
            keep_ops: self.keep_ops.clone(),
            luck: self.luck,
            read_lease: self.read_lease,
            overlook: self.overlook.iter().cloned().collect(),
            ..Options::new(seed)
        };
        // `parse_rule` has checked the names.
        self.broken.iter().fold(options, |options, name| options.clone().breaking(name).unwrap_or(options))
    }
}

fn parse_check(name: &str) -> Result<String, String> {
    if narrate::rules().any(|(known, _)| *known == name) {
        return Ok(name.into());
    }
    let names: Vec<&str> = narrate::rules().map(|(name, _)| *name).collect();
    Err(format!("there is no such check; the checks are: {}", names.join(", ")))
}

fn parse_rule(name: &str) -> Result<String, UnknownRule> {
    Options::new(0).breaking(name).map(|_| name.into())
}

/// The command that replays a seed.
fn replay(options: &Options) -> String {
    let seed = options.seed;
    match options.flags() {
        flags if flags.is_empty() => format!("make sim SEED={seed}"),
        flags => format!("make sim SEED={seed} FLAGS=\"{flags}\""),
    }
}

impl Sum {
    fn add(&mut self, report: &Report) {
        self.seeds += 1;
        self.counts += &report.counts;
        self.simulated += report.simulated;
        let operations = report.counts.operations();
        self.shortest = Some(self.shortest.map_or(report.simulated, |least| least.min(report.simulated)));
        self.fewest = Some(self.fewest.map_or(operations, |least| least.min(operations)));
    }

    fn words(&self, took: Duration, jobs: usize) -> String {
        let seconds = took.as_secs_f64().max(0.001);
        let simulated = self.simulated.as_secs_f64();
        let operations = self.counts.operations();

        let seeds = format!(
            "{} seeds in {seconds:.1} s on {jobs} threads; the shortest simulated {:.1} s, the fewest operations were {}",
            self.seeds,
            self.shortest.unwrap_or_default().as_secs_f64(),
            self.fewest.unwrap_or_default()
        );
        let pace = format!(
            "{} events, {:.0} a second and thread; {operations} operations ({} done, {} not done, {} unknown), {:.0} a \
             second, {:.1} a simulated second; {simulated:.0} s simulated, {:.0} a second",
            self.counts.events,
            self.counts.events as f64 / seconds / jobs as f64,
            self.counts.done,
            self.counts.not_done,
            self.counts.unknown,
            operations as f64 / seconds,
            operations as f64 / simulated.max(0.001),
            simulated / seconds
        );
        format!("{}\n{seeds}\n{pace}", self.counts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        args: SimArgs,
    }

    #[test]
    fn the_printed_flags_of_a_run_replay_it() {
        let kinds = [Fault::Loss, Fault::PowerCut].into_iter();
        let some = kinds.clone().fold(FaultSet::NONE, FaultSet::with);
        let worlds = [
            Options::new(7),
            Options {
                faults: FaultSet::NONE,
                keep_faults: Some(BTreeSet::new()),
                keep_ops: Some(BTreeSet::new()),
                ..Options::new(8)
            },
            Options {
                faults: some,
                fault_duration: Duration::from_millis(1_234),
                nodes: Some(3),
                clients: Some(2),
                lanes: Some(1),
                watchers: Some(0),
                lockers: Some(2),
                redis_clients: Some(3),
                http_clients: Some(1),
                users: Some(true),
                leases: Some(true),
                members: Some(true),
                join: Some(true),
                service: Some(true),
                luck: 3,
                mute: FaultSet::NONE.with(Fault::Loss),
                keep_faults: Some([3, 17].into()),
                keep_ops: Some(["0.1.7", "1.0.0"].map(|id| id.parse().expect("an id")).into()),
                ..Options::new(u64::MAX).breaking("majority").expect("a rule")
            },
            Options { overlook: ["highest-ballot-wins".into()].into(), ..Options::new(2) }
                .breaking("adoption")
                .expect("a rule"),
        ];
        for options in worlds {
            let command = options.command();
            let words = command.split_whitespace().skip(1); // without "synod"
            let parsed = Command::parse_from(words).args;
            assert_eq!(parsed.options(parsed.seed.expect("a seed")), options, "{command}");
        }
    }
}
