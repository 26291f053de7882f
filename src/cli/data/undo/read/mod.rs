//! The first stage: reads the changes from files as far as they reach, and then from the nodes' history up to now.
//!
//! `undo-reports-no-half-source`: If any undone change is in neither, that ends the reading, or the [`Changes`] say so. If just
//! later changes are missing, the keys are read as they are now, and the changes note the gap.

mod files;
mod history;
mod tracker;

use super::changes::{Changes, REFILLS_MAX, Track, Tracks};
use super::context::UndoError::{self, Source};
use super::context::{Context, Shortfall, each_present, is_forbidden, rehearse};
use super::revisions::Revisions;
use super::selection::{Mistake, Selection};
use super::state::State;
use super::versions::{VersionId, Versions, Wanted, version_id};
use crate::cli::collection_writes::clock::Clock;
use crate::cli::data::changed_keys::Span;
use crate::cli::data::history::{self as past, each_change, is_compacted, last_revision, next_start};
use crate::cli::data::sweeps::{Sweep, Sweeps};
use crate::cli::diagnosis::STATUS_TIMEOUT;
use crate::cli::salvage;
use bytes::Bytes;
use files::{Collections, Playback, Replayed};
use history::{add_history, add_present};
use std::collections::BTreeMap;
use synod_client::blocking::{Client, Error};
use synod_client::probe::Survey;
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

pub(super) fn changes(context: &mut Context<'_>, selection: &Selection, sweeps: &Sweeps) -> Result<Changes, UndoError> {
    let (changes, replayed) = read_tracks(context, selection, sweeps)?;
    let partly_named = find_partly_named(context, &changes)?;
    let versions = read_versions(context, &changes, replayed)?;
    let now_ms = Clock::read(&mut context.client)?.unix_ms();
    Ok(Changes { partly_named, versions, now_ms, ..changes })
}

fn read_tracks(context: &mut Context<'_>, selection: &Selection, sweeps: &Sweeps) -> Read {
    let mistake = &selection.mistake;
    let end = last_revision(&mut context.client, &selection.range)?;
    let revision = mistake.last().unwrap_or(mistake.after());
    if revision > end {
        return Err(Source(Shortfall::Future { revision, end }));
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
            return Err(Source(Shortfall::FlushLeftMemory));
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
        return Err(Source(Shortfall::LostWrites));
    }

    let after = replayed.end.max(tracker.changes.selection.mistake.after());
    match add_history(context, &mut tracker, Span { after, end }) {
        Err(error) if is_compacted(&error) && has_whole_mistake(&replayed, &tracker.changes) => {
            tracker.changes.has_gap = true;
            add_present(context, &mut tracker.changes.tracks)?;
        }
        Err(error) if is_compacted(&error) => {
            return Err(Source(Shortfall::EndsEarly { end: replayed.end, damage: replayed.damage }));
        }
        added => added?,
    }

    note_ended_leases(&mut context.client, &mut tracker.changes.tracks)?;
    Ok((Changes { end, ..tracker.changes }, replayed.collections))
}

