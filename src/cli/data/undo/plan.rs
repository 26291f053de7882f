//! What an undo does with each key, decided from the history alone.
//!
//! `undo-overwrites-nothing-unasked`: A key that does not hold what the undone changes have left, or is now a collection, is
//! left alone. States are compared, and not versions, because an undo of a later mistake gives the key a new version. Every
//! write requires the version that the plan has seen. A key that already has its old state needs no write, so a repeat is safe.

use super::SALVAGE;
use crate::cli::data::changes::Change;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use synod_command::render::quote;
use synod_proto::kv::details::format_date;
use synod_proto::kv::{Action, ChangeCause, Condition, Details, Expires, Range, Test, Ttl, TypedValue, lock, query};

/// Two dates of expiry count as the same within this time, in milliseconds. A leader change moves them a little.
const SAME_EXPIRY_MS: u64 = 5_000;
/// A longer value is shown by its size.
const SHOWN_BYTES_MAX: usize = 60;

/// The keys that the undone revisions have changed.
#[derive(Default)]
pub(super) struct Plan(BTreeMap<Bytes, Track>);

/// A key that exists.
#[derive(Clone)]
struct State {
    value: TypedValue,
    version: u64,
    expires: Option<Expires>,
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
}

/// What happens to one key.
pub(super) struct Step {
    pub(super) key: Bytes,
    pub(super) verdict: Verdict,
    /// For people.
    pub(super) words: String,
    /// The undone revisions that have changed the key.
    revisions: Vec<u64>,
}

pub(super) enum Verdict {
    Write(Vec<Condition>, Action),
    /// The key would be gone without the mistake too, or is a lock.
    Leave,
    /// The key is not restored, although it should be.
    Skip,
}

