//! The two forms in which a tree stores the elements below its layers: flat while they fit, and else in nodes.

use super::flat::{self, Flat};
use super::leaf::Leaf;
use super::node::{Edges, Element, Node, Touched, unshare};
use std::ops::Range;
use std::sync::Arc;

/// With scattered keys, a leaf searches in vain for the next element of a run. So while each descent places only one
/// element, only one descent in this many tries for more.
const PROBE_EVERY: usize = 16;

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

    /// Inserts the elements in their order. Returns the bytes that were copied because a clone shares them.
    pub(super) fn insert(&mut self, mut run: &[Element<'_>], touched: &mut Touched<'_>) -> usize {
        let mut copied_bytes = 0;
        let mut lone_descents = 0;
        let skips_flat = run.len() > flat::LEN_MAX && self.node().is_none();

        while let [(key, value), rest @ ..] = run {
            match self {
                Root::Node(node) => {
                    // Offering more than one element is wasted work if the keys are scattered. So while each descent
                    // places only one, the whole run is offered only once in `PROBE_EVERY` descents.
                    let offered = if lone_descents % PROBE_EVERY == 0 { run.len() } else { 1 };
                    let mut left = &run[..offered];
                    let root = unshare(node, &mut copied_bytes);
                    if let (_, Some(right)) = root.insert(&mut left, Edges::BOTH, touched, &mut copied_bytes) {
                        *node = Arc::new(Node::above(node.clone(), right));
                    }

                    let taken = offered - left.len();
                    lone_descents = if taken == 1 { lone_descents + 1 } else { 0 };
                    run = &run[taken..];
                }
                Root::Flat(flat) => {
                    copied_bytes += flat.shared_bytes();
                    let found = flat.find(key);
                    let (Ok(index) | Err(index)) = found;
                    if !skips_flat
                        && let Some(new) = flat.spliced(index..index + usize::from(found.is_ok()), Some((key, value)))
                    {
                        touched(key, found.is_ok().then(|| flat.at(index).1));
                        *flat = new;
                        run = rest;
                        continue;
                    }

                    // The flat form is full or is skipped. Its elements move into a leaf, and the next iteration
                    // inserts there.
                    let mut leaf = Leaf::default();
                    for index in 0..flat.len() {
                        let (key, value) = flat.at(index);
                        leaf.insert(index, key, value);
                    }
                    *self = Root::Node(Arc::new(Node::Leaf(leaf)));
                }
            }
        }

        // A long run may only have overwritten a few keys, so the elements may still fit into the flat form.
        if skips_flat
            && let Some(Node::Leaf(leaf)) = self.node().map(Arc::as_ref)
            && leaf.len() <= flat::LEN_MAX
            && let Some(flat) =
                (0..leaf.len()).try_fold(Flat::default(), |flat, at| flat.spliced(at..at, Some(leaf.at(at))))
        {
            *self = Root::Flat(flat);
        }
        copied_bytes
    }

    /// The elements must exist. Returns the bytes that were copied because a clone shares them.
    pub(super) fn cut(&mut self, ranks: Range<usize>, removed: &mut dyn FnMut(&[u8], &[u8])) -> usize {
        let mut copied_bytes = 0;
        match self {
            Root::Flat(flat) => {
                copied_bytes += flat.shared_bytes();
                for (key, value) in ranks.clone().map(|index| flat.at(index)) {
                    removed(key, value);
                }
                *flat = flat.spliced(ranks, None).expect("fewer elements fit too");
            }
            Root::Node(node) => {
                unshare(node, &mut copied_bytes).cut(ranks, removed, &mut copied_bytes);
                while let Some(child) = node.only_child() {
                    *node = child;
                }
            }
        }
        copied_bytes
    }
}
