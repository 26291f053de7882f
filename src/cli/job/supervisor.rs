//! The supervisor of a job: the process between `synod` and the command. It starts the command, forwards signals,
//! enforces the limit, and kills the job if `synod` dies.

use super::channel::{Channel, Order, Report, Start};
use super::tree::Tree;
use super::{GRACE, Limit, Reach, SIGNALS, TICK, launcher};
use crate::Exit;
use rustix::io::Errno;
use rustix::process::{Pid, Signal, getppid, kill_process};
use std::ffi::OsString;
use std::time::Duration;
use std::{io, mem};
use synod_command::console::print_error;
use synod_command::console::signals::Catcher;
use synod_platform as platform;
use synod_platform::boottime;

/// The name of the process. It does not contain "synod", so that it survives `pkill -9 synod`.
pub(super) const NAME: &str = "job-supervisor";
/// The first argument of the process. A second one names the process group that the command joins.
pub(super) const FLAG: &str = "--supervise-job";

/// Runs this process as a supervisor, with the arguments after [`FLAG`]. The exit code 0 tells `synod` that nothing is
/// left to kill.
pub(super) fn main(arguments: &[OsString]) -> Exit {
    let group = arguments.first().and_then(|group| group.to_str()?.parse().ok());
    match Supervisor::start(group.filter(|group| *group > 0).and_then(Pid::from_raw)) {
        Ok(Some(supervisor)) => supervisor.run(),
        Ok(None) => {}
        Err(error) => {
            print_error(&format!("{FLAG} got no job from `synod lock` or `synod watch`: {error}"));
            return Exit::Usage;
        }
    }
    Exit::Done
}

struct Supervisor {
    channel: Channel,
    signals: Catcher,
    /// The process of `synod`.
    parent: Option<Pid>,
    tree: Tree,
    reach: Reach,
    limit: Limit,
    is_overdue: bool,
    /// When the processes that outlive the command are killed. `None` before [`Order::Drain`].
    drain_until: Option<Duration>,
}

impl Supervisor {
    /// Receives the command and starts it. `None`: it does not run, and `synod` knows why.
    fn start(group: Option<Pid>) -> io::Result<Option<Supervisor>> {
        let _ = platform::set_process_name(NAME);
        let parent = getppid();
        let signals = Catcher::new(&SIGNALS)?;
        signals.wake_for_children()?;
        signals.catch(true);

        let mut channel = Channel::of_stdin()?;
        let Start { words, stdin, reach, limit } = channel.receive_start()?;
        let mut command = launcher::command(words)?;
        command.stdin(stdin);

        if limit.is_reached(boottime()) {
            channel.send(Report::Overdue);
            return Ok(None);
        }
        let (tree, pid) = match Tree::start(command, group) {
            Ok(started) => started,
            Err(error) => {
                let errno = error.raw_os_error().unwrap_or(Errno::INVAL.raw_os_error());
                channel.send(Report::NotStarted(errno));
                return Ok(None);
            }
        };

        channel.send(Report::Started(pid));
        Ok(Some(Supervisor { channel, signals, parent, tree, reach, limit, is_overdue: false, drain_until: None }))
    }

    /// Returns when the job has ended, or its remaining processes may stay.
    fn run(mut self) {
        loop {
            // All waiting orders are read at once, because the rest of a round may have to read the process table.
            let mut timeout = self.timeout();
            loop {
                match self.channel.receive(&self.signals, mem::take(&mut timeout)) {
                    Ok(None) => break,
                    Ok(Some(Order::Limit(limit))) => self.on_limit(limit),
                    Ok(Some(Order::Signal(signal, is_key))) => self.tree.forward(signal, is_key),
                    Ok(Some(Order::SignalCommand(signal, is_key))) => self.tree.forward_to_command(signal, is_key),
                    Ok(Some(Order::Leave)) if !self.is_overdue => return,
                    Ok(Some(Order::Leave | Order::Drain)) => self.drain_until = Some(boottime() + GRACE),
                    Err(_) => return self.tree.kill_until_empty(),
                }
            }

            // The wake-ups are taken before the children, or the end of one could go unnoticed for a tick. They are taken
            // again afterwards, so that `synod` has the signal of `kill $PPID` before it hears that the command ended.
            self.relay_signals();
            if let Some(status) = self.tree.reap() {
                self.relay_signals();
                self.channel.send(Report::Ended(status));
            }

            if self.drain_until.is_some() && self.tree.is_empty() {
                return;
            }
            self.enforce(boottime());
        }
    }

    fn on_limit(&mut self, limit: Limit) {
        if self.is_overdue {
            self.limit.kill_at = self.limit.kill_at.min(limit.kill_at);
        } else {
            self.limit = limit;
        }
    }

    /// The time until the next deadline, and a tick at most.
    fn timeout(&self) -> Duration {
        let now = boottime();
        let deadlines = [self.limit.term_at, self.limit.kill_at].into_iter();
        let waits = deadlines.chain(self.drain_until).filter_map(|at| at.checked_sub(now));
        waits.fold(TICK, Duration::min)
    }

    fn enforce(&mut self, now: Duration) {
        let becomes_overdue = !self.is_overdue && self.limit.is_reached(now);
        if becomes_overdue {
            self.is_overdue = true;
            self.channel.send(Report::Overdue);
        }

        if self.limit.kill_at <= now || self.drain_until.is_some_and(|until| until <= now) {
            self.tree.kill();
        } else if becomes_overdue {
            match self.reach {
                Reach::Job => self.tree.forward(Signal::TERM.as_raw(), false),
                Reach::Command => self.tree.forward_to_command(Signal::TERM.as_raw(), false),
            }
        } else if self.drain_until.is_some() {
            self.tree.terminate_rest();
        }
    }

    /// Passes the signals of this process on to `synod`, which a command expects to be its parent.
    fn relay_signals(&mut self) {
        for caught in self.signals.take() {
            let parent = self.parent.filter(|parent| getppid() == Some(*parent));
            if let Some((parent, signal)) = parent.zip(Signal::from_named_raw(caught.signal)) {
                let _ = kill_process(parent, signal);
            }
        }
    }
}
