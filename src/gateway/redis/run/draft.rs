//! A draft of some keys, on which commands run before their changes are written.

use bytes::Bytes;
use std::collections::BTreeMap;
use synod_proto::kv::txn::TTL_MS_MAX;
use synod_proto::kv::{Action, Condition, Entry, Test, Ttl};

/// The present Unix time in milliseconds, and the keys as they are after the commands so far.
#[derive(Debug)]
pub struct Draft {
    unix_ms: u64,
    keys: BTreeMap<Bytes, Slot>,
}

/// One key.
#[derive(Debug, Default)]
struct Slot {
    /// The version that was read; `None`: the key was absent.
    version: Option<u64>,
    value: Option<Value>,
    change: Change,
}

/// A value with its time to live.
#[derive(Clone, Debug)]
pub struct Value {
    /// The value.
    pub bytes: Bytes,
    /// Remaining time to live in milliseconds; `None`: the key does not expire.
    pub left_ms: Option<u64>,
    /// How the same is written.
    ttl: Ttl,
}

/// What differs from the store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    #[default]
    Nothing,
    Ttl,
    Value,
}

impl Draft {
    /// These keys, all of them absent so far. `unix_ms`: the time that the commands see.
    pub fn new(keys: impl IntoIterator<Item = Bytes>, unix_ms: u64) -> Draft {
        let keys = keys.into_iter().map(|key| (key, Slot::default()));
        Draft {
            unix_ms,
            keys: keys.collect(),
        }
    }

    /// The Unix time in milliseconds that the commands see.
    pub fn unix_ms(&self) -> u64 {
        self.unix_ms
    }

    /// All keys, sorted.
    pub fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.keys.keys()
    }

    /// Takes a key as it was read.
    pub fn load(&mut self, entry: Entry) {
        let slot = Slot {
            version: Some(entry.value.version),
            value: Some(Value {
                bytes: entry.value.value,
                left_ms: entry.ttl_ms,
                ttl: Ttl::Keep,
            }),
            change: Change::Nothing,
        };
        self.keys.insert(entry.key, slot);
    }

    /// The version of a key that was read; `None`: it was absent.
    pub fn version(&self, key: &[u8]) -> Option<u64> {
        self.keys.get(key)?.version
    }

    /// The key as it is now.
    pub fn get(&self, key: &[u8]) -> Option<&Value> {
        self.keys.get(key)?.value.as_ref()
    }

    /// Whether a command has changed the key.
    pub fn has_changed(&self, key: &[u8]) -> bool {
        self.keys.get(key).is_some_and(|slot| slot.change != Change::Nothing)
    }

    /// Sets a key. A time to live that is over removes it.
    pub fn put(&mut self, key: &Bytes, bytes: Bytes, ttl: Ttl) {
        let unix_ms = self.unix_ms;
        let slot = self.keys.entry(key.clone()).or_default();
        let before = slot.value.take();
        slot.change = Change::Value;
        slot.value = expiry(ttl, before.as_ref(), unix_ms).map(|(left_ms, ttl)| Value { bytes, left_ms, ttl });
    }

    /// Sets a new value, and leaves the time to live as it is.
    pub fn rewrite(&mut self, key: &Bytes, bytes: Bytes) {
        self.put(key, bytes, Ttl::Keep);
    }

    /// Sets the time to live of a key, if it exists.
    pub fn expire(&mut self, key: &[u8], ttl: Ttl) {
        let unix_ms = self.unix_ms;
        let Some(slot) = self.keys.get_mut(key) else {
            return;
        };
        let Some(value) = slot.value.take() else {
            return;
        };
        slot.value = expiry(ttl, Some(&value), unix_ms).map(|(left_ms, ttl)| Value { left_ms, ttl, ..value });
        slot.change = match slot.value {
            Some(_) => slot.change.max(Change::Ttl),
            None => Change::Value,
        };
    }

    /// Removes a key. Returns what it was.
    pub fn remove(&mut self, key: &[u8]) -> Option<Value> {
        let slot = self.keys.get_mut(key)?;
        let removed = slot.value.take()?;
        slot.change = Change::Value;
        Some(removed)
    }

    /// The time to live of a value, for another key.
    pub fn ttl_of(&self, value: &Value) -> Ttl {
        match value.left_ms {
            None => Ttl::Never,
            Some(left) if left > TTL_MS_MAX => Ttl::At(self.unix_ms + left),
            Some(left) => Ttl::After(left.max(1)),
        }
    }

    /// The conditions under which the changes may be written: no key has changed since it was read.
    pub fn conditions(&self) -> Vec<Condition> {
        let conditions = self.keys.iter().map(|(key, slot)| Condition {
            key: key.clone(),
            test: slot.version.map_or(Test::Absent, Test::Version),
        });
        conditions.collect()
    }

    /// The actions that write the changes.
    pub fn changes(&self) -> Vec<Action> {
        self.keys.iter().filter_map(|(key, slot)| slot.action(key)).collect()
    }
}

