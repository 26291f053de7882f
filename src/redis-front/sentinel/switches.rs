//! When subscribers get `+switch-master`. Some clients, such as Jedis, never ask for the address again: this message is
//! their only way to leave a dead node.

use super::view::View;
use std::collections::BTreeSet;

/// The addresses that clients may be using.
#[derive(Debug, Default)]
pub struct Switches {
    /// The address that subscribers were told last.
    announced: Option<String>,
    /// The nodes that were usable then. Another Sentinel port may have named any of them, if it was cut off.
    usable: BTreeSet<String>,
}

/// The content of one `+switch-master`.
#[derive(Debug, PartialEq, Eq)]
pub struct Switch {
    /// The address to leave.
    pub from: String,
    /// The address to use.
    pub to: String,
}

impl Switches {
    /// The message for subscribers, if the chosen node has changed or any node was lost since the last call.
    ///
    /// A node without a leader sends none: it may be the one that is cut off, and would draw clients to itself.
    pub fn next(&mut self, view: &View) -> Option<Switch> {
        if !view.has_leader {
            // This port names a node meanwhile, which may be lost before there is a leader.
            self.usable.extend(view.chosen().map(|place| place.addresses.store.clone()));
            return None;
        }

        let to = view.chosen()?.addresses.store.clone();
        let usable = view.usable().map(|place| place.addresses.store.clone()).collect();
        let before = std::mem::replace(&mut self.usable, usable);

        // Clients must leave the node that was announced last or, if that is still the chosen one, a node that was
        // lost.
        let left = self.announced.replace(to.clone()).filter(|announced| *announced != to);
        let from = left.or_else(|| before.difference(&self.usable).next().cloned())?;
        Some(Switch { from, to })
    }
}
