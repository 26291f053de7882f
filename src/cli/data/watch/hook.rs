//! The command that `watch` runs for each change.
//!
//! It finds the change in its environment, and the value on its standard input, too, since an environment takes neither
//! zero bytes nor long values. It runs as a [`job`], so that it does not outlive the watch.

use crate::data::changes::Change;
use crate::job::{self, Limit};
use crate::{CliError, CliResult, Exit, Global};
use bytes::Bytes;
use rustix::process::Signal;
use std::cell::RefCell;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitStatus};
use std::thread;
use std::time::Duration;
use synod_command::console::print_error;
use synod_command::console::signals::{Catcher, die_by};
use synod_command::render::{change_name, quote, untagged};
use synod_platform::boottime;
use synod_proto::kv::KeyChange;

/// Longest value in the environment. Linux allows 128 KiB, and about 2 MiB for all variables and arguments.
const VARIABLE_BYTES_MAX: usize = 64 << 10;
/// The signal of Ctrl-C, which the terminal sends to the command, too.
const SIGINT: i32 = Signal::INT.as_raw();

/// The command with its arguments.
pub(super) struct Hook<'a> {
    program: OsString,
    arguments: Vec<OsString>,
    /// The source of the environment variables that point a nested `synod` to the same cluster. They are read at each
    /// run, because the cluster's id is known only once the watch has begun.
    global: &'a Global,
    signals: RefCell<Catcher>,
}

impl Hook<'_> {
    /// `None`: there are no words.
    pub(super) fn new(words: Vec<Bytes>, global: &Global) -> CliResult<Option<Hook<'_>>> {
        let mut words = words.into_iter().map(|word| OsString::from_vec(word.into()));
        let Some(program) = words.next() else { return Ok(None) };
        if !is_there(&program) {
            return Err(CliError::new(Exit::NotFound, format!("{}: command not found", program.display())));
        }
        let signals = Catcher::new(&job::SIGNALS)
            .map_err(|error| CliError::not_done(format!("signals cannot be handled: {error}")))?;
        Ok(Some(Hook { program, arguments: words.collect(), global, signals: RefCell::new(signals) }))
    }

    /// Runs the command for the last of `count` changes. If it fails, returns the exit code that passes this on.
    pub(super) fn run(&self, last: &Change, count: u64) -> Option<Exit> {
        let change = &last.change;
        let (what, code) = match self.run_job(last, count) {
            Ok(status) if status.success() => return None,
            Ok(status) if status.signal() == Some(SIGINT) => return Some(Exit::Interrupted),
            Ok(status) => (format!("ended with {status}"), Exit::of_process(status)),
            Err(error) => (format!("cannot be run: {error}"), Exit::of_start(&error)),
        };

        print_error(&format!(
            "{} {what}, for the change of {} at revision {}",
            self.program.display(),
            quote(&change.key),
            change.revision
        ));
        Some(code)
    }

    /// Runs the command for the `last` of `count` changes. A signal meanwhile ends the job first, and then this process.
    fn run_job(&self, last: &Change, count: u64) -> io::Result<ExitStatus> {
        let mut command = Command::new(&self.program);
        command.args(&self.arguments).envs(self.global.variables());
        command.env("SYNOD_CHANGES", count.to_string()).env("SYNOD_LAST_REVISION", last.write.last.to_string());
        let (change, collection) = untagged(&last.change);
        let type_name = change.value.as_ref().map(|_| collection.unwrap_or("string"));
        set_variable(&mut command, "SYNOD_TYPE", type_name.map(str::as_bytes), "");

        let previous =
            last.before.as_ref().map(|before| before.previous.as_ref().map_or(0, |(_, entry)| entry.value.version));
        let provenance = last.details.provenance.as_ref();
        for (name, value) in [
            ("SYNOD_PREVIOUS_VERSION", previous.map(|version| version.to_string())),
            ("SYNOD_CHANGE_TIME", provenance.map(|provenance| provenance.time())),
            ("SYNOD_CHANGE_USER", provenance.and_then(|provenance| provenance.user.clone())),
            ("SYNOD_CHANGE_CAUSE", provenance.map(|provenance| provenance.cause.name().into())),
        ] {
            set_variable(&mut command, name, value.as_deref().map(str::as_bytes), "");
        }
        let stdin = describe(&change, &mut command)?;

        // `job::run` forwards a signal to the job, so no SIGTERM is needed. A job that ignores the signal is killed after
        // a grace period.
        let signals = &mut *self.signals.borrow_mut();
        let mut signal = None;
        let mut kill_at = Duration::MAX;
        signals.catch(true);
        let status = job::run(&command, stdin, signals, job::Reach::Job, |progress| {
            if signal.is_none() && progress.signal.is_some() {
                signal = progress.signal;
                kill_at = boottime() + job::GRACE;
            }
            Limit { term_at: Duration::MAX, kill_at }
        });
        signals.catch(false);

        if let Some(signal) = signal.or(signals.take().first().map(|caught| caught.signal)) {
            die_by(signal);
        }
        status
    }
}

