//! The first stage: reads the changes from files as far as they reach, and then from the nodes' history up to now.
//!
//! `undo-reports-no-half-source`: If any undone change is in neither, that ends the reading, or the [`Changes`] say so. If just
//! later changes are missing, the keys are read as they are now, and the changes note the gap.

mod cuts;
mod files;
mod history;
mod tracker;

use super::changes::{Changes, REFILLS_MAX, Track, Tracks};
use super::context::{Context, UndoError, each_present, is_forbidden, rehearse};
use super::refusals::incomplete;
use super::selection::{Mistake, Selection};
use super::state::State;
use super::versions::{VersionId, Versions, Wanted, version_id};
use crate::collection_writes::clock::Clock;
use crate::data::changed_keys::Span;
use crate::data::history::{self as past, OTHER_SOURCES, each_change, is_compacted, last_revision, next_start};
use crate::data::sweeps::{Sweep, Sweeps};
use crate::{CliError, salvage};
use bytes::Bytes;
use files::{Collections, Playback, Replayed};
use history::{add_history, add_present};
use std::collections::BTreeMap;
use synod_client::blocking::Error;
use synod_client::status::StatusView;
use synod_engine::salvage::{RestorePoint, Target};
use synod_proto::kv::{Action, Details, Expires, Point, Range};
use tracker::Tracker;

/// The changes without their `versions`, and the collections that the files had.
type Read = Result<(Changes, Collections), UndoError>;

/// The revision that `--to` stands for.
pub(super) fn revision_of(context: &mut Context<'_>, point: Point) -> Result<u64, UndoError> {
    match (past::revision_of(&mut context.client, point, false), salvage::target_of(point)) {
        (Err(error), Target::Date(unix_ms)) if is_compacted(&error) && context.args.has_files() => {
            let now_ms = Clock::read(&mut context.client)?.unix_ms();
            Playback::new(context).revision_at(unix_ms, now_ms)
        }
        (revision, _) => Ok(revision?),
    }
}

pub(super) fn changes(
    context: &mut Context<'_>,
    selection: &Selection,
    mut sweeps: Sweeps,
) -> Result<Changes, UndoError> {
    // A node that has restarted knows no finished prefix delete, and leaves the reading of older changes to the others.
    if context.status.oldest_revision.is_none_or(|oldest| oldest > selection.mistake.after()) {
        for status in context.nodes()?.iter().flat_map(|node| &node.answer) {
            sweeps.learn_status(&StatusView::from_json(status));
        }
    }

    let (changes, replayed) = read_tracks(context, selection, &sweeps)?;
    let cut = cuts::find(context, &changes)?;
    let versions = read_versions(context, &changes, replayed)?;
    let now_ms = Clock::read(&mut context.client)?.unix_ms();
    Ok(Changes { cut, versions, now_ms, ..changes })
}

fn read_tracks(context: &mut Context<'_>, selection: &Selection, sweeps: &Sweeps) -> Read {
    let mistake = &selection.mistake;
    let end = last_revision(&mut context.client, &selection.range)?;
    let revision = mistake.last().unwrap_or(mistake.after());
    if revision > end {
        let words = format!("revision {revision} is in the future: the revision of the store is {end}");
        return Err(CliError::usage(words).into());
    }

    let new_tracker = || {
        let changes = Changes { selection: selection.clone(), sweeps: sweeps.clone(), end, ..Changes::default() };
        Tracker { changes, ..Tracker::default() }
    };
    if context.args.has_files() {
        return read_files(context, new_tracker());
    }

    // If the oldest of the named revisions are lost, the others are read. `--to` would then mean another point.
    let mut lost_up_to = None;
    let mut attempt = 0;
    loop {
        let mut tracker = new_tracker();
        let after = lost_up_to.unwrap_or(mistake.after());
        let error = match add_history(context, &mut tracker, Span { after, end }) {
            Ok(()) => return Ok((Changes { lost_up_to, ..tracker.changes }, Collections::new())),
            Err(error) => error,
        };
        if is_compacted(&error) && mistake.flush().is_some() {
            return Err(
                incomplete(format!("the nodes' memory no longer has all of this flush. {OTHER_SOURCES}")).into()
            );
        }
        let start = mistake.last().and_then(|last| next_start(&error, attempt, last).filter(|start| *start < last));
        lost_up_to = Some(start.ok_or(error)?);
        attempt += 1;
    }
}

