//! The second stage: decides each key. It asks the cluster nothing.
//!
//! `undo-overwrites-nothing-unasked`: A key that does not hold what the undone changes have left is a conflict. So is a
//! collection that exists now, unless one named write has written all of it. States are compared, and not versions, because
//! an undo of a later mistake gives the key a new version. Without `--force`, every write requires the version that was read.
//!
//! A repeat is safe, because a key that already has its old state needs no write. A restored token may have been used up,
//! though, or a queue emptied, and the history does not say which write was an undo. So a key that is gone again is a
//! conflict if it may have had its old state meanwhile.

use super::changes::{Changes, REFILLS_MAX, Track};
use super::operation::{Phase, Write, is_lock_key};
use super::selection::Mistake;
use super::state::{Shape, State};
use bytes::Bytes;
use synod_command::render::quote;
use synod_proto::kv::Expires;
use synod_proto::kv::details::format_date;
use synod_redis::dump::Content;
use synod_redis::{database, receipts};

/// What happens to one key.
pub(super) struct Step {
    pub(super) key: Bytes,
    pub(super) verdict: Verdict,
    /// For people: the reason for the verdict, or the conflicts that a restore accepts.
    pub(super) remarks: Vec<String>,
    pub(super) track: Track,
}

pub(super) enum Verdict {
    Write(Write),
    /// The key would be gone without the mistake too, or is not the user's data.
    Leave,
    /// The key should get its old state, and does not.
    Conflict,
    /// A conflict because the source lacks the old value. Another source may have it.
    Missing,
}

type Decision = (Verdict, Vec<String>);

/// The steps of all keys. They take much more memory than the tracks, so each is decided again whenever it is needed.
pub(super) struct Decisions {
    pub(super) changes: Changes,
    is_forced: bool,
    /// Whether some collection cannot come back. `RENAME` or `LMOVE` may have moved its elements into any other.
    has_stranded_elements: bool,
}

impl Decisions {
    pub(super) fn new(changes: Changes, is_forced: bool) -> Decisions {
        let unaware = Decisions { changes, is_forced, has_stranded_elements: false };
        let is_stranded = |(key, track): (Bytes, Track)| {
            track.held_collection()
                && matches!(unaware.in_place(&key, &track), Some((Verdict::Conflict | Verdict::Missing, _)))
        };
        let has_stranded_elements = unaware.changes.tracks.iter().any(is_stranded);
        Decisions { has_stranded_elements, ..unaware }
    }

    /// The steps in the order of their keys. Keys that need nothing have none.
    pub(super) fn steps(&self) -> impl Iterator<Item = Step> {
        self.changes.tracks.iter().filter_map(|(key, track)| {
            let (verdict, remarks) = match self.changes.selection.target {
                Some(db) => self.apart(&key, &track, db)?,
                None => self.in_place(&key, &track)?,
            };
            Some(Step { key, verdict, remarks, track })
        })
    }

    /// Decides whether to restore, delete or leave the key. `None`: the key is already as it was.
    fn in_place(&self, key: &Bytes, track: &Track) -> Option<Decision> {
        let old = track.old.as_ref();
        let current = track.current.as_ref();
        if self.changes.versions.is_same(key, old, current) {
            return None;
        }
        if let Some(why) = why_untouchable(key, old.into_iter().chain(current)) {
            return Some((Verdict::Leave, vec![why]));
        }

        // An old value that would have expired by now is not brought back, and only what the mistake wrote is deleted for it.
        let delete = Write { key: key.clone(), ..Write::default() };
        let (write, reason) = match (old, old.and_then(|old| self.why_gone(key, old))) {
            (_, Some(why)) if current.is_none() || track.later.is_some() => return Some((Verdict::Leave, vec![why])),
            (_, Some(why)) => (delete, Some(why)),
            (None, None) => (delete, Some("it did not exist".into())),
            (Some(old), None) => match self.restoration(key, track, old) {
                Ok(write) => (write, None),
                Err(conflict) => return Some(*conflict),
            },
        };

        // These are the conflicts that `--force` accepts.
        let mut risks = self.what_is_destroyed(key, track);
        risks.extend(self.what_is_repeated(key, track));
        let old_version = old.and_then(|old| self.changes.versions.get(key, old.version));
        if write.content.is_some() && old_version.is_some_and(|version| version.was_edited) {
            risks.push("its elements were edited".into());
        }
        if !risks.is_empty() && !self.is_forced {
            return Some((Verdict::Conflict, risks));
        }

        let version = current.map_or(0, |current| current.version);
        let write = Write { version, ends_collection: track.holds_collection(), ..write };
        Some((Verdict::Write(Write { phase: Phase::of(&write), ..write }), reason.into_iter().chain(risks).collect()))
    }

    /// Decides whether to write the old value of the key to the database `db`. `None`: it had none.
    fn apart(&self, key: &Bytes, track: &Track, db: u8) -> Option<Decision> {
        let old = track.old.as_ref()?;
        if let Some(why) = why_untouchable(key, [old].into_iter()).or_else(|| self.why_gone(key, old)) {
            return Some((Verdict::Leave, vec![why]));
        }
        let name = key.slice_ref(database::split(key).1);
        if !database::can_hold(db, &name) {
            return Some((Verdict::Conflict, vec![format!("database {db} cannot hold this name")]));
        }

        // Job libraries create equal hashes and sets by themselves, so only a list or stream shows an earlier undo.
        let mut risks = Vec::new();
        if matches!(old.shape, Shape::Collection("list" | "stream")) {
            let same = track.refills.iter().find(|refill| self.changes.versions.is_same(key, Some(old), Some(refill)));
            if let (Some(State { version, .. }), false) = (same, self.is_forced) {
                let why = format!("it held the same elements again in revision {version}, so its jobs would run twice");
                return Some((Verdict::Conflict, vec![why]));
            }
            if self.possible_refill(key, track).is_some() {
                risks.push("its jobs run twice if an undo has restored it in place before".into());
            }
        }

        let key_there = database::stored_key(db, &name);
        Some(match self.restoration(key, track, old) {
            Ok(write) => (Verdict::Write(Write { key: key_there, phase: Phase::of(&write), ..write }), risks),
            Err(conflict) => *conflict,
        })
    }

