//! The two forms in which a tree stores the elements below its layers: flat while they fit, and else in nodes.

use super::flat::Flat;
use super::leaf::Leaf;
use super::node::{Edges, Node};
use std::ops::Range;
use std::sync::Arc;

#[derive(Clone)]
pub(super) enum Root {
    Flat(Flat),
    Node(Arc<Node>),
}

impl Default for Root {
    fn default() -> Root {
        Root::Flat(Flat::default())
    }
}

impl Root {
    pub(super) fn node(&self) -> Option<&Arc<Node>> {
        match self {
            Root::Flat(_) => None,
            Root::Node(node) => Some(node),
        }
    }

    /// Returns whether the key is new.
    pub(super) fn insert(&mut self, key: &[u8], value: &[u8], replaced: &mut dyn FnMut(&[u8])) -> bool {
        let flat = match self {
            Root::Flat(flat) => flat,
            Root::Node(node) => {
                let (is_new, split) = Arc::make_mut(node).insert(key, value, Edges::BOTH, replaced);
                if let Some(right) = split {
                    *node = Arc::new(Node::above(node.clone(), right));
                }
                return is_new;
            }
        };
        let found = flat.find(key);
        if let Ok(index) = found {
            replaced(flat.at(index).1);
        }
        let (Ok(index) | Err(index)) = found;
        if !flat.splice(index..index + usize::from(found.is_ok()), Some((key, value))) {
            let mut leaf = Leaf::default();
            for index in 0..flat.len() {
                let (key, value) = flat.at(index);
                leaf.insert(index, key, value);
            }
            *self = Root::Node(Arc::new(Node::Leaf(leaf)));
            self.insert(key, value, &mut |_| {});
        }
        found.is_err()
    }

    /// The elements must exist.
    pub(super) fn cut(&mut self, ranks: Range<usize>, removed: &mut dyn FnMut(&[u8], &[u8])) {
        match self {
            Root::Flat(flat) => {
                ranks.clone().map(|index| flat.at(index)).for_each(|(key, value)| removed(key, value));
                flat.splice(ranks, None);
            }
            Root::Node(node) => {
                Arc::make_mut(node).cut(ranks, removed);
                while let Some(child) = node.only_child() {
                    *node = child;
                }
            }
        }
    }
}
