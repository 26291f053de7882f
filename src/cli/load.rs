//! `synod run` and `synod bench`: run a script or a preset against a cluster and report the results.
//!
//! `docs/reference/workloads.md` has the rules that users see.

use super::{CliError, CliResult, Exit, Global, Output};
use clap::Args;
use clap::builder::{PossibleValue, PossibleValuesParser};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use synod_client::probe::{PROBE_TIMEOUT, Survey};
use synod_client::{Cause, ReadsFrom};
use synod_command::console::{print, print_error, print_note, signals};
use synod_command::text::{self, escape};
use synod_paxos::NodeId;
use synod_proto::units::{format_duration, parse_duration, parse_positive_duration, parse_size_in_memory};
use synod_workload::check::{self, Verdict};
use synod_workload::plan::Stop;
use synod_workload::presets::{ALIAS, KEY_PREFIX, PRESETS, Preset};
use synod_workload::record::RecordError;
use synod_workload::runner::{self, NodeControl, Report, RunError, Settings};
use synod_workload::script::program::PIPELINE_MAX;
use synod_workload::script::{self, Program, ScriptError};

/// File descriptors of one client: two connections while it moves to another node, and one being opened.
const CLIENT_DESCRIPTORS: u64 = 3;
/// File descriptors of everything else.
const OTHER_DESCRIPTORS: u64 = 64;
/// Longest script, bytes.
const SCRIPT_BYTES_MAX: u64 = 4 << 20;
/// A random seed has at most six digits: short enough to type.
const SEED_MAX: u64 = 999_999;

/// Flags of `run` and `bench`.
#[derive(Args, Clone, Debug)]
pub(super) struct RunFlags {
    /// Seed for a repeatable sequence of operations [default: random, and printed]
    #[arg(long, value_name = "N")]
    pub(super) seed: Option<u64>,
    /// Record every operation in this file for `synod check`; keys are then prefixed with the name of the run
    #[arg(long, value_name = "FILE")]
    pub(super) history: Option<PathBuf>,
    /// Check that the results are linearizable; exit with 1 if not, or 4 if undecided
    #[arg(long)]
    pub(super) check: bool,
    /// Time limit for --check
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_positive_duration)]
    pub(super) check_time: Duration,
    /// Where to send linearizable reads: to the leader, or to any node to spread the load
    #[arg(long, default_value_t = ReadsFrom::Leader, value_name = "leader|any")]
    pub(super) reads_from: ReadsFrom,
    /// Also print per-second results (always included in JSON)
    #[arg(long)]
    pub(super) series: bool,
    /// Also print the latency histogram (always included in JSON)
    #[arg(long)]
    pub(super) histogram: bool,
}

/// Run a workload script against the cluster
///
/// Scripts use the same commands as the command line. See docs/reference/workloads.md for the language and workloads/
/// for examples.
///
/// The exit code is 0 for success, 1 for a failed expectation or check, 2 for an invalid script, and 130 after an
/// interrupt, which still prints the statistics. If no operation was done, it is 3 (not done), 4 (unknown) or 5 (no
/// node was reachable). It is also 4 if the run stopped early, if --history could not be written, or if --check was
/// inconclusive or had nothing to check.
#[derive(Args, Clone, Debug)]
pub(super) struct RunArgs {
    /// The script; - means standard input
    pub(super) file: PathBuf,
    /// Override the default of a `param` line
    #[arg(long = "set", value_name = "NAME=VALUE", value_parser = parse_pair)]
    pub(super) set: Vec<(String, String)>,
    #[command(flatten)]
    pub(super) flags: RunFlags,
}

