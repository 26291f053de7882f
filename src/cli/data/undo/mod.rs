//! `synod undo`: takes changes back, with the history and conditional transactions.
//!
//! * `plan`: what happens to each key. `state`: a key at one point. `versions`: the elements of collections.
//! * `stranded`: the collections that stay, because the key from which their elements came is skipped.
//! * `writes`: the transactions. `loads`: the writes of collections. `merge`: the advice for one that is skipped.
//! * `revisions`: the argument that names the changes.
//! * For other commands: `offer`, the undo command that they print; `trail`, its revisions; `losses`, their warnings.
//!
//! `docs/reference/cli.md` has the rules that users see.

mod loads;
pub(super) mod losses;
mod merge;
mod offer;
mod plan;
mod revisions;
mod state;
mod stranded;
mod trail;
mod versions;
mod writes;

pub(in crate::cli) use offer::{Affected, offer};
pub(in crate::cli) use trail::Trail;

use super::history::{each_change, last_revision, next_start, revision_of};
use crate::cli::collection_writes::clock::Clock;
use crate::cli::data::show::{confirm, line, show_error, show_unknown_writes};
use crate::cli::global::cluster_flags;
use crate::cli::{CliError, CliResult, Exit, Global, Output};
use bytes::Bytes;
use clap::{ArgGroup, Args};
use loads::Collection;
use plan::{Decisions, Plan, Rules, Step, Verdict};
use revisions::Revisions;
use serde_json::{Map, Value, json};
use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::os::unix::ffi::OsStringExt;
use synod_client::Cause;
use synod_client::blocking::{Client, Error};
use synod_command::console::{counted, print, print_error, print_note, report};
use synod_command::request::watched;
use synod_command::{DataCommand, render};
use synod_proto::kv::{Moment, Point, Range};
use synod_proto::wire::Code;
use versions::Versions;
use writes::{Tally, Write, Writer, batches};

/// From this protocol version on, a collection can replace a key on condition of that key's version.
const REPLACING_PROTOCOL: u16 = 7;
/// The next step for what the history cannot take back.
pub(super) const SALVAGE: &str = "`synod salvage --at` recovers the old data from the log (docs/archive.md)";

