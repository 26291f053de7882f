//! The nodes of the tree: searching, splitting and merging. All leaves have the same depth, and no node is empty.

use super::leaf::{ELEMENTS_MAX, Leaf};
use crate::kv::key::{Key, Sought};
use std::hint::black_box;
use std::ops::Range;
use std::sync::Arc;

/// Maximum number of children of a branch. A copy of the branch updates a reference count for each.
pub(super) const CHILDREN_MAX: usize = 32;

#[derive(Clone)]
pub(super) enum Node {
    Leaf(Leaf),
    Branch(Vec<Child>),
}

#[derive(Clone)]
pub(super) struct Child {
    /// Above all keys of the previous child, and not above any of this one. It means nothing in a first child.
    low: Key,
    /// The number of elements below `node`.
    pub(super) len: usize,
    pub(super) node: Arc<Node>,
}

/// Whether a node holds the lowest and the highest key of the tree.
#[derive(Clone, Copy)]
pub(super) struct Edges {
    first: bool,
    last: bool,
}

impl Edges {
    pub(super) const BOTH: Edges = Edges { first: true, last: true };
}

impl Default for Node {
    fn default() -> Node {
        Node::Leaf(Leaf::default())
    }
}

impl Child {
    fn new(low: Key, node: Arc<Node>) -> Child {
        let len = match &*node {
            Node::Leaf(leaf) => leaf.len(),
            Node::Branch(children) => children.iter().map(|child| child.len).sum(),
        };
        Child { low, len, node }
    }
}

/// The index of the child that covers `key`.
fn child_for(children: &[Child], key: &Sought<'_>) -> usize {
    let others = &children[1..];
    // Lists and streams change at their ends.
    if others.last().is_none_or(|last| !key.is_below(&last.low)) {
        return others.len();
    }
    if key.is_below(&others[0].low) {
        return 0;
    }
    black_box(touch(children));
    others.partition_point(|child| !key.is_below(&child.low))
}

/// Like [`Leaf::touch`], for the branches just above the leaves. The others are few, and stay in the cache.
fn touch(children: &[Child]) -> usize {
    if children[0].len <= ELEMENTS_MAX { children.iter().fold(0, |sum, child| sum ^ child.len) } else { 0 }
}

