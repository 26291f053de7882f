//! The handshake: HELLO is the first frame on every connection, in both directions.

use super::bytes::{DecodeError, Field, Reader, Writer};
use super::error::ErrorCode;
use super::secret::{SECRET_BYTES, Secret};
use super::tagged::take_tagged;
use crate::versions::Capability;
use synod_paxos::membership::MEMBERS_MAX;
use synod_paxos::{Announcement, Incarnation, LogTime, NodeId, Slot, Start};

/// The first bytes of HELLO in every version. The line break in it reveals a transport that changes text.
pub const MAGIC: [u8; 8] = *b"SYNOD\0\r\n";
/// Longest name of a cluster, bytes.
pub const CLUSTER_NAME_BYTES_MAX: usize = 255;
/// Longest address, bytes.
pub const ADDRESS_BYTES_MAX: usize = 255;

/// Lowest protocol version that this build speaks with clients and peers, and at which it serves. Stored data may be older.
pub const PROTOCOL_VERSION_MIN: u16 = 8;
/// Highest protocol version that this build supports.
pub const PROTOCOL_VERSION_MAX: u16 = 9;
/// Feature bit: the node's cluster uses read leases, and its HELLO has their length after the roster. The bit is
/// offered only in such clusters.
pub const FEATURE_READ_LEASES: u64 = 4;
/// Feature bit: the node sends and reads PROGRESS. Only the stage of the playground clears it.
pub const FEATURE_PROGRESS: u64 = 1024;
/// Feature bit: the node accepts only TLS connections.
pub const FEATURE_TLS_REQUIRED: u64 = 8192;
/// Feature bit: the node has a users file.
pub const FEATURE_USERS: u64 = 16384;
/// Feature bit: the node was started with `--join`. It understands the request of `synod init`, and founds a cluster
/// only when it gets one.
pub const FEATURE_JOIN: u64 = 2048;
/// Feature bit of a client's HELLO: the sender is a node that only asks who is there. In the answer: the addresses of the
/// node's peers follow.
pub const FEATURE_PROBE: u64 = 1 << 20;
/// Feature bit: the node has lost its durable state. It was a member of a cluster, even if `founded` is false in its
/// HELLO.
pub const FEATURE_LOST_STATE: u64 = 1 << 21;
/// Feature bits that every node sends.
pub const FEATURES: u64 = FEATURE_PROGRESS;

/// Longest lease: after the loss of a leader, the cluster may be unavailable for this time.
pub const LEASE_MS_MAX: u32 = 60_000;

/// The first frame on a connection, from each side: the identity of the sender and its view of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    /// Lowest supported protocol version.
    pub version_min: u16,
    /// Highest supported protocol version.
    pub version_max: u16,
    /// Feature bits.
    pub features: u64,
    /// A node or a client.
    pub kind: HelloKind,
    /// The cluster's name; a client may leave it empty, which matches any.
    pub cluster_name: String,
    /// Hash of name and roster. 0 while the sender has no roster, or, for a client, while it has not met a node.
    pub cluster_id: u64,
}

/// The fields that only nodes have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HelloKind {
    /// A client. Its identity, if it needs one, is that of a user.
    Client {
        /// The secret of its user. Only an encrypted connection may carry one.
        secret: Option<Secret>,
    },
    /// A node, to a node or in its reply to a client.
    Node(Box<NodeHello>),
}

/// A node's identity and its view of the founding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeHello {
    /// The sender.
    pub node: NodeId,
    /// The incarnation of its data directory.
    pub incarnation: Incarnation,
    /// Its current start, synced before this was sent.
    pub start: Start,
    /// The newest identity of the receiver that the sender knew before this connection; `None`: they never met, or the
    /// receiver is a client. A node whose own records lack this start has lost durable state.
    pub remembered: Option<(Incarnation, Start)>,
    /// Whether the sender knows that the cluster is founded. Once true, it stays true.
    pub founded: bool,
    /// The address of the sender for peers and clients, `host:port`.
    pub advertise: String,
    /// The address of its debug port; empty if off.
    pub debug: String,
    /// The node ids of its `--cluster` list, ascending: the cluster that it would found with an empty directory. With
    /// `--join`: the cluster that it is founding, if any; once it is founded, its members.
    pub listed: Vec<NodeId>,
    /// The start of the sender's log; slot and digest are zero unless it was restored from a backup.
    pub base: Base,
    /// The roster that it has stored; empty if none.
    pub roster: Vec<RosterEntry>,
    /// Length of all leases of the cluster, milliseconds; 0: there are none. Part of HELLO only with
    /// [`FEATURE_READ_LEASES`].
    pub lease_ms: u32,
    /// The version of the protocol in force, as far as the sender has applied the log.
    pub version: u16,
    /// The sender's reading of log time, by which clients limit their writes.
    pub log_time: LogTime,
    /// Where the sender serves Redis clients.
    pub redis: RedisAddresses,
    /// The sender's configuration of members; `None`: it is still the founding roster.
    pub config: Option<Announcement>,
    /// The node that `remembered` describes. Another node may answer at its address. `None`: to a client.
    pub receiver: Option<NodeId>,
    /// The highest mark that the receiver has reported to the sender.
    pub log_mark: Option<LogMark>,
}

