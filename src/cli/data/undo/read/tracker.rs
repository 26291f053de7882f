//! Turns a stream of changes into the tracks of the undone keys. Files and the nodes' history feed it alike.

use super::{Changes, Mistake, REFILLS_MAX, State, Sweep, Track};
use crate::data::changes::{Change, Outline};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::io;
use synod_command::render::quote;
use synod_proto::kv::elements::is_staging_key;
use synod_proto::kv::{ChangeCause, Details, Entry, TypedValue, WriteSpan};
use synod_redis::database;

#[derive(Default)]
pub(super) struct Tracker {
    pub(super) changes: Changes,
    /// The first revisions of the named writes that have also changed a key which the selection leaves out.
    pub(super) split_writes: BTreeSet<u64>,
    /// Whether the user may not read those other keys, so that `split_writes` is incomplete.
    pub(super) hides_other_keys: bool,
}

impl Tracker {
    /// Takes a change of any key, before [`Tracker::add`] gets a change of the same write.
    pub(super) fn note(&mut self, change: Outline<'_>) {
        let selection = &self.changes.selection;
        let is_left_out = !selection.covers(change.key) && !is_staging_key(change.key);
        if is_left_out && !change.write.is_divisible && selection.mistake.names(change.write) {
            self.split_writes.insert(change.write.first);
        }

        let is_in_target = selection.target.is_some() && database::owner(change.key) == selection.target;
        if is_in_target && !change.is_removal && change.revision > selection.mistake.after() {
            self.changes.target_used_in = Some(change.revision);
        }
    }

    /// Whether [`Tracker::add`] may need this change. Only its details can tell for sure.
    pub(super) fn wants(&self, change: Outline<'_>) -> bool {
        let Changes { selection, sweeps, tracks, .. } = &self.changes;
        let may_be_swept = |sweep: Sweep| {
            // A transaction that flushes may also write some of the keys again.
            let may_end_version = change.is_removal || change.write.contains(sweep.after() + 1);
            may_end_version && change.revision > sweep.after() && sweeps.covers(sweep, change.key)
        };
        let may_be_undone = match selection.mistake {
            Mistake::Flush(flush) => may_be_swept(Sweep::Flush(flush)),
            _ => selection.mistake.names(change.write) || self.changes.named_prefix_deletes().any(may_be_swept),
        };
        (may_be_undone && selection.covers(change.key)) || tracks.contains(change.key)
    }

    /// Whether a change of this write is taken back. `sweep` has ended the version that the change replaces.
    fn is_undone(&self, write: WriteSpan, sweep: Option<Sweep>) -> bool {
        let mistake = &self.changes.selection.mistake;
        match (mistake, sweep) {
            (Mistake::Flush(flush), _) => sweep == Some(Sweep::Flush(*flush)),
            // The keys of an earlier sweep were already absent at that point.
            (Mistake::After(after), Some(sweep)) => mistake.names(write) && sweep.after() >= *after,
            (Mistake::Revisions(_), Some(Sweep::PrefixDelete(after))) => {
                mistake.names(write) || mistake.names(WriteSpan::single(after + 1))
            }
            _ => mistake.names(write),
        }
    }

