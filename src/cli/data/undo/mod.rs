//! `synod undo`: takes changes back, from the nodes' history or from files.
//!
//! `undo-is-whole`: Without `--partial`, an undo that finds a conflict writes nothing. One that meets a conflict while it writes
//! stops there, and can be resumed.
//!
//! * What to take back. `args`, `revisions`: the arguments. `selection`: their meaning. `flushes`: the deletes of a flush.
//! * Reading. `reading`: joins the sources. `files`: a data directory or an archive. `versions`: the elements of collections.
//!   `present`: the keys as they are now.
//! * Deciding. `plan`: the story of each key. `state`: a key at one point. `decisions`: what happens to it. `checks`: the reasons
//!   to refuse everything. `room`: memory, disk and quota.
//! * Writing. `write`: the order. `journal`, `records`: the saved file. `run`: its beginning and end. `writer`, with
//!   `transactions` and `loads`: the requests.
//! * `report`, `error`: the output.
//! * For other commands: `offer`, the undo command that they print; `trail`, its revisions; `losses`, their warnings.
//!
//! `docs/reference/cli.md` has the rules that users see.

mod args;
mod checks;
mod decisions;
mod error;
mod files;
mod flushes;
mod journal;
mod loads;
pub(super) mod losses;
mod offer;
mod plan;
mod present;
mod reading;
mod records;
mod report;
mod revisions;
mod room;
mod run;
mod selection;
mod state;
mod trail;
mod transactions;
mod versions;
mod write;
mod writer;

pub(in crate::cli) use args::UndoArgs;
pub(in crate::cli) use offer::{Affected, offer};
pub(super) use report::step_line;
pub(in crate::cli) use trail::Trail;

use super::history::OTHER_SOURCES;
use crate::cli::collection_writes::clock::Clock;
use crate::cli::collection_writes::requests::node_status;
use crate::cli::data::show::confirm;
use crate::cli::{CliError, CliResult, Exit, Global};
use decisions::{Rules, Step, Verdict};
use error::UndoError;
use flushes::Flushes;
use journal::Journal;
use plan::Plan;
use reading::{Read, Reader};
use records::Head;
use report::{Summary, print_other_sources, print_refusal, print_steps};
use room::Memory;
use run::{Run, catch_signals};
use selection::{Mistake, Selection};
use std::io::{self, IsTerminal};
use synod_client::ClusterId;
use synod_client::blocking::Client;
use synod_client::status::StatusView;
use synod_command::console::{counted, print_error, print_note};
use synod_proto::kv::{Moment, Point, Range};
use synod_redis::database;
use write::Write;
use writer::Choices;

/// From this protocol version on, a collection can replace a key on condition of that key's version.
const REPLACING_PROTOCOL: u16 = 7;

/// One undo, from its arguments to its writes.
struct Undo<'a> {
    global: &'a Global,
    args: &'a UndoArgs,
    client: Client,
    memory: Memory,
    summary: Summary,
    /// See [`Head::request`].
    request: u32,
}

pub(in crate::cli) fn execute(global: &Global, args: &UndoArgs) -> CliResult {
    let range = args.range()?;

    // A relative time means a later point on each run, so a second run could delete what the first has restored.
    if args.yes && !args.dry_run && matches!(args.to, Some(Point::Time(Moment::Ago(_)))) {
        let words = "--yes needs a revision or date, because a relative time drifts; --dry-run prints the revision";
        return Err(CliError::usage(words));
    }
    if must_ask(args) && !io::stdin().is_terminal() {
        let words =
            "cannot ask for confirmation because standard input is not a terminal; use --dry-run, and then --yes";
        return Err(CliError::usage(words));
    }

    let summary = Summary { is_dry: args.dry_run, ..Summary::default() };
    let undo = Undo { global, args, client: global.client()?, memory: Memory::new(), summary, request: 0 };
    undo.run(&range).or_else(|error| error.show(global, range.is_one_key()))
}

fn must_ask(args: &UndoArgs) -> bool {
    args.to.is_some() && !args.yes && !args.dry_run
}