/// A position up to which a node has synced its log. While the node keeps this incarnation, its log never ends earlier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogMark {
    /// The incarnation of the node.
    pub incarnation: Incarnation,
    /// The start that has reported the position.
    pub start: Start,
    /// The segment in the high half, and the offset in the low half.
    pub position: u64,
}

/// The addresses of a node for Redis clients, `host:port` each. Empty: the node does not serve them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RedisAddresses {
    /// For commands on keys.
    pub store: String,
    /// For questions to a Sentinel.
    pub sentinel: String,
}

/// The start of a log: zero, or the snapshot that a restored cluster begins with. Equal on all founders.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Base {
    /// Last slot before the first slot of the log.
    pub slot: Slot,
    /// Digest at that slot.
    pub digest: u64,
}

/// One node of a roster. A roster lists all founders in ascending order of id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct RosterEntry {
    pub node: NodeId,
    pub incarnation: Incarnation,
    pub base: Base,
}

/// Bytes of one roster entry.
const ROSTER_ENTRY_BYTES: usize = 2 + 12 + 16;
/// Bytes of the roster of the largest cluster.
pub(super) const ROSTER_BYTES_MAX: usize = 1 + MEMBERS_MAX * ROSTER_ENTRY_BYTES;

/// A roster: a count of one byte and that many entries.
pub(super) fn put_roster(roster: &[RosterEntry], out: &mut Writer<'_>) {
    out.length8(roster.len());
    for entry in roster {
        entry.put(out);
    }
}

/// # Errors
/// Any [`DecodeError`], also for more than [`MEMBERS_MAX`] entries or entries out of order.
pub(super) fn take_roster(from: &mut Reader<'_>) -> Result<Vec<RosterEntry>, DecodeError> {
    let count = take_member_count(from, ROSTER_ENTRY_BYTES, "roster count")?;
    let mut roster: Vec<RosterEntry> = Vec::with_capacity(count);
    for _ in 0..count {
        let entry = RosterEntry::take(from, "roster")?;
        let above = roster.last().map_or(NodeId(0), |last| last.node);
        if entry.node <= above {
            return Err(DecodeError::NotAscending { field: "roster" });
        }
        roster.push(entry);
    }
    Ok(roster)
}

/// A count of one byte. At most [`MEMBERS_MAX`], and the remaining bytes suffice for this number of items.
pub(super) fn take_member_count(
    from: &mut Reader<'_>,
    item_bytes: usize,
    field: &'static str,
) -> Result<usize, DecodeError> {
    match from.u8(field)? {
        count if usize::from(count) <= MEMBERS_MAX => from.items(usize::from(count), item_bytes, field),
        count => Err(DecodeError::OutOfRange { field, value: u64::from(count) }),
    }
}

impl Field for Base {
    fn put(&self, out: &mut Writer<'_>) {
        self.slot.put(out);
        out.u64(self.digest);
    }

    fn take(from: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
        let slot = Slot::take(from, field)?;
        let digest = from.u64(field)?;
        Ok(Base { slot, digest })
    }
}

impl Field for LogMark {
    fn put(&self, out: &mut Writer<'_>) {
        self.incarnation.put(out);
        self.start.put(out);
        out.u64(self.position);
    }

    fn take(from: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
        Ok(LogMark {
            incarnation: Incarnation::take(from, field)?,
            start: Start::take(from, field)?,
            position: from.u64(field)?,
        })
    }
}

impl Field for RosterEntry {
    fn put(&self, out: &mut Writer<'_>) {
        self.node.put(out);
        self.incarnation.put(out);
        self.base.put(out);
    }

