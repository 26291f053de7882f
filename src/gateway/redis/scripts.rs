//! The texts of the scripts that the clients of this node have loaded.

use bytes::Bytes;
use std::collections::BTreeMap;

/// Maximum memory of all scripts. Those that were not used for the longest time make way, and clients load them again.
const CACHE_BYTES_MAX: usize = 32 << 20;
/// Memory of a script in addition to its text.
const ENTRY_BYTES: usize = 256;

/// Scripts by their SHA-1 in lower-case hexadecimal digits.
#[derive(Debug, Default)]
pub struct Scripts {
    texts: BTreeMap<Bytes, Cached>,
    /// The hashes by [`Cached::used`].
    by_use: BTreeMap<u64, Bytes>,
    uses: u64,
    bytes: usize,
}

#[derive(Debug)]
struct Cached {
    text: Bytes,
    used: u64,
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

    /// Adds a script under its hash.
    pub fn insert(&mut self, hash: &[u8], text: &[u8]) {
        if self.get(hash).is_some() {
            return;
        }
        // A slice would keep all input that came with it in memory.
        let (hash, text) = (Bytes::copy_from_slice(hash), Bytes::copy_from_slice(text));
        self.uses += 1;
        self.bytes += ENTRY_BYTES + text.len();
        self.by_use.insert(self.uses, hash.clone());
        self.texts.insert(hash, Cached { text, used: self.uses });
        while self.bytes > CACHE_BYTES_MAX
            && let Some((_, oldest)) = self.by_use.pop_first()
            && let Some(evicted) = self.texts.remove(&oldest)
        {
            self.bytes -= ENTRY_BYTES + evicted.text.len();
        }
    }

    /// The number of scripts and their memory in bytes.
    pub fn usage(&self) -> (usize, usize) {
        (self.texts.len(), self.bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_used_scripts_make_way() {
        let (mut scripts, text) = (Scripts::default(), vec![b' '; 1 << 20]);
        for number in 0..40_u8 {
            scripts.insert(&[number], &text);
            assert!(scripts.get(&[0]).is_some());
        }
        assert!(scripts.get(&[1]).is_none() && scripts.get(&[39]).is_some());
        assert_eq!(scripts.usage(), (31, 31 * (ENTRY_BYTES + text.len())));
    }
}
