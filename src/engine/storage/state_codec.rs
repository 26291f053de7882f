//! Layout of the replicated state in a snapshot: a sequence of items, in the blocks of the file.
//!
//! `kind u8`, then by kind: a configuration, a session or client, a reply kept for the preceding one, a lease, a key
//! with its value, a collection, or an element of the preceding one. The order is that of [`crate::kv::snapshot`].
//! Format 1 of snapshots has no clients and no keys that expire, collections and leases begin with format 3, and
//! users, owners and the times of changes with format 5.
//!
//! Not here: blocks, header and trailer of the file ([`crate::storage::snapshot`]).

use crate::kv::author::USER_NAME_BYTES_MAX;
use crate::kv::command::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::kv::effect::ELEMENT_BYTES_MAX;
use crate::kv::item::{
    ClientHead, CollectionHead, Flush, Item, ItemRef, LeaseHead, Position, PrefixDelete, SessionHead,
};
use crate::kv::session::IN_FLIGHT_MAX;
use crate::kv::txn::ANSWER_BYTES_MAX;
use crate::kv::{Done, Expiry, LeaseNumber, Mark, SessionRef, UserNumber};
use synod_paxos::{Configuration, LogTime, Slot};
use synod_proto::cluster_config::StoredConfig;
use synod_proto::wire::answer::{put_answer, put_versioned, take_answer, take_value_ref};
use synod_proto::wire::bytes::{DecodeError, Field, Reader, Writer};

const KIND_SESSION: u8 = 1;
const KIND_REPLY: u8 = 2;
const KIND_KEY: u8 = 3;
const KIND_CLIENT: u8 = 4;
const KIND_CLIENT_REPLY: u8 = 5;
const KIND_EXPIRING_KEY: u8 = 6;
const KIND_CONFIGURATION: u8 = 7;
const KIND_COLLECTION: u8 = 8;
const KIND_ELEMENT: u8 = 9;
const KIND_LEASE: u8 = 10;
const KIND_USER: u8 = 11;
const KIND_OWNER: u8 = 12;
const KIND_LAST_CHANGE: u8 = 13;
const KIND_MARK: u8 = 14;
const KIND_FLUSH: u8 = 15;
const KIND_LEASE_WITH_GRACE: u8 = 16;
const KIND_CLUSTER_CONFIG: u8 = 17;
const KIND_PREFIX_DELETE: u8 = 18;

/// Upper bound on the bytes of an item: an element, and its other fields.
pub(crate) const ITEM_BYTES_MAX: usize = ELEMENT_BYTES_MAX + 128;

const _: () =
    assert!(KEY_BYTES_MAX + VALUE_BYTES_MAX + 128 <= ITEM_BYTES_MAX, "a key and a value of maximum length fit");

const _: () = assert!(ANSWER_BYTES_MAX + 128 <= ITEM_BYTES_MAX, "the reply to a transaction fits");

/// Bytes of the shortest item with a key. It bounds the number of keys in a given number of bytes.
pub(crate) const KEY_ITEM_BYTES_MIN: usize = 23;

