//! The *content digest*: a digest of the state that does not depend on the history that led to it.
//!
//! It is a sum of one number for each key, session and cached reply ([`of_key`], [`of_session`], [`of_reply`]), which
//! is called that item's *part*. Every change updates the sum, and the order of the items does not matter. So a
//! snapshot can be checked against it.
//!
//! `marks-name-the-digest`: The part of a string hashes either all its bytes in one chain, or the sum over its pages, which
//! an edit can update. The key's [`Mark`] says which. A large string gets the sum at its first write under version 7 of the
//! protocol. So the change to that version hashes nothing, and a snapshot may hold keys of both kinds.

use super::expiry::Expiry;
use super::item::{ClientHead, CollectionHead, Flush, ItemRef, LeaseHead, PrefixDelete, SessionHead, Summary};
use super::mark::Mark;
use super::paged::{PagedString, page_sum};
use super::string_ref::StringRef;
use crate::kv::digest::{Digest, MULTIPLIER, of_element};
use synod_paxos::ids::LogTime;
use synod_proto::kv::UserNumber;
use synod_proto::kv::command::{Answer, Done, ValueRef};
use synod_proto::kv::txn::ActionAnswer;
use synod_proto::versions::Capability;

/// The part of a key and its value in the digest of the content.
#[inline(always)]
pub(in crate::kv) fn of_key(key: &[u8], found: ValueRef<'_>, expiry: Option<Expiry>, mark: Mark) -> u64 {
    if mark.sums_pages() {
        return of_summed_key(key, found, expiry, mark);
    }
    of_string(key, found, expiry, mark, |digest| digest.bytes(found.value))
}

#[cold]
fn of_summed_key(key: &[u8], found: ValueRef<'_>, expiry: Option<Expiry>, mark: Mark) -> u64 {
    of_string(key, found, expiry, mark, |digest| digest.word(page_sum(found.value)))
}

/// [`of_key`] for the bytes of `string`, in place of those in `found` (`digest-ignores-form`).
#[cold]
pub(super) fn of_paged_key(
    key: &[u8],
    found: ValueRef<'_>,
    string: &PagedString,
    expiry: Option<Expiry>,
    mark: Mark,
) -> u64 {
    of_string(key, found, expiry, mark, |digest| {
        if mark.sums_pages() {
            digest.word(string.sum().expect("marks-name-the-digest: a string is stored without its sum"));
        } else {
            digest.pieces(string.len(), StringRef::Paged(string).pieces(0..string.len()));
        }
    })
}

#[inline(always)]
fn of_string(
    key: &[u8],
    found: ValueRef<'_>,
    expiry: Option<Expiry>,
    mark: Mark,
    add_value: impl FnOnce(&mut Digest),
) -> u64 {
    let mut digest = Digest::default();
    digest.bytes(key);
    digest.word(found.created);
    digest.word(found.version);
    add_value(&mut digest);
    if let Some(expiry) = expiry {
        digest.word(expiry.word());
    }
    add_mark(&mut digest, mark);
    digest.value()
}

/// The part that the time of the last change contributes. It is 0 if there is no such time, so that states of older
/// protocol versions keep their digests.
pub(in crate::kv) fn of_last_change(unix_ms: u64) -> u64 {
    unix_ms.wrapping_mul(MULTIPLIER)
}

/// The part of a collection whose elements have this `sum` of [`of_element`].
pub(super) fn of_collection(key: &[u8], head: &CollectionHead, mark: Mark, sum: u64) -> u64 {
    let mut digest = Digest::default();
    digest.bytes(key);
    let expiry = head.expiry.map_or(0, Expiry::word);
    for word in [head.kind.into(), head.created, head.version, expiry, head.elements] {
        digest.word(word);
    }
    add_mark(&mut digest, mark);
    // Multiplying by the key's digest ties the elements to this key, and still lets a snapshot's reader add them one by
    // one. The factor is odd, so that it loses no bits.
    (digest.value() | 1).wrapping_mul(sum.wrapping_add(1))
}

/// The part of a lease without its keys.
pub(in crate::kv) fn of_lease(id: &[u8], head: &LeaseHead) -> u64 {
    let mut digest = Digest::default();
    for word in [u64::MAX - 7, head.number.0, head.ttl_ms, head.deadline.0] {
        digest.word(word);
    }
    digest.bytes(id);
    // Stored digests from before version 9 have no such word.
    if head.has_grace {
        digest.word(1);
    }
    digest.value()
}

/// The part of a database's last flush.
pub(in crate::kv) fn of_flush(flush: Flush) -> u64 {
    let mut digest = Digest::default();
    for word in [u64::MAX - 9, flush.db.into(), flush.revision, flush.previous_revision, flush.keys, flush.mark.word()]
    {
        digest.word(word);
    }
    digest.value()
}