impl Undo<'_> {
    fn run(mut self, range: &Range) -> Result<Exit, UndoError> {
        let UndoArgs { partial, dry_run, .. } = *self.args;
        if let Some(path) = &self.args.resume {
            return self.prepare_run()?.resume(path);
        }

        let (steps, revision) = self.plan(range)?;
        let is_conflict = |step: &&Step| matches!(step.verdict, Verdict::Conflict(_));
        let conflicts = steps.iter().filter(is_conflict).count() as u64;
        let is_refused = conflicts > 0 && !partial;
        if is_refused && !dry_run {
            print_steps(self.global, steps.iter().filter(is_conflict), partial)?;
        } else {
            print_steps(self.global, steps.iter(), partial)?;
        }
        print_other_sources(&steps);

        if is_refused {
            self.summary.conflicts = conflicts;
            print_refusal(&self.summary, &steps);
            self.summary.print(self.global);
            return Ok(Exit::No);
        }
        self.summary.skipped = conflicts;
        self.write(steps, revision, range)
    }

    /// Reads the sources, and decides about each key. Also returns the revision up to which it has read.
    fn plan(&mut self, range: &Range) -> Result<(Vec<Step>, u64), UndoError> {
        let Undo { global, args, client, memory, summary, request } = self;

        // After a read, the node has applied every flush that was acknowledged before.
        client.revision()?;
        let status = node_status(client).ok_or_else(|| CliError::not_done("no node has answered with its status"))?;
        let mut flushes = Flushes::default();
        flushes.learn(status.flushes.clone().unwrap_or_default());
        flushes.learn_revisions(&status.flush_revisions);

        let mut reader = Reader { global, client, files: args.files(), memory, is_partial: args.partial };
        let mistake = match (args.flush, args.to) {
            (Some(named), _) => Mistake::Flush(choose_flush(named, &flushes, &status, args)?),
            (None, Some(point)) => Mistake::After(reader.revision_of(point)?),
            (None, None) => Mistake::Revisions(args.revisions.clone()),
        };
        summary.flush = args.flush.map(|_| mistake.after());
        summary.to = args.to.map(|_| mistake.after());

        // Files may know a flush better than the nodes do.
        let is_announced = summary.flush.filter(|flush| flushes.is_known(*flush));
        if let Some(flush) = is_announced {
            print_note(flushes.describe(flush));
        }
        if let Some(db) = args.into {
            checks::check_empty(reader.client, db)?;
        }

        let selection = Selection { mistake, range: range.clone(), db: args.from, user: args.user.clone() };
        *request = crc32fast::hash(format!("{selection:?} {:?}", args.into).as_bytes());
        let mut read = reader.read(Plan::new(selection, flushes, args.into))?;
        summary.lost_up_to = read.lost_up_to;
        check_plan(&mut reader, &read, args)?;
        if let (Some(flush), None) = (summary.flush, is_announced) {
            print_note(read.plan.flushes.describe(flush));
        }

        let clock = Clock::read(reader.client)?;
        // The status has the number of keys only for users who may read them all.
        let may_read_all_keys = status.keys.is_some();
        let rules = Rules {
            sees_all_keys: reader.find_split_revisions(&mut read, may_read_all_keys)?,
            is_alone: args.alone,
            versions: reader.read_versions(&mut read, clock)?,
            now_ms: clock.unix_ms(),
            is_forced: args.force,
            can_replace: reader.client.protocol_version() >= REPLACING_PROTOCOL,
        };
        let steps = decisions::decide(read.plan, &rules, memory)?;
        if summary.flush.is_some() {
            checks::check_flushed_collections(&steps)?;
        }
        Ok((steps, read.end))
    }

    /// Makes the writes of a plan of `revision`, after the last checks and the user's answer.
    fn write(mut self, steps: Vec<Step>, revision: u64, range: &Range) -> Result<Exit, UndoError> {
        let mut writes = Vec::from_iter(steps.into_iter().filter_map(|step| match step.verdict {
            Verdict::Write { operation, version, ends_collection } => {
                Some(Write::new(operation, version, ends_collection))
            }
            Verdict::Leave | Verdict::Conflict(_) => None,
        }));
        self.summary.transactions = write::put_in_order(&mut writes);
        self.announce();

        let cluster_id = self.client.cluster_id().map_or(0, ClusterId::get);
        if self.args.dry_run || writes.is_empty() {
            if !self.args.dry_run && self.summary.exit() == Exit::Done {
                Journal::delete_earlier(cluster_id, self.request);
            }
            self.summary.changed = writes.len() as u64;
            self.summary.print(self.global);
            return Ok(self.summary.exit());
        }
        if must_ask(self.args) && !confirm(&format!("Change {}?", counted(writes.len() as u64, "key")))? {
            return Err(CliError::new(Exit::No, "nothing was changed").into());
        }

        // One transaction is refused as a whole.
        let status = node_status(&mut self.client).unwrap_or_default();
        if self.summary.transactions > 1 && !self.args.partial {
            room::check_quota(&writes, &status)?;
            if status.users.as_deref() != Some("off") {
                checks::check_rights(&mut self.client, &writes)?;
            }
        }

        let head = Head {
            cluster_id,
            request: self.request,
            is_forced: self.args.force && self.args.into.is_none(),
            range: self.args.into.map_or(range.clone(), |db| Range::of_prefix(database::prefix(db))),
            writes: writes.len() as u64,
            skipped: self.summary.skipped,
            lost_up_to: self.summary.lost_up_to,
        };
        let summary = std::mem::take(&mut self.summary);
        let mut run = self.prepare_run()?;
        run.choices.is_forced = head.is_forced;
        let journal = Journal::create(head, revision, writes, &status, run.memory)
            .map_err(|error| CliError::not_done(format!("nothing was changed, because {error}")))?;
        Ok(run.begin(journal, summary)?)
    }

    fn prepare_run(&mut self) -> Result<Run<'_>, UndoError> {
        Ok(Run {
            global: self.global,
            clock: Clock::read(&mut self.client)?,
            client: &mut self.client,
            memory: &self.memory,
            choices: Choices { is_forced: self.args.force, is_partial: self.args.partial },
            is_interrupted: catch_signals()?,
        })
    }

    /// Prints what the user must know before the writes.
    fn announce(&self) {
        let Summary { to, lost_up_to, transactions, .. } = self.summary;
        if let Some(to) = to {
            print_error(&format!("this returns to revision {to}; to run or repeat exactly this undo, use --to {to}"));
        }
        if let Some(lost) = lost_up_to {
            print_error(&format!(
                "the history no longer has the changes up to revision {lost}, so this takes back only the later ones. \
                 {OTHER_SOURCES}"
            ));
        }
        if transactions > 1 {
            print_note(format_args!("this takes {transactions} transactions, so others may see a part of it"));
        }
    }
}

/// The revision before the flush that `--flush` stands for.
fn choose_flush(named: Option<u64>, flushes: &Flushes, status: &StatusView, args: &UndoArgs) -> CliResult<u64> {
    // Files have the records of their flushes.
    let needs_records = named.is_none() || args.files().is_none();
    if needs_records && status.flushes.is_none() {
        return Err(CliError::not_done("the node does not name its flushes: that needs the right to read all keys"));
    }

    named.or(flushes.newest(args.from)).ok_or_else(|| {
        let words =
            "no flush is known. One within a transaction or script is an ordinary revision: `synod history` shows it";
        CliError::new(Exit::No, words)
    })
}

/// Refuses a plan that has only a part of a flush, or does not fit the database of `--into`.
fn check_plan(reader: &mut Reader<'_>, Read { plan, .. }: &Read, args: &UndoArgs) -> Result<(), UndoError> {
    match plan.selection.mistake {
        Mistake::Flush(flush) => checks::check_flush(plan, flush)?,
        _ if args.partial => {}
        Mistake::Revisions(_) | Mistake::After(_) => checks::check_no_part_of_flush(reader, plan)?,
    }
    match plan.target {
        Some(db) => checks::check_target(plan, db, args.force),
        None => Ok(()),
    }
}