/// Appends an item; returns its length in bytes.
pub fn put_item(item: ItemRef<'_>, bytes: &mut Vec<u8>) -> usize {
    let before = bytes.len();
    let mut out = Writer::new(bytes);
    match item {
        ItemRef::Configuration(configuration) => {
            out.u8(KIND_CONFIGURATION);
            configuration.put(&mut out);
        }
        ItemRef::ClusterConfig(stored) => {
            out.u8(KIND_CLUSTER_CONFIG);
            stored.put(&mut out);
        }
        ItemRef::User { number, name } => {
            out.u8(KIND_USER);
            out.u16(number.0);
            out.text8(name);
        }
        ItemRef::Owner(owner) => {
            out.u8(KIND_OWNER);
            out.u16(owner.0);
        }
        ItemRef::LastChange { unix_ms } => {
            out.u8(KIND_LAST_CHANGE);
            out.u64(unix_ms);
        }
        ItemRef::PrefixDelete(delete) => {
            out.u8(KIND_PREFIX_DELETE);
            out.length16(delete.prefix.len());
            out.slice(&delete.prefix);
            out.u64(delete.revision);
            out.u64(delete.keys);
            out.u64(delete.mark.word());
        }
        ItemRef::Flush(flush) => {
            out.u8(KIND_FLUSH);
            out.u8(flush.db);
            out.u64(flush.revision);
            out.u64(flush.previous_revision);
            out.u64(flush.keys);
            out.u64(flush.mark.word());
        }
        ItemRef::Mark(mark) => {
            out.u8(KIND_MARK);
            out.u64(mark.word());
        }
        ItemRef::Session(head) => put_session(&head, &mut out),
        ItemRef::Client(head) => {
            out.u8(KIND_CLIENT);
            out.u128(head.id);
            head.until.put(&mut out);
            out.u64(head.low);
            out.length16(head.replies);
        }
        ItemRef::Reply { number, valid_until, done } => {
            out.u8(if valid_until.is_some() { KIND_CLIENT_REPLY } else { KIND_REPLY });
            out.u64(number);
            if let Some(valid_until) = valid_until {
                valid_until.put(&mut out);
            }
            done.slot.put(&mut out);
            out.u64(done.revision);
            put_answer(&done.answer, &mut out);
        }
        ItemRef::Lease { id, head } => {
            out.u8(if head.has_grace { KIND_LEASE_WITH_GRACE } else { KIND_LEASE });
            out.length16(id.len());
            out.slice(id);
            out.u64(head.number.0);
            out.u64(head.ttl_ms);
            out.u64(head.deadline.0);
        }
        ItemRef::Collection { key, head } => put_collection(key, &head, &mut out),
        ItemRef::Element { subkey, value } => {
            out.u8(KIND_ELEMENT);
            for part in [subkey, value] {
                out.length32(part.len());
                out.slice(part);
            }
        }
        ItemRef::Key { key, value, expiry } => {
            out.u8(if expiry.is_some() { KIND_EXPIRING_KEY } else { KIND_KEY });
            out.length16(key.len());
            out.slice(key);
            put_versioned(value, &mut out);
            if let Some(expiry) = expiry {
                out.u64(expiry.word());
            }
        }
    }
    bytes.len() - before
}

fn put_collection(key: &[u8], head: &CollectionHead, out: &mut Writer<'_>) {
    out.u8(KIND_COLLECTION);
    out.length16(key.len());
    out.slice(key);
    out.u8(head.kind);
    out.u64(head.created);
    out.u64(head.version);
    out.flag(head.expiry.is_some());
    if let Some(expiry) = head.expiry {
        out.u64(expiry.word());
    }
    out.u64(head.elements);
}

fn put_session(head: &SessionHead, out: &mut Writer<'_>) {
    out.u8(KIND_SESSION);
    out.u128(head.session.id);
    head.session.opened.put(out);
    out.u64(head.opened_revision);
    head.last.slot.put(out);
    out.length32(head.last.index);
    head.last_time.put(out);
    out.u64(head.low);
    out.length16(head.replies);
}

/// Reads the next item, as a copy.
///
/// # Errors
/// Any [`DecodeError`]; the bytes after it are unusable.
pub fn take_item(from: &mut Reader<'_>) -> Result<Item, DecodeError> {
    with_next_item(from, |item| item.to_owned())
}

