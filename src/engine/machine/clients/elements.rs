//! Pages of the elements of a collection, for export.
//!
//! All pages show one version. The node keeps a clone of the collection while a client reads it, which costs memory only
//! for what changes meanwhile. A client may also name a version that has ended, which the node may have kept. If the version
//! is gone, the client gets `not_found`.

use crate::kv::elements::{ELEMENTS_MAX, ElementPage, PagedField, SMALL_ELEMENTS_BYTES_MAX};
use crate::kv::{Answer, Collection, DatedTime, Garbage, State};
use bytes::Bytes;
use std::collections::VecDeque;
use std::num::NonZeroU64;
use std::time::Duration;
use synod_paxos::LogTime;
use synod_paxos::time::Time;
use synod_proto::wire::bytes::COUNT_MAX;

/// Maximum number of clones. A further one replaces the one that was unused for longest.
const CLONES_MAX: usize = 16;
/// Maximum clones of one key whose second page has not been asked for. The key browser asks for none.
const UNUSED_CLONES_MAX: usize = 3;
/// A clone is dropped after this time without a request.
const CLONE_IDLE: Duration = Duration::from_secs(30);

/// The collections that clients are reading.
#[derive(Debug, Default)]
pub(super) struct Exports {
    /// The one that was used last is at the end.
    clones: VecDeque<Export>,
    garbage: Garbage,
    now: Time,
    /// The current date, in Unix milliseconds.
    pub(super) unix_ms: u64,
}

#[derive(Debug)]
struct Export {
    key: Bytes,
    version: u64,
    deadline: Option<LogTime>,
    collection: Collection,
    /// When the collection was deleted or replaced, if a request has found it among the ended ones.
    ended_at: Option<DatedTime>,
    used_at: Time,
    /// Whether a request has named its version.
    is_continued: bool,
}

impl Exports {
    pub(super) fn on_turn(&mut self, now: Time, unix_ms: u64) {
        self.now = now;
        self.unix_ms = unix_ms;
        let is_surplus = |clones: &VecDeque<Export>| {
            clones.len() > CLONES_MAX || clones.front().is_some_and(|first| now.since(first.used_at) > CLONE_IDLE)
        };
        while is_surplus(&self.clones)
            && let Some(export) = self.clones.pop_front()
        {
            export.collection.retire(&mut self.garbage);
        }
    }

    /// See [`State::free_garbage`].
    pub(super) fn free_garbage(&mut self) -> bool {
        self.garbage.step()
    }

    /// The elements of `version` of `key` from `rank` on; version 0 means the current one. `None`: that version is the
    /// key's current one, and a string.
    pub(super) fn page(
        &mut self,
        key: &Bytes,
        version: u64,
        rank: u64,
        state: &State,
        log_time: LogTime,
        bytes_max: usize,
    ) -> Option<Answer> {
        let found = state.collection_version(key, version);
        let wanted = found.map_or(version, |found| found.version);
        // A probe asks whether the version is current or has ended as a whole. A clone may be of one that was edited.
        let is_probe = rank >= COUNT_MAX;
        let place = self.clones.iter().position(|clone| !is_probe && clone.version == wanted && clone.key == *key);
        let mut export = match (place.and_then(|place| self.clones.remove(place)), found) {
            (Some(export), _) => export,
            (None, None) => {
                let is_string = state.visible(key).is_some_and(|stored| version == 0 || stored.version() == version);
                return if is_string { None } else { Some(Answer::NotFound) };
            }
            (None, Some(found)) => Export {
                key: Bytes::copy_from_slice(key),
                version: wanted,
                deadline: found.deadline,
                collection: found.collection.clone(),
                ended_at: None,
                used_at: self.now,
                is_continued: false,
            },
        };
        export.ended_at = export.ended_at.or(found.and_then(|found| found.ended_at));

        let first = usize::try_from(rank).unwrap_or(usize::MAX);
        let page = match export.ended_at.map(|ended_at| ended_at.log_time_at(self.unix_ms)) {
            Some(now) => export.page(first, now, now, bytes_max),
            None => export.page(first, state.log_time(), log_time, bytes_max),
        };

        let has_more_pages = rank < page.total && (page.elements.len() as u64) < page.total;
        // Keep the clone for the requests for further pages, so that all pages show one version. A clone that existed
        // before was taken out above, and is put back.
        if has_more_pages || place.is_some() {
            export.used_at = self.now;
            export.is_continued |= version != 0;
            self.clones.push_back(export);
            self.drop_unused(key);
        }
        Some(Answer::Elements(Box::new(page)))
    }

    fn drop_unused(&mut self, key: &[u8]) {
        let is_unused = |clone: &Export| !clone.is_continued && clone.key == *key;
        if self.clones.iter().filter(|clone| is_unused(clone)).count() > UNUSED_CLONES_MAX
            && let Some(oldest) = self.clones.iter().position(is_unused).and_then(|place| self.clones.remove(place))
        {
            oldest.collection.retire(&mut self.garbage);
        }
    }
}

impl Export {
    /// Builds the page that begins at `rank`. Fields that are due at `absent_by` count as expired. Remaining TTLs count
    /// from `log_time`, which is an estimate.
    fn page(&self, rank: usize, absent_by: LogTime, log_time: LogTime, bytes_max: usize) -> ElementPage {
        let left_ms = |deadline: LogTime| deadline.0.saturating_sub(log_time.0);
        let all_elements = self.collection.elements();
        let ttls = self.collection.field_ttls();
        let total = ttls.map_or(all_elements.len(), |ttls| ttls.field_count());
        let mut deadlines = ttls.map(|ttls| ttls.fields_from(rank).map(|(_, deadline)| deadline));

        let mut elements = Vec::new();
        let mut bytes = 0;
        for (subkey, value) in all_elements.ranks(rank..total).take(ELEMENTS_MAX) {
            let size = subkey.len() + value.len() + ttls.map_or(0, |_| size_of::<u64>());
            if bytes >= bytes_max || (bytes + size > SMALL_ELEMENTS_BYTES_MAX && !elements.is_empty()) {
                break;
            }

            bytes += size;
            elements.push(match deadlines.as_mut().and_then(Iterator::next) {
                // The collection has no TTLs for its fields.
                None => (Bytes::copy_from_slice(subkey), Bytes::copy_from_slice(value)),
                // An expired field leaves a placeholder, so that the later ones keep their ranks.
                Some(Some(deadline)) if deadline <= absent_by => (Bytes::new(), PagedField::Expired.encode()),
                Some(deadline) => {
                    let ttl_ms = deadline.and_then(|deadline| NonZeroU64::new(left_ms(deadline).max(1)));
                    (Bytes::copy_from_slice(subkey), PagedField::Present(value, ttl_ms).encode())
                }
            });
        }

        ElementPage {
            kind: self.collection.kind(),
            version: self.version,
            ttl_ms: self.deadline.map(left_ms),
            total: total as u64,
            elements,
        }
    }
}
