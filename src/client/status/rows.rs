//! The rows of the lists in a status.

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Damage in a file, which the node has survived.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Damage {
    /// The path of the file.
    pub file: String,
    /// Where in the file, in bytes.
    pub offset: u64,
    /// The damaged part: `identity`, `segment_header`, `unit_header`, `record_head`, `record_body`, `snapshot_header`,
    /// `snapshot_block` or `snapshot_trailer`. It can also be `unreadable`, `missing` or `unwritable`.
    pub kind: String,
    /// What is wrong, in words.
    pub what: String,
}

impl Damage {
    /// A row with these fields.
    pub fn new(file: String, offset: u64, kind: String, what: String) -> Damage {
        Damage { file, offset, kind, what }
    }
}

/// A peer, as the leader knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Follower {
    /// The peer.
    pub id: u16,
    /// The peer knows that all slots up to this one are chosen.
    pub chosen: u64,
    /// The time since its last message.
    pub heard_ms: u64,
}

impl Follower {
    /// A row with these fields.
    pub fn new(id: u16, chosen: u64, heard_ms: u64) -> Follower {
        Follower { id, chosen, heard_ms }
    }
}

/// What a node has found at one of its `--join` addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct JoinAddress {
    /// The node at this address. `None`: no node has answered.
    pub id: Option<u16>,
    /// The address that this peer advertises, or the `--join` address that did not answer.
    pub address: String,
}

impl JoinAddress {
    /// A row with these fields.
    pub fn new(id: Option<u16>, address: String) -> JoinAddress {
        JoinAddress { id, address }
    }
}

/// A node that another one dials.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct KnownPeer {
    /// The node.
    pub id: u16,
    /// The address of that node. `None`: not known.
    pub address: Option<String>,
}

impl KnownPeer {
    /// A row with these fields.
    pub fn new(id: u16, address: Option<String>) -> KnownPeer {
        KnownPeer { id, address }
    }
}

/// A member whose listed address does not lead to it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct GuessedLink {
    /// The member.
    pub id: u16,
    /// Where it is reached.
    pub address: String,
    /// Its address in `synod members`.
    pub listed: String,
}

impl GuessedLink {
    /// A row with these fields.
    pub fn new(id: u16, address: String, listed: String) -> GuessedLink {
        GuessedLink { id, address, listed }
    }
}

/// A peer with which TLS has failed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct TlsFailure {
    /// The peer.
    pub id: u16,
    /// Why TLS has failed, in words.
    pub reason: String,
}

impl TlsFailure {
    /// A row with these fields.
    pub fn new(id: u16, reason: String) -> TlsFailure {
        TlsFailure { id, reason }
    }
}

/// How late another voter answers a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct PeerDelay {
    /// The other voter.
    pub id: u16,
    /// By how much its recent round trips exceed the shortest one, on average.
    pub delay_us: u64,
    /// Whether that voter answers much later than others, who form a majority with this node.
    pub slow: bool,
}

impl PeerDelay {
    /// A row with these fields.
    pub fn new(id: u16, delay_us: u64, slow: bool) -> PeerDelay {
        PeerDelay { id, delay_us, slow }
    }
}

/// The last flush of one database. A `FLUSHALL` has the same `revision` in each of its databases.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct LastFlush {
    /// The number of the database.
    pub db: u8,
    /// The last revision before the flush. `synod undo --flush=REV` takes it.
    pub revision: u64,
    /// The last revision before the database's previous flush. 0: it had none.
    pub previous_revision: u64,
    /// The number of keys that the flush has deleted in this database.
    pub keys: u64,
    /// The time of the flush.
    pub unix_ms: u64,
    /// The user who flushed. `None`: the cluster had no users.
    pub user: Option<String>,
}

/// The delete of a prefix with more than 1,024 keys. Only `revision` is filled if the user may not read the prefix, or if 64
/// such deletes have followed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct PrefixDeleteView {
    /// The last revision before the delete. `synod undo` takes the next one, which is the delete's own.
    pub revision: u64,
    /// The prefix, in base64.
    pub prefix_base64: Option<String>,
    /// The number of keys that it has deleted.
    pub keys: Option<u64>,
    /// The time of the delete.
    pub unix_ms: Option<u64>,
    /// The user who deleted. `None` also if the cluster had no users.
    pub user: Option<String>,
}

impl PrefixDeleteView {
    /// A row that shows only the revision before a delete.
    pub fn bare(revision: u64) -> PrefixDeleteView {
        PrefixDeleteView { revision, ..PrefixDeleteView::default() }
    }

    /// The decoded prefix.
    pub fn prefix(&self) -> Option<Bytes> {
        BASE64_STANDARD.decode(self.prefix_base64.as_ref()?).ok().map(Bytes::from)
    }
}

/// When one database was flushed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct FlushRevisions {
    /// The number of the database.
    pub db: u8,
    /// The last revision before each of its flushes that the history reaches, newest first. At most 64.
    pub revisions: Vec<u64>,
}
