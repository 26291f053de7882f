//! Collects the keys that a mistake has changed, and what has become of them. Files and the nodes' history feed it alike.
//!
//! Not here: what an undo then does with each key (`decisions`).

use super::flushes::Flushes;
use super::selection::{Mistake, Selection};
use super::state::{State, is_same};
use super::versions::{Versions, Wanted};
use crate::cli::data::changes::{Change, Outline};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use synod_command::render::quote;
use synod_proto::kv::elements::is_staging_key;
use synod_proto::kv::{ChangeCause, Details, Expires};
use synod_redis::database;

/// Later versions of a collection that are compared with the old one. If a key has had more, any of them may have been it.
pub(super) const REFILLS_MAX: usize = 8;

pub(super) struct Plan {
    pub(super) selection: Selection,
    pub(super) flushes: Flushes,
    pub(super) tracks: BTreeMap<Bytes, Track>,
    /// For each flush, the number of its deletes that are undone.
    pub(super) flush_deletes: BTreeMap<u64, u64>,
    /// The undone revisions of ordinary writes, and whether each has also changed a key that the selection leaves out.
    pub(super) is_split: BTreeMap<u64, bool>,
    /// The database of `--into`.
    pub(super) target: Option<u8>,
    /// A revision after the mistake in which that database has got a key.
    pub(super) target_used_in: Option<u64>,
    /// Whether changes between the end of the files and the nodes' history are unknown.
    pub(super) has_gap: bool,
}

/// One key. Most are absent after the mistake, so only `old` is not boxed.
#[derive(Default)]
pub(super) struct Track {
    /// The revisions of the undone changes; never empty.
    pub(super) revisions: Vec<u64>,
    /// Before the first of them; `None`: absent.
    pub(super) old: Option<State>,
    /// After the last of them, and after the expiry of its value.
    pub(super) left: Option<Box<State>>,
    /// After the last change that was seen.
    pub(super) current: Option<Box<State>>,
    /// The last write that is not undone, in words, while `current` differs from `left`.
    pub(super) later: Option<String>,
    /// A write that is not undone, but that an undone change has replaced. Returning to `old` would take it back too.
    pub(super) between: Option<String>,
    /// Whether `old` is a collection, and the next version of its key was one too.
    pub(super) was_edited_or_replaced: bool,
    /// The collections that the key has held after the first undone revision. Bound: [`REFILLS_MAX`], and one more.
    pub(super) refills: Vec<State>,
}

impl Plan {
    pub(super) fn new(selection: Selection, flushes: Flushes, target: Option<u8>) -> Plan {
        Plan {
            selection,
            flushes,
            tracks: BTreeMap::new(),
            flush_deletes: BTreeMap::new(),
            is_split: BTreeMap::new(),
            target,
            target_used_in: None,
            has_gap: false,
        }
    }

    /// Whether a change may be one of those to take back. Only its details can tell for sure.
    pub(super) fn may_undo(&self, change: Outline<'_>) -> bool {
        let Selection { mistake, .. } = &self.selection;
        let is_possible = match mistake {
            Mistake::Flush(flush) => change.is_removal && self.flushes.covers(*flush, change.key),
            Mistake::Revisions(_) | Mistake::After(_) => true,
        };
        is_possible && mistake.may_include(change.revision) && self.selection.covers(change.key)
    }

    /// Whether [`Plan::add`] needs this change.
    pub(super) fn wants(&self, change: Outline<'_>) -> bool {
        self.may_undo(change) || self.tracks.contains_key(change.key)
    }

    /// Takes the next change of a key.
    pub(super) fn add(&mut self, change: Change) {
        let may_undo = self.may_undo(change.outline()) && change.is_by(self.selection.user.as_deref());
        let Change { change, details, before } = change;
        let previous = before.and_then(|before| before.previous).map(|(details, entry)| State::of(&details, &entry));
        let flush = previous.as_ref().and_then(|old| self.flushes.between(&change.key, old.version, change.revision));
        let is_undone = match self.selection.mistake {
            Mistake::Flush(wanted) => may_undo && flush == Some(wanted),
            Mistake::Revisions(_) | Mistake::After(_) => may_undo,
        };

        let is_write = details.provenance.as_ref().is_none_or(|it| it.cause == ChangeCause::Write);
        if is_undone && let Some(flush) = flush {
            *self.flush_deletes.entry(flush).or_default() += 1;
        } else if is_undone && is_write {
            self.is_split.entry(change.revision).or_default();
        }

        // The temporary key of an import or of another undo expires by itself.
        if is_staging_key(&change.key) {
            return;
        }

        let state = |value| State { value, version: change.revision, expires: details.expires.clone() };
        let current = change.typed_value().map(state);
        if is_undone {
            let track = self.tracks.entry(change.key).or_insert_with(|| Track::begin(previous, current.as_ref()));
            track.on_undone(change.revision, current);
        } else if let Some(track) = self.tracks.get_mut(&change.key) {
            let write = is_write.then(|| describe_change(change.revision, &details));
            track.on_later(&change.key, current, write);
        }
    }

