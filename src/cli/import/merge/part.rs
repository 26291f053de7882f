//! Which saved elements the next write of a merge adds, given a page of the live collection.

use bytes::Bytes;
use clap::ValueEnum;
use synod_engine::kv::Tree;
use synod_proto::kv::Ttl;
use synod_proto::kv::elements::ELEMENTS_MAX;
use synod_redis::dump::{Indexed, in_write_order};
use synod_redis::layout::{Kind, list};

/// Bytes of elements in a part. It is large, so that most lists get all their saved elements or none.
const PART_BYTES: usize = 1 << 20;

/// An end of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(in crate::import) enum ListEnd {
    /// Before the first element, where LPUSH and LPOP work
    Left,
    /// After the last element, where RPUSH and RPOP work
    Right,
}

impl ListEnd {
    pub(in crate::import) fn name(self) -> &'static str {
        match self {
            ListEnd::Left => "left",
            ListEnd::Right => "right",
        }
    }
}

/// A saved collection, and how far it is merged.
pub(super) struct Saved<'a> {
    pub(super) kind: Kind,
    pub(super) tree: &'a Tree,
    pub(super) list_end: ListEnd,
    /// The TTL for a part that finds the key absent. Once the live key was seen, it is that key's, because workers may empty it.
    pub(super) ttl: Ttl,
    /// The number of elements that were added, or that the live collection already had.
    pub(super) done: usize,
}

/// One write of a merge.
#[derive(Debug, Default)]
pub(super) struct Part {
    /// Subkeys and values, with those of a sorted set's index.
    pub(super) elements: Vec<(Bytes, Bytes)>,
    /// The number of saved elements that the part adds.
    pub(super) added: usize,
    /// The number of saved elements that it passes over, because the live collection has them.
    pub(super) present: usize,
    /// The number of those that have another value or score there.
    pub(super) differing: usize,
    bytes: usize,
}

impl Saved<'_> {
    /// The subkey at which the next part needs a page of the live collection. `None`: all elements are merged.
    pub(super) fn next_subkey(&self) -> Option<&[u8]> {
        let (subkey, ..) = in_write_order(self.kind, self.tree, self.done).next()?;
        Some(match (self.kind, self.list_end) {
            (Kind::List, ListEnd::Left) => &[],
            (Kind::List, ListEnd::Right) => &[u8::MAX; 8],
            _ => subkey,
        })
    }

    /// `live` must have every live element from [`Saved::next_subkey`] to its own last one. `is_last`: none follows it.
    pub(super) fn next_part(&self, live: &[(Bytes, Bytes)], is_last: bool) -> Part {
        match self.kind {
            Kind::List => self.pushed_elements(live),
            _ => self.missing_elements(live, is_last),
        }
    }

    /// Chooses the next saved elements that the page `live` lacks, and counts those that it has. `is_last`: no page
    /// follows it.
    fn missing_elements(&self, live: &[(Bytes, Bytes)], is_last: bool) -> Part {
        let mut part = Part::default();
        for (subkey, value, index) in in_write_order(self.kind, self.tree, self.done) {
            match live.binary_search_by(|(other, _)| other[..].cmp(subkey)) {
                Ok(place) => {
                    part.present += 1;
                    part.differing += usize::from(live[place].1 != value);
                }
                Err(place) => {
                    let may_be_on_next_page = place == live.len() && !is_last;
                    if may_be_on_next_page || !self.try_add(&mut part, (subkey, value, index)) {
                        break;
                    }
                }
            }
        }
        part
    }

    /// At the left end, the last saved element goes first, so that all of them keep their order.
    fn pushed_elements(&self, live: &[(Bytes, Bytes)]) -> Part {
        let is_left = self.list_end == ListEnd::Left;
        let beside = if is_left { list::before } else { list::after };
        let outermost = if is_left { live.first() } else { live.last() };
        let mut position = outermost.map_or(list::nth(0), |(position, _)| beside(position));

        let mut part = Part::default();
        for number in self.done..self.tree.len() {
            let rank = if is_left { self.tree.len() - 1 - number } else { number };
            let (_, value) = self.tree.ranks(rank..rank + 1).next().expect("the rank is below the length");
            if !self.try_add(&mut part, (&position, value, None)) {
                break;
            }
            position = beside(&position);
        }
        part
    }

    /// Returns `false` if the part is full.
    fn try_add(&self, part: &mut Part, (subkey, value, index): Indexed<'_>) -> bool {
        part.bytes += subkey.len() + value.len() + index.as_ref().map_or(0, Vec::len);
        if part.added > 0 && (part.bytes > PART_BYTES || part.elements.len() + 2 > ELEMENTS_MAX) {
            return false;
        }
        part.elements.push((Bytes::copy_from_slice(subkey), Bytes::copy_from_slice(value)));
        part.elements.extend(index.map(|index| (index.into(), Bytes::new())));
        part.added += 1;
        true
    }
}