/// Benchmark the cluster with a built-in workload
///
/// Each preset is a workload script, which --show prints. See docs/reference/workloads.md for what each one does. A client
/// is one connection with --pipeline operations in flight.
#[derive(Args, Clone, Debug)]
pub(super) struct BenchArgs {
    /// The workload to run
    #[arg(value_parser = PossibleValuesParser::new(preset_names()))]
    pub(super) preset: String,
    /// Number of clients; each has its own connection
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) clients: u64,
    /// Operations in flight per client
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=PIPELINE_MAX))]
    pub(super) pipeline: u64,
    /// Value size; increased if values must be unique [default: 256, or 16 for register]
    #[arg(long, value_name = "SIZE", value_parser = parse_size_in_memory)]
    pub(super) value_size: Option<usize>,
    /// Number of keys; each is 16 bytes long
    #[arg(long, default_value_t = 10_000, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) keys: u64,
    /// Duration of the measurement, excluding the warm-up
    #[arg(long, default_value = "10s", value_name = "TIME", value_parser = parse_positive_duration)]
    pub(super) duration: Duration,
    /// Warm-up time before the measurement
    #[arg(long, default_value = "1s", value_name = "TIME", value_parser = parse_duration)]
    pub(super) warmup: Duration,
    /// Total operations per second; latency is measured from the intended start [default: as fast as replies arrive]
    #[arg(long, default_value_t = 0, hide_default_value = true, value_name = "N")]
    pub(super) rate: u64,
    /// Print the script with these flags applied instead of running it
    #[arg(long)]
    pub(super) show: bool,
    #[command(flatten)]
    pub(super) flags: RunFlags,
}

fn preset_names() -> [PossibleValue; PRESETS.len()] {
    PRESETS.map(|preset| {
        let alias = (preset.name == ALIAS.1).then_some(ALIAS.0);
        PossibleValue::new(preset.name).aliases(alias)
    })
}

/// Runs `synod run`.
pub(super) fn execute(global: &Global, args: &RunArgs) -> CliResult {
    let parameters = args.set.iter().cloned().collect();
    run_program(global, read(&args.file, &parameters)?, &args.flags, None, None)
}

/// Runs `synod bench`.
pub(super) fn execute_bench(global: &Global, args: &BenchArgs) -> CliResult {
    let preset = Preset::named(&args.preset).expect("clap lets only names of presets pass");
    if args.show {
        print(args.shown(preset).as_bytes())?;
        return Ok(Exit::Done);
    }

    let program = script::parse(preset.script().as_bytes(), &args.parameters())
        .map_err(|error| CliError::usage(format!("bench {}: {}", args.preset, error.kind)))?;

    // A recorded run uses keys with a new prefix of its own, so this note would be wrong for it.
    if args.flags.history.is_none() && !args.flags.check {
        print_note(format_args!("reads and writes only keys that begin with \"{KEY_PREFIX}\""));
    }
    if let Some(NodeId(id)) = unoptimized_node(global) {
        print_note(format_args!("node {id} is not fully optimized; for real figures, run `make install`"));
    }

    run_program(global, program, &args.flags, None, None)
}

/// A node at the endpoints that is no release build. Only an admin may ask.
fn unoptimized_node(global: &Global) -> Option<NodeId> {
    let mut survey = Survey::begin(&global.endpoints, PROBE_TIMEOUT, global.security().ok()?).ok()?;
    let node = *survey.first_nodes().first()?;
    let config = survey.open(node).and_then(|mut port| port.json("config")).ok()?;
    (config["optimized"] == false).then_some(node)
}

impl BenchArgs {
    fn parameters(&self) -> BTreeMap<String, String> {
        let mut parameters = BTreeMap::from([
            ("clients", self.clients.to_string()),
            ("pipeline", self.pipeline.to_string()),
            ("keys", self.keys.to_string()),
            ("warmup", format_duration(self.warmup)),
            ("duration", format_duration(self.warmup.saturating_add(self.duration))),
            ("rate", self.rate.to_string()),
        ]);
        if let Some(bytes) = self.value_size {
            parameters.insert("value_size", bytes.to_string());
        }
        parameters.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }

    /// The script, with the flags as defaults of its parameters.
    fn shown(&self, preset: &Preset) -> String {
        let parameters = self.parameters();
        let mut text = String::new();
        for line in preset.script().lines() {
            let mut words = line.split_whitespace();
            let given = match (words.next(), words.next()) {
                (Some("param"), Some(name)) => parameters.get(name).map(|value| format!("param {name} {value}")),
                _ => None,
            };
            text.push_str(given.as_deref().unwrap_or(line));
            text.push('\n');
        }
        text
    }
}

