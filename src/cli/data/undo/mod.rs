//! `synod undo`: takes changes back, with the history and conditional transactions.
//!
//! * `plan`: what happens to each key. `revisions`: the argument that names the changes.

mod plan;
mod revisions;

pub(super) use revisions::Revisions;

use super::history::{each_change, revision_of};
use crate::cli::data::show::{confirm, line, refuse, show_error};
use crate::cli::{Global, Output, exit};
use bytes::Bytes;
use clap::{ArgGroup, Args};
use plan::{Plan, Step, Verdict};
use serde_json::{Map, Value, json};
use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::os::unix::ffi::OsStringExt;
use synod_client::Cause;
use synod_client::blocking::{Client, Error};
use synod_command::request::watched;
use synod_command::{DataCommand, ParseError, render};
use synod_node::console::{counted, print, print_error, print_note, report};
use synod_proto::kv::command::VALUE_BYTES_MAX;
use synod_proto::kv::txn::ACTIONS_MAX;
use synod_proto::kv::{ActionAnswer, Moment, Point, Range, Txn};
use synod_proto::wire::Code;

/// Take back revisions, or return a key or prefix to an earlier point
///
/// It prints a line for each key, with tabs, and then writes. Keys get their original expiry. Locks, and keys
/// whose TTL or lease has ended, stay gone. A key that was changed again is skipped, and so is a collection: then the exit
/// code is 1. After an interruption, repeat the command with the same revisions or date. `synod history` shows the revisions.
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
    /// Show what would be done, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Also overwrite keys that were changed again after REV, and destroy collections that are in the way
    #[arg(long)]
    force: bool,
    /// With --to and a revision or date, do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

/// How far the writes have come.
#[derive(Default)]
struct Tally {
    /// The revision that `--to` stands for.
    to: Option<u64>,
    written: u64,
    skipped: u64,
    /// The revisions that the undo itself has created.
    revisions: Vec<u64>,
}

/// Runs the command and returns the exit code.
pub(in crate::cli) fn run(global: &Global, args: &UndoArgs) -> io::Result<u8> {
    let [key, prefix] = [&args.key, &args.prefix].map(|word| word.clone().map(|word| Bytes::from(word.into_vec())));
    let prefix = prefix.or(key.is_none().then(Bytes::new));
    let watch = DataCommand::Watch { key, prefix, from: None, initial: false, debounce: None, command: Vec::new() };
    let range = match watched(watch) {
        Ok((range, _)) => range,
        Err(error) => return refuse(&error),
    };
    // A relative time means a later point on each run, so a second run could delete what the first has restored.
    if args.yes && !args.dry_run && matches!(args.to, Some(Point::Time(Moment::Ago(_)))) {
        let words = "--yes needs a revision or date, because a time ago moves on; --dry-run prints the revision";
        return refuse(&ParseError::usage(words));
    }
    let asks = args.to.is_some() && !args.yes && !args.dry_run;
    if asks && !io::stdin().is_terminal() {
        let words =
            "cannot ask for confirmation because standard input is not a terminal; use --dry-run, and then --yes";
        return refuse(&ParseError::usage(words));
    }
    let mut client = global.client()?;
    let to = match args.to.map(|point| revision_of(&mut client, point, false)).transpose() {
        Ok(to) => to,
        Err(error) => return show_error(global, error),
    };
    let steps = match read_steps(global, &mut client, (args, to), range) {
        Ok(Ok(steps)) => steps,
        Ok(Err(words)) => return refuse(&ParseError::usage(words)),
        Err(error) => {
            let is_forbidden = matches!(&error, Error::NotDone(it) if it.cause == Cause::Code(Code::Forbidden));
            let code = show_error(global, error);
            if is_forbidden && args.key.is_none() {
                print_error("name keys that you may read with --prefix or --key");
            }
            return code;
        }
    };
    steps.iter().try_for_each(|step| print(&step_line(global, step.name(), &step.key, &step.words)))?;
    let skipped = steps.iter().filter(|step| matches!(step.verdict, Verdict::Skip)).count() as u64;
    let writes = Vec::from_iter(steps.iter().filter(|step| matches!(step.verdict, Verdict::Write(..))));
    let batches = batches(&writes);
    // Print this before the writes, so that the user has it even if the command is interrupted.
    if let Some(to) = to {
        print_error(&format!("this returns to revision {to}; to run or repeat exactly this undo, use --to {to}"));
    }
    if batches.len() > 1 {
        print_note(format_args!("this takes {} transactions, so others may see a part of it", batches.len()));
    }
    if asks && !writes.is_empty() && !confirm(&format!("Change {}?", counted(writes.len() as u64, "key")))? {
        print_error("nothing was changed");
        return Ok(exit::NO);
    }
    let mut tally = Tally { to, skipped, ..Tally::default() };
    if args.dry_run {
        tally.written = writes.len() as u64;
    } else if let Err(error) = batches.iter().try_for_each(|batch| tally.write(global, &mut client, batch)) {
        let (written, all) = (tally.written, counted(writes.len() as u64, "key"));
        let with = to.map(|to| format!(" with --to {to}")).unwrap_or_default();
        print_error(&format!("the undo has stopped after {written} of {all}; repeat the command{with} for the rest"));
        return show_error(global, error).or_else(|error| {
            print_error(&format!("unknown, the last transaction may or may not take effect: {error}"));
            Ok(exit::UNKNOWN)
        });
    }
    tally.summarize(global, args.dry_run, batches.len());
    Ok(if tally.skipped > 0 { exit::NO } else { exit::DONE })
}