/// The part of an unfinished prefix delete.
pub(in crate::kv) fn of_prefix_delete(delete: &PrefixDelete) -> u64 {
    let mut digest = Digest::default();
    for word in [u64::MAX - 20, delete.revision, delete.keys, delete.mark.word()] {
        digest.word(word);
    }
    digest.bytes(&delete.prefix);
    digest.value()
}

/// Computes the parts of the users, flushes, leases, keys and elements of a snapshot, in its order.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::kv) struct DataParts {
    /// The part of the last collection without its elements.
    factor: u64,
    /// The mark of the keys that follow.
    mark: Mark,
}

impl DataParts {
    /// Returns what the next item adds to the content digest. That is 0 for a mark, which only affects the keys after
    /// it, and for configurations, sessions, clients and their replies, which the caller adds itself.
    pub(in crate::kv) fn next(&mut self, item: ItemRef<'_>) -> u64 {
        match item {
            ItemRef::Lease { id, head } => of_lease(id, &head),
            ItemRef::Key { key, value, expiry } => of_key(key, value, expiry, self.mark),
            ItemRef::Collection { key, head } => {
                self.factor = of_collection(key, &head, self.mark, 0);
                self.factor
            }
            ItemRef::Element { subkey, value } => self.factor.wrapping_mul(of_element(subkey, value)),
            ItemRef::User { number, name } => of_user(number, name),
            ItemRef::LastChange { unix_ms } => of_last_change(unix_ms),
            ItemRef::Flush(flush) => of_flush(flush),
            ItemRef::PrefixDelete(delete) => of_prefix_delete(delete),
            ItemRef::ClusterConfig(stored) => crate::kv::digest::of_encoded(stored),
            ItemRef::Mark(mark) => {
                self.mark = mark;
                0
            }
            ItemRef::Configuration(_)
            | ItemRef::Session(_)
            | ItemRef::Client(_)
            | ItemRef::Owner(_)
            | ItemRef::Reply { .. } => 0,
        }
    }
}

/// The part of a session, without its cached replies.
pub(in crate::kv) fn of_session(head: &SessionHead) -> u64 {
    let mut digest = Digest::default();
    digest.session(head.session);
    digest.word(head.opened_revision);
    digest.word(head.last.slot.0);
    digest.word(head.last.index as u64);
    digest.word(head.last_time.0);
    digest.word(head.low);
    digest.value()
}

/// The part of a client, without its cached replies.
pub(in crate::kv) fn of_client(head: &ClientHead) -> u64 {
    let mut digest = Digest::default();
    digest.id(head.id);
    digest.word(head.until.0);
    digest.word(head.low);
    digest.value()
}

/// The part of a user in the table of names.
pub(in crate::kv) fn of_user(number: UserNumber, name: &str) -> u64 {
    let mut digest = Digest::default();
    digest.author(number);
    digest.bytes(name.as_bytes());
    digest.value()
}

/// The part of the owner of a session or client; 0 without one, as before there were owners.
pub(in crate::kv) fn of_owner(id: u128, owner: UserNumber) -> u64 {
    if owner == UserNumber::NOBODY {
        return 0;
    }
    let mut digest = Digest::default();
    digest.id(id);
    digest.author(owner);
    digest.value()
}

/// The part of a cached reply of a session or, with the time until which the write could run, of a client.
pub(in crate::kv) fn of_reply(id: u128, number: u64, valid_until: Option<LogTime>, done: &Done) -> u64 {
    let mut digest = Digest::default();
    digest.id(id);
    digest.word(number);
    if let Some(valid_until) = valid_until {
        digest.word(valid_until.0);
    }
    digest.done(done);

    if let Some(carried) = done.answer.carried() {
        digest.bytes(&carried.value);
    }
    if let Answer::Program(reply) = &done.answer {
        digest.bytes(reply);
    }
    if let Answer::Txn(txn) = &done.answer {
        let carried = txn.answers.iter().filter_map(ActionAnswer::carried);
        for carried in carried {
            digest.bytes(&carried.value);
        }
    }
    digest.value()
}

/// The digest of the content that `summary` describes, whose parts have this `sum`.
pub(in crate::kv) fn content_of(sum: u64, summary: &Summary) -> u64 {
    let mut digest = Digest::default();
    digest.word(sum);
    digest.word(summary.revision);
    digest.word(summary.log_time.0);

    // Stored snapshots of older versions must keep their digest.
    if Capability::Upgrades.is_in(summary.version) {
        digest.word(summary.version.into());
    }
    if Capability::Timeline.is_in(summary.version) {
        let timeline = &summary.timeline;
        digest.ballot(timeline.ballot);
        digest.word(timeline.unix_ms);
        digest.word(timeline.guarded_until.0);
        digest.word(timeline.is_restored.into());
        digest.word(timeline.base_min.0);
    }

    digest.value()
}

/// Adds nothing for a key from before there were marks, so that old logs give the same digests.
fn add_mark(digest: &mut Digest, mark: Mark) {
    if mark != Mark::NONE {
        digest.word(mark.word());
    }
}
