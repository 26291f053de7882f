//! Which keys of the cache go next.
//!
//! The victims are the oldest writes in a random sample of the cache. The store cannot draw by prefix, so if the cache is a
//! tiny part of all keys, a sweep in key order takes over. Reads are not tracked: a leader sees only some of them, and
//! every read would pay for it.
//!
//! `keys-without-ttl-go-last`: Keys without a TTL are spared while they take at most half of the cache's bytes. Frameworks
//! keep their tags in such keys, and cannot invalidate an entry whose tag is gone. Above half, they would crowd out the others.

use super::prefix::CachePrefix;
use crate::kv::{Key, State, Stored};
use bytes::Bytes;
use std::collections::BTreeSet;

/// The keys in a full sample.
const SAMPLE_KEYS: usize = 48;
/// The oldest third of a sample is evicted.
const SAMPLED_PER_VICTIM: usize = 3;
/// The most draws from all keys for one sample.
const DRAWS_MAX: usize = 256;
/// One sweep passes at most this many keys that must stay, which bounds the work of a turn.
const PASSED_KEYS_MAX: usize = 8192;

/// The keys that may be evicted.
#[derive(Debug)]
pub(super) struct Cache {
    /// In order. Empty: nothing is evicted.
    pub(super) prefixes: Vec<CachePrefix>,
    /// The key at which the next sweep begins.
    cursor: Bytes,
    random: fastrand::Rng,
}

/// An eviction is complete when it has reached one of these.
#[derive(Clone, Copy, Debug)]
pub(super) struct Goal {
    pub(super) freed_bytes: u64,
    pub(super) keys: usize,
    pub(super) key_bytes: usize,
}

/// The keys of one eviction.
#[derive(Debug, Default)]
pub(super) struct Victims {
    pub(super) keys: BTreeSet<Key>,
    /// Their usage, as the quota counts it.
    pub(super) freed_bytes: u64,
    key_bytes: usize,
    /// Whether the search has stopped at [`PASSED_KEYS_MAX`]. The next one continues it.
    pub(super) is_cut_short: bool,
}

impl Cache {
    pub(super) fn new(random: fastrand::Rng) -> Cache {
        Cache { prefixes: Vec::new(), cursor: Bytes::new(), random }
    }

    pub(super) fn covers(&self, key: &[u8]) -> bool {
        self.prefixes.iter().any(|prefix| prefix.covers(key))
    }

    /// Chooses keys up to `goal`, or as many as it finds.
    pub(super) fn choose(&mut self, goal: Goal, state: &State, is_spared: impl Fn(&Key) -> bool) -> Victims {
        let mut victims = Victims::default();
        while !victims.reach(goal) && state.cache().bytes() > 0 {
            let sample = self.sample(state);
            let before = victims.keys.len();
            // Only the oldest part of each sample is taken.
            let share = Goal { keys: goal.keys.min(before + sample.len() / SAMPLED_PER_VICTIM), ..goal };
            for (key, stored) in sample {
                if !victims.reach(share) {
                    victims.add(key, stored.usage(state.overheads()), &is_spared);
                }
            }

            // The sample has yielded no victim, as when the cache is a tiny part of all keys. A sweep in key order
            // takes over.
            if victims.keys.len() == before {
                self.sweep(&mut victims, goal, state, is_spared);
                break;
            }
        }
        victims
    }

    /// Random keys of the cache, oldest write first. A key may repeat. All keys are read before all versions, so that the
    /// processor can wait for many cache misses at once.
    fn sample<'s>(&mut self, state: &'s State) -> Vec<(&'s [u8], &'s Stored)> {
        let mut random = self.random.fork();
        let drawn = (0..DRAWS_MAX).filter_map(|_| state.draw(random.u64(..)));
        let mut sample = Vec::from_iter(drawn.filter(|(key, _)| self.covers(key)).take(SAMPLE_KEYS));
        sample.sort_by_cached_key(|(_, stored)| stored.version());
        sample.retain(|(_, stored)| !must_stay(stored, state));
        sample
    }

    /// Goes round the cache at most once. It continues where the last sweep has ended, so that all keys stay equally long.
    fn sweep(&mut self, victims: &mut Victims, goal: Goal, state: &State, is_spared: impl Fn(&Key) -> bool) {
        let cursor = self.cursor.clone();
        let before_cursor = keys_from(b"", &self.prefixes, state).take_while(|(key, _)| *key < &cursor[..]);

        let mut passed_keys = 0;
        for (key, stored) in keys_from(&cursor, &self.prefixes, state).chain(before_cursor) {
            victims.is_cut_short = passed_keys == PASSED_KEYS_MAX;
            if victims.reach(goal) || victims.is_cut_short {
                self.cursor = Bytes::copy_from_slice(key);
                return;
            } else if must_stay(stored, state) {
                passed_keys += 1;
            } else {
                victims.add(key, stored.usage(state.overheads()), &is_spared);
            }
        }
    }
}

impl Victims {
    /// The keys in order, as slices of one allocation.
    pub(super) fn names(&self) -> impl Iterator<Item = Bytes> {
        let mut joined = Vec::with_capacity(self.key_bytes);
        for key in &self.keys {
            joined.extend_from_slice(key);
        }
        let mut joined = Bytes::from(joined);
        self.keys.iter().map(move |key| joined.split_to(key.len()))
    }

    fn add(&mut self, key: &[u8], usage: u64, is_spared: impl Fn(&Key) -> bool) {
        let owned = Key::from(key);
        if !is_spared(&owned) && self.keys.insert(owned) {
            self.freed_bytes += usage;
            self.key_bytes += key.len();
        }
    }

    fn reach(&self, goal: Goal) -> bool {
        self.freed_bytes >= goal.freed_bytes || self.keys.len() >= goal.keys || self.key_bytes >= goal.key_bytes
    }
}

fn keys_from<'a>(
    start: &'a [u8],
    prefixes: &'a [CachePrefix],
    state: &'a State,
) -> impl Iterator<Item = (&'a [u8], &'a Stored)> {
    prefixes.iter().flat_map(move |prefix| {
        state.stored_from(start.max(prefix.as_bytes())).take_while(|(key, _)| prefix.covers(key))
    })
}

/// `evicts-only-the-cache`, `keys-without-ttl-go-last`.
fn must_stay(stored: &Stored, state: &State) -> bool {
    match stored.lifetime() {
        Some(lifetime) => lifetime.lease().is_some(),
        None => state.cache().persistent <= state.cache().expiring,
    }
}
