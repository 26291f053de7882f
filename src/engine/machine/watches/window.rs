//! One pass over a part of the changes, shared by the watches that are behind.
//!
//! The pass lists each change under the prefixes of the watches that it may concern, and each watch reads only its own
//! list. So catching up costs the changes plus the events, and not the changes times the watches.
//!
//! Not here: which watches take part, and what they are sent (`super`).

use super::listing::{self, Source};
use super::ranges::common_prefix;
use crate::kv::{Range, State};
use bytes::Bytes;
use foldhash::fast::FixedState;
use std::collections::BTreeSet;

#[expect(clippy::disallowed_types, reason = "nothing depends on the order of the keys")]
type Lists<'a> = std::collections::HashMap<Bytes, Vec<Source<'a>>, FixedState>;

/// The changes of some consecutive revisions, by the prefixes of watches.
pub(super) struct Window<'a> {
    /// It has the revisions after this one, up to `until`.
    after: u64,
    pub(super) until: u64,
    lists: Lists<'a>,
}

impl<'a> Window<'a> {
    /// Reads whole revisions after `after`, and about `changes_max` changes. All `ranges` must read the same kind of
    /// changes ([`listing`]). `None`: there is no range, or the changes are forgotten.
    pub(super) fn read(after: u64, ranges: &[&Range], changes_max: usize, state: &'a State) -> Option<Window<'a>> {
        let changes = listing::changes_after(after, ranges.first()?, state)?;
        let mut lists = Lists::from_iter(ranges.iter().map(|range| (common_prefix(range), Vec::new())));
        let lengths = Vec::from_iter(BTreeSet::from_iter(lists.keys().map(Bytes::len)));

        let mut until = after;
        let mut work = 0;
        for change in changes {
            let (revision, key) = change.position();
            if revision != until && work >= changes_max {
                return Some(Window { after, until, lists });
            }

            let mut copies = 0;
            for length in lengths.iter().take_while(|length| **length <= key.len()) {
                if let Some(list) = lists.get_mut(&key[..*length]) {
                    list.push(change);
                    copies += 1;
                }
            }
            until = revision;
            work += copies.max(1);
        }
        Some(Window { after, until: state.revision(), lists })
    }

    /// The changes after `position` that may concern `range`. `None`: the position is outside the window.
    pub(super) fn changes_after(&self, position: u64, range: &Range) -> Option<&[Source<'a>]> {
        if !(self.after..self.until).contains(&position) {
            return None;
        }
        let list = self.lists.get(&common_prefix(range))?;
        Some(&list[list.partition_point(|change| change.position().0 <= position)..])
    }
}