/// Reads the next item, and shows it to `give`. Keys, values and elements are not copied.
///
/// # Errors
/// Any [`DecodeError`]; the bytes after it are unusable.
pub(crate) fn with_next_item<T>(from: &mut Reader<'_>, give: impl FnOnce(ItemRef<'_>) -> T) -> Result<T, DecodeError> {
    let configuration: Configuration;
    let stored: StoredConfig;
    let done: Done;
    let delete: PrefixDelete;
    Ok(give(match from.u8("item kind")? {
        KIND_CONFIGURATION => {
            configuration = Configuration::take(from, "configuration")?;
            ItemRef::Configuration(&configuration)
        }
        KIND_CLUSTER_CONFIG => {
            stored = StoredConfig::take(from, "table")?;
            ItemRef::ClusterConfig(&stored)
        }
        KIND_USER => ItemRef::User {
            number: UserNumber(from.u16("user number")?),
            name: from.str8(USER_NAME_BYTES_MAX, "user name")?,
        },
        KIND_OWNER => ItemRef::Owner(UserNumber(from.u16("owner")?)),
        KIND_LAST_CHANGE => ItemRef::LastChange { unix_ms: from.count("last change")? },
        KIND_MARK => ItemRef::Mark(Mark::from_word(from.u64("mark")?)),
        KIND_PREFIX_DELETE => {
            delete = take_prefix_delete(from)?;
            ItemRef::PrefixDelete(&delete)
        }
        KIND_FLUSH => ItemRef::Flush(Flush {
            db: from.u8("database")?,
            revision: from.count("revision")?,
            previous_revision: from.count("previous revision")?,
            keys: from.count("keys")?,
            mark: Mark::from_word(from.u64("mark")?),
        }),
        KIND_SESSION => ItemRef::Session(take_session(from)?),
        KIND_CLIENT => ItemRef::Client(take_client(from)?),
        kind @ (KIND_REPLY | KIND_CLIENT_REPLY) => {
            let number = from.count("reply number")?;
            let valid_until = (kind == KIND_CLIENT_REPLY).then(|| LogTime::take(from, "valid_until")).transpose()?;
            done = take_done(from)?;
            ItemRef::Reply { number, valid_until, done: &done }
        }
        kind @ (KIND_KEY | KIND_EXPIRING_KEY) => take_key(from, kind == KIND_EXPIRING_KEY)?,
        kind @ (KIND_LEASE | KIND_LEASE_WITH_GRACE) => take_lease(from, kind == KIND_LEASE_WITH_GRACE)?,
        KIND_COLLECTION => take_collection(from)?,
        KIND_ELEMENT => {
            ItemRef::Element { subkey: take_part(from, "subkey")?, value: take_part(from, "element value")? }
        }
        byte => return Err(DecodeError::Unknown { field: "item kind", byte }),
    }))
}

fn take_done(from: &mut Reader<'_>) -> Result<Done, DecodeError> {
    Ok(Done {
        slot: Slot::take(from, "reply slot")?,
        revision: from.count("reply revision")?,
        answer: take_answer(from)?,
    })
}

fn take_name<'a>(from: &mut Reader<'a>) -> Result<&'a [u8], DecodeError> {
    let length = usize::from(from.u16("key length")?);
    if length == 0 || length > KEY_BYTES_MAX {
        let field = "key length";
        let value = length as u64;
        return Err(DecodeError::OutOfRange { field, value });
    }
    from.slice(length, "key")
}

fn take_part<'a>(from: &mut Reader<'a>, field: &'static str) -> Result<&'a [u8], DecodeError> {
    let length = from.u32(field)?;
    from.slice(length as usize, field)
}

fn take_lease<'a>(from: &mut Reader<'a>, has_grace: bool) -> Result<ItemRef<'a>, DecodeError> {
    let id = take_name(from)?;
    let field = "lease number";
    let head = LeaseHead {
        number: match from.u64(field)? {
            number @ ..=LeaseNumber::LOADED_MAX => LeaseNumber(number),
            value => return Err(DecodeError::OutOfRange { field, value }),
        },
        ttl_ms: from.count("lease ttl")?,
        deadline: LogTime(from.u64("lease deadline")?),
        has_grace,
    };
    Ok(ItemRef::Lease { id, head })
}

