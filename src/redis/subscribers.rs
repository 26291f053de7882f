//! What commands know of the subscribers of all nodes. The Redis front keeps it up to date.

use crate::error::{self, Error};
use crate::glob;
use bytes::Bytes;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// What a subscription names. Each kind has names of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A channel of PUBLISH.
    Channel,
    /// A pattern of such channels.
    Pattern,
    /// A channel of SPUBLISH. There is one shard, so it differs only in that no pattern matches it.
    Shard,
}

/// The numbers of subscribers of channels and patterns. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct SubscriberCounts(Rc<RefCell<Counts>>);

#[derive(Debug, Default)]
struct Counts {
    by_kind: [BTreeMap<Bytes, usize>; 3],
    is_partial: bool,
    has_unknown_node: bool,
    wants_new_keys: bool,
}

impl SubscriberCounts {
    /// One node's number for a channel or a pattern has changed.
    pub fn replace(&self, kind: Kind, name: &Bytes, before: u32, after: u32) {
        let counts = &mut self.0.borrow_mut().by_kind[kind as usize];
        match counts.get(name).copied().unwrap_or(0) + after as usize - before as usize {
            0 => counts.remove(name),
            count => counts.insert(name.clone(), count),
        };
    }

    /// Sets whether a node has subscribers that are not counted here.
    pub fn set_partial(&self, is_partial: bool) {
        self.0.borrow_mut().is_partial = is_partial;
    }

    /// Sets whether a node may have subscribers from before this one started, and has not reported them yet.
    pub fn set_unknown_node(&self, has_unknown_node: bool) {
        self.0.borrow_mut().has_unknown_node = has_unknown_node;
    }

    /// Fails if a node may have subscribers that are not counted here.
    pub(crate) fn check_complete(&self) -> Result<(), Error> {
        const PARTIAL: Error = error::fixed(
            "ERR a node has over 2.5 MiB of channel names, which scripts cannot count: call PUBSUB directly",
        );
        const UNKNOWN: Error = error::fixed(
            "ERR the node that runs this script has just started, and does not know all subscribers yet: try again",
        );
        match *self.0.borrow() {
            Counts { is_partial: true, .. } => Err(PARTIAL),
            Counts { has_unknown_node: true, .. } => Err(UNKNOWN),
            _ => Ok(()),
        }
    }

    /// Sets whether `notify-keyspace-events` has the event `new`.
    pub fn want_new_keys(&self, is_wanted: bool) {
        self.0.borrow_mut().wants_new_keys = is_wanted;
    }

    /// Programs log the event `new` only on request, because it costs a lookup for each write.
    pub(crate) fn wants_new_keys(&self) -> bool {
        self.0.borrow().wants_new_keys
    }

    /// The number of patterns, each of which [`SubscriberCounts::receivers`] must match.
    pub(crate) fn patterns(&self) -> usize {
        self.0.borrow().by_kind[Kind::Pattern as usize].len()
    }

    /// The names that have subscribers, in order.
    pub fn names(&self, kind: Kind) -> Vec<Bytes> {
        self.0.borrow().by_kind[kind as usize].keys().cloned().collect()
    }

    /// The subscribers of exactly this name.
    pub fn count(&self, kind: Kind, name: &[u8]) -> usize {
        self.0.borrow().by_kind[kind as usize].get(name).copied().unwrap_or(0)
    }

    /// How many subscriptions get a message on this channel.
    pub fn receivers(&self, kind: Kind, channel: &[u8]) -> usize {
        let patterns = &self.0.borrow().by_kind[Kind::Pattern as usize];
        let matching = patterns.iter().filter(|(pattern, _)| kind == Kind::Channel && glob::matches(pattern, channel));
        let known = matching.map(|(_, count)| count).sum::<usize>() + self.count(kind, channel);
        // If some subscribers are not counted, report at least 1, because libraries take 0 to mean that they can stop
        // publishing.
        known.max(self.0.borrow().is_partial.into())
    }
}
