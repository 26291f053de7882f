//! Replies to clients before version 4, which know no large value and close the connection at a long frame.
//!
//! A read that names the key is refused. Elsewhere a note stands in for the value, so that lists and watches go on.

use bytes::Bytes;
use std::collections::BTreeSet;
use synod_proto::kv::command::SMALL_VALUE_BYTES_MAX;
use synod_proto::kv::elements::{SMALL_ELEMENTS_BYTES_MAX, elements_bytes};
use synod_proto::kv::{ActionAnswer, ActionError, Answer, KeyChange, Query};
use synod_proto::wire::{Code, Outcome, RequestOp, Served};

/// Longest list of changes that version 3 could report.
const CHANGES_BYTES_MAX: usize = 7 << 19;
/// A longer list keeps only values up to this size. Its last revision has at most 1,024 of them.
const SHORT_VALUE_BYTES_MAX: usize = 1 << 10;

/// The requests of one such client.
#[derive(Debug, Default)]
pub(super) struct Version3 {
    /// Those in flight that name their keys, and are answered with a page.
    key_queries: BTreeSet<u64>,
}

impl Version3 {
    pub(super) fn on_request(&mut self, id: u64, op: &RequestOp) {
        if let RequestOp::Query(Query::Keys(_)) | RequestOp::QueryStale { query: Query::Keys(_), .. } = op {
            self.key_queries.insert(id);
        }
    }

    /// Removes what the client cannot take from the outcome of request `id`.
    pub(super) fn on_reply(&mut self, id: u64, outcome: &mut Outcome) {
        let names_keys = self.key_queries.remove(&id);
        let refused_bytes = match outcome {
            Outcome::Done(Served::Done(done) | Served::StaleDone { done, .. }) => shorten(&mut done.answer, names_keys),
            Outcome::Done(Served::Stale { found: Some(found), .. }) => large_bytes(&found.value),
            Outcome::Done(Served::Changes(list)) => {
                shorten_changes(&mut list.changes);
                None
            }
            _ => None,
        };
        if let Some(bytes) = refused_bytes {
            *outcome = Outcome::NotDone { code: Code::TooLarge, retry_after_ms: 0, detail: explain(bytes) };
        }
    }
}

/// Returns the size of the value for which the read must be refused instead.
fn shorten(answer: &mut Answer, names_keys: bool) -> Option<usize> {
    match answer {
        Answer::Found(found) => return large_bytes(&found.value),
        Answer::Page(page) if names_keys => {
            return page.entries.iter().find_map(|entry| large_bytes(&entry.value.value));
        }
        Answer::Elements(page) => {
            return Some(elements_bytes(&page.elements)).filter(|bytes| *bytes > SMALL_ELEMENTS_BYTES_MAX);
        }
        Answer::Page(page) => page.entries.iter_mut().for_each(|entry| replace_large(&mut entry.value.value)),
        Answer::Exists { current } | Answer::CasFailed { current: Some(current) } => replace_large(&mut current.value),
        Answer::Txn(txn) => {
            let is_large =
                |answer: &&mut ActionAnswer| answer.carried().is_some_and(|it| large_bytes(&it.value).is_some());
            txn.answers.iter_mut().filter(is_large).for_each(|it| *it = ActionAnswer::Failed(ActionError::TooLarge));
        }
        _ => {}
    }
    None
}

fn shorten_changes(changes: &mut [KeyChange]) {
    changes.iter_mut().flat_map(|change| &mut change.value).for_each(replace_large);
    // Only its last revision can make a list so long.
    if changes.iter().map(KeyChange::memory_bytes).sum::<usize>() > CHANGES_BYTES_MAX {
        let last = changes.last().map(|change| change.revision);
        let of_last = changes.iter_mut().filter(|change| Some(change.revision) == last);
        of_last
            .flat_map(|change| &mut change.value)
            .filter(|value| value.len() > SHORT_VALUE_BYTES_MAX)
            .for_each(replace);
    }
}

