//! The result of the first stage: what a mistake has done to each key, and what has become of the key since.

use super::packing::{Pack, pack_fields};
use super::selection::Selection;
use super::state::State;
use super::versions::Versions;
use crate::data::sweeps::{Sweep, Sweeps};
use bytes::Bytes;
use std::collections::BTreeMap;
use synod_engine::kv::Tree;
use synod_proto::kv::WriteSpan;

/// Later versions that are compared with the old one. If a key has had more, any of them may have been the same.
pub(super) const REFILLS_MAX: usize = 8;

const PACKED_VALUE_BYTES_MAX: usize = 4 << 10;

/// Everything on which the decisions and the refusals depend.
#[derive(Default)]
pub(super) struct Changes {
    pub(super) selection: Selection,
    /// The selected keys that the mistake has changed, and the elements of the collections among them.
    pub(super) tracks: Tracks,
    pub(super) versions: Versions,
    pub(super) sweeps: Sweeps,
    /// For each sweep, the number of its deletes that are undone.
    pub(super) swept: BTreeMap<Sweep, u64>,
    /// By the first revision of an undone write, a key of it that a delete of an unknown prefix may have removed.
    pub(super) maybe_swept: BTreeMap<u64, Bytes>,
    /// Why the named revisions are only a part of a sweep or write.
    pub(super) cut: Option<String>,
    /// A revision after the mistake in which the database of `--into` has got a key.
    pub(super) target_used_in: Option<u64>,
    /// The history has lost the named revisions up to this one.
    pub(super) lost_up_to: Option<u64>,
    /// Whether changes between the end of the files and the nodes' history are unknown.
    pub(super) has_gap: bool,
    /// The revision up to which the changes were read, and the cluster's Unix time after that.
    pub(super) end: u64,
    pub(super) now_ms: u64,
}

/// By key. There may be millions, so they are packed: one then takes less memory than its key took in the store.
#[derive(Default)]
pub(super) struct Tracks {
    packed: Tree,
    /// The old values that would be slow to pack again at each change of their key.
    large_values: BTreeMap<Bytes, Bytes>,
}

/// One key. A state that is `None` is an absent key.
#[derive(Default)]
pub(super) struct Track {
    /// Before the first undone change, and its bytes if it is a string.
    pub(super) old: Option<State>,
    pub(super) old_value: Bytes,
    /// After the last undone change, and after the expiry of its value.
    pub(super) left: Option<State>,
    /// After the last change that was seen.
    pub(super) current: Option<State>,
    /// The last write that is not undone, in words, while `current` differs from `left`.
    pub(super) later: Option<Bytes>,
    /// A write that is not undone, but that an undone change has replaced. Returning to `old` would take it back too.
    pub(super) between: Option<Bytes>,
    /// Later states that may have been `old` again, written by an earlier undo. Bound: [`REFILLS_MAX`], and one more.
    pub(super) refills: Vec<State>,
    /// An undone revision whose write has also changed a key that the selection leaves out.
    pub(super) split_in: Option<u64>,
    /// Whether an undone write may have changed keys that the user may not read.
    pub(super) has_hidden_side: bool,
    pub(super) is_changed_once: bool,
    /// Whether `old` is a collection, and the next version of its key was one too.
    pub(super) was_edited_or_replaced: bool,
}

pack_fields!(Track: old old_value left current later between refills split_in has_hidden_side is_changed_once was_edited_or_replaced);

impl Changes {
    /// The large prefix deletes that the user has named, each by its first revision.
    pub(super) fn named_prefix_deletes(&self) -> impl Iterator<Item = Sweep> {
        let mistake = &self.selection.mistake;
        let candidates = self.sweeps.prefix_deletes(mistake.after(), mistake.last().unwrap_or(0));
        candidates.filter(|sweep| mistake.names(WriteSpan::single(sweep.after() + 1)))
    }
}

impl Track {
    pub(super) fn held_collection(&self) -> bool {
        self.old.as_ref().is_some_and(State::is_collection)
    }

    pub(super) fn holds_collection(&self) -> bool {
        self.current.as_ref().is_some_and(State::is_collection)
    }
}

impl Tracks {
    pub(super) fn len(&self) -> usize {
        self.packed.len()
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.packed.contains(key)
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<Track> {
        Some(self.unpack(key, self.packed.get(key)?))
    }

    /// The keys from this rank on, in order.
    pub(super) fn iter_from(&self, rank: usize) -> impl Iterator<Item = (Bytes, Track)> {
        self.packed.ranks(rank..self.len()).map(|(key, packed)| (Bytes::copy_from_slice(key), self.unpack(key, packed)))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Bytes, Track)> {
        self.iter_from(0)
    }

    pub(super) fn insert(&mut self, key: &[u8], mut track: Track) {
        if track.old_value.len() > PACKED_VALUE_BYTES_MAX {
            // The copy lets go of the reply that the value came in.
            let value = std::mem::take(&mut track.old_value);
            self.large_values.entry(Bytes::copy_from_slice(key)).or_insert_with(|| Bytes::copy_from_slice(&value));
        }
        let mut packed = Vec::with_capacity(64 + track.old_value.len());
        track.pack(&mut packed);
        self.packed.insert(key, &packed);
    }

    fn unpack(&self, key: &[u8], mut packed: &[u8]) -> Track {
        let track = Track::unpack(&mut packed);
        Track { old_value: self.large_values.get(key).cloned().unwrap_or(track.old_value), ..track }
    }
}
