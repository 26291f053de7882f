//! Splitting a stored string into pages, before its first edit. This changes no byte, revision or digest.
//!
//! `strings-split-in-place`: The pages replace the string in the map before an edit is drafted. So a write takes the same
//! memory whether a node holds its strings in pages or, as after a snapshot, in one piece. *Else* a write that edits many
//! strings would hold all of them twice, and a node that has restarted could never apply it.
//!
//! Only the string that is being split exists twice for a moment, as it does when it is read or written to a snapshot.
//!
//! Not here: how a leader's programs get their strings split (`programs::run::splits`).

use super::Store;
use crate::kv::data::paged::PagedString;

impl Store {
    /// Splits the string of `key`, and returns its pages. `None`: the key holds no large string in one piece.
    #[cold]
    pub(in crate::kv) fn split_string(&mut self, key: &[u8]) -> Option<PagedString> {
        let stored = self.map.get_mut(key)?;
        let bytes = stored.string().unsplit()?;
        let mut pages = PagedString::split(bytes, stored.paged().and_then(PagedString::sum));
        if self.sums_pages {
            pages.update_sum(None);
            self.work.bytes += bytes.len() as u64;
        }

        // The versions before a change of the TTL have shared these bytes with the map, and would now keep them alive.
        if stored.paged().is_some() {
            self.history.charge_unsplit(stored);
            self.recent.charge_unsplit(stored, &pages);
            if let Some(capture) = &mut self.capture {
                capture.share_pages(stored, &pages);
            }
        }

        stored.set_pages(pages.clone());
        Some(pages)
    }
}
