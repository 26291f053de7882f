//! Replies to clients before protocol version 4, which cannot read large values and close the connection when they get
//! a long frame.
//!
//! `old-clients-get-truth-or-error`: An answer that would hold a large value is refused whole, so nothing stands in for the
//! value and no key is left out. Only a read, or a write that changed nothing, has such an answer. A transaction may have
//! changed other keys, so only its `get` fails. A watch reports everything before the value's revision, and then ends.

use bytes::Bytes;
use std::collections::BTreeMap;
use synod_proto::kv::command::SMALL_VALUE_BYTES_MAX;
use synod_proto::kv::elements::{SMALL_ELEMENTS_BYTES_MAX, elements_bytes};
use synod_proto::kv::{ActionAnswer, ActionError, Answer, KeyChange, KeyChanges, Query, RangeContent};
use synod_proto::wire::{Code, Outcome, RequestOp, Served};

/// Longest list of changes that version 3 could report.
const CHANGES_BYTES_MAX: usize = 7 << 19;

/// The watches and range queries of one such client that are in flight, by their ids.
#[derive(Debug, Default)]
pub(super) struct Version3(BTreeMap<u64, Open>);

#[derive(Debug)]
enum Open {
    /// Each value of its answers begins with a tag of this many bytes.
    Reading { tag_bytes: usize },
    /// A watch that the machine was told to end. This refusal replaces its confirmation.
    Ending(Outcome),
}

/// What becomes of a reply to a watch.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Delivery {
    Send,
    /// Send it, and pass an *unwatch* to the machine under the watch's own id.
    SendAndUnwatch,
    /// Drop it, because the watch has already ended.
    Drop,
}

impl Version3 {
    pub(super) fn on_request(&mut self, id: u64, op: &RequestOp) {
        match op {
            RequestOp::Watch { range, .. }
            | RequestOp::Query(Query::Range(range) | Query::Changes { range, .. })
            | RequestOp::QueryStale { query: Query::Range(range) | Query::Changes { range, .. }, .. } => {
                self.0.insert(id, Open::Reading { tag_bytes: (range.content == RangeContent::Tagged).into() })
            }
            RequestOp::Unwatch { request_id } => self.0.remove(request_id),
            _ => None,
        };
    }

    /// Replaces the outcome of request `id` by a refusal if the client cannot read it.
    pub(super) fn on_reply(&mut self, id: u64, outcome: &mut Outcome) {
        let tag_bytes = match self.0.remove(&id) {
            Some(Open::Ending(refusal)) => return *outcome = refusal,
            Some(Open::Reading { tag_bytes }) => tag_bytes,
            None => 0,
        };

        let unreadable = match outcome {
            Outcome::Done(Served::Done(done) | Served::StaleDone { done, .. }) => screen(&mut done.answer, tag_bytes),
            Outcome::Done(Served::Stale { found: Some(found), .. }) => large(&found.value, 0),
            _ => None,
        };
        if let Some(what) = unreadable {
            *outcome = too_large(&what, "");
        }
    }

    /// Cuts a reply to watch `id` before the first revision that the client cannot read.
    pub(super) fn on_changes(&mut self, id: u64, outcome: &mut Outcome) -> Delivery {
        let Some(&Open::Reading { tag_bytes }) = self.0.get(&id) else { return Delivery::Drop };
        let Outcome::Done(Served::Changes(list)) = outcome else {
            self.0.remove(&id);
            return Delivery::Send;
        };
        let Some((revision, what)) = first_unreadable(list, tag_bytes) else { return Delivery::Send };
        list.changes.retain(|change| change.revision < revision);
        list.revision = revision - 1;
        self.0.insert(id, Open::Ending(too_large(&what, &format!(", or resume the watch after revision {revision}"))));
        Delivery::SendAndUnwatch
    }
}

/// Fails a transaction's reads of large values. For any other answer, returns what the client cannot read in it.
fn screen(answer: &mut Answer, tag_bytes: usize) -> Option<String> {
    match answer {
        Answer::Page(page) => page.entries.iter().find_map(|entry| large(&entry.value.value, tag_bytes)),
        Answer::Elements(page) => {
            let bytes = elements_bytes(&page.elements);
            (bytes > SMALL_ELEMENTS_BYTES_MAX).then(|| format!("an element of about {bytes} bytes"))
        }
        Answer::Txn(txn) => {
            for answer in &mut txn.answers {
                if answer.carried().is_some_and(|carried| large(&carried.value, 0).is_some()) {
                    *answer = ActionAnswer::Failed(ActionError::TooLarge);
                }
            }
            None
        }
        other => large(&other.carried()?.value, 0),
    }
}

