//! What an undo does with each key, decided from the history and from the versions of collections that a node has kept.
//!
//! `undo-overwrites-nothing-unasked`: A key that does not hold what the undone changes have left is left alone. So is a
//! collection that exists now, unless one named revision has written all of it. States are compared, and not versions, because
//! an undo of a later mistake gives the key a new version. Every write requires the version that the plan has seen.
//!
//! A repeat is safe, because a key that already has its old state needs no write. Workers may have emptied a restored queue,
//! though, and the history does not say which write was an undo. So a collection is not restored if its key has held one again
//! that may have been the same.

use super::merge::merge_advice;
use super::state::{Operation, State, is_same};
use super::stranded::Stranded;
use super::versions::{Versions, Wanted};
use crate::cli::data::changes::Change;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use synod_command::render::quote;
use synod_proto::kv::elements::is_staging_key;
use synod_proto::kv::{Action, ChangeCause, Details, Expires, Range, lock, query};

/// Later versions of a collection that are compared with the old one. If a key has had more, any of them may have been it.
const REFILLS_MAX: usize = 8;

/// The keys that the undone revisions have changed.
#[derive(Default)]
pub(super) struct Plan {
    tracks: BTreeMap<Bytes, Track>,
    stranded: Stranded,
}

#[derive(Default)]
struct Track {
    /// The revisions of the undone changes; never empty.
    revisions: Vec<u64>,
    /// Before the first of them; `None`: absent.
    old: Option<State>,
    /// After the last of them, and after the expiry of its value.
    left: Option<State>,
    /// After the last change that was seen.
    current: Option<State>,
    /// The first undone change was the end of a TTL or lease.
    has_ended: bool,
    /// The last write that is not undone, in words, while `current` differs from `left`.
    later: Option<String>,
    /// A write that is not undone, but that an undone change has replaced. Returning to `old` would take it back too.
    between: Option<String>,
    /// The first collection that an undone change has deleted, or replaced by a string. It is `old`, unless that was edited before.
    deleted: Option<Deleted>,
    /// The collections that the key has held after the first undone revision. Bound: [`REFILLS_MAX`], and one more.
    refills: Vec<State>,
}

struct Deleted {
    collection: State,
    revision: u64,
}

/// What the decisions depend on, beside the history.
pub(super) struct Rules<'a> {
    /// The cluster's time, if any old value has a TTL.
    pub(super) now_ms: u64,
    /// Later changes and existing collections are overwritten.
    pub(super) is_forced: bool,
    /// The user has chosen these very changes, and not a point before them.
    pub(super) names_revisions: bool,
    /// The cluster can replace a key by a collection, on condition of its version.
    pub(super) can_replace: bool,
    pub(super) versions: &'a Versions,
    /// The flags with which a suggested command reaches the cluster.
    pub(super) cluster_flags: &'a [String],
}

/// What happens to one key.
pub(super) struct Step {
    pub(super) key: Bytes,
    pub(super) verdict: Verdict,
    /// For people.
    pub(super) words: String,
    /// The undone revisions that have changed the key.
    pub(super) revisions: Vec<u64>,
    /// Whether the key holds a collection now, which a write would end.
    pub(super) holds_collection: bool,
}

/// The result of a plan.
pub(super) struct Decisions {
    /// Keys that need nothing have no step.
    pub(super) steps: Vec<Step>,
    pub(super) stranded: Stranded,
}

pub(super) enum Verdict {
    Write {
        operation: Operation,
        /// The version that the key must still have; 0: it must be absent.
        version: u64,
    },
    /// The key would be gone without the mistake too, or is a lock.
    Leave,
    /// The key is not restored, although it should be.
    Skip,
}

impl Step {
    pub(super) fn name(&self) -> &'static str {
        match &self.verdict {
            Verdict::Write { operation: Operation::Action(Action::Del { .. }), .. } => "delete",
            Verdict::Write { .. } => "restore",
            Verdict::Leave => "leave",
            Verdict::Skip => "skip",
        }
    }
}

