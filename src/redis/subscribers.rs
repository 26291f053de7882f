//! What commands know of their node's subscribers. The gateway keeps it up to date.

use crate::glob;
use bytes::Bytes;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// The numbers of subscribers of channels and patterns. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct SubscriberCounts(Rc<RefCell<Counts>>);

#[derive(Debug, Default)]
struct Counts {
    channels: BTreeMap<Bytes, usize>,
    patterns: BTreeMap<Bytes, usize>,
    wants_new_keys: bool,
}

impl SubscriberCounts {
    /// Sets the number for a channel or a pattern.
    pub fn set(&self, name: &Bytes, is_pattern: bool, count: usize) {
        let Counts { channels, patterns, .. } = &mut *self.0.borrow_mut();
        let counts = if is_pattern { patterns } else { channels };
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
        self.0.borrow().patterns.len()
    }

    /// The channels that have subscribers, in order.
    pub(crate) fn channels(&self) -> Vec<Bytes> {
        self.0.borrow().channels.keys().cloned().collect()
    }

    /// The subscribers of a channel, without patterns.
    pub(crate) fn count(&self, channel: &[u8]) -> usize {
        self.0.borrow().channels.get(channel).copied().unwrap_or(0)
    }

    /// How many subscriptions get a message on this channel.
    pub fn receivers(&self, channel: &[u8]) -> usize {
        let Counts { channels, patterns, .. } = &*self.0.borrow();
        let matching = patterns.iter().filter(|(pattern, _)| glob::matches(pattern, channel));
        matching.map(|(_, count)| count).chain(channels.get(channel)).sum()
    }
}
