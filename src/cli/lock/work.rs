//! The command as a job whose limit is the time for which the lock is certain to be held.

use crate::cli::exit;
use crate::cli::job::{self, Limit, Progress};
use crate::client::blocking::Held;
use crate::client::lock::hold::notice;
use crate::console::Notes;
use crate::console::signals::Catcher;
use crate::platform::boottime;
use crate::units::format_duration;
use std::io;
use std::process::Command;
use std::time::Duration;

/// Runs the command while the lock is held, and returns its exit code. `None`: the lock was lost, and the job was ended.
pub(super) fn run(
    mut command: Command,
    held: &Held,
    ttl: Duration,
    signals: &mut Catcher,
    notes: &Notes,
) -> Option<u8> {
    command
        .env("SYNOD_TOKEN", held.token().to_string())
        .env("SYNOD_OWNER", String::from_utf8_lossy(&held.value()).as_ref());
    let mut is_lost = false;
    let ended = job::run(&command, io::stdin(), signals, |progress| {
        let now = boottime(); // read first, so that a pause makes the limit earlier and not later
        let limit = limit(held, ttl, progress, now);
        if !is_lost && (progress.is_overdue || limit.term_at <= now) {
            is_lost = true;
            notes.print_error(loss(held, limit.kill_at - now));
        }
        limit
    });
    match ended {
        _ if is_lost => None,
        Ok(status) => Some(exit::of_process(status)),
        Err(error) => {
            notes.print_error(format!("{} cannot be run: {error}", command.get_program().display()));
            Some(exit::of_start(&error))
        }
    }
}

fn limit(held: &Held, ttl: Duration, progress: &Progress, now: Duration) -> Limit {
    let Some(left) = held.must_end_within() else {
        let kill_at = now + held.time_left();
        let term_at = kill_at.saturating_sub(notice(ttl));
        return Limit { term_at, kill_at };
    };
    // After a removal of the key, another holder may run already. Only the command itself gets time to end.
    let is_over = progress.status.is_some() && !held.is_held();
    Limit {
        term_at: now,
        kill_at: if is_over { now } else { now + left },
    }
}

fn loss(held: &Held, left: Duration) -> String {
    let left = Duration::from_millis(u64::try_from(left.as_millis()).unwrap_or(u64::MAX));
    let consequence = match left {
        Duration::ZERO => "is killed".into(),
        left => format!("gets SIGTERM, and SIGKILL after {}", format_duration(left)),
    };
    format!("the lock is lost: {}. The command {consequence}", held.loss().detail)
}