/// The revisions of which some keys are written, and others skipped, in order.
pub(super) fn split_revisions(steps: &[Step]) -> Vec<u64> {
    let of = |is_wanted: fn(&Verdict) -> bool| {
        BTreeSet::from_iter(steps.iter().filter(|step| is_wanted(&step.verdict)).flat_map(|step| &step.revisions))
    };
    let written = of(|it| matches!(it, Verdict::Write { .. }));
    let skipped = of(|it| matches!(it, Verdict::Skip));
    written.intersection(&skipped).map(|revision| **revision).collect()
}

impl Plan {
    /// Takes the next change of the history.
    pub(super) fn add(&mut self, Change { change, details, before }: Change, is_undone: bool) {
        // The temporary key of an import or of another undo expires by itself.
        if is_staging_key(&change.key) {
            return;
        }

        let is_write = details.provenance.as_ref().is_none_or(|it| it.cause == ChangeCause::Write);
        let previous = before.and_then(|before| before.previous).map(|(details, entry)| State::of(&details, &entry));
        if is_undone && !self.tracks.contains_key(&change.key) {
            self.tracks
                .insert(change.key.clone(), Track { old: previous.clone(), has_ended: !is_write, ..Track::default() });
        }
        let Some(track) = self.tracks.get_mut(&change.key) else { return };
        let state = |value| State { value, version: change.revision, expires: details.expires.clone() };
        track.current = change.typed_value().map(state);

        let is_collection = track.current.as_ref().is_some_and(State::is_collection);
        let was_collection = previous.as_ref().is_some_and(State::is_collection);
        let is_after_first = track.revisions.first().is_some_and(|first| *first < change.revision);
        if is_collection && is_after_first && track.refills.len() <= REFILLS_MAX {
            track.refills.extend(track.current.clone());
        }
        if is_undone && !is_collection && track.deleted.is_none() {
            let collection = previous.filter(State::is_collection);
            track.deleted = collection.map(|collection| Deleted { collection, revision: change.revision });
        }

        if is_undone {
            if was_collection && let Some(last) = track.revisions.last() {
                self.stranded.link(*last, change.revision);
            }
            track.revisions.push(change.revision);
            track.between = track.later.take().or(track.between.take());
            track.left.clone_from(&track.current);
        } else if is_same(&change.key, track.left.as_ref(), track.current.as_ref(), &Versions::default()) {
            track.later = None;
        } else if is_write {
            track.later = Some(describe_change(change.revision, &details));
        } else if track.later.is_none() {
            // This expiry is no conflict, but a consequence of the change that is being undone.
            track.left = None;
        }
    }

    /// The smallest range with all keys; `None`: there are none.
    pub(super) fn range(&self) -> Option<Range> {
        let (first, last) = self.tracks.keys().next().zip(self.tracks.keys().next_back())?;
        Some(Range { start: first.clone(), end: query::next_key(last), ..Range::default() })
    }

    /// The old value that expires last by a TTL of its own: its key, a revision that has it, and its date.
    pub(super) fn last_expiry(&self) -> Option<(Bytes, u64, u64)> {
        let dates = self.tracks.iter().flat_map(|(key, track)| {
            track.saved().filter_map(move |(state, at)| match state.expires {
                Some(Expires::At(unix_ms)) => Some((key.clone(), at, unix_ms)),
                _ => None,
            })
        });
        dates.max_by_key(|(.., unix_ms)| *unix_ms)
    }

    /// The past versions of collections that the decisions need.
    pub(super) fn past_versions(&self) -> Vec<Wanted> {
        let mut wanted = Vec::new();
        for (key, track) in &self.tracks {
            let deleted = track.deleted.as_ref().map(|deleted| &deleted.collection);
            let left = track.left.as_ref().filter(|_| track.later.is_some() && track.holds_collection());
            let refills = if track.has_lost_collection() { &track.refills[..] } else { &[] };
            let states = [track.old.as_ref(), deleted, left].into_iter().flatten().chain(refills);
            let versions = BTreeSet::from_iter(states.filter(|it| it.is_collection()).map(|it| it.version));
            wanted.extend(versions.into_iter().map(|version| Wanted {
                key: key.clone(),
                version,
                total_max: u64::MAX,
                must_be_kept: track.edited_or_replaced().is_some_and(|old| old.version == version),
            }));
        }
        wanted
    }

