//! What an undo does with each key of its plan.
//!
//! `undo-overwrites-nothing-unasked`: A key that does not hold what the undone changes have left is a conflict. So is a
//! collection that exists now, unless one named revision has written all of it. States are compared, and not versions, because
//! an undo of a later mistake gives the key a new version. Without `--force`, every write requires the version that the plan
//! has seen.
//!
//! A repeat is safe, because a key that already has its old state needs no write. Workers may have emptied a restored queue,
//! though, and the history does not say which write was an undo. So a collection is a conflict if its key has held one again
//! that may have been the same.

use super::plan::{Plan, REFILLS_MAX, Track};
use super::room::Memory;
use super::selection::Mistake;
use super::state::{Obstacle, Operation, State, is_same};
use super::versions::Versions;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::io;
use synod_proto::kv::{Action, Expires, TypedValue, lock};
use synod_redis::{database, receipts};

/// What the decisions depend on, beside the plan.
pub(super) struct Rules {
    /// The cluster's time.
    pub(super) now_ms: u64,
    /// Later changes and existing collections are overwritten.
    pub(super) is_forced: bool,
    /// The cluster can replace a key by a collection, on condition of its version.
    pub(super) can_replace: bool,
    /// Whether the plan knows all keys that its revisions have changed. That takes the right to read them.
    pub(super) sees_all_keys: bool,
    /// The user says that the selected keys do not depend on the other keys of their revisions.
    pub(super) is_alone: bool,
    pub(super) versions: Versions,
}

/// What happens to one key.
pub(super) struct Step {
    pub(super) key: Bytes,
    pub(super) verdict: Verdict,
    /// For people.
    pub(super) words: String,
}

pub(super) enum Verdict {
    Write {
        operation: Operation,
        /// The version that the key must still have; 0: it must be absent.
        version: u64,
        /// Whether the key holds a collection now.
        ends_collection: bool,
    },
    /// The key would be gone without the mistake too, or is not the user's data.
    Leave,
    /// The key should get its old state, and does not.
    Conflict(Obstacle),
}

/// The rules, and what follows from the plan as a whole.
struct Judge<'a> {
    rules: &'a Rules,
    is_split: BTreeMap<u64, bool>,
    has_gap: bool,
    /// The user has chosen these very changes, and not a point before them.
    names_revisions: bool,
    /// Whether some collection cannot come back. `RENAME` or `LMOVE` may have moved its elements into any other.
    has_stranded_elements: bool,
}

/// The steps in the order of their keys. Keys that need nothing have none.
pub(super) fn decide(plan: Plan, rules: &Rules, memory: &Memory) -> io::Result<Vec<Step>> {
    let Plan { selection, tracks, is_split, target, has_gap, .. } = plan;
    let names_revisions = matches!(selection.mistake, Mistake::Revisions(_));
    let mut judge = Judge { rules, is_split, has_gap, names_revisions, has_stranded_elements: false };

    let mut of_collections = tracks.iter().filter(|(_, track)| track.old.as_ref().is_some_and(State::is_collection));
    judge.has_stranded_elements = names_revisions
        && of_collections.any(|(key, track)| matches!(judge.in_place(key, track), Some((Verdict::Conflict(_), _))));

    let mut steps = Vec::new();
    for (key, track) in tracks {
        memory.check()?;
        steps.extend(match target {
            Some(db) => judge.apart(&key, &track, db),
            None => judge.in_place(&key, &track).map(|(verdict, words)| Step { key, verdict, words }),
        });
    }
    Ok(steps)
}

/// Whether a key is below `lock/`, or in the queue of a lock.
pub(super) fn is_lock_key(key: &[u8]) -> bool {
    [lock::PREFIX, lock::QUEUE_PREFIX].iter().any(|prefix| key.starts_with(prefix.as_bytes()))
}

/// Why no undo may touch this key, which has had these states.
fn why_untouchable<'a>(key: &[u8], mut states: impl Iterator<Item = &'a State>) -> Option<String> {
    if is_lock_key(key) && states.any(|state| state.expires != Some(Expires::Never)) {
        return Some("only its holder may take or release a lock".into());
    }
    let has_receipts = database::split(key).1 == receipts::KEY;
    has_receipts.then(|| "it has the receipts of jobs that workers have taken, which would run again".into())
}