/// Follows all `paths` to their leaves, one level at a time. The reads of a step do not depend on each other.
pub(super) fn prefetch(paths: &mut Vec<(&Arc<Node>, Sought<'_>)>) {
    while !paths.is_empty() {
        let head = |node: &Arc<Node>| Arc::strong_count(node) + node.width();
        black_box(paths.iter().fold(0, |sum, (node, _)| sum ^ head(node)));
        let body = |node: &Node| match node {
            Node::Leaf(leaf) => leaf.touch() as usize,
            Node::Branch(children) => touch(children),
        };
        black_box(paths.iter().fold(0, |sum, (node, _)| sum ^ body(node)));
        paths.retain_mut(|(node, key)| match &***node {
            Node::Leaf(_) => false,
            Node::Branch(children) => {
                *node = &children[children[1..].partition_point(|child| !key.is_below(&child.low))].node;
                true
            }
        });
    }
}

impl Node {
    /// The new root above a root that was split.
    pub(super) fn above(left: Arc<Node>, right: Child) -> Node {
        Node::Branch(vec![Child::new(Key::from(&[][..]), left), right])
    }

    fn width(&self) -> usize {
        match self {
            Node::Leaf(leaf) => leaf.len(),
            Node::Branch(children) => children.len(),
        }
    }

    pub(super) fn only_child(&self) -> Option<Arc<Node>> {
        match self {
            Node::Branch(children) if children.len() == 1 => Some(children[0].node.clone()),
            _ => None,
        }
    }

    /// The leaf that covers `key`.
    pub(super) fn leaf_for(&self, key: &Sought<'_>) -> &Leaf {
        match self {
            Node::Leaf(leaf) => leaf,
            Node::Branch(children) => children[child_for(children, key)].node.leaf_for(key),
        }
    }

    /// The leaf with the element at `rank`, which must exist, and the element's index in it.
    pub(super) fn leaf_at(&self, mut rank: usize) -> (&Leaf, usize) {
        match self {
            Node::Leaf(leaf) => (leaf, rank),
            Node::Branch(children) => {
                let mut index = 0;
                while rank >= children[index].len {
                    rank -= children[index].len;
                    index += 1;
                }
                children[index].node.leaf_at(rank)
            }
        }
    }

    pub(super) fn find(&self, key: &Sought<'_>) -> Result<usize, usize> {
        match self {
            Node::Leaf(leaf) => leaf.find(key.bytes),
            Node::Branch(children) => {
                let index = child_for(children, key);
                let before: usize = children[..index].iter().map(|child| child.len).sum();
                let found = children[index].node.find(key);
                found.map(|rank| before + rank).map_err(|rank| before + rank)
            }
        }
    }

    /// Returns whether the key is new, and the new right neighbour if the node had to be split.
    pub(super) fn insert(
        &mut self,
        key: &Sought<'_>,
        value: &[u8],
        edges: Edges,
        replaced: &mut dyn FnMut(&[u8]),
    ) -> (bool, Option<Child>) {
        let children = match self {
            Node::Leaf(leaf) => return insert_into_leaf(leaf, key.bytes, value, edges, replaced),
            Node::Branch(children) => children,
        };
        let index = child_for(children, key);
        let edges = Edges { first: edges.first && index == 0, last: edges.last && index == children.len() - 1 };
        let child = &mut children[index];
        let (is_new, split) = Arc::make_mut(&mut child.node).insert(key, value, edges, replaced);
        child.len += usize::from(is_new);
        let Some(right) = split else { return (is_new, None) };
        child.len -= right.len;
        children.insert(index + 1, right);
        (is_new, (children.len() > CHILDREN_MAX).then(|| split_branch(children)))
    }

    /// Removes the elements at `ranks`, which must exist.
    pub(super) fn cut(&mut self, ranks: Range<usize>, removed: &mut dyn FnMut(&[u8], &[u8])) {
        let children = match self {
            Node::Leaf(leaf) => {
                show(leaf, ranks.clone(), removed);
                return leaf.remove(ranks);
            }
            Node::Branch(children) => children,
        };
        let (mut index, mut start) = (0, ranks.start);
        while start >= children[index].len {
            start -= children[index].len;
            index += 1;
        }
        let (first, mut left, mut may_merge) = (index, ranks.len(), false);
        while left > 0 {
            let child = &mut children[index];
            let count = left.min(child.len - start);
            if count == child.len {
                children.remove(index).node.show_all(removed);
                may_merge = true;
            } else {
                Arc::make_mut(&mut child.node).cut(start..start + count, removed);
                child.len -= count;
                may_merge |= child.node.is_half_empty();
                index += 1;
            }
            (start, left) = (0, left - count);
        }
        // Checking the neighbours costs cache misses.
        if may_merge {
            for right in (first.max(1)..=index).rev() {
                merge_if_small(children, right);
            }
        }
    }

    fn is_half_empty(&self) -> bool {
        match self {
            Node::Leaf(leaf) => leaf.is_half_empty(),
            Node::Branch(children) => children.len() <= CHILDREN_MAX / 2,
        }
    }

    fn show_all(&self, to: &mut dyn FnMut(&[u8], &[u8])) {
        match self {
            Node::Leaf(leaf) => show(leaf, 0..leaf.len(), to),
            Node::Branch(children) => children.iter().for_each(|child| child.node.show_all(to)),
        }
    }
}

fn show(leaf: &Leaf, indexes: Range<usize>, to: &mut dyn FnMut(&[u8], &[u8])) {
    for index in indexes {
        let (key, value) = leaf.at(index);
        to(key, value);
    }
}

fn insert_into_leaf(
    leaf: &mut Leaf,
    key: &[u8],
    value: &[u8],
    edges: Edges,
    replaced: &mut dyn FnMut(&[u8]),
) -> (bool, Option<Child>) {
    let found = match leaf.len() {
        len @ 1.. if edges.last && key > leaf.key_at(len - 1) => Err(len),
        1.. if edges.first && key < leaf.key_at(0) => Err(0),
        _ => leaf.find(key),
    };
    let index = found.unwrap_or_else(|index| index);
    if found.is_ok() {
        replaced(leaf.at(index).1);
        leaf.replace(index, key, value);
    } else {
        leaf.insert(index, key, value);
    }
    (found.is_err(), leaf.is_too_full().then(|| split_leaf(leaf, index, edges)))
}

/// Returns the new right neighbour. `index`: the element that was inserted last.
fn split_leaf(leaf: &mut Leaf, index: usize, edges: Edges) -> Child {
    // Lists and snapshots add at the ends. Splitting there leaves full leaves behind instead of half-empty ones.
    let right = leaf.split_off(match index {
        0 if edges.first => 1,
        _ if edges.last && index == leaf.len() - 1 => index,
        _ => leaf.middle(),
    });
    // The shortest key that separates the two, because keys may be megabytes long.
    let (below, above) = (leaf.at(leaf.len() - 1).0, right.at(0).0);
    let common = below.iter().zip(above).take_while(|(a, b)| a == b).count();
    Child::new(above[..=common].into(), Arc::new(Node::Leaf(right)))
}

/// Returns the new right neighbour.
fn split_branch(children: &mut Vec<Child>) -> Child {
    let right = children.split_off(children.len() / 2);
    children.shrink_to_fit();
    Child::new(right[0].low.clone(), Arc::new(Node::Branch(right)))
}

/// Merges the child at `right`, if there is one, into its left neighbour if both are small.
fn merge_if_small(children: &mut Vec<Child>, right: usize) {
    let Some([left, next]) = children.get_mut(right - 1..=right) else {
        return;
    };
    let is_small = match (&*left.node, &*next.node) {
        (Node::Leaf(left), Node::Leaf(next)) => left.can_merge(next),
        (Node::Branch(left), Node::Branch(next)) => left.len() + next.len() <= CHILDREN_MAX * 3 / 4,
        _ => unreachable!("all leaves have the same depth"),
    };
    if !is_small {
        return;
    }
    match (Arc::make_mut(&mut left.node), &*next.node) {
        (Node::Leaf(left), Node::Leaf(next)) => left.append(next),
        (Node::Branch(left), Node::Branch(moved)) => {
            let seam = left.len();
            left.extend_from_slice(moved);
            left[seam].low = next.low.clone();
            merge_if_small(left, seam);
        }
        _ => unreachable!("all leaves have the same depth"),
    }
    left.len += next.len;
    children.remove(right);
}
