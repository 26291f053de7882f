//! `synod watch`: each change as it happens, as a line or as a run of a command.
//!
//! * `backlog`: changes that were received and wait. `hook`: the command that runs for each change.
//! * `present`: the keys for `--initial`. `burst`: the changes that `--debounce` takes as one.
//!
//! Values keep their details and type tags until a change is shown.

mod backlog;
mod burst;
mod hook;
mod present;

use super::changes::{Change, key_line};
use crate::data::show::show_error;
use crate::{CliError, CliResult, Exit, Global, Output, inherit};
use backlog::{Backlog, Received};
use burst::Burst;
use hook::Hook;
use present::Present;
use std::io;
use std::time::Duration;
use synod_client::Cause;
use synod_client::blocking::{Client, Error, Watch};
use synod_command::DataCommand;
use synod_command::console::{is_output_closed, print_all, print_error};
use synod_command::request::watched;
use synod_proto::kv::{KeyChange, Range, RangeContent, WriteSpan};
use synod_proto::units::parse_positive_duration;

/// While nothing changes, the watch looks after this time whether it was interrupted, or its output was closed.
const LOOK: Duration = Duration::from_millis(200);

/// An outage is reported after this time. Moving to another node takes less.
const OUTAGE_REPORTED_AFTER: Duration = Duration::from_secs(2);

/// Where the changes begin.
enum Start {
    /// With the next one.
    Now,
    /// After this revision.
    After(u64),
    /// With the current keys.
    Present,
}

/// What happens to each change.
struct Sink<'a> {
    action: Action<'a>,
    /// `--prev`: each change is an encoded transition.
    has_previous: bool,
    is_keys_only: bool,
    is_long: bool,
}

enum Action<'a> {
    Print(Output),
    /// Runs a command. With a `--debounce` time, it runs once for all changes that follow each other within that time.
    Run(Hook<'a>, Option<Duration>),
}

/// Shows changes until the reader is gone, or runs a command for each.
///
/// # Errors
/// The operating system failed this process, or a change cannot be written.
pub(super) fn run(global: &Global, client: &mut Client, mut command: DataCommand) -> CliResult {
    let DataCommand::Watch { initial, debounce, prev, keys_only, long, command: words, .. } = &mut command else {
        return Err(CliError::usage("this command is not a watch"));
    };
    let has_present = *initial;
    let has_previous = *prev;
    let is_keys_only = *keys_only;
    let is_long = *long;
    let words = std::mem::take(words);
    let quiet = debounce.as_deref().map(parse_quiet).transpose()?;
    let action = Hook::new(words, global)?.map_or(Action::Print(global.output), |hook| Action::Run(hook, quiet));

    let (range, after) = watched(command)?;
    let start = match after {
        Some(after) => Start::After(after),
        None if has_present => Start::Present,
        None => Start::Now,
    };

    let sink = Sink { action, has_previous, is_keys_only, is_long };
    let range = if has_previous {
        range.with_previous()
    } else if is_keys_only {
        Range { content: RangeContent::Keys, ..range }
    } else {
        range
    };
    match begin(client, range.with_details(), start) {
        Ok(begun) => {
            let (present, watch) = begun?;
            inherit::report(global); // a watch usually ends by a signal
            sink.follow(global, client, present, watch)
        }
        Err(error) => show_error(global, error),
    }
}

fn parse_quiet(word: &[u8]) -> CliResult<Duration> {
    let quiet = parse_positive_duration(&String::from_utf8_lossy(word));
    quiet.map_err(|error| CliError::usage(format!("--debounce: {error}")))
}

type Begun = CliResult<(Present, Watch)>;

/// Begins the watch. Returns the current keys, too, if they come first.
fn begin(client: &mut Client, range: Range, start: Start) -> Result<Begun, Error> {
    match start {
        Start::Now => Ok(Ok((Present::new(), client.watch(range, None)?))),
        Start::After(after) => {
            // This also finds out whether there is a cluster. The watch itself would wait for one.
            let revision = client.revision()?;
            if after > revision {
                let words = format!("--from {after} is in the future: the revision of the store is {revision}");
                return Ok(Err(CliError::usage(words)));
            }
            Ok(Ok((Present::new(), client.watch(range, Some(after))?)))
        }
        Start::Present => {
            let (present, revision) = Present::read(client, range.clone())?;
            Ok(Ok((present, client.watch(range, Some(revision))?)))
        }
    }
}

