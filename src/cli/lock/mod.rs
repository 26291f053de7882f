//! `synod lock`: runs a command while it holds a lock.
//!
//! `work`: the command and its deadline. `owner`: who has a lock, for people.

mod owner;
mod work;

use super::{Global, data, exit, job};
use crate::client::blocking::{Client, Error, Lock, LockOptions};
use crate::client::lock::{TTL_MIN, key_of};
use crate::client::{Cause, End};
use crate::console::signals::{self, Catcher};
use crate::console::{Notes, print_error};
use crate::kv::txn::TTL_MS_MAX;
use crate::platform;
use crate::units::{format_duration, parse_duration};
use crate::wire::Code;
use clap::Args;
use rustix::process::Signal;
use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::os::unix::ffi::OsStrExt;
use std::process::Command;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// After a signal, messages wait this long for the reader of standard error.
const FLUSH_AFTER_SIGNAL: Duration = Duration::from_millis(500);

/// Run a command while holding a cluster-wide lock
///
/// The command receives the fencing token in SYNOD_TOKEN. `synod lock` exits with the command's exit code, or with
/// 128 + N after signal N. It exits with 1 if the lock stayed held by someone else and the command did not run, 4 if
/// the lock was lost and the command was terminated, 126 if the command cannot be run, and 127 if it does not exist.
///
/// Signals are forwarded to the command. After a signal or the loss of the lock, its descendants are terminated too.
#[derive(Args, Clone, Debug)]
pub struct LockArgs {
    /// Lock name. `synod get lock/NAME` shows the holder
    #[arg(value_name = "NAME")]
    name: OsString,
    /// If this process or its machine dies, the lock expires this long after its last renewal
    #[arg(long, default_value = "10s", value_parser = parse_ttl)]
    ttl: Duration,
    /// How long to wait for the lock; 0s does not wait
    #[arg(long, default_value = "30s", value_parser = parse_duration)]
    wait: Duration,
    /// The command and its arguments
    #[arg(value_name = "COMMAND", last = true, required = true)]
    command: Vec<OsString>,
}

fn parse_ttl(text: &str) -> Result<Duration, String> {
    let ttl = parse_duration(text).map_err(|error| error.to_string())?;
    let longest = Duration::from_millis(TTL_MS_MAX);
    match ttl {
        ttl if ttl < TTL_MIN => Err(format!(
            "a lock's TTL must be at least {}: an election may take a second, during which the lock cannot be renewed",
            format_duration(TTL_MIN)
        )),
        ttl if ttl > longest => Err(format!("a lock's TTL must be at most {}", format_duration(longest))),
        ttl => Ok(ttl),
    }
}

/// Gets the lock, runs the command, and returns the exit code.
///
/// # Errors
/// The operating system failed this process, and the command did not run.
pub fn run(global: &Global, args: &LockArgs) -> io::Result<u8> {
    let mut signals = Catcher::new(&job::SIGNALS)?;
    if !platform::is_signal_ignored(Signal::INT.as_raw()) {
        signals::remember(Signal::INT.as_raw())?;
    }
    let notes = Notes::new()?;
    let mut client = global.client()?;
    client.interrupt_by(signals.flag());

    // While signals are caught, nothing may wait for output.
    signals.catch(true);
    let ran = match (obtain(&mut client, args, &notes), signals.take().first()) {
        (_, Some(caught)) => Ok(Some(exit::of_signal(caught.signal))),
        (Ok(Some(lock)), None) => hold(lock, global, args, &mut signals, &notes)
            .map(Some)
            .map_err(Error::Io),
        (not_obtained, None) => not_obtained.map(|_| None),
    };
    signals.catch(false);
    let is_signalled = signals.flag().load(Ordering::SeqCst);
    notes.flush(if is_signalled {
        FLUSH_AFTER_SIGNAL
    } else {
        Duration::MAX
    });

    Ok(match (ran, signals.take().first()) {
        (Ok(Some(code)), _) => code,
        (_, Some(caught)) => exit::of_signal(caught.signal),
        (Ok(None), None) => {
            let owner = owner::of(&mut client, key_of(args.name.as_bytes()));
            print_error(&format!("{owner}; the command did not run"));
            exit::NO
        }
        (Err(error), None) => refuse(global, error),
    })
}

/// Waits for the lock. At a terminal, it says for whom.
fn obtain(client: &mut Client, args: &LockArgs, notes: &Notes) -> Result<Option<Lock>, Error> {
    let name = args.name.as_bytes();
    let mut options = LockOptions {
        ttl: args.ttl,
        wait: Duration::ZERO,
        holder: owner::describe(),
    };
    if io::stderr().is_terminal() && !args.wait.is_zero() {
        if let Some(lock) = client.lock(name, &options)? {
            return Ok(Some(lock));
        }
        notes.print_error(format!("{}; waiting", owner::of(client, key_of(name))));
    }
    options.wait = args.wait;
    client.lock(name, &options)
}

/// Runs the command, releases the lock, and returns the exit code.
fn hold(mut lock: Lock, global: &Global, args: &LockArgs, signals: &mut Catcher, notes: &Notes) -> io::Result<u8> {
    let mut command = Command::new(&args.command[0]);
    command.args(&args.command[1..]).envs(global.variables());
    let code = lock.run(|held| work::run(command, held, args.ttl, signals, notes))?;
    Ok(release(lock, code, notes))
}

fn release(lock: Lock, code: Option<u8>, notes: &Notes) -> u8 {
    let released = lock.release();
    let Some(code) = code else {
        return exit::UNKNOWN;
    };
    match released {
        Ok(true) => code,
        Ok(false) => {
            notes.print_error("the lock was lost before the command ended, so another may have run at the same time");
            exit::UNKNOWN
        }
        Err(error) => {
            notes.print_error(format!("the lock was not released, and will expire: {error}"));
            code
        }
    }
}

/// Reports that the cluster did not give the lock, and returns the exit code. The command has certainly not run.
fn refuse(global: &Global, error: Error) -> u8 {
    let end = match error {
        Error::NotDone(failure) => End::NotDone(failure),
        Error::Unknown(failure) => {
            print_error(&format!(
                "the command did not run, since the cluster does not answer: {failure}. If the lock was created, it expires"
            ));
            return exit::NOT_DONE;
        }
        Error::Io(error) => {
            print_error(&error.to_string());
            return exit::NOT_DONE;
        }
    };
    data::show_failure(global, &end);
    match end.failure().map(|failure| failure.cause) {
        Some(Cause::Code(Code::BadRequest | Code::TooLarge)) => exit::USAGE,
        _ => exit::of(&end),
    }
}