/// Take back revisions, or return a key or prefix to an earlier point
///
/// It prints a line for each key, with tabs, and then writes. Keys get their original expiry. Locks of `synod lock`,
/// and keys whose TTL or lease has ended, stay gone. A deleted or replaced collection comes back whole, but edits within
/// one cannot be undone. A key is skipped if it no longer holds what the revision left, as when a producer has created
/// its queue again: then the exit code is 1. Undo several mistakes newest first. After an interruption, repeat the
/// command with the same revisions or date. `synod history` shows the revisions.
#[derive(Args, Clone, Debug)]
#[command(group(ArgGroup::new("keys").args(["key", "prefix"])))]
pub(in crate::cli) struct UndoArgs {
    /// The revisions to take back, such as 1042 or 1042..1045
    #[arg(value_name = "REV", required_unless_present = "to", conflicts_with = "to")]
    revisions: Vec<Revisions>,
    /// Take back all changes after this revision or time (10m, 2026-01-31T12:00:00Z)
    #[arg(long, value_name = "REV|TIME", requires = "keys")]
    to: Option<Point>,
    /// Only this key
    #[arg(long, allow_hyphen_values = true)]
    key: Option<OsString>,
    /// Only keys with this prefix; '' means every key
    #[arg(long, allow_hyphen_values = true)]
    prefix: Option<OsString>,
    /// Only the changes of this user
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Show what would be done, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Also overwrite keys that were changed again after REV, and replace collections that are in the way
    #[arg(long)]
    force: bool,
    /// With --to and a revision or date, do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

/// Plans the undo from the history, prints the plan, asks if necessary, and writes it.
pub(in crate::cli) fn execute(global: &Global, args: &UndoArgs) -> CliResult {
    let [key, prefix] = [&args.key, &args.prefix].map(|word| word.clone().map(|word| Bytes::from(word.into_vec())));
    let prefix = prefix.or(key.is_none().then(Bytes::new));
    let watch = DataCommand::watch_of(key, prefix);
    let (range, _) = watched(watch)?;

    // A relative time means a later point on each run, so a second run could delete what the first has restored.
    if args.yes && !args.dry_run && matches!(args.to, Some(Point::Time(Moment::Ago(_)))) {
        let words = "--yes needs a revision or date, because a relative time drifts; --dry-run prints the revision";
        return Err(CliError::usage(words));
    }
    let asks = args.to.is_some() && !args.yes && !args.dry_run;
    if asks && !io::stdin().is_terminal() {
        let words =
            "cannot ask for confirmation because standard input is not a terminal; use --dry-run, and then --yes";
        return Err(CliError::usage(words));
    }

    let mut client = global.client()?;
    let to = match args.to.map(|point| revision_of(&mut client, point, false)).transpose() {
        Ok(to) => to,
        Err(error) => return show_read_error(global, error),
    };
    let (Decisions { steps, stranded }, lost_up_to) = match read_steps(global, &mut client, args, to, &range) {
        Ok(read) => read?,
        Err(error) => {
            let is_forbidden =
                matches!(&error, Error::NotDone(failure) if failure.cause == Cause::Code(Code::Forbidden));
            let code = show_read_error(global, error);
            if is_forbidden && args.key.is_none() {
                print_error("name keys that you may read with --prefix or --key");
            }
            return code;
        }
    };

    steps.iter().try_for_each(|step| print(&step_line(global, step.name(), &step.key, &step.words)))?;
    let skipped = steps.iter().filter(|step| matches!(step.verdict, Verdict::Skip)).count() as u64;
    let writes = Vec::from_iter(steps.iter().filter_map(Write::of));
    let collections = Vec::from_iter(steps.iter().filter_map(Collection::of));

    let planned = (writes.len() + collections.len()) as u64;
    let keys = counted(planned, "key");
    let transactions = batches(&writes).len() + collections.len();
    announce(&steps, to, lost_up_to, transactions);
    if asks && planned > 0 && !confirm(&format!("Change {keys}?"))? {
        return Err(CliError::new(Exit::No, "nothing was changed"));
    }

    let mut tally = Tally { skipped, ..Tally::default() };
    let on_skip = |key: &[u8], why: &str| report(&step_line(global, "skip", key, why));
    let mut writer =
        Writer { client: &mut client, tally: &mut tally, on_skip: &on_skip, stranded, is_forced: args.force };
    if args.dry_run {
        tally.written = planned;
    } else if let Err(error) = write(global, &mut writer, &collections, &steps) {
        let written = tally.written;
        let with = to.map(|to| format!(" with --to {to}")).unwrap_or_default();
        print_error(&format!("the undo has stopped after {written} of {keys}; repeat the command{with} for the rest"));
        show_unknown_writes(&tally.unknown);
        return show_error(global, error).map_err(|error| {
            CliError::new(Exit::Unknown, format!("unknown, the last transactions may or may not take effect: {error}"))
        });
    }

    match global.output {
        Output::Json => report(&line(&json!({
            "outcome": "done", "answer": "undo", "dry_run": args.dry_run, "changed": tally.written,
            "skipped": tally.skipped, "transactions": if args.dry_run { transactions } else { tally.revisions.len() },
            "revisions": tally.revisions, "to": to, "lost_up_to": lost_up_to,
        }))),
        Output::Text => summarize(&tally, args.dry_run),
    }
    Ok(if tally.skipped > 0 || lost_up_to.is_some() { Exit::No } else { Exit::Done })
}

/// The collections go first. Otherwise the undo of a `RENAME` could stop while neither key has the elements.
fn write(
    global: &Global,
    writer: &mut Writer<'_>,
    collections: &[Collection<'_>],
    steps: &[Step],
) -> Result<(), Error> {
    loads::write_all(global, writer, collections)?;
    let writes = steps.iter().filter_map(|step| Write::of(step).filter(|_| !writer.skip_if_stranded(step)));
    let writes = Vec::from_iter(writes);
    writer.write_all(batches(&writes))
}

/// Shows why the history cannot be read, and the next step if it is too short.
fn show_read_error(global: &Global, error: Error) -> CliResult {
    let is_compacted = matches!(&error, Error::NotDone(failure) if failure.cause == Cause::Compacted);
    let code = show_error(global, error);
    if is_compacted {
        print_error(SALVAGE);
    }
    code
}

/// The steps, and the revision up to which the history has lost changes that the user has named.
type Steps = (Decisions, Option<u64>);

/// Reads the history, and decides about each key. The inner error is a mistake in the arguments.
fn read_steps(
    global: &Global,
    client: &mut Client,
    args: &UndoArgs,
    to: Option<u64>,
    range: &Range,
) -> Result<CliResult<Steps>, Error> {
    let end = last_revision(client, range)?;
    let wanted = to.or(args.revisions.iter().map(|span| span.first - 1).min()).unwrap_or(end);
    let last = args.revisions.iter().map(|span| span.last).max().unwrap_or(end).max(wanted);
    if last > end {
        return Ok(Err(CliError::usage(format!(
            "revision {last} is in the future: the revision of the store is {end}"
        ))));
    }

    let mut after = wanted;
    let mut attempt = 0;
    loop {
        let error = match plan_steps(global, client, args, range, [after, last, end]) {
            Ok(steps) => return Ok(Ok((steps, (after > wanted).then_some(after)))),
            Err(error) => error,
        };
        // If the history has dropped the first changes, named revisions are taken back as far as it still has them.
        // With `--to` that is an error, because the keys would return to another point than the one asked for.
        after = next_start(&error, attempt, last).filter(|after| to.is_none() && *after < last).ok_or(error)?;
        attempt += 1;
    }
}

/// The steps that take back the selected changes after `after` and up to `last`, in a store at revision `end`.
fn plan_steps(
    global: &Global,
    client: &mut Client,
    args: &UndoArgs,
    range: &Range,
    [after, last, end]: [u64; 3],
) -> Result<Decisions, Error> {
    let mut plan = Plan::default();
    each_change(global, client, range, after, last, &mut |change| {
        let is_named = args.to.is_some() || args.revisions.iter().any(|span| span.contains(change.change.revision));
        let is_undone = is_named && change.is_by(args.user.as_deref());
        plan.add(change, is_undone);
        Ok(())
    })?;

    // Later changes are not undone, but the plan must know them so that it does not overwrite them unasked.
    if last < end
        && let Some(range) = plan.range()
    {
        each_change(global, client, &range, last, end, &mut |change| {
            plan.add(change, false);
            Ok(())
        })?;
    }

    // The current time decides which old values have expired. This machine's clock may be wrong, so the time is
    // derived from the cluster: the latest expiry date, less what is left of that TTL.
    let mut now_ms = 0;
    if let Some((key, revision, unix_ms)) = plan.last_expiry() {
        let entry = client.scan_at(Range::of_key(key).with_details(), revision)?.entries.pop();
        now_ms = unix_ms.saturating_sub(entry.and_then(|entry| entry.ttl_ms).unwrap_or(0));
    }

    let versions = read_versions(client, &plan)?;
    Ok(plan.decide(&Rules {
        now_ms,
        is_forced: args.force,
        names_revisions: args.to.is_none(),
        can_replace: client.protocol_version() >= REPLACING_PROTOCOL,
        versions: &versions,
        cluster_flags: &cluster_flags(global),
    }))
}

/// Reads the collections that the plan may restore, and those that it must compare with them.
fn read_versions(client: &mut Client, plan: &Plan) -> Result<Versions, Error> {
    let mut versions = Versions::default();
    let past = plan.past_versions();
    if past.is_empty() {
        return Ok(versions);
    }

    let clock = Clock::read(client)?;
    versions.read(client, past, clock)?;
    versions.read(client, plan.present_versions(&versions), clock)?;
    Ok(versions)
}

/// Prints what the user must know before the writes, and still needs if they are interrupted.
fn announce(steps: &[Step], to: Option<u64>, lost_up_to: Option<u64>, transactions: usize) {
    if let Some(to) = to {
        print_error(&format!("this returns to revision {to}; to run or repeat exactly this undo, use --to {to}"));
    }

    if let Some(lost) = lost_up_to {
        print_error(&format!(
            "the history no longer has the changes up to revision {lost}, so this takes back only the later ones; \
             {SALVAGE}"
        ));
    }

    let split = plan::split_revisions(steps);
    if !split.is_empty() {
        let list = Revisions::list(&split);
        print_error(&format!("this takes back only a part of revision {list}, whose keys were changed together"));
    }

    if transactions > 1 {
        print_note(format_args!("this takes {transactions} transactions, so others may see a part of it"));
    }
}

fn summarize(Tally { written, skipped, revisions, .. }: &Tally, is_dry: bool) {
    let keys = counted(*written, "key");
    match (written, is_dry) {
        (0, _) if *skipped == 0 => print_note("there is nothing to undo"),
        (0, _) => {}
        (_, true) => print_note(format_args!("this would change {keys}")),
        (_, false) => print_note(format_args!("changed {keys} in revision {}", Revisions::list(revisions))),
    }
    if *skipped > 0 {
        print_error(&format!("{} cannot be restored: see the lines that begin with `skip`", counted(*skipped, "key")));
    }
}

/// One line of a plan.
pub(super) fn step_line(global: &Global, action: &str, key: &[u8], words: &str) -> Vec<u8> {
    if global.output == Output::Text {
        return [action.as_bytes(), b"\t", &render::field(key), b"\t", words.as_bytes(), b"\n"].concat();
    }
    let mut object = Map::new();
    object.insert("action".into(), action.into());
    render::put_bytes(&mut object, "key", key);
    object.insert("details".into(), words.into());
    line(&Value::Object(object))
}