    /// Takes the next change of a key.
    pub(super) fn add(&mut self, change: Change) -> io::Result<()> {
        if !self.wants(change.outline()) {
            return Ok(());
        }
        let is_by_user = change.is_by(self.changes.selection.user.as_deref());
        let Change { change, details, before, write } = change;
        let previous = before.and_then(|before| before.previous);
        let replaced = previous.as_ref().map(|(_, entry)| entry.value.version);
        let sweep = replaced.and_then(|version| self.changes.sweeps.between(&change.key, version, change.revision));

        let is_undone = is_by_user && self.is_undone(write, sweep);
        if is_undone && let Some(sweep) = sweep {
            *self.changes.swept.entry(sweep).or_default() += 1;
        }

        // The temporary key of an import or of another undo expires by itself.
        if is_staging_key(&change.key) {
            return Ok(());
        }
        let current = change.typed_value().map(|value| State::new(&value, change.revision, &details)).transpose()?;
        let mut track = match self.changes.tracks.get(&change.key) {
            Some(track) => Track { is_changed_once: track.is_changed_once && !is_undone, ..track },
            None if is_undone => begin(previous.as_ref(), current.as_ref())?,
            None => return Ok(()),
        };

        let is_write = details.provenance.as_ref().is_none_or(|it| it.cause == ChangeCause::Write);
        let Changes { selection, sweeps, maybe_swept, .. } = &mut self.changes;
        if let (Some(version), None, None, true) = (replaced, sweep, &current, is_undone && is_write)
            && sweeps
                .prefix_deletes(version, selection.mistake.before(write.first))
                .any(|it| sweeps.keys(it, None).is_none())
        {
            maybe_swept.entry(write.first).or_insert_with(|| Bytes::copy_from_slice(&change.key));
        }

        let is_flush = selection.mistake.flush().is_some();
        // If the transaction of a flush has written the key again, that is a later write like any other.
        if !is_undone || (is_flush && current.is_some()) {
            on_later(&mut track, current, is_write.then(|| describe_write(change.revision, &details)));
        } else {
            let is_plain_delete_of_sweep = sweep.is_some() && current.is_none();
            if is_write && !is_plain_delete_of_sweep && !write.is_divisible {
                track.has_hidden_side |= self.hides_other_keys;
                track.split_in = track.split_in.or(self.split_writes.contains(&write.first).then_some(change.revision));
            }
            on_undone(&mut track, current);
        }
        self.changes.tracks.insert(&change.key, track);
        Ok(())
    }
}

/// The track of a key whose first undone change has replaced `previous` by `next`.
fn begin(previous: Option<&(Details, Entry)>, next: Option<&State>) -> io::Result<Track> {
    let mut track = Track { is_changed_once: true, ..Track::default() };
    if let Some((details, entry)) = previous {
        track.old = Some(State::of(details, entry)?);
        match entry.typed_value() {
            TypedValue::String(value) => track.old_value = value,
            TypedValue::Collection(_) => track.was_edited_or_replaced = next.is_some_and(State::is_collection),
        }
    }
    Ok(track)
}

fn on_undone(track: &mut Track, current: Option<State>) {
    // `--to` may span an earlier undo. For a string, that is no reason to refuse: it looks like any rewrite of the same value.
    if !track.held_collection() {
        track.refills.clear();
    } else if !track.is_changed_once {
        note_refill(track, current.as_ref());
    }

    track.between = track.later.take().or(track.between.take());
    track.left.clone_from(&current);
    track.current = current;
}

/// Takes a change that is not undone. `write` is `None` if the key has expired.
pub(super) fn on_later(track: &mut Track, current: Option<State>, write: Option<Bytes>) {
    note_refill(track, current.as_ref());

    let is_as_left = match (&track.left, &current) {
        (Some(left), Some(current)) => !left.is_collection() && left.resembles(current),
        (left, current) => left.is_none() && current.is_none(),
    };
    if is_as_left {
        track.later = None;
    } else if write.is_some() {
        track.later = write;
    } else if track.later.is_none() {
        // This expiry is no conflict, but a consequence of the change that is being undone.
        track.left = None;
    }
    track.current = current;
}

fn note_refill(track: &mut Track, current: Option<&State>) {
    let Some((old, current)) = track.old.as_ref().zip(current) else { return };
    let may_be_old = (old.is_collection() && current.is_collection()) || old.resembles(current);
    if may_be_old && track.refills.len() <= REFILLS_MAX {
        track.refills.push(current.clone());
    }
}

pub(super) fn describe_write(revision: u64, details: &Details) -> Bytes {
    let provenance = details.provenance.as_ref();
    let user = provenance.and_then(|it| it.user.as_ref()).map(|user| format!(" by {}", quote(user.as_bytes())));
    let time = provenance.map(|it| format!(" at {}", it.time()));
    format!("it was changed again in revision {revision}{}", String::from_iter(user.into_iter().chain(time))).into()
}
