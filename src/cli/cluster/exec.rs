//! `synod cluster --exec COMMAND`: runs a shell command against a local cluster, perhaps while a script breaks it.
//!
//! A second thread supervises the command. The main thread runs the script and reads the nodes' logs.
//!
//! `docs/reference/cli.md` has the rules that users see.

use super::script::Processes;
use crate::job::{self, GRACE, Guarded, Limit};
use crate::{CliResult, Exit, Global};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{env, io, thread};
use synod_cluster::LocalCluster;
use synod_cluster::run::{ClusterArgs, LogPrinter, report, start_ready};
use synod_command::console::signals::Catcher;
use synod_command::console::{print_error, print_note};
use synod_platform::boottime;
use synod_workload::script::Program;

/// Longest wait for log lines before the next check for the command's end.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Inherited values of these variables belong to another cluster, which may be in production.
const FOREIGN_VARIABLES: [&str; 9] = [
    "REDIS_URL",
    "SYNOD_URLS",
    "SYNOD_CLUSTER_ID",
    "SYNOD_SECRET",
    "SYNOD_SECRET_FILE",
    "SYNOD_TLS_CA",
    "SYNOD_TLS_CERT",
    "SYNOD_TLS_KEY",
    "SYNOD_USERS",
];

/// Starts the cluster, runs the shell command `line` and the script, and stops the cluster. Returns the exit code.
pub(super) fn run(global: &Global, args: &ClusterArgs, line: &str, program: Option<Program>) -> CliResult {
    let mut guarded = Guarded::begin()?;
    let is_signalled = guarded.signals.flag();
    let code = match start_ready(args, || is_signalled.load(Ordering::SeqCst)) {
        Ok((cluster, leader)) => {
            let command = shell_command(line, &cluster, leader);
            let mut processes = Processes { cluster, log: LogPrinter::quiet() };
            let code = run_both(global, args, &mut processes, &command, program, &mut guarded.signals);
            processes.stop();
            code?
        }
        Err(error) => report(&error).into(),
    };
    Ok(guarded.end().unwrap_or(code))
}

fn shell_command(line: &str, cluster: &LocalCluster, leader: u16) -> Command {
    let mut command = Command::new("/bin/sh");
    command.args(["-c", line]);
    for name in FOREIGN_VARIABLES {
        command.env_remove(name);
    }
    command.envs(cluster.address_variables(leader)).envs(cluster.tls_variables());

    // The directory of `synod` comes last, or it could hide the programs of a virtual environment.
    if let (Some(path), Ok(own)) = (env::var_os("PATH"), env::current_exe())
        && let Ok(path) = env::join_paths(env::split_paths(&path).chain(own.parent().map(Into::into)))
    {
        command.env("PATH", path);
    }
    command
}

/// Runs the command and the script together. The first one that fails stops the other, and decides the exit code.
fn run_both(
    global: &Global,
    args: &ClusterArgs,
    processes: &mut Processes,
    command: &Command,
    program: Option<Program>,
    signals: &mut Catcher,
) -> io::Result<Exit> {
    // A script with expectations runs to its end even if the command succeeds earlier. Otherwise the run could pass
    // only because they were skipped.
    let must_finish =
        program.as_ref().is_some_and(|program| program.expects_results() || !program.expectations.is_empty());
    let stop_script = signals.flag();
    let stop_command = AtomicBool::new(false);

    thread::scope(|scope| {
        let job = thread::Builder::new().name("command".into()).spawn_scoped(scope, || {
            let code = supervise(command, signals, &stop_command);
            stop_script.fetch_or(code != Exit::Done || !must_finish, Ordering::SeqCst);
            code
        })?;

        let script = match program {
            Some(program) => processes.run_script(global, args, program, Some(&stop_script)),
            None => Ok(Exit::Done),
        };
        let was_script_stopped = stop_script.load(Ordering::SeqCst);
        let has_script_failed = !matches!(script, Ok(Exit::Done | Exit::Interrupted));
        stop_command.store(has_script_failed, Ordering::SeqCst);

        while !job.is_finished() {
            processes.pump(POLL_INTERVAL).inspect_err(|_| stop_command.store(true, Ordering::SeqCst))?;
        }
        let code = job.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));

        Ok(match script? {
            Exit::Done => code,
            Exit::Interrupted if code != Exit::Done || !must_finish => {
                print_note("the command has ended, so the rest of the script was skipped");
                code
            }
            // The command has failed first and has stopped the script, so its exit code counts.
            _ if was_script_stopped && code != Exit::Done => code,
            failure => failure,
        })
    })
}

/// Runs the command until it exits or `stop` is set, and then ends all processes that it has started.
fn supervise(command: &Command, signals: &mut Catcher, stop: &AtomicBool) -> Exit {
    let mut end = None;
    let ended = job::run(command, io::stdin(), signals, job::Reach::Job, |progress| {
        if progress.status.is_some() || stop.load(Ordering::SeqCst) {
            end.get_or_insert_with(boottime);
        }
        let term_at = end.unwrap_or(Duration::MAX);
        Limit { term_at, kill_at: term_at.saturating_add(GRACE) }
    });

    ended.map(Exit::of_process).unwrap_or_else(|error| {
        if end.is_none() {
            print_error(&format!("the command cannot be run: {error}"));
        }
        Exit::of_start(&error)
    })
}
