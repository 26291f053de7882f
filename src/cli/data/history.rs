//! The recent past: `synod history`, which is a watch with an end, and `get --at`.

use super::changes::{Change, key_line, note_large_write};
use super::hints::{key_hint, pattern_hint};
use super::requests::run_pages;
use super::show::{show_error, show_reply};
use super::stored_history::Listing;
use super::sweeps::{Sweep, Sweeps};
use crate::collection_writes::requests::node_status;
use crate::{CliError, CliResult, Exit, Global};
use bytes::Bytes;
use clap::Args;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;
use std::time::Duration;
use synod_client::blocking::{Client, Error, Watch};
use synod_client::{Cause, End, Failure};
use synod_command::console::{counted, print, print_all, print_error, print_note};
use synod_command::request::watched;
use synod_command::{DataCommand, Form};
use synod_paxos::Slot;
use synod_proto::kv::{Answer, Done, KeyChange, Point, Query, Range, RangeContent, WriteSpan};
use synod_proto::wire::{Code, RequestOp, Served};

/// Where to look if the nodes' memory lacks a change.
pub(super) const OTHER_SOURCES: &str =
    "With --data-dir DIR, `synod undo` and `synod history` read a node's log, and with --archive FOLDER the archive";

/// Time between two checks whether the watch has passed the last revision.
const CHECK_EVERY: Duration = Duration::from_millis(10);
/// Maximum number of retries to find the oldest change that the nodes still have. Busy nodes keep dropping their oldest
/// changes, so each retry skips further ahead.
const ATTEMPTS_MAX: u64 = 16;

/// Print the recent changes of KEY or a prefix, with old values
///
/// A `was` line shows the key just before a write. Pass its revision to --at of get, list or export. Nodes keep the
/// history in memory, so it does not replace backups. Changes from before protocol version 5 have no time and no user.
/// --archive and --data-dir read older changes from files, without a cluster and without `was` lines.
#[derive(Args, Clone, Debug)]
pub(crate) struct HistoryArgs {
    /// 1 to 1024 bytes
    #[arg(required_unless_present_any = ["prefix", "user", "archive", "data_dirs"], conflicts_with = "prefix")]
    key: Option<OsString>,
    /// Show all keys with this prefix; '' shows every key
    #[arg(long, value_name = "PREFIX", allow_hyphen_values = true)]
    prefix: Option<OsString>,
    /// Start after this revision or time (10m, 2026-01-31T12:00:00Z) instead of the oldest one
    #[arg(long, value_name = "REV|TIME")]
    from: Option<Point>,
    /// Only the changes of this user; without KEY or --prefix, those of every key
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Leave out the values, which the nodes then do not send. Times and users are unknown too, except from files
    #[arg(long)]
    keys_only: bool,
    /// Print the time and user of each change after its revision
    #[arg(long)]
    long: bool,
    /// Read the changes from the folder of `synod archive`
    #[arg(long, value_name = "FOLDER")]
    archive: Option<PathBuf>,
    /// Read the changes from a data directory. May be repeated for nodes that are stopped
    #[arg(long = "data-dir", value_name = "DIR", conflicts_with = "archive")]
    data_dirs: Vec<PathBuf>,
}