impl Slot {
    fn action(&self, key: &Bytes) -> Option<Action> {
        let key = key.clone();
        match (self.change, &self.value) {
            (Change::Nothing, _) => None,
            (Change::Value | Change::Ttl, None) => self.version.map(|_| Action::Del { key }),
            (Change::Ttl, Some(value)) => Some(Action::Expire { key, ttl: value.ttl }),
            (Change::Value, Some(value)) => Some(Action::Put {
                key,
                value: value.bytes.clone(),
                ttl: value.ttl,
            }),
        }
    }
}

/// What is left of a time to live, and how it is written. `None`: it is over.
fn expiry(ttl: Ttl, before: Option<&Value>, unix_ms: u64) -> Option<(Option<u64>, Ttl)> {
    match ttl {
        Ttl::Never => Some((None, ttl)),
        // A key that was removed and set again has lost its time to live, though the store still has it.
        Ttl::Keep => Some(before.map_or((None, Ttl::Never), |value| (value.left_ms, value.ttl))),
        Ttl::After(ms) => Some((Some(ms), ttl)),
        Ttl::At(at) => (at > unix_ms).then(|| (Some(at - unix_ms), ttl)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_engine::kv::testing::versioned;

    fn bytes(text: &'static str) -> Bytes {
        Bytes::from_static(text.as_bytes())
    }

    /// Key `a` expires in a second, and `b` is absent.
    fn draft() -> Draft {
        let mut draft = Draft::new([bytes("a"), bytes("b")], 5_000);
        draft.load(Entry {
            key: bytes("a"),
            value: versioned("1", 3, 7),
            ttl_ms: Some(1_000),
        });
        draft
    }

    #[test]
    fn only_changes_are_written_under_the_versions_that_were_read() {
        let mut draft = draft();
        assert_eq!(draft.changes(), []);
        let tests: Vec<Test> = draft.conditions().into_iter().map(|condition| condition.test).collect();
        assert_eq!(tests, [Test::Version(7), Test::Absent]);
        draft.expire(b"a", Ttl::Never);
        draft.put(&bytes("b"), bytes("2"), Ttl::At(4_000));
        let (key, ttl) = (bytes("a"), Ttl::Never);
        assert_eq!(draft.changes(), [Action::Expire { key, ttl }], "b would have expired");
    }

    #[test]
    fn a_time_to_live_stays_with_its_key_until_the_key_is_removed() {
        let put = |value, ttl| Action::Put {
            key: bytes("a"),
            value: bytes(value),
            ttl,
        };
        let mut draft = draft();
        draft.rewrite(&bytes("a"), bytes("2"));
        assert_eq!(draft.get(b"a").unwrap().left_ms, Some(1_000));
        assert_eq!(draft.changes(), [put("2", Ttl::Keep)]);
        assert!(draft.remove(b"a").is_some());
        assert_eq!(draft.changes(), [Action::Del { key: bytes("a") }]);
        draft.rewrite(&bytes("a"), bytes("3"));
        assert_eq!(draft.changes(), [put("3", Ttl::Never)]);
        draft.expire(b"a", Ttl::At(5_001));
        assert_eq!(draft.get(b"a").unwrap().left_ms, Some(1));
        draft.expire(b"a", Ttl::At(5_000));
        assert!(draft.get(b"a").is_none());
    }
}