    fn take(from: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
        Ok(RosterEntry {
            node: NodeId::take(from, field)?,
            incarnation: Incarnation::take(from, field)?,
            base: Base::take(from, field)?,
        })
    }
}

const KIND_NODE: u8 = 1;
const KIND_CLIENT: u8 = 2;

/// Encodes a HELLO. The magic and the versions come first in every version, and later builds add only tagged fields.
pub(super) fn put_hello(hello: &Hello, out: &mut Writer<'_>) {
    out.slice(&MAGIC);
    out.u16(hello.version_min);
    out.u16(hello.version_max);
    out.u64(hello.features);
    out.text8(&hello.cluster_name);
    out.u64(hello.cluster_id);

    match &hello.kind {
        HelloKind::Client { secret } => {
            out.u8(KIND_CLIENT);
            if let Some(secret) = secret {
                out.text8(secret.text());
            }
        }
        HelloKind::Node(node) => {
            out.u8(KIND_NODE);
            put_node_hello(node, hello, out);
        }
    }
}

pub(super) fn take_hello(from: &mut Reader<'_>) -> Result<Hello, DecodeError> {
    let magic = from.slice(MAGIC.len(), "magic").map_err(|_| DecodeError::BadMagic)?;
    if magic != MAGIC {
        return Err(DecodeError::BadMagic);
    }

    let version_min = from.u16("version_min")?;
    let version_max = from.u16("version_max")?;
    common_version(version_min, version_max)
        .map_err(|_| DecodeError::Version { min: version_min, max: version_max })?;

    let features = from.u64("features")?;
    let cluster_name = from.text8(CLUSTER_NAME_BYTES_MAX, "cluster name")?;
    let cluster_id = from.u64("cluster id")?;
    let kind = match from.u8("kind")? {
        KIND_CLIENT => HelloKind::Client { secret: take_secret(from)? },
        KIND_NODE => HelloKind::Node(Box::new(take_node_hello(features, from)?)),
        byte => return Err(DecodeError::Unknown { field: "kind", byte }),
    };

    // No field has a tag yet. A program of version 8 may append anything, because that version ignores the rest.
    if Capability::TaggedFields.is_in(version_max) {
        take_tagged(from, |_, _| Ok(()))?;
    } else {
        from.slice(from.left(), "later fields")?;
    }
    Ok(Hello { version_min, version_max, features, kind, cluster_name, cluster_id })
}

/// The secret of a client's user. A client without one ends its HELLO here, or sends an empty text.
fn take_secret(from: &mut Reader<'_>) -> Result<Option<Secret>, DecodeError> {
    if from.left() == 0 {
        return Ok(None);
    }
    match from.str8(SECRET_BYTES, "secret")? {
        "" => Ok(None),
        text => text.parse().map(Some).map_err(|_| DecodeError::Malformed { field: "secret" }),
    }
}

fn put_node_hello(hello: &NodeHello, of: &Hello, out: &mut Writer<'_>) {
    hello.node.put(out);
    hello.incarnation.put(out);
    hello.start.put(out);
    out.flag(hello.remembered.is_some());
    if let Some((incarnation, start)) = &hello.remembered {
        incarnation.put(out);
        start.put(out);
    }

    out.flag(hello.founded);
    out.text8(&hello.advertise);
    out.text8(&hello.debug);
    put_nodes(&hello.listed, out);
    hello.base.put(out);
    put_roster(&hello.roster, out);

    if of.features & FEATURE_READ_LEASES != 0 {
        out.u32(hello.lease_ms);
    }

    out.u16(hello.version);
    hello.log_time.put(out);
    out.text8(&hello.redis.store);
    out.text8(&hello.redis.sentinel);
    out.flag(hello.config.is_some());
    if let Some(config) = &hello.config {
        config.put(out);
    }
    // Node id 0 stands for no receiver.
    hello.receiver.unwrap_or_default().put(out);

    if hello.receiver.is_some() {
        out.flag(hello.log_mark.is_some());
        if let Some(mark) = &hello.log_mark {
            mark.put(out);
        }
    }
}