/// Prints the past changes of a key or a prefix, from the cluster, an archive or data directories.
pub(crate) fn execute(global: &Global, args: &HistoryArgs) -> CliResult {
    let [key, prefix] = [&args.key, &args.prefix].map(|word| word.clone().map(|word| Bytes::from(word.into_vec())));
    let hint = prefix.as_deref().and_then(pattern_hint);
    let hint = hint.or_else(|| key_hint(key.as_deref()?, "history --prefix PREFIX"));
    let prefix = prefix.or(key.is_none().then(Bytes::new));
    let watch = DataCommand::watch_of(key, prefix);
    let (range, _) = watched(watch)?;

    if args.archive.is_some() || !args.data_dirs.is_empty() {
        let mut listing = Listing::new(global, range, args.from, args.user.clone(), args.long, args.keys_only);
        let code = match &args.archive {
            Some(folder) => listing.read_archive(folder)?,
            None => listing.read_directories(&args.data_dirs)?,
        };
        return listing.finish(code, hint);
    }

    if args.keys_only && args.user.is_some() {
        return Err(CliError::usage("--keys-only knows the users only with --archive or --data-dir"));
    }

    let mut client = global.client()?;
    let after = args.from.map_or(Ok(0), |from| revision_of(&mut client, from, false));
    let mut history = match after.and_then(|after| Ok((after, last_revision(&mut client, &range)?))) {
        Ok((after, end)) => History { global, args, after, end, printed: 0 },
        Err(error) => return show_error(global, error),
    };
    if history.after > history.end {
        let words = format!("--from {} is in the future: the revision of the store is {}", history.after, history.end);
        return Err(CliError::usage(words));
    }

    match history.print_from_oldest(&mut client, &range) {
        Ok(()) => {
            let History { after, end, printed, .. } = history;
            print_note(format_args!("{} after revision {after}, up to {end}", counted(printed, "change")));
            if args.from.is_none() && after > 0 {
                print_error(&format!("the nodes' memory no longer has the earlier changes. {OTHER_SOURCES}"));
            }
            if printed == 0
                && let Some(hint) = &hint
            {
                print_error(hint);
            }
            Ok(Exit::Done)
        }
        Err(Error::Io(error)) if error.kind() == io::ErrorKind::BrokenPipe => Ok(Exit::Done),
        Err(error) => {
            let is_compacted = is_compacted(&error);
            let code = show_error(global, error);
            if is_compacted {
                print_error(OTHER_SOURCES);
            }
            code
        }
    }
}

/// The changes after one revision and up to another.
struct History<'a> {
    global: &'a Global,
    args: &'a HistoryArgs,
    after: u64,
    end: u64,
    printed: u64,
}

impl History<'_> {
    /// Prints the changes. Without `--from`, it retries from a later revision if the nodes have dropped the first ones.
    fn print_from_oldest(&mut self, client: &mut Client, range: &Range) -> Result<(), Error> {
        let mut attempt = 0;
        loop {
            match self.print(client, range) {
                Err(error) if self.printed == 0 && self.args.from.is_none() => {
                    self.after = next_start(&error, attempt, self.end).ok_or(error)?;
                    attempt += 1;
                }
                ended => return ended,
            }
        }
    }

    fn print(&mut self, client: &mut Client, range: &Range) -> Result<(), Error> {
        let History { global, args, after, end, .. } = *self;
        let mut noted = 0;
        // As in a read, a revision in the middle of a write stands for all of that write. So its rest is left out.
        let mut print = |write: WriteSpan, lines: Vec<u8>| {
            if write.first <= after {
                self.after = write.last;
                return Ok(());
            }
            note_large_write(write, &mut noted);
            self.printed += 1;
            print_all(&lines)
        };

        if args.keys_only {
            return each_changed_key(global, client, range, after, end, &mut |change, write| {
                print(write, key_line(&change, write, None, global.output, args.long))
            });
        }

        let sweeps = node_status(client).as_ref().map(Sweeps::of).unwrap_or_default();
        let mut noted_sweeps = BTreeSet::new();
        each_change(global, client, range, after, end, &mut |change| {
            if !change.is_by(args.user.as_deref()) {
                return Ok(());
            }

            let sweep = earlier_sweep(&sweeps, &change);
            if let Some(sweep) = sweep
                && noted_sweeps.insert(sweep)
            {
                note_sweep(sweep);
            }
            let absent_since = sweep.map(|sweep| sweep.after() + 1);
            print(change.write, change.lines_since(absent_since, global.output, args.long))
        })
    }
}

/// The sweep that had made the key of a delete absent before that delete's write.
fn earlier_sweep(sweeps: &Sweeps, change: &Change) -> Option<Sweep> {
    if change.change.value.is_some() {
        return None;
    }
    sweeps.between(&change.change.key, change.previous_version()?, change.write.first - 1)
}

fn note_sweep(sweep: Sweep) {
    let what = match sweep {
        Sweep::Flush(_) => "flush",
        Sweep::PrefixDelete(_) => "prefix delete",
    };
    print_note(format_args!("a {what} took effect in revision {}, and its deletes follow in steps", sweep.after() + 1));
}

