//! The reasons to refuse an undo as a whole, before its first write. The conflicts of single keys are in `decisions`.

use super::decisions::{Step, Verdict};
use super::error::{UndoError, is_forbidden};
use super::plan::Plan;
use super::present::rehearse;
use super::reading::Reader;
use super::selection::{Mistake, Selection};
use super::state::{Obstacle, Operation, State};
use super::write::Write;
use crate::cli::CliError;
use crate::cli::data::history::OTHER_SOURCES;
use std::collections::BTreeSet;
use synod_client::blocking::{Client, Error};
use synod_command::console::counted;
use synod_command::render::quote;
use synod_proto::kv::txn::ACTIONS_MAX;
use synod_proto::kv::{Action, Range, RangeContent};
use synod_redis::database;

/// Checks that a plan of `--flush` has all keys of that flush (`undo-reports-no-half-source`).
pub(super) fn check_flush(plan: &Plan, flush: u64) -> Result<(), UndoError> {
    let Plan { selection, flushes, .. } = plan;
    let is_selected = |db: &u8| selection.db.is_none_or(|only| only == *db);
    if let Some(db) = flushes.uncertain_databases(flush).find(is_selected) {
        return Err(UndoError::incomplete(format!(
            "database {db} was flushed several times after revision {flush}, so the nodes no longer know whether that \
             flush included it. --from db=N restores another database. {OTHER_SOURCES}"
        )));
    }
    if !flushes.is_known(flush) {
        let words = format!("there was no flush after revision {flush}: each node logs the revision of a flush");
        return Err(CliError::usage(words).into());
    }

    if let Some(db) = selection.db
        && flushes.keys(flush, Some(db)) == Some(0)
    {
        return Err(CliError::usage(format!("that flush deleted no key of database {db}")).into());
    }

    let found = plan.flush_deletes.get(&flush).copied().unwrap_or(0);
    match flushes.keys(flush, selection.db) {
        Some(keys) if found < keys && !selection.has_bounds() => {
            Err(UndoError::incomplete(format!("only {found} of its {keys} keys were found. {OTHER_SOURCES}")))
        }
        _ => Ok(()),
    }
}

/// Checks that the source has the elements of all collections that a flush has deleted.
pub(super) fn check_flushed_collections(steps: &[Step]) -> Result<(), UndoError> {
    let mut missing = steps.iter().filter(|step| matches!(step.verdict, Verdict::Conflict(Obstacle::NotInSource)));
    let Some(first) = missing.next() else { return Ok(()) };
    let collections = counted(1 + missing.count() as u64, "collection");
    Err(UndoError::incomplete(format!(
        "the nodes' memory lacks {collections} of this flush, such as {}. {OTHER_SOURCES}",
        quote(&first.key)
    )))
}

/// Checks that named revisions include all deletes of a flush, or none.
pub(super) fn check_no_part_of_flush(reader: &mut Reader<'_>, plan: &Plan) -> Result<(), UndoError> {
    let Plan { selection, flushes, .. } = plan;
    if selection.range.is_one_key() {
        return Ok(());
    }

    for (&flush, &named) in &plan.flush_deletes {
        if matches!(selection.mistake, Mistake::After(after) if after <= flush) {
            continue;
        }

        let is_whole = match flushes.keys(flush, selection.db) {
            Some(keys) if keys == named || !selection.has_bounds() => keys == named,
            // Only reading the flush shows how many of its keys the selection has.
            _ => {
                let whole = Selection { mistake: Mistake::Flush(flush), user: None, ..selection.clone() };
                match reader.read(Plan::new(whole, flushes.clone(), None)) {
                    Ok(read) => read.plan.flush_deletes.get(&flush) == Some(&named),
                    Err(UndoError::Local(CliError::Failed { .. })) => false,
                    Err(error) => return Err(error),
                }
            }
        };

        if !is_whole {
            return Err(UndoError::incomplete(format!(
                "these revisions are only a part of a flush. Name all of them, or run `synod undo --flush={flush}` as a \
                 user who may read all keys. --partial takes back only this part"
            )));
        }
    }
    Ok(())
}

/// Checks that the database of `--into` has no key.
pub(super) fn check_empty(client: &mut Client, db: u8) -> Result<(), UndoError> {
    let range = Range { content: RangeContent::Keys, ..Range::of_prefix(database::prefix(db)) };
    for entry in client.entries(range) {
        let key = entry?.key;
        if database::owner(&key) == Some(db) {
            return Err(UndoError::incomplete(format!("database {db} is not empty: it has the key {}", quote(&key))));
        }
    }
    Ok(())
}

/// Checks that the old keys of a plan can be written to the database `db`, and that no earlier undo has done so.
pub(super) fn check_target(plan: &Plan, db: u8, is_forced: bool) -> Result<(), UndoError> {
    let old = plan.tracks.iter().filter_map(|(key, track)| Some((key, track.old.as_ref()?)));
    let sources = BTreeSet::from_iter(old.clone().filter_map(|(key, _)| database::owner(key)));
    if sources.len() > 1 {
        let list = Vec::from_iter(sources.iter().map(|db| format!("db={db}"))).join(", ");
        let words =
            format!("--into takes the keys of one database, and these are of {list}; choose one with --from db=N");
        return Err(CliError::usage(words).into());
    }

    let doubt = match plan.target_used_in {
        Some(revision) => format!("database {db} got a key in revision {revision}"),
        None if plan.has_gap && old.map(|(_, old)| old).any(State::is_collection) => {
            format!("neither the files nor the history show what database {db} has held lately")
        }
        None => return Ok(()),
    };
    if is_forced {
        return Ok(());
    }
    Err(UndoError::incomplete(format!(
        "{doubt}. If an earlier undo has filled it, its jobs would run twice. Otherwise add --force"
    )))
}

/// Checks that the user may make all writes, so that a missing right cannot stop the undo halfway.
pub(super) fn check_rights(client: &mut Client, writes: &[Write]) -> Result<(), UndoError> {
    let stand_in = |write: &Write| match &write.operation {
        Operation::Action(Action::PutWithLease { key, lease, .. }) => {
            Action::put_with_lease(key.clone(), "", lease.clone())
        }
        _ => Action::del(write.key().clone()),
    };

    for part in writes.chunks(ACTIONS_MAX) {
        match rehearse(client, part.iter().map(stand_in).collect()) {
            Err(error) if is_forbidden(&error) => {
                let Error::NotDone(failure) = error else { unreachable!("a refusal is certain") };
                return Err(UndoError::incomplete(format!("{}. --partial skips such keys", failure.detail)));
            }
            // The writes themselves report any other failure, with the command that finishes.
            Ok(()) | Err(_) => {}
        }
    }
    Ok(())
}