/// The first revision of a list that the client cannot read, and what is too large in it.
fn first_unreadable(list: &KeyChanges, tag_bytes: usize) -> Option<(u64, String)> {
    let mut bytes = 0;
    list.changes.iter().find_map(|change @ KeyChange { revision, value, .. }| {
        bytes += change.memory_bytes();
        let what = value.as_ref().and_then(|value| large(value, tag_bytes));
        // Only its last revision can make a list so long.
        let what = what.or_else(|| (bytes > CHANGES_BYTES_MAX).then(|| "the sum of one revision's changes".into()))?;
        Some((*revision, what))
    })
}

/// Describes a value if it is large.
fn large(value: &Bytes, tag_bytes: usize) -> Option<String> {
    let bytes = value.len().checked_sub(tag_bytes).filter(|bytes| *bytes > SMALL_VALUE_BYTES_MAX)?;
    Some(format!("a value of {bytes} bytes"))
}

fn too_large(what: &str, alternative: &str) -> Outcome {
    let detail = format!("{what} is too large for this client: upgrade it to Synod 0.4.0 or later{alternative}");
    Outcome::NotDone { code: Code::TooLarge, retry_after_ms: 0, detail }
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_paxos::Slot;
    use synod_proto::kv::{Done, Entry, Page, Range, Versioned};

    const MAX: usize = SMALL_VALUE_BYTES_MAX;

    /// A value of zeros, which is also a valid tagged string.
    fn value(bytes: usize) -> Versioned {
        Versioned { value: vec![0; bytes].into(), created: 1, version: 1 }
    }

    fn done(answer: Answer) -> Outcome {
        Outcome::Done(Served::Done(Done { slot: Slot(1), revision: 1, answer }))
    }

    fn page(bytes: usize) -> Answer {
        let entries = [1, bytes].map(|bytes| Entry { key: "k".into(), value: value(bytes), ttl_ms: None }).into();
        Answer::Page(Page { entries, ..Page::default() }.into())
    }

    fn list(changes: &[(u64, usize)], revision: u64) -> Outcome {
        let change = |&(revision, bytes)| KeyChange { revision, key: "k".into(), value: Some(value(bytes).value) };
        Outcome::Done(Served::Changes(KeyChanges {
            revision,
            age_ms: 0,
            changes: changes.iter().map(change).collect(),
        }))
    }

    #[test]
    fn an_answer_is_whole_or_refused() {
        let range = |content| RequestOp::Query(Query::Range(Range { content, ..Range::default() }));
        let get = RequestOp::Get { key: "k".into() };
        type Case = (RequestOp, usize, fn(usize) -> Answer);
        let cases: [Case; 6] = [
            (RequestOp::Query(Query::Keys(Vec::new())), MAX, page),
            (range(RangeContent::Values), MAX, page),
            (range(RangeContent::Tagged), MAX + 1, page),
            (get.clone(), MAX, |bytes| Answer::Found(value(bytes))),
            (get.clone(), MAX, |bytes| Answer::Exists { current: value(bytes) }),
            (get, MAX, |bytes| Answer::CasFailed { current: Some(value(bytes)) }),
        ];
        for (index, (op, limit, answer)) in cases.into_iter().enumerate() {
            let [below, above] = [limit, limit + 1].map(|bytes| {
                let mut client = Version3::default();
                let mut outcome = done(answer(bytes));
                client.on_request(1, &op);
                client.on_reply(1, &mut outcome);
                assert!(client.0.is_empty());
                outcome
            });
            assert!(below == done(answer(limit)), "case {index}");
            let Outcome::NotDone { code: Code::TooLarge, detail, .. } = above else { panic!("case {index}") };
            assert!(detail.starts_with("a value of 1048577 bytes"), "{detail}");
        }
    }

    #[test]
    fn a_watch_ends_before_a_revision_that_it_cannot_report() {
        for unreadable in [&[(7, 1), (7, MAX + 1), (8, 1)][..], &[(7, MAX); 4]] {
            let mut client = Version3::default();
            client.on_request(1, &RequestOp::Watch { range: Range::default(), after: 0 });
            assert_eq!(client.on_changes(1, &mut list(&[(4, MAX)], 4)), Delivery::Send);
            let mut outcome = list(&[&[(5, 1)], unreadable].concat(), 9);
            assert_eq!(client.on_changes(1, &mut outcome), Delivery::SendAndUnwatch);
            assert!(outcome == list(&[(5, 1)], 6));
            assert_eq!(client.on_changes(1, &mut list(&[(10, 1)], 10)), Delivery::Drop, "it would leave a gap");
            let mut outcome = Outcome::Done(Served::Unwatched);
            client.on_reply(1, &mut outcome);
            let Outcome::NotDone { code: Code::TooLarge, detail, .. } = outcome else { panic!("{outcome:?}") };
            assert!(detail.ends_with("resume the watch after revision 7") && client.0.is_empty(), "{detail}");
        }
    }
}