/// Puts a change into the environment of a command, and returns its standard input.
fn describe(change: &KeyChange, command: &mut Command) -> io::Result<OwnedFd> {
    command.env("SYNOD_REVISION", change.revision.to_string()).env("SYNOD_CHANGE", change_name(change));
    set_variable(command, "SYNOD_KEY", Some(&change.key), "");
    let instead = "; the command finds it on its standard input";
    set_variable(command, "SYNOD_VALUE", change.value.as_deref(), instead);

    let Some(value) = change.value.clone().filter(|value| !value.is_empty()) else {
        return File::open("/dev/null").map(OwnedFd::from);
    };
    let (reader, mut writer) = io::pipe()?;
    // Write from a detached thread, because the write may block: the command may never read its input, and may leave
    // behind a process that holds the pipe open.
    thread::Builder::new().spawn(move || writer.write_all(&value))?;
    Ok(reader.into())
}

/// Sets a variable, or removes one that was inherited and would be taken for part of this change.
fn set_variable(command: &mut Command, name: &str, value: Option<&[u8]>, instead: &str) {
    command.env_remove(name);
    let Some(value) = value else { return };
    let why = if value.contains(&0) {
        "a zero byte".into()
    } else if value.len() > VARIABLE_BYTES_MAX {
        format!("{} bytes", value.len())
    } else {
        command.env(name, OsStr::from_bytes(value));
        return;
    };
    print_error(&format!("{name} is not set, because an environment variable cannot hold {why}{instead}"));
}

/// Whether there is a program of this name, so that a typing error shows at once and not with the first change.
fn is_there(program: &OsStr) -> bool {
    if program.as_bytes().contains(&b'/') {
        return std::path::Path::new(program).exists();
    }
    let folders = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&folders).any(|folder| folder.join(program).is_file())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(key: &'static [u8], value: Option<Vec<u8>>) -> KeyChange {
        KeyChange { revision: 7, key: Bytes::from_static(key), value: value.map(Bytes::from) }
    }

    /// Runs a line of shell for a change. Its exit code tells what it found.
    fn holds(line: &str, change: &KeyChange) -> bool {
        let mut command = Command::new("sh");
        let stdin = describe(change, command.args(["-c", line])).expect("a pipe");
        command.stdin(stdin).status().expect("sh is there").success()
    }

    #[test]
    fn a_command_finds_the_change_in_its_environment_and_on_its_input() {
        let put = change(b"k", Some(b"a b".to_vec()));
        let line = r#"test "$SYNOD_CHANGE $SYNOD_KEY $SYNOD_VALUE $SYNOD_REVISION $(cat)" = "put k a b 7 a b""#;
        assert!(holds(line, &put));
        let del = change(b"k", None);
        assert!(holds(r#"test "$SYNOD_CHANGE${SYNOD_VALUE-unset}$(cat)" = delunset"#, &del));
        let empty = change(b"k", Some(Vec::new()));
        assert!(holds(r#"test "$SYNOD_CHANGE${SYNOD_VALUE-unset}$(cat)" = put"#, &empty));
    }

    #[test]
    fn a_value_that_no_variable_can_hold_is_on_the_input() {
        let zero = change(b"k", Some(b"a\0b".to_vec()));
        assert!(holds(r#"test "${SYNOD_VALUE-unset}" = unset && test "$(wc -c)" -eq 3"#, &zero));
        let long = change(b"k", Some(vec![b'x'; 1 << 20]));
        let line = r#"test "${SYNOD_VALUE-unset}" = unset && test "$(wc -c)" -eq 1048576"#;
        assert!(holds(line, &long));
        assert!(holds("exit 0", &long), "nobody has to read it");
    }
}