impl Judge<'_> {
    /// Decides whether to restore, delete or leave the key, and says why. `None`: the key is already as it was.
    fn in_place(&self, key: &Bytes, track: &Track) -> Option<(Verdict, String)> {
        let Rules { now_ms, is_forced, can_replace, versions, .. } = self.rules;
        let old = track.old.as_ref();
        let current = track.current.as_deref();
        if is_same(key, old, current, versions) {
            return None;
        }
        if let Some(why) = why_untouchable(key, old.into_iter().chain(current)) {
            return Some((Verdict::Leave, why));
        }

        // An old value that would have expired by now is not brought back, and only what the mistake wrote is deleted for it.
        let gone = old.and_then(|old| old.why_gone(key, *now_ms, versions));
        let delete = Operation::Action(Action::del(key.clone()));
        let (operation, words) = match (old, gone) {
            (_, Some(why)) if current.is_none() || track.later.is_some() => return Some((Verdict::Leave, why)),
            (_, Some(why)) => (delete, why),
            (None, None) => (delete, "it did not exist".into()),
            (Some(old), None) => match old.restoration(key, key, track.was_edited_or_replaced, versions) {
                Ok(restoration) => restoration,
                Err((obstacle, why)) => return Some((Verdict::Conflict(obstacle), why)),
            },
        };

        let mut risks = self.risks(key, track);
        if matches!(operation, Operation::Load(_)) && old.is_some_and(|old| versions.was_edited(key, old.version)) {
            risks.push("its elements were edited".into());
        }
        let obstacle = if risks.is_empty() { Obstacle::OtherSide } else { Obstacle::Risk };
        let risks = Vec::from_iter(self.other_side(track).into_iter().chain(risks)).join(", and ");
        if !risks.is_empty() && !is_forced {
            return Some((Verdict::Conflict(obstacle), risks));
        }
        if matches!(operation, Operation::Load(_)) && current.is_some() && !can_replace && !is_forced {
            let why = "replacing a key by a collection needs `synod finish-upgrade`".into();
            return Some((Verdict::Conflict(Obstacle::Risk), why));
        }

        let words = if risks.is_empty() { words } else { format!("{words}; {risks}") };
        let version = current.map_or(0, |current| current.version);
        Some((Verdict::Write { operation, version, ends_collection: track.holds_collection() }, words))
    }

    /// The step that writes the old value of a key to the database `db`. `None`: it had none.
    fn apart(&self, key: &Bytes, track: &Track, db: u8) -> Option<Step> {
        let Rules { now_ms, versions, .. } = self.rules;
        let old = track.old.as_ref()?;
        let step = |verdict, words| Some(Step { key: key.clone(), verdict, words });
        if let Some(why) = why_untouchable(key, [old].into_iter()).or_else(|| old.why_gone(key, *now_ms, versions)) {
            return step(Verdict::Leave, why);
        }

        let name = key.slice_ref(database::split(key).1);
        if !database::can_hold(db, &name) {
            return step(Verdict::Conflict(Obstacle::Unwritable), format!("database {db} cannot hold this name"));
        }

        // Job libraries create equal hashes and sets by themselves, so only a list or stream shows an earlier undo.
        let is_queue = matches!(old.value, TypedValue::Collection("list" | "stream"));
        let restored = track.refills.iter().find(|refill| is_queue && is_same(key, Some(old), Some(refill), versions));
        if let Some(restored) = restored
            && !self.rules.is_forced
        {
            let why = format!(
                "it held the same elements again in revision {}, so its jobs would run twice",
                restored.version
            );
            return step(Verdict::Conflict(Obstacle::Risk), why);
        }

        let target = database::stored_key(db, &name);
        match old.restoration(key, &target, track.was_edited_or_replaced, versions) {
            Ok((operation, mut words)) => {
                if is_queue && self.possible_restoration(key, track).is_some() {
                    words += "; its jobs run twice if an undo has restored it in place before";
                }
                let verdict = Verdict::Write { operation, version: 0, ends_collection: false };
                Some(Step { key: target, verdict, words })
            }
            Err((obstacle, why)) => step(Verdict::Conflict(obstacle), why),
        }
    }

    /// What a write of the old state would destroy or duplicate.
    fn risks(&self, key: &Bytes, track: &Track) -> Vec<String> {
        let versions = &self.rules.versions;
        let is_unchanged = is_same(key, track.left.as_deref(), track.current.as_deref(), versions);
        let later = if is_unchanged { None } else { track.later.clone() };
        let mut risks = Vec::from_iter(later.or_else(|| track.between.clone()));

        if let Some(current) = track.current.as_deref().filter(|current| current.is_collection()) {
            let name = current.value.type_name();
            if !risks.is_empty() || !self.is_written_whole(key, track) || current.obstacle(key).is_some() {
                risks.push(format!("it is now a {name}"));
            } else if self.has_stranded_elements {
                risks.push(format!("it is now a {name}, which may have the elements of a key that cannot come back"));
            }
        } else if track.has_lost_collection() {
            if let Some(refill) = self.possible_restoration(key, track) {
                risks.push(format!(
                    "it held elements again in revision {}; if an undo did that, another runs its jobs twice, also with --into",
                    refill.version
                ));
            } else if self.has_gap {
                risks.push("an undo may have restored it after the end of the files".into());
            }
        }
        risks
    }

    /// Why the key's present value may be one side of a move or transfer. The history does not say whether a revision was one
    /// command or several independent ones.
    fn other_side(&self, track: &Track) -> Option<String> {
        let current = track.current.as_deref()?;
        if self.rules.is_alone {
            return None;
        }

        if let Some(revision) = track.revisions.iter().find(|revision| self.is_split.get(revision) == Some(&true)) {
            return Some(format!("revision {revision} also changed a key that this undo leaves out"));
        }
        let may_be_moved = current.is_collection() && !self.rules.sees_all_keys;
        may_be_moved.then(|| "it may have the elements of a key that you may not read".into())
    }

    /// A later version of the key that may have been the old collection, restored by an earlier undo.
    fn possible_restoration<'t>(&self, key: &Bytes, track: &'t Track) -> Option<&'t State> {
        if track.refills.len() > REFILLS_MAX {
            return track.refills.first();
        }
        let versions = &self.rules.versions;
        track.refills.iter().find(|refill| {
            versions.total(key, refill.version).is_none() || is_same(key, track.old.as_ref(), Some(refill), versions)
        })
    }

    /// Whether the only undone revision, which the user has named, has created the key or replaced all of it.
    fn is_written_whole(&self, key: &Bytes, track: &Track) -> bool {
        let versions = &self.rules.versions;
        let is_replaced = |old: &State| {
            !old.is_collection()
                || (versions.total(key, old.version).is_some() && !versions.was_edited(key, old.version))
        };
        self.names_revisions && track.revisions.len() == 1 && track.old.as_ref().is_none_or(is_replaced)
    }
}
