//! The sum of all pages so far. Only the largest rows are kept.

use std::cmp::Reverse;
use synod_gateway::views::sizes::{PrefixSize, SizesView, Sum, group_prefix_bytes};

#[derive(Debug, Default)]
pub(super) struct Summary {
    pub(super) sizes: SizesView,
    /// The number of keys in no folder on the page that gave the example.
    example_keys: u64,
}

impl Summary {
    /// Adds the next page below a prefix of this length, and keeps the `limit` largest folders, groups and keys.
    pub(super) fn add(&mut self, page: SizesView, prefix_bytes: usize, limit: usize) {
        let sizes = &mut self.sizes;
        sizes.total = sizes.total.combine(page.total, u64::saturating_add);
        sizes.direct = sizes.direct.combine(page.direct, u64::saturating_add);
        sizes.next = page.next;
        sizes.limits.extend(page.limits);

        append(&mut sizes.folders, page.folders, |one, other| (one == other).then_some(one.len()));
        append(&mut sizes.groups, page.groups, |one, other| group_prefix_bytes(one, other, prefix_bytes));
        for (rows, keys_min) in [(&mut sizes.folders, 1), (&mut sizes.groups, 2)] {
            // The last row may still grow with the next page, so it is kept whatever its size.
            let unfinished = rows.pop_if(|_| sizes.next.is_some());
            rows.retain(|row| row.sum.keys >= keys_min);
            rows.sort_by_key(|row| Reverse(row.sum.bytes));
            rows.truncate(limit);
            rows.extend(unfinished);
        }

        sizes.keys.extend(page.keys);
        sizes.keys.sort_by_key(|key| Reverse(key.bytes));
        sizes.keys.truncate(limit);

        if page.example.is_some() && page.direct.keys > self.example_keys {
            sizes.example = page.example;
            self.example_keys = page.direct.keys;
        }
    }
}

/// Appends the rows of a page. A row continues the previous one if `common` returns the length of their joint name.
fn append(rows: &mut Vec<PrefixSize>, page: Vec<PrefixSize>, common: impl Fn(&[u8], &[u8]) -> Option<usize>) {
    for row in page {
        if let Some(last) = rows.last_mut()
            && let Some(bytes) = common(&last.prefix, &row.prefix)
        {
            last.prefix.truncate(bytes);
            last.sum = last.sum.combine(row.sum, u64::saturating_add);
        } else {
            rows.push(row);
        }
    }
}

/// The part of `whole` that is in none of the rows.
pub(super) fn remainder(whole: Sum, rows: &[PrefixSize]) -> Sum {
    rows.iter().fold(whole, |rest, row| rest.combine(row.sum, u64::saturating_sub))
}
