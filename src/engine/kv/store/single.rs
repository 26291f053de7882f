//! What a put, del or cas does to its key.

use super::Store;
use super::update::{Removal, Succession};
use crate::kv::data::stored::Stored;
use synod_proto::kv::command::{Answer, Expect, Op, Previous, Refusal};

/// The change that a decided command will make. Borrows from the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::kv) enum Change<'a> {
    /// No change, because the answer is negative.
    Nothing,
    /// Sets a key.
    Set {
        /// The key.
        key: &'a [u8],
        /// The value.
        value: &'a [u8],
    },
    /// Removes an existing key.
    Remove {
        /// The key.
        key: &'a [u8],
    },
}

impl<'a> Change<'a> {
    fn set<B: AsRef<[u8]>>(key: &'a B, value: &'a B) -> Change<'a> {
        let key = key.as_ref();
        let value = value.as_ref();
        Change::Set { key, value }
    }
}

impl Store {
    /// Decides a put, del or cas: its answer and its change. Must be called when the command is applied, not when it is
    /// proposed.
    pub(in crate::kv) fn decide<'a, B: AsRef<[u8]>>(&self, op: &'a Op<B>) -> Result<(Answer, Change<'a>), Refusal> {
        Ok(match op {
            // A plain put ignores the current value, so only the commit searches for the key.
            Op::Put { key, value, if_absent: false, want_previous: false } => {
                (written(None, false)?, Change::set(key, value))
            }
            Op::Put { key, value, if_absent, want_previous } => match self.get_string(key.as_ref())? {
                Some(current) if *if_absent => (Answer::Exists { current: current.to_kept() }, Change::Nothing),
                current => (written(current, *want_previous)?, Change::set(key, value)),
            },
            Op::Del { key, want_previous } => match self.get(key.as_ref()) {
                Some(current) if *want_previous && current.collection().is_some() => return Err(Refusal::WrongType),
                None => (Answer::NotFound, Change::Nothing),
                current => (written(current, *want_previous)?, Change::Remove { key: key.as_ref() }),
            },
            Op::Cas { key, expect, value, want_previous } => match self.get_string(key.as_ref())? {
                Some(current) if is_met(expect, current) => {
                    (written(Some(current), *want_previous)?, Change::set(key, value))
                }
                current => (Answer::CasFailed { current: current.map(Stored::to_kept) }, Change::Nothing),
            },
            _ => {
                unreachable!("{} is not a single change of the store", op.name())
            }
        })
    }

    /// The value of `key`, for a request that reads it.
    pub(super) fn get_string(&self, key: &[u8]) -> Result<Option<&Stored>, Refusal> {
        match self.get(key) {
            Some(stored) if stored.collection().is_some() => Err(Refusal::WrongType),
            stored => Ok(stored),
        }
    }

    /// The store's revision after `change`.
    pub(crate) fn revision_after(&self, change: Change<'_>) -> u64 {
        match change {
            Change::Nothing => self.revision,
            Change::Set { .. } | Change::Remove { .. } => self.revision + 1,
        }
    }

    /// Makes a decided change.
    pub(in crate::kv) fn commit(&mut self, change: Change<'_>) {
        self.revision = self.revision_after(change);
        match change {
            Change::Nothing => {}
            Change::Set { key, value } => self.set(key, value, None, None, Succession::Replacement),
            Change::Remove { key } => {
                let is_removed = self.remove(key, Removal::Write);
                assert!(is_removed, "a removal was decided for a key that is there");
            }
        }
    }
}

fn is_met(expect: &Expect<impl AsRef<[u8]>>, current: &Stored) -> bool {
    match expect {
        Expect::Value(value) => current.string().equals(value.as_ref()),
        Expect::Version(version) => *version == current.version(),
    }
}

