//! The items of a snapshot: configurations, users, sessions, clients, their cached replies, leases, keys and elements;
//! and the summary of a snapshot.
//!
//! Not here: how a state is cut into items and loaded from them ([`crate::kv::snapshot`]).

use super::expiry::{Expiry, LeaseNumber};
use super::mark::Mark;
use super::timeline::Timeline;
use crate::kv::collection::Collection;
use bytes::Bytes;
use std::sync::Arc;
use synod_paxos::Configuration;
use synod_paxos::ids::{LogTime, Slot};
use synod_proto::cluster_config::StoredConfig;
use synod_proto::kv::UserNumber;
use synod_proto::kv::command::{Done, SessionRef, ValueRef, Versioned};

/// The position of a command in the log: its slot, and its index in the slot's batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The slot.
    pub slot: Slot,
    /// Index in the batch, from 0.
    pub index: usize,
}

/// The description of the whole state in a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The last slot applied.
    pub slot: Slot,
    /// The store's revision.
    pub revision: u64,
    /// Log time.
    pub log_time: LogTime,
    /// The digest over all entries applied, [`State::digest`](crate::kv::State::digest).
    pub digest: u64,
    /// The digest of the content, [`State::content`](crate::kv::State::content).
    pub content: u64,
    /// Number of keys.
    pub keys: u64,
    /// Number of sessions.
    pub sessions: u64,
    /// Number of clients of version 2.
    pub clients: u64,
    /// The version of the protocol in force.
    pub version: u16,
    /// Bytes of all keys, values and elements.
    pub bytes: u64,
    /// Ballot and dates, from version 3 on.
    pub timeline: Timeline,
}

impl Default for Summary {
    /// The empty state.
    fn default() -> Summary {
        Summary {
            slot: Slot::ZERO,
            revision: 0,
            log_time: LogTime(0),
            digest: 0,
            content: 0,
            keys: 0,
            sessions: 0,
            clients: 0,
            version: 1,
            bytes: 0,
            timeline: Timeline::default(),
        }
    }
}

/// A client of version 2 without its replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientHead {
    /// Its random id.
    pub id: u128,
    /// The latest log time until which any of its writes could run.
    pub until: LogTime,
    /// The client awaits none of the numbers below this one.
    pub low: u64,
    /// Number of cached replies. They follow.
    pub replies: usize,
}

/// A session without its replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionHead {
    /// Its name.
    pub session: SessionRef,
    /// The store's revision when it was opened.
    pub opened_revision: u64,
    /// The position of its last command in the log.
    pub last: Position,
    /// Log time of that command.
    pub last_time: LogTime,
    /// The client awaits none of the numbers below this one.
    pub low: u64,
    /// Number of cached replies. They follow.
    pub replies: usize,
}

/// A lease without its id and its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseHead {
    /// The number that its keys have in their [`Expiry`].
    pub number: LeaseNumber,
    /// The TTL that a keep-alive starts again, in milliseconds.
    pub ttl_ms: u64,
    /// When it expires.
    pub deadline: LogTime,
    /// An outage has started the TTL again since the last renewal (`one-grace-between-renewals`).
    pub has_grace: bool,
}

/// The last flush of a database that had keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flush {
    /// The number of the database.
    pub db: u8,
    /// The last revision before the flush.
    pub revision: u64,
    /// The last revision before the database's previous flush; 0: it had none.
    pub previous_revision: u64,
    /// The number of keys that the flush has made absent. Their versions are above `previous_revision`.
    pub keys: u64,
    /// The time and the user of the flush.
    pub mark: Mark,
}

/// The delete of a prefix with more keys than one revision can remove.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PrefixDelete {
    /// The prefix, which may be empty.
    pub prefix: Bytes,
    /// The last revision before the delete. Its own revision is the next one.
    pub revision: u64,
    /// The number of stored keys that the delete has flushed. That includes those whose time had passed.
    pub keys: u64,
    /// The time and the user of the delete.
    pub mark: Mark,
}

impl PrefixDelete {
    /// The most deletes whose keys are not all removed. Each one slows every access to a key a little.
    pub const UNFINISHED_MAX: usize = 16;