/// Reads a script file.
pub(super) fn read(file: &Path, parameters: &BTreeMap<String, String>) -> CliResult<Program> {
    let text = text::read(file, SCRIPT_BYTES_MAX).map_err(CliError::usage)?;
    if text.trim().is_empty() {
        return Err(CliError::usage(format!("{}: the script is empty", text::name(file))));
    }
    script::parse(text.as_bytes(), parameters)
        .map_err(|error| CliError::usage(format!("{}: {error}", text::name(file))))
}

/// Runs a parsed script and prints the results; returns the exit code.
///
/// With `stop`, the script runs beside another program, which gets standard output and the signals. The flag then
/// interrupts the script.
pub(super) fn run_program(
    global: &Global,
    program: Program,
    flags: &RunFlags,
    nodes: Option<&mut dyn NodeControl>,
    stop: Option<&AtomicBool>,
) -> CliResult {
    let is_recorded = flags.history.is_some() || flags.check;
    check_program(&program, is_recorded, nodes.is_some()).map_err(CliError::usage)?;

    let mut options = global.options()?;
    options.reads_from = flags.reads_from;
    let seed = flags.seed.unwrap_or(options.seed % (SEED_MAX + 1));
    print_note(format_args!("seed {seed} (--seed {seed} repeats the script of operations)"));
    raise_descriptors(program.clients() as u64 * CLIENT_DESCRIPTORS + OTHER_DESCRIPTORS);

    let expectations = program.expectations.clone();
    let expects_results = program.expects_results();
    let settings = Settings {
        endpoints: global.endpoints.clone(),
        options,
        security: global.security()?.clone(),
        seed,
        history: flags.history.clone(),
        is_checked: flags.check,
        is_progress_shown: io::stderr().is_terminal() && global.output == Output::Text && stop.is_none(),
    };

    let ran = match stop {
        Some(stop) => runner::run(program, &settings, nodes, stop),
        None => runner::run(program, &settings, nodes, &*signals::interrupt_flag()?),
    };
    let mut report = ran.map_err(run_error)?;
    // The end of the other program must not hide a failure of the script.
    if stop.is_some() && report.stop.is_some() {
        report.is_interrupted = false;
    }

    let verdict = report.history.as_ref().map(|history| check::check(history, flags.check_time));
    // Expectations are not checked for a run that ended early.
    let unmet = if report.stop.is_some() || report.is_interrupted {
        Vec::new()
    } else {
        report.summary.unmet(&expectations)
    };

    let figures = match global.output {
        Output::Json => escape::json_line(json(&report, seed, &unmet, verdict.as_ref())),
        Output::Text => table(&report, flags),
    };
    // The exit code reports the run, which has written to the store, even if its figures cannot be printed.
    match stop {
        None => print(figures.as_bytes())
            .unwrap_or_else(|error| print_error(&format!("the results of the run cannot be written: {error}"))),
        Some(_) if report.summary.all().ops() > 0 => print_note(figures.trim_end()),
        Some(_) => {}
    }

    if !report.run.is_empty() {
        print_note(format_args!("the keys of this run begin with \"{}\"", report.run));
    }
    if let Some(error) = &report.history_file_error {
        print_error(&format!("the history is incomplete, its file cannot be written: {error}"));
    }
    if let Some(stop) = &report.stop {
        print_error(&stop.to_string());
    }
    for line in &unmet {
        print_error(line);
    }
    if let Some(verdict) = &verdict {
        print_note(check::verdict_text(verdict, flags.check_time).trim_end());
    }

    let code = code(&report, expects_results, !unmet.is_empty(), verdict.as_ref());
    // If the other program has ended this run, the caller counts `Interrupted` as a success. So a check that has
    // failed or is undecided must take its place, and so must a history that is incomplete.
    let failed_check = verdict.as_ref().map(check::exit_code).map(Exit::from).filter(|code| *code != Exit::Done);
    if stop.is_some() && code == Exit::Interrupted {
        let lost_history = report.history_file_error.as_ref().map(|_| Exit::Unknown);
        return Ok(failed_check.or(lost_history).unwrap_or(code));
    }
    Ok(code)
}