    /// Takes a change of any key, after [`Plan::add`] has had its revision.
    pub(super) fn note(&mut self, change: Outline<'_>) {
        if let Some(is_split) = self.is_split.get_mut(&change.revision) {
            *is_split |= !self.selection.covers(change.key) && !is_staging_key(change.key);
        }

        let is_in_target = self.target.is_some() && database::owner(change.key) == self.target;
        if is_in_target && !change.is_removal && change.revision > self.selection.mistake.after() {
            self.target_used_in = Some(change.revision);
        }
    }

    /// Whether the decisions may need the elements of this version of a collection.
    pub(super) fn may_need(&self, key: &[u8], version: u64) -> bool {
        self.tracks.get(key).is_some_and(|track| {
            track.old.iter().chain(track.left.as_deref()).chain(&track.refills).any(|state| state.version == version)
        })
    }

    /// The leases that old values need, and that had not ended when their source saw them.
    pub(super) fn leases(&self) -> BTreeSet<Bytes> {
        let old = self.tracks.values().filter_map(|track| track.old.as_ref());
        old.filter_map(State::lease).cloned().collect()
    }

    /// Notes that these leases have ended since.
    pub(super) fn end_leases(&mut self, ended: &BTreeSet<Bytes>) {
        for old in self.tracks.values_mut().filter_map(|track| track.old.as_mut()) {
            if let Some(id) = old.lease().filter(|id| ended.contains(*id)) {
                old.expires = Some(Expires::WithEndedLease(id.clone()));
            }
        }
    }

    /// The past versions of collections that the decisions need.
    pub(super) fn past_versions(&self) -> Vec<Wanted> {
        let mut wanted = Vec::new();
        for (key, track) in &self.tracks {
            let may_be_unchanged = track.later.is_some() && track.holds_collection();
            let left = if may_be_unchanged { track.left.as_deref() } else { None };
            let may_repeat_jobs = match self.target {
                Some(_) => track.old.as_ref().is_some_and(State::is_collection),
                None => track.has_lost_collection() && track.refills.len() <= REFILLS_MAX,
            };
            let refills = if may_repeat_jobs { &track.refills[..] } else { &[] };
            let states = track.old.iter().chain(left).chain(refills).filter(|state| state.is_collection());

            for version in BTreeSet::from_iter(states.map(|state| state.version)) {
                let is_old = track.old.as_ref().is_some_and(|old| old.version == version);
                let must_be_kept = is_old && track.was_edited_or_replaced;
                wanted.push(Wanted { key: key.clone(), version, total_max: u64::MAX, must_be_kept });
            }
        }
        wanted
    }

    /// The collections that exist now, and may equal one of the `past` versions.
    pub(super) fn present_versions(&self, past: &Versions) -> Vec<Wanted> {
        let wanted = self.tracks.iter().filter_map(|(key, track)| {
            let current = track.current.as_deref().filter(|current| current.is_collection())?;
            let earlier = track.old.iter().chain(track.left.as_deref());
            let totals = earlier.filter_map(|state| past.total(key, state.version));
            Some(Wanted { key: key.clone(), version: current.version, total_max: totals.max()?, must_be_kept: false })
        });
        wanted.collect()
    }
}

impl Track {
    /// The first undone change has replaced `old` by `next`.
    fn begin(old: Option<State>, next: Option<&State>) -> Track {
        let was_edited_or_replaced = [old.as_ref(), next].iter().all(|state| state.is_some_and(State::is_collection));
        Track { old, was_edited_or_replaced, ..Track::default() }
    }

    fn on_undone(&mut self, revision: u64, current: Option<State>) {
        self.set_current(current);
        self.revisions.push(revision);
        self.between = self.later.take().or(self.between.take());
        self.left.clone_from(&self.current);
    }

    /// Takes a change that is not undone. `write`: its description; `None`: the key has expired.
    pub(super) fn on_later(&mut self, key: &Bytes, current: Option<State>, write: Option<String>) {
        self.set_current(current);
        if is_same(key, self.left.as_deref(), self.current.as_deref(), &Versions::default()) {
            self.later = None;
        } else if write.is_some() {
            self.later = write;
        } else if self.later.is_none() {
            // This expiry is no conflict, but a consequence of the change that is being undone.
            self.left = None;
        }
    }

    fn set_current(&mut self, current: Option<State>) {
        if !self.revisions.is_empty() && self.refills.len() <= REFILLS_MAX {
            self.refills.extend(current.iter().filter(|current| current.is_collection()).cloned());
        }
        self.current = current.map(Box::new);
    }

    pub(super) fn holds_collection(&self) -> bool {
        self.current.as_deref().is_some_and(State::is_collection)
    }

    /// Whether the key held a collection, and holds none now.
    pub(super) fn has_lost_collection(&self) -> bool {
        self.old.as_ref().is_some_and(State::is_collection) && !self.holds_collection()
    }
}

pub(super) fn describe_change(revision: u64, details: &Details) -> String {
    let provenance = details.provenance.as_ref();
    let user = provenance.and_then(|it| it.user.as_ref()).map(|user| format!(" by {}", quote(user.as_bytes())));
    let time = provenance.map(|it| format!(" at {}", it.time()));
    format!("it was changed again in revision {revision}{}{}", user.unwrap_or_default(), time.unwrap_or_default())
}
