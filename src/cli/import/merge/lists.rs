//! Keeps a merge from adding the elements of a list twice.
//!
//! A list may have equal elements, so nothing says which of the saved ones it lacks. It gets all of them, and only if it
//! holds none. An interrupted merge goes on from a count instead. A signal waits for the write in flight, so that the count is
//! exact. A write whose outcome stays unknown has added its whole part or nothing, and the list shows which, unless all values
//! of that part also occur in earlier parts.

use super::part::{ListEnd, Saved};
use super::{Conflict, MergeError};
use crate::collection_writes::requests::Requests;
use crate::import::advice::ListPlace;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use synod_proto::kv::Answer;
use synod_proto::wire::RequestOp;
use synod_redis::dump::visible_kind;
use synod_redis::layout::Kind;

/// A list is read this many times if the node drops the version that is being read, as after a failover.
const READS_MAX: u32 = 3;

/// The place in the last list whose merge has begun. The thread that handles signals reads it too.
#[derive(Clone, Debug, Default)]
pub(in crate::import) struct ListProgress(Arc<Mutex<Option<ListPlace>>>);

impl ListProgress {
    pub(in crate::import) fn get(&self) -> Option<ListPlace> {
        *self.lock()
    }

    pub(super) fn set(&self, place: Option<ListPlace>) {
        *self.lock() = place;
    }

    /// Runs the write of the part at `place`, which returns the number of elements that it has added. Nobody reads the place
    /// meanwhile.
    pub(super) fn advance<E>(
        &self,
        mut place: ListPlace,
        write: impl FnOnce() -> Result<Option<usize>, E>,
    ) -> Result<Option<usize>, E> {
        let mut guard = self.lock();
        let added = write();
        if let Ok(Some(count)) = added {
            place.elements += count;
        }
        *guard = Some(place);
        added
    }

    /// Waits for the write in flight, returns the place, and blocks the merge before its next part. For a process that is
    /// about to end.
    pub(in crate::import) fn freeze(&self) -> Option<ListPlace> {
        let guard = self.lock();
        let place = *guard;
        std::mem::forget(guard);
        place
    }

    fn lock(&self) -> MutexGuard<'_, Option<ListPlace>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Sets `saved.done` to the first element that the list at `key` must get. `resumed`: the count of an interrupted merge.
pub(super) fn find_start(
    requests: &mut Requests,
    key: &Bytes,
    saved: &mut Saved<'_>,
    resumed: Option<usize>,
) -> Result<(), MergeError> {
    let mut in_flight = 0;
    if let Some(done) = resumed {
        if done > saved.tree.len() {
            return Err(MergeError::Conflict(Conflict::TooFewSaved));
        }
        saved.done = done;
        in_flight = saved.next_part(&[], true).added;
    }

    let places = first_places(saved);
    let part = saved.done..saved.done + in_flight;
    let only_repeats = in_flight > 0 && !places.values().any(|place| part.contains(place));

    match last_held(requests, key, &places)? {
        Some(place) if place >= part.end => return Err(MergeError::Conflict(Conflict::HoldsSaved)),
        Some(place) if place >= part.start => saved.done = part.end,
        Some(_) if only_repeats => {
            return Err(MergeError::Conflict(Conflict::UnknownPart { done: saved.done, in_flight }));
        }
        Some(_) | None => {}
    }
    Ok(())
}

/// For each saved value, the number of elements that a merge adds before it first adds that value.
fn first_places<'a>(saved: &Saved<'a>) -> BTreeMap<&'a [u8], usize> {
    let length = saved.tree.len();
    let mut places = BTreeMap::new();
    for (rank, (_, value)) in saved.tree.ranks(0..length).enumerate() {
        let place = if saved.list_end == ListEnd::Left { length - 1 - rank } else { rank };
        let first = places.entry(value).or_insert(place);
        *first = place.min(*first);
    }
    places
}

/// The highest of the `places` whose value the live list holds.
fn last_held(
    requests: &mut Requests,
    key: &Bytes,
    places: &BTreeMap<&[u8], usize>,
) -> Result<Option<usize>, MergeError> {
    for _ in 0..READS_MAX {
        let mut last = None;
        let mut version = 0;
        let mut rank = 0;
        while let Answer::Elements(page) = requests.run(RequestOp::Elements { key: key.clone(), version, rank })?.answer
        {
            if visible_kind(page.kind) != Some(Kind::List) {
                return Err(MergeError::Conflict(Conflict::OtherType));
            }
            last = last.max(page.elements.iter().filter_map(|(_, value)| places.get(&value[..]).copied()).max());

            version = page.version;
            rank += page.elements.len() as u64;
            if rank >= page.total || page.elements.is_empty() {
                return Ok(last);
            }
        }

        let is_absent = version == 0;
        if is_absent {
            return Ok(None);
        }
    }
    Err(MergeError::Conflict(Conflict::Unreadable))
}
