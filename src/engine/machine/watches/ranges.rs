//! Which watches a key concerns, among many thousand ranges.
//!
//! Each range is listed under the longest prefix that all of its keys have: a single key under itself. So a key is looked
//! up once for each length of such prefixes, whatever the number of ranges.

use crate::kv::Range;
use crate::kv::query::{end_of_prefix, next_key};
use crate::machine::io::RequestId;
use bytes::Bytes;
use foldhash::fast::FixedState;
use std::collections::{BTreeMap, BTreeSet};

/// Watches by the prefix of their ranges.
#[expect(clippy::disallowed_types, reason = "keys are looked up, and never listed")]
type ByPrefix = std::collections::HashMap<Bytes, BTreeSet<RequestId>, FixedState>;

/// The ranges of all watches.
#[derive(Debug, Default)]
pub(super) struct Ranges {
    by_prefix: ByPrefix,
    /// The lengths of these prefixes, and how many there are of each.
    lengths: BTreeMap<usize, usize>,
}

impl Ranges {
    pub(super) fn insert(&mut self, range: &Range, id: RequestId) {
        let prefix = common_prefix(range);
        let length = prefix.len();
        let listed = self.by_prefix.entry(prefix).or_default();
        if listed.is_empty() {
            *self.lengths.entry(length).or_default() += 1;
        }
        listed.insert(id);
    }

    pub(super) fn remove(&mut self, range: &Range, id: RequestId) {
        let prefix = common_prefix(range);
        let Some(listed) = self.by_prefix.get_mut(&prefix) else {
            return;
        };
        listed.remove(&id);
        if !listed.is_empty() {
            return;
        }

        self.by_prefix.remove(&prefix);
        if let Some(count) = self.lengths.get_mut(&prefix.len()) {
            *count -= 1;
            if *count == 0 {
                self.lengths.remove(&prefix.len());
            }
        }
    }

    /// The watches whose range may contain `key`: the prefixes of both agree.
    pub(super) fn candidates(&self, key: &[u8]) -> impl Iterator<Item = RequestId> {
        let lengths = self.lengths.range(..=key.len()).map(|(length, _)| *length);
        let listed = lengths.filter_map(|length| self.by_prefix.get(&key[..length]));
        listed.flatten().copied()
    }
}

/// The longest prefix that all keys of a range have.
pub(super) fn common_prefix(range: &Range) -> Bytes {
    let Range { start, end, .. } = range;
    if *end == end_of_prefix(start) || *end == next_key(start) {
        return start.clone();
    }
    let common = start.iter().zip(end.iter()).take_while(|(a, b)| a == b).count();
    start.slice(..common)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(start: &'static [u8], end: &'static [u8]) -> Range {
        Range { start: start.into(), end: end.into(), ..Range::default() }
    }

    /// All keys of up to three bytes out of four against all ranges between two of them.
    #[test]
    fn every_range_is_found_by_each_of_its_keys() {
        let letters = [0, 1, 0xfe, 0xff];
        let mut keys: Vec<Bytes> = vec![Bytes::new()];
        for length in 0..3 {
            let longer = keys.iter().filter(|key| key.len() == length);
            let longer = longer.flat_map(|key| letters.map(|letter| Bytes::from([key, &[letter][..]].concat())));
            keys.extend(longer.collect::<Vec<Bytes>>());
        }
        let mut ranges = Ranges::default();
        let mut all = Vec::new();
        for (start, end) in keys.iter().flat_map(|start| keys.iter().map(move |end| (start, end))) {
            let id = RequestId { connection: 1, request: all.len() as u64 };
            let start = start.clone();
            let end = end.clone();
            let range = Range { start, end, ..Range::default() };
            ranges.insert(&range, id);
            all.push((range, id));
        }
        for key in &keys[1..] {
            let found: BTreeSet<RequestId> = ranges.candidates(key).collect();
            let missed = all.iter().find(|(range, id)| range.contains(key) && !found.contains(id));
            assert_eq!(missed, None, "{key:?}");
        }
        for (range, id) in &all {
            ranges.remove(range, *id);
        }
        assert!(ranges.by_prefix.is_empty() && ranges.lengths.is_empty());
    }

    #[test]
    fn keys_and_prefixes_concern_no_other_key() {
        assert_eq!(common_prefix(&Range::of_key("abc")), "abc");
        assert_eq!(common_prefix(&Range::of_prefix("ab")), "ab");
        assert_eq!(common_prefix(&range(b"app/a", b"app/c")), "app/");
        assert_eq!(common_prefix(&range(b"a", b"")), "");
    }
}
