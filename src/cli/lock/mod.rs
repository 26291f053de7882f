//! `synod lock`: runs a command while it holds a lock.
//!
//! `owner`: who has a lock, for people. `reminder`: the message of a long wait.

mod owner;
mod reminder;

use super::job::{Guarded, Reach};
use super::{CliResult, Exit, Global, data};
use clap::Args;
use reminder::Reminder;
use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::os::unix::ffi::OsStrExt;
use std::process::Command;
use std::time::Duration;
use synod_client::blocking::{Client, Error, Lock, LockOptions, Once};
use synod_client::lock::{HOLDERS_MAX, TTL_MIN};
use synod_client::{Cause, End, Failure};
use synod_command::SINGLE_CHILD_HELP;
use synod_command::console::{Notes, print_error};
use synod_proto::kv::txn::TTL_MS_MAX;
use synod_proto::units::{format_duration, parse_duration};
use synod_proto::wire::Code;

/// Longest text of `--holder`, in bytes. It has to fit into an environment variable.
const HOLDER_BYTES_MAX: usize = 4096;

/// Run a command while holding a cluster-wide lock
///
/// The command receives the fencing token in SYNOD_TOKEN. `synod lock` exits with the command's exit code, or with
/// 128 + N after signal N. It exits with 1 if the lock stayed held by someone else, and with 3 or 5 if the cluster did
/// not answer; the command has then not run. It exits with 4 if the lock was lost and the command was terminated, 126
/// if the command cannot be run, and 127 if it does not exist.
///
/// Waiters get the lock in the order of their arrival. With --holders, each command receives its seat, from 1 to N, in
/// SYNOD_SEAT. `synod list lock/NAME, --values` then shows the holders, and `synod del lock/NAME,seat=2` breaks one.
///
/// SIGTERM, SIGINT and SIGQUIT are forwarded to the command and all its descendants, and the loss of the lock sends them
/// SIGTERM. With --single-child, only the command gets these signals. After a loss, SIGKILL always reaches all of them.
#[derive(Args, Clone, Debug)]
pub(super) struct LockArgs {
    /// Lock name. `synod get lock/NAME` shows the holder
    #[arg(value_name = "NAME")]
    name: OsString,
    /// If this process or its machine dies, the lock expires this long after its last renewal
    #[arg(long, default_value = "10s", value_parser = parse_ttl)]
    ttl: Duration,
    /// How long to wait for the lock; 0s does not wait [default: 30s, or the time of --keep if that is longer]
    #[arg(long, value_name = "TIME|forever", value_parser = parse_wait)]
    wait: Option<Duration>,
    /// Begin the lock's value with this text, such as the address of an elected server [default: host, pid and time]
    #[arg(long, value_name = "TEXT", value_parser = parse_holder)]
    holder: Option<String>,
    /// Admit up to N commands at a time. Contenders with another N wait until all of them have ended
    #[arg(long, value_name = "N", default_value = "1", value_parser = parse_holders, conflicts_with = "keep")]
    holders: u32,
    /// Run the command once among many machines: after it succeeds, keep the lock this long. Meanwhile others with --keep
    /// exit with 0 and do not run it
    #[arg(long, value_name = "TIME", value_parser = parse_keep)]
    keep: Option<Duration>,
    #[arg(long, help = SINGLE_CHILD_HELP)]
    single_child: bool,
    /// The command and its arguments
    #[arg(value_name = "COMMAND", last = true, required = true)]
    command: Vec<OsString>,
}

