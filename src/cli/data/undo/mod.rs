//! `synod undo`: takes changes back, from the nodes' history or from files.
//!
//! `undo-is-whole`: Without `--partial`, an undo that finds a conflict writes nothing. One that meets a conflict while it writes
//! stops there, and can be resumed.
//!
//! It has three stages, and `refusals` has the checks that run between them:
//! 1. `read` turns a `selection` into `changes`: each key's old and present `state`, and the `versions` of collections.
//! 2. `decide` gives each key a step, and `plan` orders their writes (`operation`).
//! 3. `write` saves the writes in a journal, and sends them.
//!
//! For other commands: `offer`, the undo command that they print; `trail`, its revisions; `losses`, their warnings.

mod args;
mod changes;
mod context;
mod decide;
pub(super) mod losses;
mod memory;
mod offer;
mod operation;
mod packing;
mod plan;
mod read;
mod refusals;
mod report;
mod revisions;
mod selection;
mod state;
mod trail;
mod versions;
mod write;

pub(crate) use args::UndoArgs;
pub(crate) use offer::{Affected, offer};
pub(super) use report::step_line;
pub(crate) use trail::Trail;

use super::history::{OTHER_SOURCES, is_compacted};
use super::show::show_error;
use crate::collection_writes::requests::node_status;
use crate::collection_writes::usage::overheads_of;
use crate::data::sweeps::Sweeps;
use crate::{CliError, CliResult, Exit, Global};
use context::{Context, UndoError, is_forbidden};
use decide::Decisions;
use memory::Memory;
use plan::Plan;
use report::Summary;
use selection::{Mistake, Selection};
use synod_client::blocking::Client;
use synod_command::console::{print_error, print_note};
use synod_proto::kv::Range;

pub(crate) fn execute(global: &Global, args: &UndoArgs) -> CliResult {
    let range = args.range()?;
    refusals::check_arguments(args)?;

    match run(global, args, global.client()?, range.clone()) {
        Ok(exit) => Ok(exit),
        Err(UndoError::Local(error)) => Err(error),
        Err(UndoError::Cluster(error)) => {
            let is_compacted = is_compacted(&error);
            let may_narrow = is_forbidden(&error) && !range.is_one_key();
            let exit = show_error(global, error);
            if is_compacted {
                print_error(OTHER_SOURCES);
            } else if may_narrow {
                print_error("name keys that you may read with --prefix or --key");
            }
            exit
        }
    }
}

fn run(global: &Global, args: &UndoArgs, mut client: Client, range: Range) -> Result<Exit, UndoError> {
    // After a read, the node has applied every flush that was acknowledged before.
    client.revision()?;
    let status = node_status(&mut client).ok_or_else(|| CliError::not_done("no node has answered with its status"))?;
    let context = &mut Context { global, args, client, status, memory: Memory::new(), nodes: Vec::new() };
    if let Some(path) = &args.resume {
        return write::resume(context, path);
    }

    let sweeps = Sweeps::of(&context.status);
    let mistake = if let Some(named) = args.flush {
        Mistake::Flush(refusals::require_flush(named.or(sweeps.newest_flush(args.from, args.into)), context)?)
    } else if let Some(point) = args.to {
        Mistake::After(read::revision_of(context, point)?)
    } else {
        Mistake::Revisions(args.revisions.clone())
    };
    let selection = Selection { mistake, range, db: args.from, user: args.user.clone(), target: args.into };
    refusals::check_target_is_empty(&mut context.client, &selection)?;

    let changes = read::changes(context, &selection, sweeps)?;
    if let Some(words) = changes.selection.mistake.flush().and_then(|flush| changes.sweeps.describe(flush)) {
        print_note(words);
    }
    let is_part = refusals::check_changes(&changes, args)?;

    let plan = Plan::new(Decisions::new(changes, args.force), overheads_of(&context.status));
    refusals::check_flushed_collections(&plan)?;
    let summary = Summary { is_part, ..Summary::of(&plan, args) };
    report::print_steps(global, &plan, args)?;
    refusals::check_conflicts(&plan, args).inspect_err(|_| summary.print(global))?;
    refusals::check_space(context, &plan)?;
    summary.announce();
    if args.dry_run {
        return Ok(Summary { changed: plan.totals.writes, ..summary }.conclude(global));
    }

    refusals::check_writes(&mut context.client, &plan, args)?;
    write::begin(context, plan, summary)
}