    /// Why the key would be gone by now, if it had kept its old state.
    fn why_gone(&self, key: &Bytes, old: &State) -> Option<String> {
        let Changes { versions, now_ms, .. } = &self.changes;
        let has_no_field = versions.get(key, old.version).is_some_and(|version| version.content.is_none());
        match &old.expires {
            Expires::At(unix_ms) if unix_ms <= now_ms => Some(format!("its TTL ended at {}", format_date(*unix_ms))),
            Expires::WithEndedLease(id) => Some(format!("its lease {} has ended", quote(id))),
            _ => has_no_field.then(|| "the TTLs of all its fields have ended".into()),
        }
    }

    /// The write that gives an absent key its old state, or else a conflict that no flag resolves.
    fn restoration(&self, key: &Bytes, track: &Track, old: &State) -> Result<Write, Box<Decision>> {
        let write = Write { key: key.clone(), ttl: old.ttl(), lease: old.lease().cloned(), ..Write::default() };
        let Shape::Collection(name) = old.shape else {
            return Ok(Write { content: Some(Content::String(track.old_value.clone())), ..write });
        };
        if let Some(why) = old.obstacle(key) {
            let why = format!("this {name} cannot be written again, because {why}");
            return Err(Box::new((Verdict::Conflict, vec![why])));
        }

        let may_be_edited = track.was_edited_or_replaced;
        let why = match self.changes.versions.content(key, old.version) {
            Some(content) => return Ok(Write { content: Some(content.clone()), ..write }),
            // A replacement by another collection looks like an edit, if no node has kept the old one.
            None if may_be_edited => format!("the {name} was edited, and the history keeps no single edits"),
            None => format!("the nodes have not kept this {name}"),
        };
        Err(Box::new((Verdict::Missing, vec![why])))
    }

    /// The conflicts about what the key holds now, and about the writes of others.
    fn what_is_destroyed(&self, key: &Bytes, track: &Track) -> Vec<String> {
        let mut conflicts = Vec::new();

        // The present value may be one side of a move or transfer.
        if let (Some(revision), Some(_)) = (track.split_in, &track.current) {
            conflicts.push(format!("revision {revision} also changed a key that this undo leaves out"));
        } else if track.has_hidden_side && track.holds_collection() {
            conflicts.push("it may have the elements of a key that you may not read".into());
        }

        let is_as_left = self.changes.versions.is_same(key, track.left.as_ref(), track.current.as_ref());
        let later = if is_as_left { None } else { track.later.as_ref() };
        let other_write = later.or(track.between.as_ref());
        conflicts.extend(other_write.map(|words| String::from_utf8_lossy(words).into()));

        if let Some(current @ State { shape: Shape::Collection(name), .. }) = &track.current {
            if other_write.is_some() || !self.is_written_whole(key, track) || current.obstacle(key).is_some() {
                conflicts.push(format!("it is now a {name}"));
            } else if self.has_stranded_elements {
                conflicts.push(format!("it is now a {name}, which may have elements of a key that cannot return"));
            }
        }
        conflicts
    }

    /// Whether the only undone change, which the user has named, has created the key or replaced all of it.
    fn is_written_whole(&self, key: &Bytes, track: &Track) -> bool {
        let Changes { selection, versions, .. } = &self.changes;
        let is_replaced = |old: &State| versions.get(key, old.version).is_some_and(|version| !version.was_edited);
        let is_whole = track.old.as_ref().is_none_or(|old| !old.is_collection() || is_replaced(old));
        matches!(selection.mistake, Mistake::Revisions(_)) && track.is_changed_once && is_whole
    }

    /// The conflict if an earlier undo may have restored the key, and its users have used it up since.
    fn what_is_repeated(&self, key: &Bytes, track: &Track) -> Option<String> {
        let seen = if track.held_collection() && !track.holds_collection() {
            self.possible_refill(key, track).map(|State { version, .. }| format!(
                "it held elements again in revision {version}; if an undo did that, another runs its jobs twice, also with --into"
            ))
        } else if track.current.is_none() {
            let revision = track.refills.first().map(|refill| refill.version);
            revision.map(|it| format!("it had its old value again in revision {it}, and was deleted after that"))
        } else {
            return None;
        };
        seen.or_else(|| self.changes.has_gap.then(|| "an undo may have restored it after the end of the files".into()))
    }

    /// A later version of the key that had the old elements, or whose elements are unknown.
    fn possible_refill<'t>(&self, key: &Bytes, track: &'t Track) -> Option<&'t State> {
        let versions = &self.changes.versions;
        track.refills.iter().find(|refill| {
            let is_unknown = track.refills.len() > REFILLS_MAX || versions.get(key, refill.version).is_none();
            is_unknown || versions.is_same(key, track.old.as_ref(), Some(refill))
        })
    }
}

/// Why no undo may touch this key, which has had these states.
fn why_untouchable<'a>(key: &[u8], mut states: impl Iterator<Item = &'a State>) -> Option<String> {
    if is_lock_key(key) && states.any(|state| state.expires != Expires::Never) {
        return Some("only its holder may take or release a lock".into());
    }
    let has_receipts = database::split(key).1 == receipts::KEY;
    has_receipts.then(|| "it has the receipts of jobs that workers have taken, which would run again".into())
}