impl LockArgs {
    /// How long to wait for the lock.
    fn wait(&self) -> Duration {
        let usual = LockOptions::default().wait.max(self.keep.unwrap_or_default());
        self.wait.unwrap_or(usual)
    }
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

fn parse_wait(text: &str) -> Result<Duration, String> {
    match text {
        "forever" => Ok(Duration::MAX),
        _ => parse_duration(text).map_err(|error| format!("{error}; `forever` waits without a limit")),
    }
}

fn parse_holder(text: &str) -> Result<String, String> {
    match text.len() {
        0 => Err("it is empty".into()),
        1..=HOLDER_BYTES_MAX => Ok(text.into()),
        bytes => Err(format!("it has {bytes} bytes, and the maximum is {HOLDER_BYTES_MAX}")),
    }
}

fn parse_holders(text: &str) -> Result<u32, String> {
    match text.parse() {
        Ok(holders @ 1..=HOLDERS_MAX) => Ok(holders),
        Ok(_) => Err(format!("a lock admits 1 to {HOLDERS_MAX} holders")),
        Err(_) => Err(format!("it must be a number from 1 to {HOLDERS_MAX}; to describe the holder, use --holder")),
    }
}

fn parse_keep(text: &str) -> Result<Duration, String> {
    let longest = Duration::from_millis(TTL_MS_MAX);
    match parse_duration(text).map_err(|error| error.to_string())? {
        Duration::ZERO => Err("it must be longer than the time between the first and the last machine's start".into()),
        keep if keep > longest => Err(format!("it must be at most {}", format_duration(longest))),
        keep => Ok(keep),
    }
}

/// Gets the lock, runs the command, and returns the exit code.
///
/// # Errors
/// The operating system failed this process, and the command did not run.
pub(super) fn execute(global: &Global, args: &LockArgs) -> CliResult {
    let mut client = global.client()?;
    let mut guarded = Guarded::begin()?;
    client.interrupt_by(guarded.signals.flag());

    // `Err` stands for every outcome in which the command did not run, including a lock that stayed busy.
    let ran = match (obtain(&mut client, global, args, &guarded.notes), guarded.take_signal()) {
        (_, Some(code)) => Ok(code),
        (Ok(Once::Held(lock)), None) => Ok(hold(*lock, global, args, &mut guarded)),
        (not_obtained, None) => Err(not_obtained),
    };

    Ok(match (ran, guarded.end()) {
        (Ok(code), _) | (_, Some(code)) => code,
        (Err(Ok(once)), None) => {
            let owner = owner::of(&mut client, args.name.as_bytes(), args.holders);
            let has_waited = matches!(once, Once::Busy) && !args.wait().is_zero();
            let advice = if owner.is_permanent {
                ". If no program uses that key, delete it with `synod del`"
            } else if has_waited {
                ". Raise --wait to wait longer"
            } else {
                ""
            };
            print_error(&format!("{}; the command did not run{advice}", owner.words));
            if matches!(once, Once::Done) { Exit::Done } else { Exit::No }
        }
        (Err(Err(error)), None) => refuse(global, error),
    })
}

/// Waits for the lock. It says who holds it: at a terminal at once, and otherwise after a long wait.
fn obtain(client: &mut Client, global: &Global, args: &LockArgs, notes: &Notes) -> Result<Once, Error> {
    let name = args.name.as_bytes();
    let options =
        LockOptions { ttl: args.ttl, wait: args.wait(), holder: args.holder.clone().unwrap_or_else(owner::describe) };

    let mut is_announced = false;
    if io::stderr().is_terminal() && !options.wait.is_zero() {
        match owner::to_wait_for(client, name, args.holders, args.keep.is_some()) {
            Ok(Some(owner)) => {
                notes.print_error(format!("{}; waiting", owner.words));
                is_announced = true;
            }
            // The claim is refused too, and its refusal names all rights that the lock needs.
            Ok(None) | Err(Error::NotDone(Failure { cause: Cause::Code(Code::Forbidden), .. })) => {}
            Err(error) => return Err(error),
        }
    }

    // A shorter wait ends with a message of its own.
    let _reminder = if !is_announced && options.wait > reminder::DELAY {
        Some(Reminder::start(global, name, args.holders).map_err(Error::Io)?)
    } else {
        None
    };

    match args.keep {
        Some(_) => client.lock_once(name, &options),
        None => {
            Ok(client.lock_with_holders(name, args.holders, &options)?.map(Box::new).map_or(Once::Busy, Once::Held))
        }
    }
}

/// Runs the command, releases or keeps the lock, and returns the exit code.
fn hold(lock: Lock, global: &Global, args: &LockArgs, guarded: &mut Guarded) -> Exit {
    let mut command = Command::new(&args.command[0]);
    command
        .args(&args.command[1..])
        .envs(global.variables())
        .env("SYNOD_TOKEN", lock.token().to_string())
        .env("SYNOD_SEAT", lock.seat().to_string())
        .env("SYNOD_OWNER", String::from_utf8_lossy(&lock.value()).as_ref());
    let reach = Reach::of_flag(args.single_child);
    let code = guarded.run(&command, reach, &*lock, args.ttl);

    let mut keep = if code == Some(Exit::Done) { args.keep } else { None };
    if guarded.was_interrupted && keep.take().is_some() {
        let note = "the command was interrupted, so the lock is not kept and the command may run again";
        guarded.notes.print_error(note);
    }
    let (ended, otherwise) = match keep {
        Some(time) => (lock.keep_for(time), "may not be kept, so the command may run again"),
        None => (lock.release(), "was not released, and will expire"),
    };

    let Some(code) = code else {
        return Exit::Unknown; // the lock was lost, and the job was ended
    };
    let notes = &guarded.notes;
    match ended {
        Ok(_) => code,
        Err(Error::NotDone(failure)) if failure.cause == Cause::LockLost => {
            notes.print_error("the lock was lost before the command ended, so another may have run at the same time");
            Exit::Unknown
        }
        Err(error) => {
            notes.print_error(format!("the lock {otherwise}: {error}"));
            code
        }
    }
}

/// Reports that the cluster did not give the lock, and returns the exit code. The command has certainly not run.
fn refuse(global: &Global, error: Error) -> Exit {
    let end = match error {
        Error::NotDone(failure) => End::NotDone(failure),
        Error::Unknown(failure) => {
            print_error(&format!(
                "the command did not run, since the cluster does not answer: {failure}. If the lock was created, it expires"
            ));
            return Exit::NotDone;
        }
        Error::Io(error) => {
            print_error(&error.to_string());
            return Exit::NotDone;
        }
    };

    data::show::show_failure(global, &end);
    match end.failure().map(|failure| failure.cause) {
        Some(Cause::Code(Code::BadRequest | Code::TooLarge)) => Exit::Usage,
        _ => Exit::of(&end),
    }
}