impl Sink<'_> {
    /// Handles the current keys and then every change, until one of them ends the command.
    fn follow(&self, global: &Global, client: &Client, mut present: Present, mut watch: Watch) -> CliResult {
        let mut is_waiting = false;
        let backlog = Backlog::of(move |timeout| {
            let next = watch.next_within(timeout)?;
            report_outage(&watch, &mut is_waiting);
            Ok(next.map(|change| {
                let write = watch.write_of(change.revision);
                (change, write)
            }))
        })?;

        while !client.is_interrupted()
            && let Some(change) = present.next()?
        {
            let mut burst = Burst::of(alone(change));
            // With `--debounce`, all current keys form one burst, so the command runs once for them.
            while self.quiet().is_some()
                && let Some(change) = present.next()?
            {
                burst.add(alone(change));
            }
            if let Some(code) = self.take(&burst)? {
                // Do not suggest `--from`, because the nodes may have dropped the change that set this key.
                return Ok(self.end(code, "--initial restarts from the current keys"));
            }
        }
        drop(present);

        while !client.is_interrupted() {
            match backlog.next(LOOK) {
                Some(Ok(change)) => {
                    if let Some(code) = self.take_from(change, &backlog, global, client)? {
                        return Ok(code);
                    }
                }
                Some(Err(error)) => return self.fail(global, error),
                None if matches!(self.action, Action::Print(_)) && is_output_closed() => return Ok(Exit::Done),
                None => {}
            }
        }
        Err(CliError::Io(io::ErrorKind::Interrupted.into()))
    }

    /// The time of `--debounce`.
    fn quiet(&self) -> Option<Duration> {
        match &self.action {
            Action::Print(_) => None,
            Action::Run(_, quiet) => *quiet,
        }
    }

    /// Handles a change, with the rest of its burst. Returns an exit code if the watch ends.
    fn take_from(
        &self,
        change: Received,
        backlog: &Backlog,
        global: &Global,
        client: &Client,
    ) -> CliResult<Option<Exit>> {
        let mut burst = Burst::of(change);
        let gather = |quiet| burst.gather(backlog, quiet, LOOK, || client.is_interrupted());
        let ended = self.quiet().map(gather).and_then(Result::err);
        if client.is_interrupted() {
            return Ok(None);
        }

        if let Some(code) = self.take(&burst)? {
            let what = if burst.count == 1 { "this change" } else { "this burst" };
            let next_step = format!("--from {} continues with {what}", burst.first_revision - 1);
            return Ok(Some(self.end(code, &next_step)));
        }
        ended.map(|error| self.fail(global, error)).transpose()
    }

    /// Says why the watch has ended, and what may work instead.
    fn fail(&self, global: &Global, error: Error) -> CliResult {
        let hint = match &error {
            Error::NotDone(failure) if global.output == Output::Text => match failure.cause {
                Cause::Compacted if self.has_previous => Some("a watch without --prev may work"),
                Cause::Compacted | Cause::ClusterReplaced => {
                    Some("--initial prints the current keys first, and then every change")
                }
                _ => None,
            },
            _ => None,
        };

        let code = show_error(global, error)?;
        if let Some(hint) = hint {
            print_error(hint);
        }
        Ok(code)
    }

    /// Says how to continue after a command that failed, and passes on the exit code.
    fn end(&self, code: Exit, next_step: &str) -> Exit {
        if matches!(self.action, Action::Run(..)) && code != Exit::Interrupted {
            print_error(next_step);
        }
        code
    }

    /// Handles one change, or one burst. Returns an exit code if it was the last one.
    fn take(&self, burst: &Burst) -> io::Result<Option<Exit>> {
        let decode = || Change::decode(&burst.last, burst.write, self.has_previous);
        let line = match &self.action {
            Action::Run(hook, _) => return Ok(hook.run(&decode()?, burst.count)),
            Action::Print(output) if self.is_keys_only => {
                key_line(&burst.last, burst.write, None, *output, self.is_long)
            }
            Action::Print(output) => decode()?.lines(*output, self.is_long),
        };
        match print_all(&line) {
            Ok(()) => Ok(None),
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(Some(Exit::Done)),
            Err(error) => Err(error),
        }
    }
}

/// A current key, of whose write nothing is known.
fn alone(change: KeyChange) -> Received {
    let write = WriteSpan::single(change.revision);
    (change, write)
}

/// Says once that no node serves the watch, and once that one does again. `is_waiting`: the first was said.
fn report_outage(watch: &Watch, is_waiting: &mut bool) {
    match watch.outage() {
        Some(outage) if !*is_waiting && outage.duration >= OUTAGE_REPORTED_AFTER => {
            *is_waiting = true;
            print_error(&format!("the watch is waiting for the cluster: {outage}"));
        }
        None if std::mem::take(is_waiting) => print_error("the watch has resumed"),
        _ => {}
    }
}