    /// The collections that exist now, and may equal one of the `past` versions.
    pub(super) fn present_versions(&self, past: &Versions) -> Vec<Wanted> {
        let wanted = self.tracks.iter().filter_map(|(key, track)| {
            let current = track.current.as_ref().filter(|current| current.is_collection())?;
            let totals = track.old.iter().chain(&track.left).filter_map(|state| past.total(key, state.version));
            Some(Wanted { key: key.clone(), version: current.version, total_max: totals.max()?, must_be_kept: false })
        });
        wanted.collect()
    }

    pub(super) fn decide(self, rules: &Rules<'_>) -> Decisions {
        let Plan { tracks, mut stranded } = self;
        for (key, track) in tracks.iter().filter(|(_, track)| track.saved().any(|(state, _)| state.is_collection())) {
            if let Some((Verdict::Skip, _)) = track.decide(key, rules, &Stranded::default()) {
                stranded.add(&track.revisions);
            }
        }

        let step = |(key, track): (Bytes, Track)| {
            let (verdict, words) = track.decide(&key, rules, &stranded)?;
            Some(Step { key, verdict, words, holds_collection: track.holds_collection(), revisions: track.revisions })
        };
        let steps = tracks.into_iter().filter_map(step).collect();
        Decisions { steps, stranded }
    }
}

impl Track {
    /// The states that the user may want back, each with a revision at which the key had it.
    fn saved(&self) -> impl Iterator<Item = (&State, u64)> {
        let old = self.old.as_ref().map(|old| (old, self.revisions[0] - 1));
        let deleted = self.deleted.as_ref().map(|deleted| (&deleted.collection, deleted.revision - 1));
        old.into_iter().chain(deleted)
    }

    fn holds_collection(&self) -> bool {
        self.current.as_ref().is_some_and(State::is_collection)
    }

    /// Whether the key held a collection, and holds none now.
    fn has_lost_collection(&self) -> bool {
        self.old.as_ref().is_some_and(State::is_collection) && !self.holds_collection()
    }

    /// A later version of the key that may have been the old collection, restored by an earlier undo.
    fn possible_restoration(&self, key: &Bytes, versions: &Versions) -> Option<&State> {
        if self.refills.len() > REFILLS_MAX {
            return self.refills.first();
        }
        self.refills.iter().find(|refill| {
            versions.total(key, refill.version).is_none() || is_same(key, self.old.as_ref(), Some(refill), versions)
        })
    }

    /// Decides whether to restore, delete, skip or leave the key, and says why. `None`: the key is already as it was.
    fn decide(&self, key: &Bytes, rules: &Rules<'_>, stranded: &Stranded) -> Option<(Verdict, String)> {
        let Track { old, current, .. } = self;
        if is_same(key, old.as_ref(), current.as_ref(), rules.versions) {
            return None;
        }

        let is_lock = [lock::PREFIX, lock::QUEUE_PREFIX].iter().any(|prefix| key.starts_with(prefix.as_bytes()));
        let expires = |state: &State| state.expires != Some(Expires::Never);
        if is_lock && old.iter().chain(current).any(expires) {
            return Some((Verdict::Leave, "only its holder may take or release a lock".into()));
        }

        // An old value that would have expired by now is not brought back.
        let gone = old.as_ref().and_then(|old| old.why_gone(key, rules.now_ms, rules.versions));
        let delete = Operation::Action(Action::del(key.clone()));
        let (operation, words) = match (old, gone) {
            (_, Some(why)) if current.is_none() => {
                // If the user has named the very revision in which the key expired, they want it back, so report it as
                // skipped. Otherwise it would be gone without the mistake too.
                let verdict = if self.has_ended && rules.names_revisions {
                    Verdict::Skip
                } else {
                    Verdict::Leave
                };
                return Some((verdict, why));
            }
            (_, Some(why)) => (delete, why),
            (None, None) => (delete, "it did not exist".into()),
            (Some(old), None) if self.was_edited(key, rules.versions) => {
                let why = format!("the {} was edited, and the history keeps no single edits", old.value.type_name());
                return Some(self.skip(key, why, rules));
            }
            (Some(old), None) => match old.restoration(key, rules.versions) {
                Ok(restoration) => restoration,
                Err(why) => return Some(self.skip(key, why, rules)),
            },
        };

        let risks = self.risks(key, rules, stranded).join(", and ");
        if !risks.is_empty() && !rules.is_forced {
            return Some(self.skip(key, format!("{risks}; --force overwrites that"), rules));
        }
        if matches!(operation, Operation::Load(_)) && current.is_some() && !rules.can_replace {
            return Some(self.skip(key, "replacing a key by a collection needs `synod finish-upgrade`".into(), rules));
        }

        let words = if risks.is_empty() { words } else { format!("{words}; {risks}") };
        let version = current.as_ref().map_or(0, |current| current.version);
        Some((Verdict::Write { operation, version }, words))
    }

