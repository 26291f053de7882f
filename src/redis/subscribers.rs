//! What commands know of their node's subscribers. The gateway keeps it up to date.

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
    wants_new_keys: bool,
}

impl SubscriberCounts {
    /// Sets the number for a channel or a pattern.
    pub fn set(&self, kind: Kind, name: &Bytes, count: usize) {
        let counts = &mut self.0.borrow_mut().by_kind[kind as usize];
        match count {
            0 => counts.remove(name),
            _ => counts.insert(name.clone(), count),
        };
    }

    /// Sets whether `notify-keyspace-events` has the event `new`.
    pub fn want_new_keys(&self, is_wanted: bool) {
        self.0.borrow_mut().wants_new_keys = is_wanted;
    }

    /// Programs log the event `new` only on request, because it costs a lookup for each write.
    pub fn wants_new_keys(&self) -> bool {
        self.0.borrow().wants_new_keys
    }

    /// The number of patterns, each of which [`SubscriberCounts::receivers`] must match.
    pub fn patterns(&self) -> usize {
        self.0.borrow().by_kind[Kind::Pattern as usize].len()
    }

    /// The names that have subscribers, in order.
    pub(crate) fn names(&self, kind: Kind) -> Vec<Bytes> {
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
        matching.map(|(_, count)| count).sum::<usize>() + self.count(kind, channel)
    }
}