fn take_collection<'a>(from: &mut Reader<'a>) -> Result<ItemRef<'a>, DecodeError> {
    Ok(ItemRef::Collection {
        key: take_name(from)?,
        head: CollectionHead {
            kind: from.u8("collection kind")?,
            created: from.count("created")?,
            version: from.count("version")?,
            expiry: if from.flag("expires")? {
                Some(Expiry::from_word(from.u64("expiry")?))
            } else {
                None
            },
            elements: from.count("element count")?,
        },
    })
}

fn take_key<'a>(from: &mut Reader<'a>, expires: bool) -> Result<ItemRef<'a>, DecodeError> {
    Ok(ItemRef::Key {
        key: take_name(from)?,
        value: take_value_ref(from)?,
        expiry: if expires { Some(Expiry::from_word(from.u64("expiry")?)) } else { None },
    })
}

fn take_prefix_delete(from: &mut Reader<'_>) -> Result<PrefixDelete, DecodeError> {
    let length = from.u16("prefix length")?;
    Ok(PrefixDelete {
        prefix: from.slice(usize::from(length), "prefix")?.to_vec().into(),
        revision: from.count("revision")?,
        keys: from.count("keys")?,
        mark: Mark::from_word(from.u64("mark")?),
    })
}

fn take_client(from: &mut Reader<'_>) -> Result<ClientHead, DecodeError> {
    Ok(ClientHead {
        id: from.u128("client id")?,
        until: LogTime::take(from, "client until")?,
        low: from.count("client low")?,
        replies: take_reply_count(from)?,
    })
}

fn take_reply_count(from: &mut Reader<'_>) -> Result<usize, DecodeError> {
    match from.u16("reply count")? {
        count if u64::from(count) <= IN_FLIGHT_MAX => Ok(count.into()),
        count => Err(DecodeError::OutOfRange { field: "reply count", value: count.into() }),
    }
}

