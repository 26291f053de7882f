//! Counts the imported keys that lie in a cache, where the leader may evict them even before the import ends.

use crate::Global;
use crate::collection_writes::requests::Requests;
use crate::collection_writes::space::cache_prefixes;
use bytes::Bytes;
use std::io;
use std::thread::{self, JoinHandle};
use synod_command::console::{counted, print_error};
use synod_command::render::quote;
use synod_engine::machine::CachePrefix;

pub(super) struct Cache {
    /// Asks a node for the setting `evict`, on a thread, so that no write waits for that. `None`: it has ended.
    question: Option<JoinHandle<Vec<CachePrefix>>>,
    /// The keys that were written before it ended, which takes at most one timeout.
    uncounted: Vec<Bytes>,
    /// Each prefix, with the number of written keys in it.
    prefixes: Vec<(CachePrefix, u64)>,
}

impl Cache {
    pub(super) fn new(global: &Global) -> io::Result<Cache> {
        let mut requests = Requests::new(global)?;
        let question = thread::Builder::new().name("cache".into()).spawn(move || cache_prefixes(&requests.status()))?;
        Ok(Cache { question: Some(question), uncounted: Vec::new(), prefixes: Vec::new() })
    }

    /// Notes a key that was written.
    pub(super) fn count(&mut self, key: &Bytes) {
        self.uncounted.push(key.clone());
        if self.question.as_ref().is_none_or(JoinHandle::is_finished) {
            self.catch_up();
        }
    }

    pub(super) fn warn(&mut self) {
        if !self.uncounted.is_empty() {
            self.catch_up();
        }
        for (prefix, keys) in self.prefixes.iter().filter(|(_, keys)| *keys > 0) {
            print_error(&format!(
                "warning: {} went into the cache {}, where keys are evicted when the quota fills up, also during an import; \
                 if you need them all, take it out of `evict` with `synod settings set`, and import again",
                counted(*keys, "key"),
                quote(prefix.to_string().as_bytes())
            ));
        }
    }

    fn catch_up(&mut self) {
        if let Some(question) = self.question.take() {
            self.prefixes = question.join().unwrap_or_default().into_iter().map(|prefix| (prefix, 0)).collect();
        }
        for key in self.uncounted.drain(..) {
            if let Some((_, keys)) = self.prefixes.iter_mut().find(|(prefix, _)| key.starts_with(prefix.as_bytes())) {
                *keys += 1;
            }
        }
    }
}