fn check_program(program: &Program, is_recorded: bool, has_nodes: bool) -> Result<(), ScriptError> {
    if is_recorded {
        program.check_for_history()?;
    }
    if !has_nodes {
        program.check_without_cluster()?;
    }
    Ok(())
}

fn table(report: &Report, flags: &RunFlags) -> String {
    let summary = &report.summary;
    let mut text = summary.text();
    if let Some(costs) = &report.costs {
        text.push_str(&costs.text(summary.all().ops_per_s(summary.elapsed())));
    }
    if flags.series {
        text.push_str(&summary.series_text());
    }
    if flags.histogram {
        text.push_str(&summary.histogram_text());
    }
    text
}

fn json(report: &Report, seed: u64, unmet: &[String], verdict: Option<&Verdict>) -> Value {
    let mut object = report.summary.json();
    if let Some(costs) = &report.costs {
        object.extend(costs.json(report.summary.all().ops_per_s(report.summary.elapsed())));
    }
    object.insert("seed".into(), json!(seed));
    if !report.run.is_empty() {
        object.insert("run".into(), json!(report.run));
    }
    object.insert("unmet".into(), json!(unmet));
    if let Some(stop) = &report.stop {
        object.insert("stopped".into(), json!(stop.to_string()));
    }
    if let Some(verdict) = verdict {
        object.insert("check".into(), check::verdict_json(verdict));
    }
    Value::Object(object)
}

/// The exit code: that of the first problem that applies. A script with expectations about results may expect
/// operations to fail.
fn code(report: &Report, expects_results: bool, is_unmet: bool, verdict: Option<&Verdict>) -> Exit {
    if let Some(Verdict::Violation(..)) = verdict {
        return Exit::No; // before everything else, even if the run was cut short
    }
    if report.is_interrupted {
        return Exit::Interrupted;
    }
    match &report.stop {
        Some(Stop::Unexpected { .. }) => return Exit::No,
        Some(Stop::Script { .. } | Stop::Stuck { .. }) => return Exit::Usage,
        Some(Stop::Action { .. }) => return Exit::NotDone,
        Some(Stop::Load { cause, .. }) => return code_of_cause(Some(*cause), false),
        None => {}
    }

    let all = report.summary.all();
    if all.ops() > 0 && all.done == 0 && !expects_results {
        return code_of_cause(report.summary.main_cause(), all.unknown > 0);
    }
    if is_unmet {
        return Exit::No;
    }
    if report.history_file_error.is_some() {
        return Exit::Unknown;
    }
    verdict.map(check::exit_code).map_or(Exit::Done, Exit::from)
}

fn run_error(error: RunError) -> CliError {
    match error {
        RunError::Io(error) => CliError::Io(error),
        RunError::Record(RecordError::Io(_)) => CliError::usage(error), // the file could not be created, so nothing was sent
        RunError::Broken(_) | RunError::Record(_) | RunError::Nodes(_) => CliError::new(Exit::Unknown, error),
    }
}

fn code_of_cause(cause: Option<Cause>, is_maybe_done: bool) -> Exit {
    match cause {
        _ if is_maybe_done => Exit::Unknown,
        Some(Cause::NoEndpoint) => Exit::Unreachable,
        Some(Cause::Protocol) => Exit::Protocol,
        _ => Exit::NotDone,
    }
}

/// Raises the soft limit of file descriptors as far as possible. If it is still too low, opening a connection reports
/// that.
fn raise_descriptors(wanted: u64) {
    let limit = getrlimit(Resource::Nofile);
    if limit.current.is_some_and(|soft| soft < wanted) {
        let raised =
            Rlimit { current: Some(limit.maximum.map_or(wanted, |hard| hard.min(wanted))), maximum: limit.maximum };
        if let Err(error) = setrlimit(Resource::Nofile, raised) {
            print_error(&format!("the open file limit could not be raised: {error}"));
        }
    }
}

fn parse_pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) => Ok((name.to_owned(), value.to_owned())),
        None => Err("a parameter is NAME=VALUE".to_owned()),
    }
}