fn read_files(context: &mut Context<'_>, mut tracker: Tracker) -> Read {
    // A node notes what is chosen only together with its next vote. The second entry gives a follower time for that.
    let range = tracker.changes.selection.range.clone();
    let key = if range.start.is_empty() { "undo".into() } else { range.start.clone() };
    for _ in 0..2 {
        let _ = rehearse(&mut context.client, vec![Action::del(key.clone())]);
    }

    let replayed = Playback::new(context).feed(&mut tracker)?;
    let end = last_revision(&mut context.client, &range)?;
    if replayed.end > end || !is_known_to_cluster(context, replayed.witness.as_ref())? {
        let words = "the files have writes that this cluster does not have: its nodes have restarted from old copies";
        return Err(CliError::not_done(words).into());
    }

    let after = replayed.end.max(tracker.changes.selection.mistake.after());
    match add_history(context, &mut tracker, Span { after, end }) {
        Err(error) if is_compacted(&error) && has_whole_mistake(&replayed, &tracker.changes) => {
            tracker.changes.has_gap = true;
            add_present(context, &mut tracker.changes.tracks)?;
        }
        Err(error) if is_compacted(&error) => {
            let next_step = replayed.damage.as_deref().unwrap_or(match context.args.archive {
                Some(_) => "A write reaches the archive after about ten seconds, so try again",
                None => "Name the directory of a node that is up to date",
            });
            let why = format!("{} ends at revision {}", context.args.files(), replayed.end);
            return Err(incomplete(format!("{why}, and the nodes' history begins later. {next_step}")).into());
        }
        added => added?,
    }

    note_ended_leases(context, &mut tracker.changes.tracks)?;
    Ok((Changes { end, ..tracker.changes }, replayed.collections))
}

/// Whether the cluster has made this change, as far as it can tell. Nodes that restart from old copies of their
/// directories keep the cluster's id, and use the same revisions again.
fn is_known_to_cluster(context: &mut Context<'_>, witness: Option<&(Bytes, RestorePoint)>) -> Result<bool, Error> {
    let Some((key, point)) = witness else { return Ok(true) };
    let Context { global, client, .. } = context;
    let is_same = |details: &Details| details.provenance.as_ref().is_none_or(|it| it.unix_ms == point.unix_ms);

    let mut is_found = false;
    let range = Range::of_key(key.clone());
    let read = each_change(global, client, &range, point.revision - 1, point.revision, &mut |change| {
        is_found = is_same(&change.details);
        Ok(())
    });
    match read {
        Ok(()) => Ok(is_found),
        Err(error) if is_compacted(&error) => Ok(client.details(key.clone())?.is_none_or(|(details, entry)| {
            entry.value.version > point.revision || (entry.value.version == point.revision && is_same(&details))
        })),
        Err(error) => Err(error),
    }
}

/// Whether the files alone have all undone changes.
fn has_whole_mistake(replayed: &Replayed, changes: &Changes) -> bool {
    let mistake = &changes.selection.mistake;
    let has_sweep = mistake.flush().is_some() || changes.named_prefix_deletes().next().is_some();
    let reaches_it = match mistake {
        Mistake::Revisions(_) => mistake.last() <= Some(replayed.end),
        Mistake::Flush(flush) => *flush < replayed.end,
        Mistake::After(_) => false,
    };
    reaches_it && !(has_sweep && replayed.ends_within_sweep)
}

/// Finds the leases of old values that have ended after the end of the files.
fn note_ended_leases(context: &mut Context<'_>, tracks: &mut Tracks) -> Result<(), Error> {
    let mut has_ended = BTreeMap::new();
    for rank in 0..tracks.len() {
        let Some((key, track)) = tracks.iter_from(rank).next() else { break };
        let Some(id) = track.old.as_ref().and_then(State::lease).cloned() else { continue };
        context.memory.check().map_err(Error::Io)?;

        // A lease that the user may not read counts as alive, so that the write reports the missing right.
        if !has_ended.contains_key(&id) {
            match context.client.lease(id.clone()) {
                Err(error) if !is_forbidden(&error) => return Err(error),
                lease => has_ended.insert(id.clone(), matches!(lease, Ok(None))),
            };
        }
        if has_ended[&id] {
            let old = track.old.map(|old| State { expires: Expires::WithEndedLease(id), ..old });
            tracks.insert(&key, Track { old, ..track });
        }
    }
    Ok(())
}