fn large_bytes(value: &Bytes) -> Option<usize> {
    Some(value.len()).filter(|bytes| *bytes > SMALL_VALUE_BYTES_MAX)
}

/// The longest small value has one byte more if it is tagged.
fn replace_large(value: &mut Bytes) {
    if value.len() > SMALL_VALUE_BYTES_MAX + usize::from(value.first() == Some(&0)) {
        replace(value);
    }
}

/// A client that has asked for types sees a collection of an unknown type, because the note has no tag.
fn replace(value: &mut Bytes) {
    *value = format!("(synod: {})", explain(value.len())).into();
}

fn explain(bytes: usize) -> String {
    format!("a value of {bytes} bytes is too large for this client: upgrade it to Synod 0.4.0 or later")
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_paxos::Slot;
    use synod_proto::kv::{Done, Entry, KeyChanges, Page, Range, TypedValue, Versioned};
    use synod_proto::wire::{Frame, Reply, frame};

    fn value(bytes: usize) -> Versioned {
        Versioned { value: vec![b'v'; bytes].into(), created: 1, version: 1 }
    }

    fn done(answer: Answer) -> Outcome {
        Outcome::Done(Served::Done(Done { slot: Slot(1), revision: 1, answer }))
    }

    fn page(sizes: [usize; 2]) -> Outcome {
        let entries = sizes.map(|bytes| Entry { key: "k".into(), value: value(bytes), ttl_ms: None }).into();
        done(Answer::Page(Page { entries, ..Page::default() }.into()))
    }

    fn sent(op: &RequestOp, mut outcome: Outcome) -> Outcome {
        let mut client = Version3::default();
        client.on_request(1, op);
        client.on_reply(1, &mut outcome);
        let reply = Frame::Reply(Reply { outcome: outcome.clone(), leader: None });
        assert!(frame::encode_to_bytes(&reply, 1).len() <= frame::FRAME_BYTES_MAX && client.key_queries.is_empty());
        outcome
    }

    #[test]
    fn a_read_of_the_key_is_refused_and_a_list_goes_on() {
        let (keys, range) =
            (RequestOp::Query(Query::Keys(Vec::new())), RequestOp::Query(Query::Range(Range::default())));
        let refusal = Outcome::NotDone { code: Code::TooLarge, retry_after_ms: 0, detail: explain(5 << 20) };
        assert_eq!(sent(&RequestOp::Get { key: "k".into() }, done(Answer::Found(value(5 << 20)))), refusal);
        assert_eq!(sent(&keys, page([1, 5 << 20])), refusal);
        assert!(sent(&keys, page([1, SMALL_VALUE_BYTES_MAX])) == page([1, SMALL_VALUE_BYTES_MAX]));

        let Outcome::Done(Served::Done(Done { answer: Answer::Page(listed), .. })) = sent(&range, page([1, 5 << 20]))
        else {
            panic!("the list has failed");
        };
        assert_eq!(listed.entries[0].value, value(1));
        assert!(listed.entries[1].value.value.starts_with(b"(synod: a value of 5242880 bytes is too large"));
        assert_eq!(listed.entries[1].typed_value(), TypedValue::Collection("unknown"));
    }

    #[test]
    fn a_watch_reports_every_change_of_a_large_transaction() {
        let change = |(revision, bytes)| KeyChange { revision, key: "k".into(), value: Some(value(bytes).value) };
        let changes =
            [(1, 5_000)].into_iter().chain([(2, SMALL_VALUE_BYTES_MAX); 5]).chain([(2, 9)]).map(change).collect();
        let list = Outcome::Done(Served::Changes(KeyChanges { revision: 2, age_ms: 0, changes }));
        let Outcome::Done(Served::Changes(list)) = sent(&RequestOp::Status, list) else {
            panic!("the watch has ended")
        };
        let is_whole: Vec<bool> = list.changes.iter().flat_map(|it| &it.value).map(|value| value[0] == b'v').collect();
        assert_eq!(is_whole, [true, false, false, false, false, false, true]);
    }
}