/// The revision after which to read the changes up to `end` again, if the nodes had dropped the first ones. `attempt`
/// counts from 0. `None`: the error has another cause, or there were enough attempts.
pub(super) fn next_start(error: &Error, attempt: u64, end: u64) -> Option<u64> {
    let Error::NotDone(failure) = error else { return None };
    if attempt >= ATTEMPTS_MAX {
        return None;
    }
    let oldest = failure.oldest_revision()?.min(end);
    Some(oldest + (end - oldest) / ATTEMPTS_MAX * attempt)
}

/// Visits the changes of a range after one revision and up to another, with their previous values.
pub(super) fn each_change(
    global: &Global,
    client: &mut Client,
    range: &Range,
    mut after: u64,
    end: u64,
    visit: &mut dyn FnMut(Change) -> io::Result<()>,
) -> Result<(), Error> {
    loop {
        let mut watch = client.watch(range.clone().with_previous().with_details(), Some(after))?;
        let decode_and_visit = &mut |change, write| visit(Change::decode(&change, write, true)?);
        let Err(error) = follow(global, client, &mut watch, end, decode_and_visit) else { return Ok(()) };
        let Error::NotDone(failure) = &error else { return Err(error) };
        let Some(oldest) = failure.oldest_revision() else { return Err(error) };

        // The watch has failed as "compacted", and could begin again after `oldest`. Either the nodes have dropped
        // these changes, or one revision of that write does not fit into one reply. In the first case, the reads
        // below fail too. In the second, split the changed keys into two halves, and read each separately.
        let reached = watch.revision();
        let until = oldest.min(end);
        let before = write_at(client, reached + 1)?.first - 1;
        let middle = match &changed_keys(client, range, before, until)?[..] {
            // The revision that is too large comes after the wanted ones, which have no further change.
            [] if oldest > end => return Ok(()),
            [] | [_] => return Err(error),
            keys => keys[keys.len() / 2].clone(),
        };

        for half in [Range { end: middle.clone(), ..range.clone() }, Range { start: middle, ..range.clone() }] {
            each_change(global, client, &half, reached, until, visit)?;
        }
        after = until;
    }
}

/// As [`each_change`], with a watch of keys only. That reads the recent changes, which may reach less far than the history.
pub(super) fn each_changed_key(
    global: &Global,
    client: &mut Client,
    range: &Range,
    after: u64,
    end: u64,
    visit: &mut dyn FnMut(KeyChange, WriteSpan) -> io::Result<()>,
) -> Result<(), Error> {
    let mut watch = client.watch(Range { content: RangeContent::Keys, ..range.clone() }, Some(after))?;
    follow(global, client, &mut watch, end, visit)
}

fn follow(
    global: &Global,
    client: &Client,
    watch: &mut Watch,
    end: u64,
    visit: &mut dyn FnMut(KeyChange, WriteSpan) -> io::Result<()>,
) -> Result<(), Error> {
    while watch.revision() < end {
        if client.is_interrupted() {
            return Err(Error::Io(io::ErrorKind::Interrupted.into()));
        }
        if let Some(change) = watch.next_within(CHECK_EVERY)?.filter(|change| change.revision <= end) {
            let write = watch.write_of(change.revision);
            visit(change, write).map_err(Error::Io)?;
        } else if let Some(outage) = watch.outage().filter(|outage| outage.duration > global.timeout) {
            return Err(Error::NotDone(Failure { cause: outage.cause, detail: outage.detail, tries: 1, reason: None }));
        }
    }
    Ok(())
}

/// The revisions of the write that has `revision`. Only its changes tell whether it is divisible.
pub(super) fn write_at(client: &mut Client, revision: u64) -> Result<WriteSpan, Error> {
    let last = last_of_write(client, revision)?;

    // The first revision is above `outside`, and at most `first`. The steps back double until one leaves the write.
    let mut first = revision;
    let mut outside = 0;
    let mut step = 1;
    while first - outside > 1 {
        let probed = first.saturating_sub(step).max(outside.midpoint(first));
        match last_of_write(client, probed) {
            Ok(end) if end == last => first = probed,
            Err(error) if !is_compacted(&error) => return Err(error),
            Ok(_) | Err(_) => outside = probed,
        }
        step = step.saturating_mul(2);
    }
    Ok(WriteSpan { first, last, is_divisible: false })
}