fn written(current: Option<&Stored>, want_previous: bool) -> Result<Answer, Refusal> {
    if want_previous && current.is_some_and(Stored::is_large) {
        return Err(Refusal::TooLarge);
    }
    let previous = match current {
        _ if !want_previous => Previous::NotAsked,
        None => Previous::Absent,
        Some(current) => Previous::Was(current.to_versioned()),
    };
    Ok(Answer::Written { previous })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::Versioned;
    use crate::kv::testing::{cas, cas_version, del, put, put_if_absent, versioned, with_previous};
    use bytes::Bytes;

    /// The key before a command, the answer, the key afterwards, and the rise of the revision.
    struct Case {
        found: Option<&'static str>,
        op: Op,
        answer: Answer,
        left: Option<(&'static str, u64, u64)>,
    }

    /// A store at revision 7 in which `k`, if present, was created at 5 and last changed at 7.
    fn store_with(found: Option<&str>) -> Store {
        let mut store = Store::default();
        for op in [put("x", "1"), put("x", "2"), put("x", "3"), put("x", "4")] {
            run(&mut store, &op);
        }
        for op in [put("k", "old"), put("x", "5"), put("k", found.unwrap_or("-"))] {
            run(&mut store, &op);
        }
        if found.is_none() {
            store.map.remove(b"k".as_slice());
        }
        assert_eq!(store.revision(), 7);
        store
    }

    fn at_k(store: &Store) -> Option<Versioned> {
        store.get(b"k").map(Stored::to_versioned)
    }

    fn run(store: &mut Store, op: &Op) -> Answer {
        let (answer, change) = store.decide(op).expect("the key holds a string");
        store.commit(change);
        answer
    }

    #[test]
    fn every_write_has_one_answer_and_one_effect() {
        let plain = || Answer::Written { previous: Previous::NotAsked };
        let was = |value| Answer::Written { previous: Previous::Was(versioned(value, 5, 7)) };
        let absent = || Answer::Written { previous: Previous::Absent };
        let failed = |current: Option<&str>| Answer::CasFailed { current: current.map(|value| versioned(value, 5, 7)) };
        let exists = |value| Answer::Exists { current: versioned(value, 5, 7) };
        #[rustfmt::skip]
        let table = [
            Case { found: None,      op: put("k", "b"),                              answer: plain(),          left: Some(("b", 8, 8)) },
            Case { found: Some("a"), op: put("k", "b"),                              answer: plain(),          left: Some(("b", 5, 8)) },
            // Writing the same value again is a change, so the version rises.
            Case { found: Some("a"), op: put("k", "a"),                              answer: plain(),          left: Some(("a", 5, 8)) },
            Case { found: None,      op: with_previous(put("k", "b")),               answer: absent(),         left: Some(("b", 8, 8)) },
            Case { found: Some("a"), op: with_previous(put("k", "b")),               answer: was("a"),         left: Some(("b", 5, 8)) },
            Case { found: None,      op: put_if_absent("k", "b"),                    answer: plain(),          left: Some(("b", 8, 8)) },
            Case { found: None,      op: with_previous(put_if_absent("k", "b")),     answer: absent(),         left: Some(("b", 8, 8)) },
            Case { found: Some("a"), op: put_if_absent("k", "b"),                    answer: exists("a"),      left: Some(("a", 5, 7)) },
            // The empty value is a value.
            Case { found: Some(""),  op: put_if_absent("k", "b"),                    answer: exists(""),       left: Some(("", 5, 7)) },
            Case { found: None,      op: del("k"),                                   answer: Answer::NotFound, left: None },
            Case { found: None,      op: with_previous(del("k")),                    answer: Answer::NotFound, left: None },
            Case { found: Some("a"), op: del("k"),                                   answer: plain(),          left: None },
            Case { found: Some("a"), op: with_previous(del("k")),                    answer: was("a"),         left: None },
            Case { found: Some("a"), op: cas("k", "a", "b"),                         answer: plain(),          left: Some(("b", 5, 8)) },
            Case { found: Some("a"), op: with_previous(cas("k", "a", "b")),          answer: was("a"),         left: Some(("b", 5, 8)) },
            Case { found: Some("a"), op: cas("k", "c", "b"),                         answer: failed(Some("a")), left: Some(("a", 5, 7)) },
            Case { found: None,      op: cas("k", "a", "b"),                         answer: failed(None),     left: None },
            // An absent key is not an empty value.
            Case { found: None,      op: cas("k", "", "b"),                          answer: failed(None),     left: None },
            Case { found: Some("a"), op: cas_version("k", 7, "b"),                   answer: plain(),          left: Some(("b", 5, 8)) },
            Case { found: Some("a"), op: cas_version("k", 5, "b"),                   answer: failed(Some("a")), left: Some(("a", 5, 7)) },
            Case { found: Some("a"), op: cas_version("k", 8, "b"),                   answer: failed(Some("a")), left: Some(("a", 5, 7)) },
            Case { found: None,      op: cas_version("k", 0, "b"),                   answer: failed(None),     left: None },
        ];
        for Case { found, op, answer, left } in table {
            let mut store = store_with(found);
            let before = at_k(&store);
            assert_eq!(run(&mut store, &op), answer, "{op:?} on {found:?}");
            let left = left.map(|(value, created, version)| versioned(value, created, version));
            assert_eq!(at_k(&store), left, "{op:?} on {found:?}");
            let changed = before != left;
            assert_eq!(store.revision(), 7 + u64::from(changed), "{op:?} on {found:?}");
        }
    }

    #[test]
    fn a_version_never_repeats_also_after_deletion() {
        let mut store = Store::default();
        run(&mut store, &put("k", "a"));
        run(&mut store, &del("k"));
        run(&mut store, &put("k", "a"));
        assert_eq!(at_k(&store), Some(versioned("a", 3, 3)));
        assert_eq!(
            run(&mut store, &cas_version("k", 1, "stolen")),
            Answer::CasFailed { current: Some(versioned("a", 3, 3)) }
        );
    }

    #[test]
    fn a_decision_that_is_not_committed_changes_nothing() {
        let mut store = store_with(Some("a"));
        let op = put("k", "b");
        let (_, change) = store.decide(&op).expect("the key holds a string");
        assert_eq!(store.revision_after(change), 8);
        assert_eq!(at_k(&store), Some(versioned("a", 5, 7)));
        store.commit(Change::Nothing);
        assert_eq!(store.revision(), 7);
    }

    #[test]
    fn a_stored_value_does_not_pin_the_batch_that_brought_it() {
        let batch = Bytes::from(vec![b'v'; 1 << 20]);
        let op = Op::Put {
            key: Bytes::from_static(b"k"),
            value: batch.slice(10..12),
            if_absent: false,
            want_previous: false,
        };
        let mut store = Store::default();
        run(&mut store, &op);
        drop(op);
        assert!(batch.is_unique(), "the store holds a slice of the batch");
    }
}
