//! When subscribers get `+switch-master`. Some clients, such as Jedis, never ask for the address again: this message is
//! their only way to leave a dead node. Others, such as ioredis, close all their connections at every message. So a port
//! announces only a node that clients may have been sent to, and never the mere loss of a follower.

use super::view::View;
use std::collections::BTreeSet;

/// The addresses that clients may be using.
#[derive(Debug, Default)]
pub struct Switches {
    /// The address that subscribers were told last.
    announced: Option<String>,
    /// The addresses that this port has given to clients since it last knew a leader.
    named: BTreeSet<String>,
    /// The nodes that were usable then.
    usable: BTreeSet<String>,
    /// Whether this node has been without a leader since then.
    was_leaderless: bool,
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
    /// A client has been sent to the node that `view` chooses.
    pub(crate) fn note_named(&mut self, view: &View) {
        self.named.extend(view.chosen().map(|place| place.addresses.store.clone()));
    }

    /// The message for subscribers, if any of them may be using another node than the chosen one.
    ///
    /// A node without a leader sends none: it may be the one that is cut off, and would draw clients to itself.
    pub fn next(&mut self, view: &View) -> Option<Switch> {
        if !view.has_leader {
            self.was_leaderless = true;
            return None;
        }

        let to = view.chosen()?.addresses.store.clone();
        let usable = view.usable().map(|place| place.addresses.store.clone()).collect();
        let usable_before = std::mem::replace(&mut self.usable, usable);

        let mut in_use = Vec::from_iter(self.announced.replace(to.clone()));
        in_use.extend(std::mem::take(&mut self.named));
        // A node that was lost during an election may have won it first, and have named itself.
        if std::mem::take(&mut self.was_leaderless) {
            in_use.extend(usable_before.difference(&self.usable).cloned());
        }

        // One message is enough, because clients move whichever address it tells them to leave.
        let from = in_use.into_iter().find(|address| *address != to)?;
        Some(Switch { from, to })
    }
}
