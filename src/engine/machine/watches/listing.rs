//! The changes that a watch gets, in the form that it asks for.
//!
//! A watch with previous values reads the history, so it reaches as far back as a read at an old revision
//! (`history-lists-what-it-shows`). Any other reads the recent changes, which need no `--history-bytes`.

use crate::kv::{KeyChange, PastChange, Range, RangeContent, Recorded, State, Step, StringRef};
use bytes::Bytes;
use synod_proto::kv::author::USER_NAME_BYTES_MAX;
use synod_proto::kv::typed::tagged;

/// A change, taken either from the recent changes or from the history.
#[derive(Clone, Copy)]
pub(super) enum Source<'a> {
    Recent(&'a Recorded),
    Past(PastChange<'a>),
}

/// A change whose size is known, and whose values are not copied yet.
pub(super) enum Listed<'a> {
    Recent(&'a Recorded, RangeContent),
    Past(Step<'a>),
}

/// The revision after which the node has all that a watch of `range` reports.
pub(super) fn known_after(range: &Range, state: &State) -> u64 {
    if range.content.has_previous() {
        state.oldest_revision()
    } else {
        state.changes_known_after()
    }
}

/// The changes of all keys after `revision`; `None`: it is before [`known_after`].
pub(super) fn changes_after<'a>(
    revision: u64,
    range: &Range,
    state: &'a State,
) -> Option<Box<dyn Iterator<Item = Source<'a>> + 'a>> {
    Some(if range.content.has_previous() {
        Box::new(state.past_changes(revision)?.map(Source::Past))
    } else {
        Box::new(state.changes_after(revision)?.map(Source::Recent))
    })
}

impl<'a> Source<'a> {
    /// The revision of the change, and its key.
    pub(super) fn position(self) -> (u64, &'a [u8]) {
        match self {
            Source::Recent(change) => (change.revision(), change.key()),
            Source::Past(change) => change.position(),
        }
    }

    /// `None`: the history has dropped the change, or has not linked it yet.
    pub(super) fn list(self, content: RangeContent, state: &'a State) -> Option<Listed<'a>> {
        let change = match self {
            Source::Recent(change) if content.has_previous() => state.past_change(change)?,
            Source::Recent(change) => return Some(Listed::Recent(change, content)),
            Source::Past(change) => change,
        };
        state.step(change, content == RangeContent::DetailedTransitions).map(Listed::Past)
    }
}

impl Listed<'_> {
    /// About the memory of [`Listed::into_change`].
    pub(super) fn bytes(&self) -> usize {
        let (change, content) = match self {
            Listed::Recent(change, content) => (change, content),
            Listed::Past(step) => return step.bytes(),
        };
        let value_bytes = match (content, change.string().map_or(0, StringRef::len)) {
            (RangeContent::Keys | RangeContent::Count, _) => 0,
            (RangeContent::Details, bytes) => bytes + USER_NAME_BYTES_MAX,
            (_, bytes) => bytes,
        };
        size_of::<KeyChange>() + change.key().len() + value_bytes
    }

    pub(super) fn into_change(self, state: &State) -> KeyChange {
        let (change, content) = match self {
            Listed::Recent(change, content) => (change, content),
            Listed::Past(step) => return step.into_change(),
        };

        let value = match content {
            RangeContent::Values => change.to_bytes(),
            RangeContent::Tagged => change.string().map(|string| tagged(change.collection(), &string.contiguous())),
            RangeContent::Keys | RangeContent::Count => change.string().map(|_| Bytes::new()),
            RangeContent::Details => Some(state.detailed_change(change)),
            RangeContent::Transitions | RangeContent::DetailedTransitions => {
                unreachable!("these come from the history")
            }
        };
        KeyChange { revision: change.revision(), key: Bytes::copy_from_slice(change.key()), value }
    }
}