/// The elements of the collections that may be restored, and of those that must be compared with them.
fn read_versions(context: &mut Context<'_>, changes: &Changes, mut replayed: Collections) -> Result<Versions, Error> {
    let clock = Clock::read(&mut context.client)?;
    let is_in_place = changes.selection.target.is_none();
    let mut versions = Versions::default();
    let past = || changes.tracks.iter().flat_map(|(key, track)| past_versions(&key, &track));
    read_past(context, &mut versions, &mut replayed, clock, past)?;

    // An earlier undo may have restored a key. Its refills are read one at a time, only to compare them with the old version.
    for nth in 0..=REFILLS_MAX {
        let refills = Vec::from_iter(changes.tracks.iter().filter_map(|(key, track)| {
            let is_needed = !is_in_place || (!track.holds_collection() && track.refills.len() <= REFILLS_MAX);
            let version = track.refills.get(nth).filter(|_| is_needed)?.version;
            let old = track.old?.version;
            Some((Wanted { total_max: versions.get(&key, old)?.total, key, version, must_be_kept: false }, old))
        }));
        if refills.is_empty() {
            break;
        }
        read_past(context, &mut versions, &mut replayed, clock, || refills.iter().map(|(wanted, _)| wanted.clone()))?;
        for (Wanted { key, version, .. }, old) in refills {
            versions.share_or_forget(&key, version, old);
        }
    }

    // A collection that exists now is read only to compare it with an old one, and only if it is no longer.
    let present = changes.tracks.iter().filter_map(|(key, track)| {
        let version = track.current.filter(|current| current.is_collection() && is_in_place)?.version;
        let earlier = track.old.iter().chain(&track.left).filter_map(|state| versions.get(&key, state.version));
        Some(Wanted { total_max: earlier.map(|it| it.total).max()?, key, version, must_be_kept: false })
    });
    let present = Vec::from_iter(present);
    versions.read(&mut context.client, present.into_iter(), clock, &context.memory)?;
    Ok(versions)
}

/// Takes past versions from the files, or else from the nodes.
fn read_past<I: Iterator<Item = Wanted>>(
    context: &mut Context<'_>,
    versions: &mut Versions,
    replayed: &mut Collections,
    clock: Clock,
    past: impl Fn() -> I,
) -> Result<(), Error> {
    for id in past().map(|wanted| version_id(&wanted.key, wanted.version)) {
        if let Some(collection) = replayed.remove(&id) {
            versions.add_replayed(id, &collection, clock.unix_ms(), &context.memory).map_err(Error::Io)?;
        }
    }

    // The client's node may have restarted, so the others are asked for what it lacks. One that fails has nothing.
    if !versions.read(&mut context.client, past(), clock, &context.memory)? {
        let reached = context.nodes().map_err(Error::Io)?.iter().filter(|node| node.via.is_none());
        for address in Vec::from_iter(reached.map(|node| node.address.clone())) {
            let mut other = context.global.client_of_node(&address).map_err(Error::Io)?;
            if let Err(error @ Error::Io(_)) = versions.read(&mut other, past(), clock, &context.memory) {
                return Err(error);
            }
        }
    }
    Ok(())
}

/// The old version of a key's collection, and the one that the mistake has left if later writes may have returned to it.
fn past_versions(key: &Bytes, track: &Track) -> Vec<Wanted> {
    let old = track.old.iter().map(|old| (old, track.was_edited_or_replaced));
    let left = track.left.iter().filter(|_| track.later.is_some() && track.holds_collection());
    let states = old.chain(left.map(|left| (left, false))).filter(|(state, _)| state.is_collection());
    let wanted = |version, must_be_kept| Wanted { key: key.clone(), version, total_max: u64::MAX, must_be_kept };
    states.map(|(state, must_be_kept)| wanted(state.version, must_be_kept)).collect()
}
