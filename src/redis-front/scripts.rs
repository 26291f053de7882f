//! The texts of the scripts that the clients of this node have loaded.

use bytes::Bytes;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_engine::memory_shares::Share;
use synod_paxos::time::Time;
use synod_redis::error::Error;
use synod_redis::lua;

/// Memory of a script in addition to its text.
const ENTRY_BYTES: usize = 256;
/// Checking that new scripts compile may take at most 1/`CHECK_SHARE` of a node's time.
const CHECK_SHARE: u32 = 4;
/// After a quiet time, they may take this long at once.
const CHECK_BURST: Duration = Duration::from_millis(20);

/// Scripts by their SHA-1 in lower-case hexadecimal digits.
#[derive(Debug, Default)]
pub struct Scripts {
    texts: BTreeMap<Bytes, Cached>,
    /// The hashes by [`Cached::used`].
    by_use: BTreeMap<u64, Bytes>,
    uses: u64,
    bytes: usize,
    /// The memory of the node, bytes; `None`: it is not known.
    pub(crate) memory_bytes: Option<u64>,
    /// The time until which the checks so far have used up their share of the node's time.
    checked_until: Time,
    /// If there are clocks, a check is charged for the time that it really took, when that exceeds the estimate.
    pub(super) clocks: Option<lua::Clocks>,
}

#[derive(Debug)]
struct Cached {
    text: Bytes,
    used: u64,
    /// Whether it is known to compile.
    is_checked: bool,
}

impl Scripts {
    /// The text of a script, which counts as a use.
    pub fn get(&mut self, hash: &[u8]) -> Option<Bytes> {
        let cached = self.texts.get_mut(hash)?;
        if cached.used != self.uses {
            self.uses += 1;
            let hash = self.by_use.remove(&cached.used).expect("every script has a last use");
            self.by_use.insert(self.uses, hash);
            cached.used = self.uses;
        }
        Some(cached.text.clone())
    }

    /// Adds a client's script, unless it is known not to compile.
    pub(super) fn load(&mut self, hash: &[u8], text: &[u8], now: Time) -> Result<(), Error> {
        let was_checked = self.texts.get(hash).is_some_and(|cached| cached.is_checked);
        let is_checked = was_checked || self.check(text, now)?;
        self.insert(hash, text);
        if let Some(cached) = self.texts.get_mut(hash) {
            cached.is_checked = is_checked;
        }
        Ok(())
    }

    /// Checks that a script compiles. Returns `false` if the node has no time for that. Its first call then reports the error,
    /// in the turn that the slow queue gives it.
    fn check(&mut self, text: &[u8], now: Time) -> Result<bool, Error> {
        if self.checked_until > now + CHECK_BURST * CHECK_SHARE {
            return Ok(false);
        }

        let wall = || self.clocks.map_or(Duration::ZERO, |clocks| (clocks.wall)());
        let began = wall();
        let checked = lua::check(text);
        let estimate = Duration::from_nanos(lua::compile_steps(text) * synod_engine::program::STEP_NANOS_MAX);
        let cost = estimate.max(wall().saturating_sub(began));
        self.checked_until = self.checked_until.max(now) + cost * CHECK_SHARE;

        checked?;
        Ok(true)
    }

    /// Adds a script under its hash. The least recently used scripts are evicted, and clients load those again.
    pub fn insert(&mut self, hash: &[u8], text: &[u8]) {
        if self.get(hash).is_some() {
            return;
        }

        // A slice would keep all input that came with it in memory.
        let hash = Bytes::copy_from_slice(hash);
        let text = Bytes::copy_from_slice(text);
        self.uses += 1;
        self.bytes += ENTRY_BYTES + text.len();
        self.by_use.insert(self.uses, hash.clone());
        self.texts.insert(hash, Cached { text, used: self.uses, is_checked: false });

        while self.bytes > Share::Scripts.bytes(self.memory_bytes)
            && self.texts.len() > 1
            && let Some((_, oldest)) = self.by_use.pop_first()
            && let Some(evicted) = self.texts.remove(&oldest)
        {
            self.bytes -= ENTRY_BYTES + evicted.text.len();
        }
        assert_eq!(self.texts.len(), self.by_use.len(), "totals-match-contents: scripts and their uses");
    }

    /// Forgets all scripts.
    pub(super) fn clear(&mut self) {
        (self.texts, self.by_use, self.bytes) = Default::default();
    }

    /// The number of scripts and their memory in bytes.
    pub fn usage(&self) -> (usize, usize) {
        (self.texts.len(), self.bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU64, Ordering};

    #[test]
    fn new_scripts_are_compiled_only_for_a_share_of_the_time() {
        let mut scripts = Scripts::default();
        let text = vec![b')'; 50_000];
        let mut checked = |ms| (0..1_000).filter(|_| scripts.check(&text, Time::from_millis(ms)).is_err()).count();
        assert_eq!([1_000, 1_000, 1_040, 2_000].map(&mut checked), [2, 0, 1, 2]);

        static READINGS: AtomicU64 = AtomicU64::new(0);
        let wall = || Duration::from_millis(50 * READINGS.fetch_add(1, Ordering::Relaxed));
        let coarse = wall;
        let cpu = wall;
        scripts.clocks = Some(lua::Clocks { wall, coarse, cpu });
        let is_checked = |ms| scripts.check(b")", Time::from_millis(ms)).is_err();
        assert_eq!([3_000, 3_100, 3_200].map(is_checked), [true, false, true]);
    }

    #[test]
    fn a_script_that_was_loaded_unchecked_is_checked_when_it_is_loaded_again() {
        let mut scripts = Scripts { checked_until: Time::from_millis(1_000), ..Scripts::default() };
        let is_loaded = |ms| scripts.load(b"hash", b")", Time::from_millis(ms)).is_ok();
        assert_eq!([0, 1_000].map(is_loaded), [true, false]);
    }

    #[test]
    fn the_least_recently_used_scripts_make_way() {
        let mut scripts = Scripts::default();
        let text = vec![b' '; 1 << 20];
        for number in 0..40_u8 {
            scripts.insert(&[number], &text);
            assert!(scripts.get(&[0]).is_some());
        }
        assert!(scripts.get(&[1]).is_none() && scripts.get(&[39]).is_some());
        assert_eq!(scripts.usage(), (31, 31 * (ENTRY_BYTES + text.len())));

        scripts.memory_bytes = Some(128 << 20);
        for (hash, text, kept) in [(b"small", text, 3), (b"large", vec![b' '; 5 << 20], 1)] {
            scripts.insert(hash, &text);
            assert_eq!((scripts.get(hash).is_some(), scripts.usage().0), (true, kept));
        }
    }
}