    /// Whether `key` has the prefix.
    pub fn has(&self, key: &[u8]) -> bool {
        key.starts_with(&self.prefix)
    }
}

/// A collection without its key and its elements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CollectionHead {
    /// Its type tag.
    pub kind: u8,
    /// See [`ValueRef::created`].
    pub created: u64,
    /// See [`ValueRef::version`].
    pub version: u64,
    /// When the key expires; `None`: never.
    pub expiry: Option<Expiry>,
    /// Number of elements. They follow.
    pub elements: u64,
}

impl CollectionHead {
    pub(in crate::kv) fn of(
        collection: &Collection,
        revisions: ValueRef<'_>,
        expiry: Option<Expiry>,
    ) -> CollectionHead {
        CollectionHead {
            kind: collection.kind(),
            created: revisions.created,
            version: revisions.version,
            expiry,
            elements: collection.elements().len() as u64,
        }
    }
}

/// One item of a state that is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ItemRef<'a> {
    /// The current or the pending configuration.
    Configuration(&'a Configuration),
    /// A session; its replies follow.
    Session(SessionHead),
    /// A client of version 2; its replies follow.
    Client(ClientHead),
    /// A cached reply of the preceding session or client.
    Reply {
        /// The number of the write.
        number: u64,
        /// The time until which the write could run; `None` in a session.
        valid_until: Option<LogTime>,
        /// The reply.
        done: &'a Done,
    },
    /// A lease, in the order of the numbers.
    Lease {
        /// Its id.
        id: &'a [u8],
        /// Its number and times.
        head: LeaseHead,
    },
    /// A key with its value.
    Key {
        /// The key.
        key: &'a [u8],
        /// The value with its revisions.
        value: ValueRef<'a>,
        /// When the key expires; `None`: never.
        expiry: Option<Expiry>,
    },
    /// A key that holds a collection; its elements follow.
    Collection {
        /// The key.
        key: &'a [u8],
        /// Its type, revisions and size.
        head: CollectionHead,
    },
    /// An element of the preceding collection, in the order of the subkeys.
    Element {
        /// The subkey.
        subkey: &'a [u8],
        /// Its value.
        value: &'a [u8],
    },
    /// A user who has written, in the order of the numbers.
    User {
        /// Its number.
        number: UserNumber,
        /// Its name.
        name: &'a str,
    },
    /// The user who owns the preceding session or client.
    Owner(UserNumber),
    /// The time of the last change, if it has one.
    LastChange {
        /// A Unix time in milliseconds.
        unix_ms: u64,
    },
    /// The time and author of the keys that follow, up to the next mark. Keys before the first one have neither.
    Mark(Mark),
    /// The last flush of a database. Its keys that follow are absent, unless their version is above its revision.
    Flush(Flush),
    /// A prefix delete whose keys are not all removed. They are absent like those of a flush.
    PrefixDelete(&'a PrefixDelete),
    /// The cluster's users and settings.
    ClusterConfig(&'a StoredConfig),
}

/// One item of a state that is loaded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Item {
    /// See [`ItemRef::Configuration`].
    Configuration(Arc<Configuration>),
    /// See [`ItemRef::Session`].
    Session(SessionHead),
    /// See [`ItemRef::Client`].
    Client(ClientHead),
    /// See [`ItemRef::Reply`].
    Reply {
        /// The number of the write.
        number: u64,
        /// The time until which the write could run; `None` in a session.
        valid_until: Option<LogTime>,
        /// The reply.
        done: Done,
    },
    /// See [`ItemRef::Lease`].
    Lease {
        /// Its id.
        id: Box<[u8]>,
        /// Its number and times.
        head: LeaseHead,
    },
    /// See [`ItemRef::Key`].
    Key {
        /// The key.
        key: Box<[u8]>,
        /// The value with its revisions.
        value: Versioned,
        /// When the key expires; `None`: never.
        expiry: Option<Expiry>,
    },
    /// See [`ItemRef::Collection`].
    Collection {
        /// The key.
        key: Box<[u8]>,
        /// Its type, revisions and size.
        head: CollectionHead,
    },
    /// See [`ItemRef::Element`].
    Element {
        /// The subkey.
        subkey: Box<[u8]>,
        /// Its value.
        value: Box<[u8]>,
    },
    /// See [`ItemRef::User`].
    User {
        /// Its number.
        number: UserNumber,
        /// Its name.
        name: Box<str>,
    },
    /// See [`ItemRef::Owner`].
    Owner(UserNumber),
    /// See [`ItemRef::LastChange`].
    LastChange {
        /// A Unix time in milliseconds.
        unix_ms: u64,
    },
    /// See [`ItemRef::Mark`].
    Mark(Mark),
    /// See [`ItemRef::PrefixDelete`].
    PrefixDelete(PrefixDelete),
    /// See [`ItemRef::Flush`].
    Flush(Flush),
    /// See [`ItemRef::ClusterConfig`].
    ClusterConfig(Arc<StoredConfig>),
}

/// The digest of the content differs from the stated one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the content has digest {found:016x}, expected {stated:016x}")]
pub struct Mismatch {
    /// The digest that the state or the snapshot states.
    pub stated: u64,
    /// The digest of the items.
    pub found: u64,
}

impl Item {
    /// Borrows the item.
    pub fn as_ref(&self) -> ItemRef<'_> {
        match self {
            Item::Configuration(configuration) => ItemRef::Configuration(configuration),
            Item::ClusterConfig(stored) => ItemRef::ClusterConfig(stored),
            Item::Session(head) => ItemRef::Session(*head),
            Item::Client(head) => ItemRef::Client(*head),
            Item::User { number, name } => ItemRef::User { number: *number, name },
            Item::Owner(owner) => ItemRef::Owner(*owner),
            Item::LastChange { unix_ms } => ItemRef::LastChange { unix_ms: *unix_ms },
            Item::Mark(mark) => ItemRef::Mark(*mark),
            Item::Flush(flush) => ItemRef::Flush(*flush),
            Item::PrefixDelete(delete) => ItemRef::PrefixDelete(delete),
            Item::Reply { number, valid_until, done } => {
                ItemRef::Reply { number: *number, valid_until: *valid_until, done }
            }
            Item::Lease { id, head } => ItemRef::Lease { id, head: *head },
            Item::Collection { key, head } => ItemRef::Collection { key, head: *head },
            Item::Element { subkey, value } => ItemRef::Element { subkey, value },
            Item::Key { key, value, expiry } => ItemRef::Key { key, value: value.view(), expiry: *expiry },
        }
    }
}

