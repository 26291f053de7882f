//! Jobs: the command of `synod lock`, `lease run` or `watch`, with all its descendants.
//!
//! `synod` starts a second process, the supervisor, which starts the command. The supervisor is outside of `synod`'s
//! process group and adopts the job's orphans. So it finds every descendant, and it still acts when `synod` is stopped
//! or killed. If the supervisor itself is killed, `synod` kills the job. Neither writes output while the job runs,
//! because a write may block.
//!
//! Processes stay behind only if the command exited by itself: without a signal, and within its [`Limit`].
//!
//! `docs/reference/cli.md` has the rules that users see.
//!
//! * This file: the side of `synod`. `supervisor`: the other process. `channel`: their messages.
//! * `tree`: finding and signalling the processes of a job. `launcher`: how the command starts.
//! * `guarded`: a job that must end before a lock or lease does.
//!
//! Not here: the lock (`cli::lock`), and what differs between systems (`platform`).

mod channel;
mod guarded;
mod launcher;
mod supervisor;
mod tree;

pub(super) use guarded::Guarded;

use super::Exit;
use channel::{Channel, Order, Report};
use rustix::process::{Pid, Signal, kill_process};
use rustix::termios::tcgetpgrp;
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus};
use std::time::Duration;
use synod_command::console::signals::{Catcher, Caught};
use synod_platform as platform;
use synod_platform::{Process, boottime};

/// How long processes may take to end before SIGKILL, where no lock sets the time.
pub(super) const GRACE: Duration = Duration::from_secs(10);
/// Longest wait without reading the clock. Waits do not count while the machine is suspended.
const TICK: Duration = Duration::from_millis(100);
/// The signals that are forwarded to a job.
pub(super) const SIGNALS: [i32; 6] = [
    Signal::INT.as_raw(),
    Signal::TERM.as_raw(),
    Signal::HUP.as_raw(),
    Signal::QUIT.as_raw(),
    Signal::USR1.as_raw(),
    Signal::USR2.as_raw(),
];

/// The processes that a forwarded signal and the SIGTERM of a [`Limit`] reach. SIGKILL always reaches the whole job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reach {
    Job,
    Command,
}

impl Reach {
    /// The reach with or without `--single-child`.
    pub(super) fn of_flag(is_single_child: bool) -> Reach {
        if is_single_child { Reach::Command } else { Reach::Job }
    }
}

/// When a job gets SIGTERM and SIGKILL, by [`boottime`]. `Duration::MAX`: never.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Limit {
    pub(super) term_at: Duration,
    pub(super) kill_at: Duration,
}

impl Limit {
    fn is_reached(&self, now: Duration) -> bool {
        self.term_at.min(self.kill_at) <= now
    }
}

/// What has happened to a job so far.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct JobState {
    /// The first signal that was forwarded to it.
    pub(super) signal: Option<i32>,
    /// SIGINT or SIGTERM was forwarded to it, so it may exit with 0 before its work is done.
    pub(super) is_interrupted: bool,
    /// Whether the job has reached its time limit. A later limit no longer helps.
    pub(super) is_overdue: bool,
    /// How the command ended. Other processes of the job may still run.
    pub(super) status: Option<ExitStatus>,
}

/// Runs the program, arguments and variables of `command` as a job, and forwards to it what `signals` catches.
///
/// `limit` is called before the start and at least every [`TICK`], and must not block. The supervisor enforces the last
/// limit that it got. Returns the status of the command once the job has ended.
///
/// # Errors
/// No process could be started. The kind is `TimedOut` if the limit was reached before. A program that cannot be
/// executed is no error: as in a shell, it gives a message and the exit code 126 or 127.
pub(super) fn run(
    command: &Command,
    stdin: impl AsFd,
    signals: &mut Catcher,
    reach: Reach,
    mut limit: impl FnMut(&JobState) -> Limit,
) -> io::Result<ExitStatus> {
    let mut job =
        Job::new(command).map_err(|error| io::Error::other(format!("cannot start the supervisor: {error}")))?;
    if job.channel.send_start(command, stdin, reach, limit(&job.progress)).is_ok() {
        job.follow(signals, reach, limit);
    }
    job.finish()
}

/// Runs this process as a supervisor or a launcher if its command line says so, and returns its exit code.
pub(super) fn run_helper(words: &[OsString]) -> Option<Exit> {
    match words {
        [_, flag, arguments @ ..] if flag == supervisor::FLAG => Some(supervisor::main(arguments)),
        [_, flag, arguments @ ..] if flag == launcher::FLAG => Some(launcher::main(arguments)),
        _ => None,
    }
}

/// A job as `synod` sees it.
struct Job {
    supervisor: Child,
    /// The supervisor's entry in the process table, if the system has one.
    supervisor_entry: Option<Process>,
    channel: Channel,
    /// The command's process, or why there is none. `None`: not reported yet.
    command: Option<io::Result<Pid>>,
    progress: JobState,
}

