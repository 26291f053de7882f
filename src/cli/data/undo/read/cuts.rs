//! Finds out whether the changes are only a part of a sweep or of a write.

use super::{Changes, Context, Mistake, Selection, Span, Sweep, UndoError, incomplete, read_tracks};
use crate::data::changed_keys::each_outline;
use crate::data::history::{OTHER_SOURCES, each_change, is_compacted};
use crate::data::sweeps::UNKNOWN_PREFIX;
use crate::data::undo::revisions::Revisions;
use std::collections::{BTreeMap, BTreeSet};
use synod_client::blocking::Error;
use synod_engine::kv::Tree;
use synod_proto::kv::txn::ACTIONS_MAX;
use synod_proto::kv::{Answer, Done, Query, Range, RangeContent, WriteSpan};
use synod_proto::versions::Capability;
use synod_proto::wire::{RequestOp, Served};
use synod_redis::database;

/// A write goes on in the next revision after this many bytes, or after [`ACTIONS_MAX`] keys.
const REVISION_BYTES_MAX: usize = 2 << 20;

/// See [`Changes::cut`].
pub(super) fn find(context: &mut Context<'_>, changes: &Changes) -> Result<Option<String>, UndoError> {
    let mistake = &changes.selection.mistake;
    if context.status.protocol_version.is_some_and(|version| !Capability::ContinuedRevisions.is_in(version)) {
        let found = match mistake.flush() {
            Some(flush) if context.args.flush == Some(None) => unrecorded_flush(context, changes, flush),
            Some(_) => Ok(None),
            None => unnamed_write(context, changes),
        };
        match found {
            Ok(Some(why)) if mistake.flush().is_some() => return Err(incomplete(why).into()),
            Ok(Some(why)) => return Ok(Some(why)),
            Err(error) if !is_compacted(&error) => return Err(error.into()),
            Ok(None) | Err(_) => {}
        }
    }

    // A read of the past hides a swept key before the history has its delete.
    for (&revision, key) in &changes.maybe_swept {
        let query = Query::Range(Range { content: RangeContent::Keys, ..Range::of_key(key.clone()) });
        match context.client.call(RequestOp::Query(query.at(mistake.before(revision))))? {
            Served::Done(Done { answer: Answer::Page(page), .. }) if !page.entries.is_empty() => {}
            // A replay knows each delete that was unfinished on its way.
            Served::Compacted { .. } if context.args.has_files() => {}
            _ => return Ok(Some(format!("revision {revision} goes on to delete {UNKNOWN_PREFIX}. {OTHER_SOURCES}"))),
        }
    }
    partly_named_sweep(context, changes)
}

fn partly_named_sweep(context: &mut Context<'_>, changes: &Changes) -> Result<Option<String>, UndoError> {
    let Changes { selection, sweeps, swept, .. } = changes;
    if selection.mistake.last().is_none() || selection.range.is_one_key() {
        return Ok(None);
    }

    for (&sweep, &named) in swept {
        if sweeps.keys(sweep, selection.db) == Some(named) || changes.named_prefix_deletes().any(|it| it == sweep) {
            continue;
        }

        // Only reading the sweep shows how many of its keys the selection has.
        let first = sweep.after() + 1;
        let (mistake, name, command) = match sweep {
            Sweep::Flush(flush) => {
                (Mistake::Flush(flush), "flush", format!("--flush={flush}` as a reader of all keys"))
            }
            _ => (Mistake::Revisions(vec![Revisions { first, last: first }]), "prefix delete", format!("{first}`")),
        };
        let why =
            format!("these revisions are only a part of a {name}. Name all of them, or run `synod undo {command}");
        match read_tracks(context, &Selection { mistake, user: None, target: None, ..selection.clone() }, sweeps) {
            Ok((whole, _)) if whole.swept.get(&sweep) == Some(&named) => {}
            Err(UndoError::Cluster(error)) if !is_compacted(&error) => return Err(error.into()),
            _ => return Ok(Some(why)),
        }
    }
    Ok(None)
}

/// Nodes of version 8 do not say where a write ends. It may go on after a full revision, if the next one has the same time.
fn unnamed_write(context: &mut Context<'_>, changes: &Changes) -> Result<Option<String>, Error> {
    let Selection { mistake, range, .. } = &changes.selection;
    let range = if context.status.keys.is_some() { Range::default() } else { range.clone() };
    let borders = match mistake {
        Mistake::Revisions(spans) => Vec::from_iter(spans.iter().rev().flat_map(|span| [span.last, span.first - 1])),
        _ => vec![mistake.after()],
    };
    let is_named = |revision| mistake.names(WriteSpan::single(revision));

    for border in borders.into_iter().filter(|it| (1..changes.end).contains(it) && is_named(*it) != is_named(it + 1)) {
        let (mut keys, mut bytes, mut times) = ([0, 0], 0, BTreeSet::new());
        each_change(context.global, &mut context.client, &range, border - 1, border + 1, &mut |change| {
            if change.write.first == change.write.last {
                keys[usize::from(change.change.revision > border)] += 1;
                bytes += change.change.key.len() + change.value_bytes();
                times.insert(change.details.provenance.map(|it| it.unix_ms));
            }
            Ok(())
        })?;
        if times.len() == 1 && !keys.contains(&0) && (keys[0] >= ACTIONS_MAX || bytes > REVISION_BYTES_MAX) {
            return Ok(Some(format!("revisions {border} and {} may be one write. Take back both", border + 1)));
        }
    }
    Ok(None)
}

/// Version 8 records no flush within a transaction. That may be any write that has ended all of a database's several keys.
fn unrecorded_flush(context: &mut Context<'_>, changes: &Changes, flush: u64) -> Result<Option<String>, Error> {
    // By database: its keys, its last write, the number of keys before that, and how many of those it has ended.
    let mut databases = BTreeMap::<_, (Tree, u64, usize, usize)>::new();
    let (mut removed_in, mut found) = (0, None);
    let span = Span { after: flush, end: changes.end };
    each_outline(context.global, &mut context.client, &Range::default(), span, &mut |change| {
        let (keys, write, before, ended) = databases.entry(database::owner(change.key)).or_default();
        if *write != change.write.first {
            (*write, *before, *ended) = (change.write.first, keys.len(), 0);
        }
        *ended += usize::from(keys.contains(change.key));
        if change.is_removal {
            removed_in = *write;
            keys.remove(change.key);
        } else if changes.sweeps.covers(Sweep::Flush(flush), change.key) {
            keys.insert(change.key, b"");
        }
        found = (*ended > 1 && ended == before && removed_in == *write).then_some(*write).or(found);
        context.memory.check()
    })?;
    let way_on = format!("`synod undo --flush={flush}` takes back the last one that is certain");
    Ok(found.map(|at| format!("revision {at} may be a flush within a transaction: see `synod undo {at}`. {way_on}")))
}