/// See [`Changes::partly_named`].
fn find_partly_named(context: &mut Context<'_>, changes: &Changes) -> Result<Option<Sweep>, UndoError> {
    let Changes { selection, sweeps, swept, .. } = changes;
    if selection.mistake.last().is_none() || selection.range.is_one_key() || context.args.partial {
        return Ok(None);
    }

    for (&sweep, &named) in swept {
        if sweeps.keys(sweep, selection.db) == Some(named) || changes.named_prefix_deletes().any(|it| it == sweep) {
            continue;
        }

        // Only reading the sweep shows how many of its keys the selection has.
        let mistake = match sweep {
            Sweep::Flush(flush) => Mistake::Flush(flush),
            Sweep::PrefixDelete(after) => Mistake::Revisions(vec![Revisions { first: after + 1, last: after + 1 }]),
        };
        match read_tracks(context, &Selection { mistake, user: None, target: None, ..selection.clone() }, sweeps) {
            Ok((whole, _)) if whole.swept.get(&sweep) == Some(&named) => {}
            Err(UndoError::Cluster(error)) if !is_compacted(&error) => return Err(error.into()),
            Err(UndoError::Local(error)) => return Err(error.into()),
            _ => return Ok(Some(sweep)),
        }
    }
    Ok(None)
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
fn note_ended_leases(client: &mut Client, tracks: &mut Tracks) -> Result<(), Error> {
    let leased = Vec::from_iter(tracks.iter().filter_map(|(key, track)| Some((track.old?.lease()?.clone(), key))));
    let mut has_ended = BTreeMap::new();
    for (id, key) in leased {
        // A lease that the user may not read counts as alive, so that the write reports the missing right.
        if !has_ended.contains_key(&id) {
            match client.lease(id.clone()) {
                Err(error) if !is_forbidden(&error) => return Err(error),
                lease => has_ended.insert(id.clone(), matches!(lease, Ok(None))),
            };
        }
        if let (true, Some(track)) = (has_ended[&id], tracks.get(&key)) {
            let old = track.old.map(|old| State { expires: Expires::WithEndedLease(id), ..old });
            tracks.insert(&key, Track { old, ..track });
        }
    }
    Ok(())
}

/// The elements of the collections that may be restored, and of those that must be compared with them.
fn read_versions(context: &mut Context<'_>, changes: &Changes, mut replayed: Collections) -> Result<Versions, Error> {
    let Context { global, client, memory, .. } = context;
    let clock = Clock::read(client)?;
    let is_in_place = changes.selection.target.is_none();
    let past = || changes.tracks.iter().flat_map(move |(key, track)| past_versions(&key, &track, is_in_place));

    let mut versions = Versions::default();
    for id in past().map(|wanted| version_id(&wanted.key, wanted.version)) {
        if let Some(collection) = replayed.remove(&id) {
            versions.add_replayed(id, &collection, clock.unix_ms(), memory).map_err(Error::Io)?;
        }
    }

    // The client's node may have restarted, so the others are asked for what it lacks. One that fails has nothing.
    if !versions.read(client, past(), clock, memory)? {
        let nodes = global.survey(STATUS_TIMEOUT).and_then(Survey::statuses).map_err(Error::Io)?;
        for node in nodes.iter().filter(|node| node.answer.is_ok() && node.via.is_none() && node.stray.is_none()) {
            let mut other = global.client_of_node(&node.address).map_err(Error::Io)?;
            if let Err(error @ Error::Io(_)) = versions.read(&mut other, past(), clock, memory) {
                return Err(error);
            }
        }
    }

    // A collection that exists now is read only to compare it with an old one, and only if it is no longer.
    let present = changes.tracks.iter().filter_map(|(key, track)| {
        let version = track.current.filter(|current| current.is_collection() && is_in_place)?.version;
        let earlier = track.old.iter().chain(&track.left).filter_map(|state| versions.get(&key, state.version));
        Some(Wanted { total_max: earlier.map(|it| it.total).max()?, key, version, must_be_kept: false })
    });
    let present = Vec::from_iter(present);
    versions.read(client, present.into_iter(), clock, memory)?;
    Ok(versions)
}

/// The past versions of a key's collections that its decision needs.
fn past_versions(key: &Bytes, track: &Track, is_in_place: bool) -> Vec<Wanted> {
    let mut states = Vec::from_iter(&track.old);

    // Later writes may have given the key the elements again that the mistake has left.
    if track.later.is_some() && track.holds_collection() {
        states.extend(&track.left);
    }
    // An earlier undo may have restored the key.
    if !is_in_place || (!track.holds_collection() && track.refills.len() <= REFILLS_MAX) {
        states.extend(&track.refills);
    }

    let old_version = track.old.as_ref().map(|old| old.version);
    let wanted = states.into_iter().filter(|state| state.is_collection()).map(|state| Wanted {
        key: key.clone(),
        version: state.version,
        total_max: u64::MAX,
        must_be_kept: track.was_edited_or_replaced && old_version == Some(state.version),
    });
    wanted.collect()
}
