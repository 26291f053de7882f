//! A job whose limit is the time for which a lock or lease is certain to be held.

use super::{JobState, Limit, Reach, SIGNALS};
use crate::Exit;
use rustix::process::Signal;
use std::io;
use std::process::Command;
use std::sync::atomic::Ordering;
use std::time::Duration;
use synod_client::Failure;
use synod_client::blocking::{Held, HeldLease};
use synod_client::lease::notice;
use synod_command::console::Notes;
use synod_command::console::signals::{self, Catcher};
use synod_platform as platform;
use synod_platform::boottime;
use synod_proto::units::format_duration;

/// After a signal, messages wait this long for the reader of standard error.
const FLUSH_AFTER_SIGNAL: Duration = Duration::from_millis(500);

/// A lock or lease that is held.
pub(crate) trait Guard {
    /// What messages call it.
    const NOUN: &str;
    fn time_left(&self) -> Duration;
    fn must_end_within(&self) -> Option<Duration>;
    fn loss(&self) -> Failure;
}

/// The signals and messages of a process from before it gets a lock or lease until it has given that back.
pub(crate) struct Guarded {
    pub(crate) signals: Catcher,
    /// While signals are caught, nothing may wait for output.
    pub(crate) notes: Notes,
    /// Whether SIGINT or SIGTERM was forwarded to the command.
    pub(crate) was_interrupted: bool,
}

impl Guarded {
    /// Begins to catch signals.
    pub(crate) fn begin() -> io::Result<Guarded> {
        let signals = Catcher::new(&SIGNALS)?;
        if !platform::is_signal_ignored(Signal::INT.as_raw()) {
            signals::remember(Signal::INT.as_raw())?;
        }
        let notes = Notes::new()?;
        signals.catch(true);
        Ok(Guarded { signals, notes, was_interrupted: false })
    }

    /// The exit code for a signal that was caught since the last look.
    pub(crate) fn take_signal(&mut self) -> Option<Exit> {
        self.signals.take().first().map(|caught| Exit::of_signal(caught.signal))
    }

    /// Lets signals end the process again, and writes the remaining messages. Returns the exit code for a signal that was
    /// caught since the last look.
    pub(crate) fn end(mut self) -> Option<Exit> {
        self.signals.catch(false);
        let code = self.take_signal();
        let is_signalled = self.signals.flag().load(Ordering::SeqCst);
        self.notes.flush(if is_signalled { FLUSH_AFTER_SIGNAL } else { Duration::MAX });
        code
    }

    /// Runs the command while the guard is held, and returns its exit code. `None`: the guard was lost, and the job was
    /// ended.
    pub(crate) fn run(&mut self, command: &Command, reach: Reach, held: &impl Guard, ttl: Duration) -> Option<Exit> {
        let mut is_lost = false;
        let ended = super::run(command, io::stdin(), &mut self.signals, reach, |progress| {
            let now = boottime(); // read first, so that a pause makes the limit earlier and not later
            let limit = limit(held, ttl, progress, now);
            self.was_interrupted = progress.is_interrupted;
            if !is_lost && (progress.is_overdue || limit.term_at <= now) {
                is_lost = true;
                self.notes.print_error(loss(held, limit.kill_at - now));
            }
            limit
        });

        if is_lost {
            return None;
        }
        match ended {
            Ok(status) => Some(Exit::of_process(status)),
            Err(error) => {
                let program = command.get_program().display();
                self.notes.print_error(format!("{program} cannot be run: {error}"));
                Some(Exit::of_start(&error))
            }
        }
    }
}

fn limit(held: &impl Guard, ttl: Duration, progress: &JobState, now: Duration) -> Limit {
    let Some(left) = held.must_end_within() else {
        let kill_at = now + held.time_left();
        let term_at = kill_at.saturating_sub(notice(ttl));
        return Limit { term_at, kill_at };
    };
    // After a removal of the key, another holder may run already. Only the command itself gets time to end.
    let is_over = progress.status.is_some() && held.time_left().is_zero();
    Limit { term_at: now, kill_at: if is_over { now } else { now + left } }
}

fn loss<G: Guard>(held: &G, left: Duration) -> String {
    let left = Duration::from_millis(u64::try_from(left.as_millis()).unwrap_or(u64::MAX));
    let consequence = match left {
        Duration::ZERO => "is killed".into(),
        left => format!("gets SIGTERM, and SIGKILL after {}", format_duration(left)),
    };
    format!("the {} is lost: {}. The command {consequence}", G::NOUN, held.loss().detail)
}

impl Guard for Held {
    const NOUN: &str = "lock";

    fn time_left(&self) -> Duration {
        Held::time_left(self)
    }

    fn must_end_within(&self) -> Option<Duration> {
        Held::must_end_within(self)
    }

    fn loss(&self) -> Failure {
        Held::loss(self)
    }
}

impl Guard for HeldLease {
    const NOUN: &str = "lease";

    fn time_left(&self) -> Duration {
        HeldLease::time_left(self)
    }

    fn must_end_within(&self) -> Option<Duration> {
        HeldLease::must_end_within(self)
    }

    fn loss(&self) -> Failure {
        HeldLease::loss(self)
    }
}
