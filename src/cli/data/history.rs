//! The recent past: `synod history`, which is a watch with an end, and `get --at`.

use super::{line, parse_revision, pattern_hint, prefix_hint, refuse, run_pages, show_error, show_reply, text};
use crate::cli::{Global, Output, exit};
use clap::Args;
use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::time::Duration;
use synod_client::blocking::{Client, Error, Watch};
use synod_client::{End, Failure};
use synod_command::request::watched;
use synod_command::{DataCommand, Form, ParseError, render};
use synod_node::console::{counted, print, print_all, print_error, print_note};
use synod_proto::kv::{Answer, Done, KeyChange, Query, Range, Transition};
use synod_proto::wire::{RequestOp, Served};

/// Time between two checks whether the watch has passed the last revision.
const CHECK_EVERY: Duration = Duration::from_millis(10);
/// Attempts to find the beginning. Busy nodes keep dropping their oldest changes, so each skips more of them.
const ATTEMPTS_MAX: u64 = 16;

/// Print the recent changes of KEY or a prefix, with old values
///
/// A `was` line shows the key just before a change. Pass its revision to --at of get, list or export. Nodes keep the
/// history in memory, so it does not replace backups.
#[derive(Args, Clone, Debug)]
pub(in crate::cli) struct HistoryArgs {
    /// 1 to 1024 bytes
    #[arg(required_unless_present = "prefix", conflicts_with = "prefix")]
    key: Option<OsString>,
    /// Show all keys with this prefix; '' shows every key
    #[arg(long, value_name = "PREFIX", allow_hyphen_values = true)]
    prefix: Option<OsString>,
    /// Start after this revision instead of the oldest one
    #[arg(long, value_name = "REV", value_parser = parse_revision)]
    from: Option<u64>,
}

/// Runs the command and returns the exit code.
pub(in crate::cli) fn run(global: &Global, args: &HistoryArgs) -> io::Result<u8> {
    let [key, prefix] =
        [&args.key, &args.prefix].map(|word| word.clone().map(|word| bytes::Bytes::from(word.into_vec())));
    let hint = prefix.as_deref().and_then(pattern_hint);
    let watch = DataCommand::Watch { key, prefix, from: None, initial: false, debounce: None, command: Vec::new() };
    let hint = hint.or_else(|| Some(prefix_hint(&watch)?.replace("`synod watch", "`synod history")));
    let range = match watched(watch) {
        Ok((range, _)) => range.with_previous(),
        Err(error) => return refuse(&error),
    };
    let mut client = global.client()?;
    let mut history = match client.revision() {
        Ok(end) => History { global, after: args.from.unwrap_or(0), end, printed: 0 },
        Err(error) => return show_error(global, error),
    };
    if history.after > history.end {
        let words = format!("--from {} is in the future: the revision of the store is {}", history.after, history.end);
        return refuse(&ParseError::usage(words));
    }
    match history.print_from_oldest(&mut client, &range, if args.from.is_some() { 0 } else { ATTEMPTS_MAX }) {
        Ok(()) => {
            let History { after, end, printed, .. } = history;
            print_note(format_args!("{} after revision {after}, up to {end}", counted(printed, "change")));
            hint.filter(|_| printed == 0).inspect(|hint| print_error(hint));
            Ok(exit::DONE)
        }
        Err(Error::Io(error)) if error.kind() == io::ErrorKind::BrokenPipe => Ok(exit::DONE),
        Err(error) => show_error(global, error),
    }
}

/// The changes after one revision and up to another.
struct History<'a> {
    global: &'a Global,
    after: u64,
    end: u64,
    printed: u64,
}

impl History<'_> {
    /// Begins later if no node has the first changes, up to `attempts_max` times.
    fn print_from_oldest(&mut self, client: &mut Client, range: &Range, attempts_max: u64) -> Result<(), Error> {
        let mut attempt = 0;
        loop {
            let watch = client.watch(range.clone(), Some(self.after))?;
            match self.print(client, watch) {
                Err(Error::NotDone(failure)) if self.printed == 0 && attempt < attempts_max => {
                    let oldest = failure.oldest_revision().ok_or(Error::NotDone(failure))?.min(self.end);
                    self.after = oldest + (self.end - oldest) / ATTEMPTS_MAX * attempt;
                    attempt += 1;
                }
                ended => return ended,
            }
        }
    }

    fn print(&mut self, client: &Client, mut watch: Watch) -> Result<(), Error> {
        while watch.revision() < self.end {
            if client.is_interrupted() {
                return Err(Error::Io(io::ErrorKind::Interrupted.into()));
            }
            if let Some(change) = watch.next_within(CHECK_EVERY)?.filter(|change| change.revision <= self.end) {
                lines(&change, self.global.output).and_then(|lines| print_all(&lines)).map_err(Error::Io)?;
                self.printed += 1;
            } else if let Some(outage) = watch.outage().filter(|outage| outage.duration > self.global.timeout) {
                return Err(Error::NotDone(Failure { cause: outage.cause, detail: outage.detail, tries: 1 }));
            }
        }
        Ok(())
    }
}

pub(super) fn transition(change: &KeyChange) -> io::Result<Transition> {
    change.transition().ok_or_else(|| io::Error::other("the node has sent a change without its previous value"))
}

/// A change of a watch with previous values. In text, `REVISION<tab>was<tab>KEY<tab>VALUE` precedes it if the key existed.
pub(super) fn lines(change: &KeyChange, output: Output) -> io::Result<Vec<u8>> {
    let Transition { change, created, previous, .. } = transition(change)?;
    if output == Output::Json {
        let mut object = render::typed_change_json(&change);
        object["created"] = created.into();
        object["previous"] = previous.as_ref().map(render::typed_entry_json).into();
        return Ok(line(&object));
    }
    let head = format!("{}\twas\t", change.revision - 1).into_bytes();
    let was = previous.map(|entry| [head, text::entry_line(&entry.key, Some(entry.typed_value()))].concat());
    Ok([was.unwrap_or_default(), text::change_line(&change)].concat())
}

/// Runs the request of a `get` at a revision. That is always a query, but one key is shown as without `--at`.
pub(super) fn get(global: &Global, client: &mut Client, (op, form): (RequestOp, &Form), at: u64) -> io::Result<u8> {
    let (op, is_single) = match op {
        RequestOp::Get { key } => (RequestOp::Query(Query::Keys(vec![key])), true),
        RequestOp::GetStale { key, at_least } => {
            (RequestOp::QueryStale { query: Query::Keys(vec![key]), at_least }, true)
        }
        query => (query, false),
    };
    let served = match run_pages(client, op.at(at))? {
        End::Done(Served::Compacted { after }) => return show_error(global, Error::NotDone(Failure::compacted(after))),
        End::Done(Served::Done(Done { slot, revision, answer: Answer::Page(mut page) })) if is_single => {
            let answer = page.entries.pop().map_or(Answer::NotFound, |entry| Answer::Found(entry.value));
            Served::Done(Done { slot, revision, answer })
        }
        End::Done(Served::StaleDone { done: Done { slot, revision, answer: Answer::Page(mut page) }, age_ms })
            if is_single =>
        {
            Served::Stale { slot, revision, age_ms, found: page.entries.pop().map(|entry| entry.value) }
        }
        End::Done(served) => served,
        End::NotDone(failure) | End::Unknown(failure) => return show_error(global, Error::NotDone(failure)),
    };
    let (output, code) = show_reply(global, &form.read(served));
    print(&output).map(|()| code)
}