fn take_node_hello(features: u64, from: &mut Reader<'_>) -> Result<NodeHello, DecodeError> {
    let node = NodeId::take(from, "node")?;
    if node == NodeId(0) {
        return Err(DecodeError::OutOfRange { field: "node", value: 0 });
    }

    let mut hello = NodeHello {
        node,
        incarnation: Incarnation::take(from, "incarnation")?,
        start: Start::take(from, "start")?,
        remembered: if from.flag("remembered")? {
            Some((Incarnation::take(from, "remembered incarnation")?, Start::take(from, "remembered start")?))
        } else {
            None
        },
        founded: from.flag("founded")?,
        advertise: from.text8(ADDRESS_BYTES_MAX, "advertise")?,
        debug: from.text8(ADDRESS_BYTES_MAX, "debug")?,
        listed: take_nodes(from, "listed count", "listed")?,
        base: Base::take(from, "base")?,
        roster: take_roster(from)?,
        lease_ms: take_lease_ms(features, from)?,
        version: from.u16("version")?,
        log_time: LogTime::take(from, "log time")?,
        redis: RedisAddresses {
            store: from.text8(ADDRESS_BYTES_MAX, "redis")?,
            sentinel: from.text8(ADDRESS_BYTES_MAX, "sentinel")?,
        },
        config: if from.flag("has configuration")? {
            Some(Announcement::take(from, "configuration")?)
        } else {
            None
        },
        receiver: Some(NodeId::take(from, "receiver")?).filter(|node| node.0 > 0),
        log_mark: None,
    };

    if hello.receiver.is_some() && from.flag("has log mark")? {
        hello.log_mark = Some(LogMark::take(from, "log mark")?);
    }
    Ok(hello)
}

fn take_lease_ms(features: u64, from: &mut Reader<'_>) -> Result<u32, DecodeError> {
    if features & FEATURE_READ_LEASES == 0 {
        return Ok(0);
    }
    match from.u32("lease_ms")? {
        ms if (1..=LEASE_MS_MAX).contains(&ms) => Ok(ms),
        ms => Err(DecodeError::OutOfRange { field: "lease_ms", value: ms.into() }),
    }
}

/// Node ids after their count.
pub(super) fn put_nodes(nodes: &[NodeId], out: &mut Writer<'_>) {
    out.length8(nodes.len());
    for node in nodes {
        node.put(out);
    }
}

/// Node ids in ascending order, after their count.
pub(super) fn take_nodes(
    from: &mut Reader<'_>,
    count_field: &'static str,
    field: &'static str,
) -> Result<Vec<NodeId>, DecodeError> {
    let count = take_member_count(from, 2, count_field)?;
    let mut nodes: Vec<NodeId> = Vec::with_capacity(count);
    for _ in 0..count {
        let node = NodeId::take(from, field)?;
        if node <= nodes.last().copied().unwrap_or(NodeId(0)) {
            return Err(DecodeError::NotAscending { field });
        }
        nodes.push(node);
    }
    Ok(nodes)
}

/// The version to use on the connection: the highest that both sides support.
fn common_version(min: u16, max: u16) -> Result<u16, ErrorCode> {
    let common = max.min(PROTOCOL_VERSION_MAX);
    if min > max || common < min.max(PROTOCOL_VERSION_MIN) {
        return Err(ErrorCode::BadVersion);
    }
    Ok(common)
}

impl NodeHello {
    /// A node that has not been founded, remembers no peer, and uses no optional feature.
    pub fn new(node: NodeId, incarnation: Incarnation, advertise: impl Into<String>) -> NodeHello {
        NodeHello {
            node,
            incarnation,
            start: Start { counter: 1, token: 0 },
            remembered: None,
            founded: false,
            advertise: advertise.into(),
            debug: String::new(),
            listed: Vec::new(),
            base: Base::default(),
            roster: Vec::new(),
            lease_ms: 0,
            version: PROTOCOL_VERSION_MIN,
            log_time: LogTime(0),
            redis: RedisAddresses::default(),
            config: None,
            receiver: None,
            log_mark: None,
        }
    }
}

impl Hello {
    /// The HELLO of a node of this cluster.
    pub fn of_node(cluster_name: String, cluster_id: u64, node: NodeHello) -> Hello {
        Hello { kind: HelloKind::Node(Box::new(node)), ..Hello::of_client(cluster_name, cluster_id) }
    }

    /// The HELLO of a client: the name of the cluster (empty: any) and its id (0: the client has not met a node).
    pub fn of_client(cluster_name: String, cluster_id: u64) -> Hello {
        Hello {
            version_min: PROTOCOL_VERSION_MIN,
            version_max: PROTOCOL_VERSION_MAX,
            features: FEATURES,
            kind: HelloKind::Client { secret: None },
            cluster_name,
            cluster_id,
        }
    }