/// The revision that a read at `revision` shows, which is the last one of its write.
fn last_of_write(client: &mut Client, revision: u64) -> Result<u64, Error> {
    match client.call(RequestOp::Query(Query::Keys(Vec::new()).at(revision)))? {
        Served::Done(done) => Ok(done.revision),
        Served::Compacted { after } => Err(Error::NotDone(Failure::compacted(after))),
        _ => Err(Error::Io(io::Error::other("unexpected reply to a query"))),
    }
}

/// The revision that `--at` stands for. It says so if that is later than the one that the user has named.
pub(crate) fn revision_to_read(client: &mut Client, point: Point) -> Result<u64, Error> {
    let Point::Revision(named) = point else { return revision_of(client, point, false) };
    if last_of_write(client, named)? == named {
        return Ok(named);
    }

    let WriteSpan { first, last, .. } = write_at(client, named)?;
    print_error(&format!(
        "revisions {first} to {last} are one write, so this is the state after it; --at {} shows the state before",
        first - 1
    ));
    Ok(last)
}

/// The keys of a range whose versions differ between two revisions, in order.
fn changed_keys(client: &mut Client, range: &Range, one: u64, other: u64) -> Result<Vec<Bytes>, Error> {
    let mut versions = |revision| {
        let names = client.scan_at(Range { content: RangeContent::Keys, ..range.clone() }, revision)?;
        Ok::<_, Error>(BTreeSet::from_iter(names.entries.into_iter().map(|entry| (entry.key, entry.value.version))))
    };
    let before = versions(one)?;
    let after = versions(other)?;
    let mut keys = Vec::from_iter(before.symmetric_difference(&after).map(|(key, _)| key.clone()));
    keys.dedup();
    Ok(keys)
}

/// The current revision, once the history has all deletes in `range`. A flush is answered before it has made them, and
/// only a read of changes waits for that.
pub(super) fn last_revision(client: &mut Client, range: &Range) -> Result<u64, Error> {
    let range = Range { content: RangeContent::Keys, ..range.clone() };
    let changes = RequestOp::Query(Query::Changes { range, after: 0 });

    // A large removal outlasts the timeout, so the read is repeated for as long as the store makes progress.
    let mut last_seen = None;
    loop {
        let failure = match client.call(changes.clone()) {
            Ok(_) => return client.revision(),
            Err(Error::NotDone(failure)) if matches!(failure.cause, Cause::Deadline | Cause::Code(Code::Expired)) => {
                failure
            }
            Err(error) => return Err(error),
        };

        let revision = client.revision()?;
        if last_seen == Some(revision) {
            return Err(Error::NotDone(failure));
        }
        if last_seen.is_none() {
            print_note(format_args!("waiting for the deletes of flushed or expired keys"));
        }
        last_seen = Some(revision);
    }
}

/// The revision that a point stands for. `is_stale`: one node's own state may decide.
pub(crate) fn revision_of(client: &mut Client, point: Point, is_stale: bool) -> Result<u64, Error> {
    match point {
        Point::Revision(revision) => Ok(revision),
        Point::Time(moment) if !is_stale => client.revision_at(moment),
        Point::Time(moment) => {
            match client.call(RequestOp::QueryStale { query: Query::RevisionAt(moment), at_least: Slot::ZERO })? {
                Served::StaleDone { done, .. } => Ok(done.revision),
                Served::Compacted { after } => Err(Error::NotDone(Failure::compacted(after))),
                _ => Err(Error::Io(io::Error::other("unexpected reply to a range query"))),
            }
        }
    }
}

/// Runs a `get` at a past revision. Only a query can name a revision, so a `get` of one key is sent as a query, and its
/// answer is converted back, to be shown as without `--at`.
pub(super) fn get(global: &Global, client: &mut Client, op: RequestOp, form: &Form, at: u64) -> CliResult {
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
    print(&output)?;
    Ok(code)
}

/// Whether the nodes have dropped the changes that were asked for.
pub(super) fn is_compacted(error: &Error) -> bool {
    matches!(error, Error::NotDone(failure) if failure.cause == Cause::Compacted)
}
