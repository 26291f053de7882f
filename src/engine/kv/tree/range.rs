//! Iteration over consecutive elements of a tree, from either end.

use super::leaf::Leaf;
use super::node::Node;
use std::ops;

/// Keys and values of a [`Tree`](super::Tree) in order. Skipping and counting take constant time.
#[derive(Clone)]
pub struct Range<'a> {
    root: Option<&'a Node>,
    ranks: ops::Range<usize>,
    /// The leaf that was read last, and the rank of its first element.
    leaf: Option<(&'a Leaf, usize)>,
}

impl<'a> Range<'a> {
    pub(super) fn new(root: Option<&'a Node>, ranks: ops::Range<usize>) -> Range<'a> {
        Range { root, ranks, leaf: None }
    }

    /// The ranks of the remaining elements.
    pub fn ranks(&self) -> ops::Range<usize> {
        self.ranks.clone()
    }

    fn at(&mut self, rank: usize) -> Option<(&'a [u8], &'a [u8])> {
        let (leaf, index) = match self.leaf {
            Some((leaf, first)) if (first..first + leaf.len()).contains(&rank) => (leaf, rank - first),
            _ => self.root?.leaf_at(rank),
        };
        self.leaf = Some((leaf, rank - index));
        Some(leaf.at(index))
    }
}

impl<'a> Iterator for Range<'a> {
    type Item = (&'a [u8], &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        self.nth(0)
    }

    fn nth(&mut self, n: usize) -> Option<Self::Item> {
        self.ranks.nth(n).and_then(|rank| self.at(rank))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.ranks.size_hint()
    }

    fn count(self) -> usize {
        self.len()
    }

    fn last(mut self) -> Option<Self::Item> {
        self.next_back()
    }
}

impl DoubleEndedIterator for Range<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.nth_back(0)
    }

    fn nth_back(&mut self, n: usize) -> Option<Self::Item> {
        self.ranks.nth_back(n).and_then(|rank| self.at(rank))
    }
}

impl ExactSizeIterator for Range<'_> {}