    /// The same HELLO of a client, with the secret of its user. Only for encrypted connections.
    pub fn with_secret(self, secret: Option<Secret>) -> Hello {
        let kind = HelloKind::Client { secret };
        Hello { kind, ..self }
    }
}

/// The id of a cluster: 64-bit FNV-1a of name and roster as encoded in HELLO. Never 0, which means "no roster yet".
pub fn cluster_id(name: &str, roster: &[RosterEntry]) -> u64 {
    const OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0000_0100_0000_01b3;
    let mut bytes = Vec::new();
    let mut out = Writer::new(&mut bytes);
    out.text8(name);
    put_roster(roster, &mut out);
    let hash = bytes.iter().fold(OFFSET_BASIS, |hash, &byte| (hash ^ u64::from(byte)).wrapping_mul(PRIME));
    hash.max(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{Frame, frame};

    fn client(name: &str, id: u64) -> Hello {
        Hello::of_client(name.into(), id)
    }

    #[test]
    fn the_highest_common_version_is_chosen() {
        // lowest, highest, chosen version
        let table = [
            (1, 7, Err(ErrorCode::BadVersion)),
            (1, 10, Ok(9)),
            (6, 8, Ok(8)),
            (9, 9, Ok(9)),
            (10, 11, Err(ErrorCode::BadVersion)),
            (0, 0, Err(ErrorCode::BadVersion)),
            (2, 1, Err(ErrorCode::BadVersion)),
        ];
        for (version_min, version_max, spoken) in table {
            let common = common_version(version_min, version_max);
            assert_eq!(common, spoken, "{version_min} to {version_max}");
        }
    }

    #[test]
    fn a_hello_of_a_later_version_decodes_or_is_refused_by_its_version() {
        let header = frame::Header { frame_type: frame::FrameType::Hello, more: false, request_id: 0 };
        let hello_with = |min: u16, max: u16| {
            let frame = Frame::Hello(Hello { version_min: min, version_max: max, ..client("a", 0) });
            let mut body = frame::encode_to_bytes(&frame, 0)[frame::HEADER_BYTES..].to_vec();
            body.extend_from_slice(b"\0\x07\0\x05later");
            frame::decode(header, body.into())
        };
        assert!(matches!(hello_with(6, 8), Ok(Frame::Hello(_))));
        assert!(matches!(hello_with(9, 10), Ok(Frame::Hello(_))));
        assert_eq!(hello_with(10, 11), Err(DecodeError::Version { min: 10, max: 11 }));
        assert_eq!(hello_with(1, 7), Err(DecodeError::Version { min: 1, max: 7 }));
        assert_eq!(frame::decode(header, vec![0; 30].into()), Err(DecodeError::BadMagic));
    }

    #[test]
    fn secret_must_have_its_form() {
        let header = frame::Header { frame_type: frame::FrameType::Hello, more: false, request_id: 0 };
        let body =
            |hello: &Hello| frame::encode_to_bytes(&Frame::Hello(hello.clone()), 0).split_off(frame::HEADER_BYTES);
        let secret = Secret::of_bits([7; 20]);
        let hello = client("a", 0).with_secret(Some(secret.clone()));
        assert_eq!(frame::decode(header, body(&hello)), Ok(Frame::Hello(hello.clone())));
        let mut bytes = body(&hello).to_vec();
        *bytes.last_mut().unwrap() = b'1';
        let malformed = DecodeError::Malformed { field: "secret" };
        assert_eq!(frame::decode(header, bytes.into()), Err(malformed));
    }

    #[test]
    fn a_cluster_id_depends_on_name_and_roster() {
        let entry = |node, token| RosterEntry {
            node: NodeId(node),
            incarnation: Incarnation { generation: 1, token },
            base: Base::default(),
        };
        let id = cluster_id("a", &[entry(1, 5), entry(2, 6)]);
        assert_eq!(id, cluster_id("a", &[entry(1, 5), entry(2, 6)]));
        assert_ne!(id, cluster_id("b", &[entry(1, 5), entry(2, 6)]));
        assert_ne!(id, cluster_id("a", &[entry(1, 5), entry(2, 7)]));
        assert_ne!(id, cluster_id("a", &[entry(1, 5)]));
    }
}