/// Reads the history, and decides about each key. The inner error is a mistake in the arguments.
fn read_steps(
    global: &Global,
    client: &mut Client,
    (args, to): (&UndoArgs, Option<u64>),
    range: Range,
) -> Result<Result<Vec<Step>, String>, Error> {
    let end = client.revision()?;
    let after = to.or(args.revisions.iter().map(|it| it.first - 1).min()).unwrap_or(end);
    let last = args.revisions.iter().map(|it| it.last).max().unwrap_or(end).max(after);
    if last > end {
        return Ok(Err(format!("revision {last} is in the future: the revision of the store is {end}")));
    }
    let mut plan = Plan::default();
    each_change(global, client, &range, (after, last), &mut |change| {
        let is_undone = to.is_some() || args.revisions.iter().any(|it| it.contains(change.change.revision));
        plan.add(change, is_undone);
        Ok(())
    })?;
    if let Some(range) = plan.range().filter(|_| last < end) {
        each_change(global, client, &range, (last, end), &mut |change| {
            plan.add(change, false);
            Ok(())
        })?;
    }
    // This machine's clock may be wrong, so the time is taken from what is left of the longest TTL.
    let mut now_ms = 0;
    if let Some((key, revision, unix_ms)) = plan.last_expiry() {
        let entry = client.scan_at(Range::of_key(key).with_details(), revision)?.entries.pop();
        now_ms = unix_ms.saturating_sub(entry.and_then(|entry| entry.ttl_ms).unwrap_or(0));
    }
    Ok(Ok(plan.steps(now_ms, args.force, to.is_none())))
}

/// The writes of each transaction.
fn batches<'a>(mut writes: &'a [&'a Step]) -> Vec<&'a [&'a Step]> {
    let mut batches = Vec::new();
    while !writes.is_empty() {
        let (mut conditions, mut bytes) = (0, 0);
        let fitting = writes.iter().take_while(|step| {
            if let Verdict::Write(own, action) = &step.verdict {
                conditions += own.len();
                bytes += action.describe().value.map_or(0, Bytes::len);
            }
            conditions <= ACTIONS_MAX && bytes <= VALUE_BYTES_MAX
        });
        let (batch, rest) = writes.split_at(fitting.count().max(1));
        batches.push(batch);
        writes = rest;
    }
    batches
}

impl Tally {
    /// Runs one transaction. If a key has changed since the plan, its halves follow, so that only that key is left out.
    fn write(&mut self, global: &Global, client: &mut Client, batch: &[&Step]) -> Result<(), Error> {
        let mut txn = Txn::default();
        for step in batch {
            if let Verdict::Write(conditions, action) = &step.verdict {
                txn.conditions.extend_from_slice(conditions);
                txn.then.push(action.clone());
            }
        }
        let done = match client.txn(txn) {
            // Before version 4 of the protocol, transactions are smaller.
            Err(Error::NotDone(it)) if batch.len() > 1 && it.cause == Cause::Code(Code::NotSupported) => None,
            done => Some(done?).filter(|done| done.held),
        };
        match (done, batch) {
            (Some(done), _) => {
                self.revisions.push(done.revision);
                for (step, answer) in batch.iter().zip(done.answers) {
                    match answer {
                        ActionAnswer::Failed(error) => self.skip(global, step, &error.to_string()),
                        _ => self.written += 1,
                    }
                }
            }
            (None, [step]) => self.skip(global, step, "the key or its lease has changed meanwhile"),
            (None, _) => {
                let (one, other) = batch.split_at(batch.len() / 2);
                return [one, other].into_iter().try_for_each(|half| self.write(global, client, half));
            }
        }
        Ok(())
    }

    fn skip(&mut self, global: &Global, step: &Step, why: &str) {
        self.skipped += 1;
        report(&step_line(global, "skip", &step.key, why));
    }

    fn summarize(&self, global: &Global, is_dry: bool, planned_transactions: usize) {
        let Tally { to, written, skipped, revisions } = self;
        if global.output == Output::Json {
            let transactions = if is_dry { planned_transactions } else { revisions.len() };
            return report(&line(&json!({
                "outcome": "done", "answer": "undo", "dry_run": is_dry, "changed": written, "skipped": skipped,
                "transactions": transactions, "revisions": revisions, "to": to,
            })));
        }
        let keys = counted(*written, "key");
        match (written, is_dry) {
            (0, _) if *skipped == 0 => print_note("there is nothing to undo"),
            (0, _) => {}
            (_, true) => print_note(format_args!("this would change {keys}")),
            (_, false) => print_note(format_args!("changed {keys} in revision {}", Revisions::list(revisions))),
        }
        if *skipped > 0 {
            print_error(&format!(
                "{} cannot be restored: see the lines that begin with `skip`",
                counted(*skipped, "key")
            ));
        }
    }
}

fn step_line(global: &Global, action: &str, key: &[u8], words: &str) -> Vec<u8> {
    if global.output == Output::Text {
        return [action.as_bytes(), b"\t", &render::field(key), b"\t", words.as_bytes(), b"\n"].concat();
    }
    let mut object = Map::new();
    object.insert("action".into(), action.into());
    render::put_bytes(&mut object, "key", key);
    object.insert("details".into(), words.into());
    line(&Value::Object(object))
}