impl Step {
    pub(super) fn name(&self) -> &'static str {
        match &self.verdict {
            Verdict::Write(_, Action::Del { .. }) => "delete",
            Verdict::Write(..) => "restore",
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
    let written = of(|it| matches!(it, Verdict::Write(..)));
    let skipped = of(|it| matches!(it, Verdict::Skip));
    written.intersection(&skipped).map(|revision| **revision).collect()
}

impl Plan {
    /// Takes the next change of the history.
    pub(super) fn add(&mut self, Change { change, details, before }: Change, is_undone: bool) {
        let is_write = details.provenance.as_ref().is_none_or(|it| it.cause == ChangeCause::Write);
        if is_undone && !self.0.contains_key(&change.key) {
            let old = before.and_then(|before| before.previous).map(|(details, entry)| State {
                value: entry.typed_value(),
                version: entry.value.version,
                expires: details.expires,
            });
            self.0.insert(change.key.clone(), Track { old, has_ended: !is_write, ..Track::default() });
        }
        let Some(track) = self.0.get_mut(&change.key) else { return };
        let state = |value| State { value, version: change.revision, expires: details.expires.clone() };
        track.current = change.typed_value().map(state);
        if is_undone {
            track.revisions.push(change.revision);
            track.between = track.later.take().or(track.between.take());
            track.left.clone_from(&track.current);
        } else if is_same(track.left.as_ref(), track.current.as_ref()) {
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
        let (first, last) = self.0.keys().next().zip(self.0.keys().next_back())?;
        Some(Range { start: first.clone(), end: query::next_key(last), ..Range::default() })
    }

    /// The old value that expires last by a TTL of its own: its key, a revision that has it, and its date.
    pub(super) fn last_expiry(&self) -> Option<(Bytes, u64, u64)> {
        let dates = self.0.iter().filter_map(|(key, track)| match track.old.as_ref()?.expires {
            Some(Expires::At(unix_ms)) => Some((key.clone(), track.revisions[0] - 1, unix_ms)),
            _ => None,
        });
        dates.max_by_key(|(.., unix_ms)| *unix_ms)
    }

    /// Keys that need nothing have no step. `is_forced`: later changes and collections are overwritten.
    /// `names_revisions`: the user has chosen these very changes, and not a point before them.
    pub(super) fn steps(self, now_ms: u64, is_forced: bool, names_revisions: bool) -> Vec<Step> {
        let step = |(key, mut track): (Bytes, Track)| {
            let revisions = std::mem::take(&mut track.revisions);
            let (verdict, words) = track.decide(&key, now_ms, is_forced, names_revisions)?;
            Some(Step { key, verdict, words, revisions })
        };
        self.0.into_iter().filter_map(step).collect()
    }
}

impl Track {
    /// Decides whether to restore, delete, skip or leave the key, and says why. `None`: the key is already as it was.
    fn decide(self, key: &Bytes, now_ms: u64, is_forced: bool, names_revisions: bool) -> Option<(Verdict, String)> {
        let Track { old, current, has_ended, later, between, .. } = self;
        if is_same(old.as_ref(), current.as_ref()) {
            return None;
        }

        let is_lock = [lock::PREFIX, lock::QUEUE_PREFIX].iter().any(|prefix| key.starts_with(prefix.as_bytes()));
        let expires = |state: &State| state.expires != Some(Expires::Never);
        if is_lock && old.iter().chain(&current).any(expires) {
            return Some((Verdict::Leave, "only its holder may take or release a lock".into()));
        }

        // An old value that would have expired by now is not brought back.
        let gone = match old.as_ref().and_then(|old| old.expires.as_ref()) {
            Some(Expires::At(unix_ms)) if *unix_ms <= now_ms => {
                Some(format!("its TTL ended at {}", format_date(*unix_ms)))
            }
            Some(Expires::WithEndedLease(id)) => Some(format!("its lease {} has ended", quote(id))),
            _ => None,
        };
        let (write, words) = match (old, gone) {
            (_, Some(why)) if current.is_none() => {
                // If the user has named the very revision in which the key expired, they want it back, so report it as
                // skipped. Otherwise it would be gone without the mistake too.
                let verdict = if has_ended && names_revisions { Verdict::Skip } else { Verdict::Leave };
                return Some((verdict, why));
            }
            (_, Some(why)) => (Action::del(key.clone()), why),
            (None, None) => (Action::del(key.clone()), "it did not exist".into()),
            (Some(old), None) => match old.restoration(key.clone()) {
                Ok(restoration) => restoration,
                Err(why) => return Some((Verdict::Skip, why)),
            },
        };

        let loss = current.as_ref().and_then(|current| match &current.value {
            TypedValue::Collection(name) => Some(format!("it is now a {name}, whose elements no undo can bring back")),
            TypedValue::String(_) => None,
        });
        let risks = Vec::from_iter(later.or(between).into_iter().chain(loss)).join(", and ");
        if !risks.is_empty() && !is_forced {
            return Some((Verdict::Skip, format!("{risks}; --force overwrites that")));
        }
        let words = if risks.is_empty() { words } else { format!("{words}; {risks}") };

        // The write must fail if the key changes between the plan and the transaction.
        let test = current.map_or(Test::Absent, |current| Test::Version(current.version));
        let mut conditions = vec![Condition { key: key.clone(), test }];
        if let Action::PutWithLease { lease, .. } = &write {
            conditions.push(Condition { key: lease.clone(), test: Test::Lease });
        }
        Some((Verdict::Write(conditions, write), words))
    }
}

impl State {
    /// The write that brings this state back, and its description; or why there is none.
    fn restoration(self, key: Bytes) -> Result<(Action, String), String> {
        let value = match self.value {
            TypedValue::String(value) => value,
            TypedValue::Collection(name) => {
                return Err(format!("it was a {name}, and the history keeps no elements; {SALVAGE}"));
            }
        };

        let shown = if value.len() <= SHOWN_BYTES_MAX {
            quote(&value)
        } else {
            format!("{} bytes", value.len())
        };
        let words = format!("{shown} of version {}", self.version);

        Ok(match self.expires {
            Some(Expires::Never) => (Action::Put { key, value, ttl: Ttl::Never }, words),
            Some(Expires::At(unix_ms)) => {
                (Action::Put { key, value, ttl: Ttl::At(unix_ms) }, format!("{words}, until {}", format_date(unix_ms)))
            }
            Some(Expires::WithLease(lease) | Expires::WithEndedLease(lease)) => {
                let words = format!("{words}, with the lease {}", quote(&lease));
                (Action::PutWithLease { key, value, lease }, words)
            }
            None => return Err("the node runs an older release, whose history has no TTLs; see `export --at`".into()),
        })
    }
}

fn is_same(old: Option<&State>, current: Option<&State>) -> bool {
    let Some((old, current)) = old.zip(current) else { return old.is_none() && current.is_none() };
    let expires_alike = match (&old.expires, &current.expires) {
        (Some(Expires::At(one)), Some(Expires::At(other))) => one.abs_diff(*other) <= SAME_EXPIRY_MS,
        (one, other) => one.is_some() && one == other,
    };
    matches!(old.value, TypedValue::String(_)) && old.value == current.value && expires_alike
}

fn describe_change(revision: u64, details: &Details) -> String {
    let provenance = details.provenance.as_ref();
    let user = provenance.and_then(|it| it.user.as_ref()).map(|user| format!(" by {}", quote(user.as_bytes())));
    let time = provenance.map(|it| format!(" at {}", it.time()));
    format!("it was changed again in revision {revision}{}{}", user.unwrap_or_default(), time.unwrap_or_default())
}