    /// Whether the old collection has not ended as a whole, so that no node keeps it. A replacement by another collection looks
    /// the same, if the node has not kept the old one.
    fn was_edited(&self, key: &Bytes, versions: &Versions) -> bool {
        self.edited_or_replaced().is_some_and(|old| versions.total(key, old.version).is_none())
    }

    /// The old collection, if the next version of its key was a collection too.
    fn edited_or_replaced(&self) -> Option<&State> {
        let deleted = self.deleted.as_ref().map(|deleted| deleted.collection.version);
        self.old.as_ref().filter(|old| old.is_collection() && deleted != Some(old.version))
    }

    /// What a write of the old state would destroy or duplicate.
    fn risks(&self, key: &Bytes, rules: &Rules<'_>, stranded: &Stranded) -> Vec<String> {
        let is_unchanged = is_same(key, self.left.as_ref(), self.current.as_ref(), rules.versions);
        let later = if is_unchanged { None } else { self.later.clone() };
        let mut risks = Vec::from_iter(later.or_else(|| self.between.clone()));

        if let Some(current) = self.current.as_ref().filter(|current| current.is_collection()) {
            let is_expendable = self.is_written_whole(key, rules)
                && current.obstacle(key).is_none()
                && !stranded.contains(self.revisions[0]);
            if !risks.is_empty() || !is_expendable {
                risks.push(format!("it is now a {}", current.value.type_name()));
            }
        } else if self.has_lost_collection()
            && let Some(refill) = self.possible_restoration(key, rules.versions)
        {
            risks.push(format!("it held elements again in revision {}", refill.version));
        }
        risks
    }

    /// Whether the only undone revision, which the user has named, has created the key or replaced all of it. A node keeps an
    /// old collection only in that case.
    fn is_written_whole(&self, key: &Bytes, rules: &Rules<'_>) -> bool {
        let is_one_revision = self.revisions.first() == self.revisions.last();
        let is_replaced = |old: &State| !old.is_collection() || rules.versions.total(key, old.version).is_some();
        rules.names_revisions && is_one_revision && self.old.as_ref().is_none_or(is_replaced)
    }

    /// Skips the key. If the node has a version of its collection that has not expired, the words end with the command that merges it.
    fn skip(&self, key: &Bytes, why: String, rules: &Rules<'_>) -> (Verdict, String) {
        let mut unexpired =
            self.saved().filter(|(saved, _)| saved.why_gone(key, rules.now_ms, rules.versions).is_none());
        let advice = unexpired.find_map(|(saved, at)| {
            merge_advice(key, saved, at, self.current.as_ref(), rules.versions, rules.cluster_flags)
        });

        let words = match advice {
            Some(advice) if self.refills.is_empty() => format!("{why}; {advice}"),
            Some(advice) => format!("{why}; unless an undo has restored it before, {advice}"),
            None => why,
        };
        (Verdict::Skip, words)
    }
}

fn describe_change(revision: u64, details: &Details) -> String {
    let provenance = details.provenance.as_ref();
    let user = provenance.and_then(|it| it.user.as_ref()).map(|user| format!(" by {}", quote(user.as_bytes())));
    let time = provenance.map(|it| format!(" at {}", it.time()));
    format!("it was changed again in revision {revision}{}{}", user.unwrap_or_default(), time.unwrap_or_default())
}