impl ItemRef<'_> {
    /// Whether it is the table, a user, a lease or a part of the map, which a restore keeps.
    pub fn is_data(self) -> bool {
        !matches!(
            self,
            ItemRef::Configuration(_)
                | ItemRef::Session(_)
                | ItemRef::Client(_)
                | ItemRef::Owner(_)
                | ItemRef::Reply { .. }
        )
    }

    /// Copies the item.
    pub fn to_owned(self) -> Item {
        match self {
            ItemRef::Configuration(configuration) => Item::Configuration(Arc::new(configuration.clone())),
            ItemRef::ClusterConfig(stored) => Item::ClusterConfig(Arc::new(stored.clone())),
            ItemRef::Session(head) => Item::Session(head),
            ItemRef::Client(head) => Item::Client(head),
            ItemRef::User { number, name } => Item::User { number, name: name.into() },
            ItemRef::Owner(owner) => Item::Owner(owner),
            ItemRef::LastChange { unix_ms } => Item::LastChange { unix_ms },
            ItemRef::Mark(mark) => Item::Mark(mark),
            ItemRef::Flush(flush) => Item::Flush(flush),
            ItemRef::PrefixDelete(delete) => Item::PrefixDelete(delete.clone()),
            ItemRef::Reply { number, valid_until, done } => Item::Reply { number, valid_until, done: done.clone() },
            ItemRef::Lease { id, head } => Item::Lease { id: id.into(), head },
            ItemRef::Collection { key, head } => Item::Collection { key: key.into(), head },
            ItemRef::Element { subkey, value } => Item::Element { subkey: subkey.into(), value: value.into() },
            ItemRef::Key { key, value, expiry } => Item::Key { key: key.into(), value: value.to_versioned(), expiry },
        }
    }
}