fn take_session(from: &mut Reader<'_>) -> Result<SessionHead, DecodeError> {
    Ok(SessionHead {
        session: SessionRef { id: from.u128("session id")?, opened: Slot::take(from, "session opened")? },
        opened_revision: from.count("session revision")?,
        last: Position {
            slot: Slot::take(from, "session last slot")?,
            index: from.u32("session last index")? as usize,
        },
        last_time: LogTime::take(from, "session last time")?,
        low: from.count("session low")?,
        replies: take_reply_count(from)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::testing::{ClientLog, put_of};
    use crate::kv::txn::ACTIONS_MAX;
    use crate::kv::{Action, Answer, Op, Previous, Txn, Versioned};
    use bytes::Bytes;

    proptest::proptest! {
        #[test]
        fn arbitrary_bytes_do_not_panic(bytes in proptest::collection::vec(proptest::num::u8::ANY, 0..300)) {
            let _ = take_item(&mut Reader::copying(&bytes));
        }
    }

    fn items() -> Vec<Item> {
        let value = Versioned { value: Bytes::from_static(b"v"), created: 2, version: 3 };
        vec![
            Item::Session(SessionHead {
                session: SessionRef { id: 7, opened: Slot(2) },
                opened_revision: 1,
                last: Position { slot: Slot(9), index: 4 },
                last_time: LogTime(1_000),
                low: 3,
                replies: 1,
            }),
            Item::Reply {
                number: 3,
                valid_until: None,
                done: Done {
                    slot: Slot(9),
                    revision: 3,
                    answer: Answer::Written { previous: Previous::Was(value.clone()) },
                },
            },
            Item::Client(ClientHead { id: 9, until: LogTime(5_000), low: 2, replies: 1 }),
            Item::Reply {
                number: 3,
                valid_until: Some(LogTime(5_000)),
                done: Done { slot: Slot(11), revision: 5, answer: Answer::Never },
            },
            Item::Key { key: b"k".as_slice().into(), value: value.clone(), expiry: None },
            Item::Key { key: b"l".as_slice().into(), value, expiry: Some(Expiry::new(LogTime(9_000), 3)) },
            lease(LeaseNumber::LOADED_MAX - 1),
            lease(LeaseNumber::LOADED_MAX),
            Item::LastChange { unix_ms: 7 },
            Item::Flush(Flush { db: 2, revision: 9, previous_revision: 4, keys: 3, mark: Mark::from_word(5) }),
            Item::PrefixDelete(PrefixDelete { prefix: "a/".into(), revision: 9, keys: 3, mark: Mark::from_word(5) }),
            Item::Mark(Mark::from_word(u64::MAX)),
            Item::Collection {
                key: b"m".as_slice().into(),
                head: CollectionHead { kind: 1, created: 2, version: 3, expiry: None, elements: 1 },
            },
            Item::Element { subkey: b"s".as_slice().into(), value: b"v".as_slice().into() },
        ]
    }

    fn lease(number: u64) -> Item {
        let id = b"id".as_slice().into();
        let number = LeaseNumber(number);
        let deadline = LogTime(9_000);
        let head = LeaseHead { number, ttl_ms: 5, deadline, has_grace: number.0.is_multiple_of(2) };
        Item::Lease { id, head }
    }

    #[test]
    fn a_lease_number_that_keys_could_not_hold_is_refused() {
        let taken = take_item(&mut Reader::copying(&encoded(&lease(1 << 53))));
        assert!(matches!(taken, Err(DecodeError::OutOfRange { .. })), "{taken:?}");
    }

    fn encoded(item: &Item) -> Vec<u8> {
        let mut bytes = Vec::new();
        let count = put_item(item.as_ref(), &mut bytes);
        assert_eq!(count, bytes.len());
        bytes
    }

    #[test]
    fn every_item_round_trips_and_a_truncated_one_is_refused() {
        for item in items() {
            let bytes = encoded(&item);
            let mut from = Reader::copying(&bytes);
            assert_eq!(take_item(&mut from), Ok(item.clone()));
            from.finish().expect("nothing is left over");
            for end in 0..bytes.len() {
                assert!(take_item(&mut Reader::copying(&bytes[..end])).is_err(), "{item:?} cut at {end}");
            }
        }
    }

    #[test]
    fn the_shortest_key_item_has_the_length_of_the_bound() {
        let value = Versioned { value: Bytes::new(), created: 1, version: 1 };
        let key = Box::default();
        let expiry = None;
        let item = Item::Key { key, value, expiry };
        assert_eq!(encoded(&item).len(), KEY_ITEM_BYTES_MIN);
    }

    #[test]
    fn the_largest_item_is_within_the_bound() {
        let value = Versioned { value: vec![0; VALUE_BYTES_MAX].into(), created: 1, version: 1 };
        let key = Item::Key { key: vec![1; KEY_BYTES_MAX].into(), value: value.clone(), expiry: None };
        let reply = Item::Reply {
            number: 1,
            valid_until: None,
            done: Done { slot: Slot(1), revision: 1, answer: Answer::CasFailed { current: Some(value) } },
        };
        assert!(encoded(&key).len() <= ITEM_BYTES_MAX && encoded(&reply).len() <= ITEM_BYTES_MAX);
    }

    #[test]
    fn the_largest_reply_of_a_transaction_is_within_the_bound() {
        let mut log = ClientLog::new();
        let key = |number: usize| Bytes::from(number.to_string());
        for number in 0..20 {
            log.write(put_of(key(number), vec![0; 200_000]));
        }
        let get = |number| Action::Get { key: key(number % 20) };
        let txn = Txn { then: (0..ACTIONS_MAX).map(get).collect(), ..Txn::default() };
        let done = log.write(Op::Txn(Box::new(txn)));
        let number = 1;
        let valid_until = Some(LogTime(1));
        let item = Item::Reply { number, valid_until, done };
        let bytes = encoded(&item).len();
        assert!((1_800_000..=ITEM_BYTES_MAX).contains(&bytes), "{bytes} bytes, at most {ITEM_BYTES_MAX}");
    }
}