impl Job {
    /// Starts the supervisor of a job, with the environment of `command`. The command itself is sent to it later.
    fn new(command: &Command) -> io::Result<Job> {
        let (channel, far_end) = Channel::pair()?;
        let mut supervisor = platform::own_program()?;
        supervisor.arg(supervisor::FLAG).stdin(far_end).process_group(0);
        // Where the system does not name a process's program, the supervisor finds it by `argv[0]`.
        if std::env::current_exe().is_ok() {
            supervisor.arg0(supervisor::NAME);
        }

        // At a terminal, the command stays in this process group. It can then read `/dev/tty`, and Ctrl-C, Ctrl-Z and
        // `fg` work as they do without `synod`.
        if foreground_group().is_some()
            && let Some(group) = platform::process_group()
        {
            supervisor.arg(group.as_raw_nonzero().to_string());
        }

        for (name, value) in command.get_envs() {
            match value {
                Some(value) => supervisor.env(name, value),
                None => supervisor.env_remove(name),
            };
        }

        let _ = platform::adopt_orphans(true); // without it, `finish` kills less
        let supervisor = supervisor.spawn()?;
        Ok(Job {
            supervisor_entry: platform::process(Pid::from_child(&supervisor)),
            supervisor,
            channel,
            command: None,
            progress: JobState::default(),
        })
    }

    /// Exchanges messages with the supervisor until it ends.
    fn follow(&mut self, signals: &mut Catcher, reach: Reach, mut limit: impl FnMut(&JobState) -> Limit) {
        let mut is_decided = false;
        loop {
            let was_started = self.command.is_some();
            match self.channel.receive(signals, TICK) {
                Ok(Some(report)) => self.on_report(report),
                Ok(None) => {}
                Err(_) => return,
            }

            // Signals are taken after the report, because a Ctrl-C that has ended the command is pending by then.
            for caught in signals.take() {
                self.progress.signal.get_or_insert(caught.signal);
                self.progress.is_interrupted |= [Signal::INT.as_raw(), Signal::TERM.as_raw()].contains(&caught.signal);
                let is_key = was_started && is_key(caught);
                self.order(match reach {
                    Reach::Job => Order::Signal(caught.signal, is_key),
                    Reach::Command => Order::SignalCommand(caught.signal, is_key),
                });
            }

            let limit = limit(&self.progress);
            self.order(Order::Limit(limit));

            // Once the command has ended, its remaining processes may stay only if it has ended in time and without a
            // signal.
            if !is_decided && let Some(status) = self.progress.status {
                is_decided = true;
                let is_in_time = !self.progress.is_overdue && !limit.is_reached(boottime());
                self.decide(is_in_time && self.progress.signal.is_none() && status.signal().is_none());
            }
        }
    }

    fn on_report(&mut self, report: Report) {
        match report {
            Report::Started(pid) => self.command = Some(Ok(pid)),
            Report::NotStarted(errno) => self.command = Some(Err(io::Error::from_raw_os_error(errno))),
            Report::Overdue => self.progress.is_overdue = true,
            Report::Ended(status) => self.progress.status = Some(ExitStatus::from_raw(status)),
        }
    }

    /// Tells the supervisor what to do with the processes that outlive the command.
    fn decide(&mut self, may_stay: bool) {
        if may_stay {
            let _ = platform::adopt_orphans(false); // they would become zombies of this process
        }
        self.order(if may_stay { Order::Leave } else { Order::Drain });
    }

    fn order(&mut self, order: Order) {
        let _ = kill_process(Pid::from_child(&self.supervisor), Signal::CONT); // a stopped supervisor enforces nothing
        self.channel.send(order);
    }

    /// Waits for the supervisor. If it has failed, kills what it has left.
    fn finish(mut self) -> io::Result<ExitStatus> {
        drop(self.channel);
        let ended = self.supervisor.wait();
        if !ended.as_ref().is_ok_and(ExitStatus::success) {
            let command = self.command.as_ref().and_then(|command| command.as_ref().ok());
            tree::kill_adopted(self.supervisor_entry, command.copied());
        }
        let _ = platform::adopt_orphans(false);

        match self.command {
            Some(Ok(_)) => Ok((self.progress.status).unwrap_or(ExitStatus::from_raw(Signal::KILL.as_raw()))),
            Some(Err(error)) => Err(error),
            None if self.progress.is_overdue => Err(io::ErrorKind::TimedOut.into()),
            None => Err(io::Error::other(format!("its supervisor ended with {}", ended?))),
        }
    }
}

/// The foreground process group of this process's terminal. `None`: it has no terminal.
fn foreground_group() -> Option<Pid> {
    tcgetpgrp(File::open("/dev/tty").ok()?).ok()
}

/// Whether a signal came from a key of the terminal, which sends it to the whole process group.
fn is_key(caught: Caught) -> bool {
    let is_in_foreground = || foreground_group().is_some_and(|group| Some(group) == platform::process_group());
    [Signal::INT.as_raw(), Signal::QUIT.as_raw()].contains(&caught.signal)
        && caught.is_from_kernel.unwrap_or_else(is_in_foreground)
}
