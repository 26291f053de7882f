//! Reads any number of keys by name, in as few queries as their limits allow.

use super::{Task, page_of};
use crate::outcome::Failure;
use bytes::Bytes;
use synod_proto::kv::query::{Entry, KEYS_MAX};
use synod_proto::kv::{Query, Versioned};
use synod_proto::wire::{RequestOp, Served};

/// A read of several keys.
#[derive(Clone, Debug)]
pub(crate) struct Lookup {
    keys: Vec<Bytes>,
    /// The entries of the first keys; `None`: the key is absent.
    found: Vec<Option<Entry>>,
    /// The next page of the current group of keys; `None`: all groups were read.
    next: Option<Query>,
    /// The earlier pages of that group.
    entries: Vec<Entry>,
}

impl Lookup {
    pub(crate) fn new(keys: Vec<Bytes>) -> Lookup {
        Lookup { next: first_group(&keys), found: Vec::with_capacity(keys.len()), entries: Vec::new(), keys }
    }

    /// The values, in the order of the keys.
    pub(crate) fn into_values(self) -> Vec<Option<Versioned>> {
        let found = self.found.into_iter();
        found.map(|entry| entry.map(|entry| entry.value)).collect()
    }
}

fn first_group(keys: &[Bytes]) -> Option<Query> {
    keys.chunks(KEYS_MAX).next().map(|keys| Query::Keys(keys.to_vec()))
}

impl Task for Lookup {
    fn next_op(&self) -> Option<RequestOp> {
        self.next.clone().map(RequestOp::Query)
    }

    fn receive(&mut self, served: Served) -> Result<(), Failure> {
        let (_, page) = page_of(served)?;
        self.next = self.next.take().and_then(|query| query.after(&page));
        self.entries.extend(page.entries);
        if self.next.is_none() {
            // The entries have the order of the keys, and absent keys are left out.
            let mut entries = self.entries.drain(..).peekable();
            let group = self.keys[self.found.len()..].iter().take(KEYS_MAX);
            self.found.extend(group.map(|key| entries.next_if(|entry| entry.key == *key)));
            self.next = first_group(&self.keys[self.found.len()..]);
        }
        Ok(())
    }
}
