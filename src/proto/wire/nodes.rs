//! The list of nodes that any node gives to a client: where they are, and which one leads.
//!
//! `version u16 | log time u64 | config u64 | count u8 | records`. Each record begins with its own length, so that later
//! versions can add fields to its end. A receiver ignores those that it does not know.

use super::bytes::{DecodeError, Field, Reader, Writer};
use super::hello::{ADDRESS_BYTES_MAX, take_member_count};
use synod_paxos::membership::MEMBERS_MAX;
use synod_paxos::{LogTime, NodeId};

/// Bytes of the shortest record with its length.
const RECORD_BYTES_MIN: usize = 2 + 2 + 1 + 1 + 1;
/// Bytes of the longest record.
const RECORD_BYTES_MAX: usize = RECORD_BYTES_MIN + 1 + 3 * ADDRESS_BYTES_MAX;

/// Bytes before the records.
const HEAD_BYTES: usize = 2 + 8 + 8 + 1;
/// Bytes of the longest list.
pub const LIST_BYTES_MAX: usize = HEAD_BYTES + MEMBERS_MAX * RECORD_BYTES_MAX;

/// The members of the cluster, as one node knows them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeList {
    /// The version of the protocol in force.
    pub version: u16,
    /// The replying node's reading of log time.
    pub log_time: LogTime,
    /// Number of the configuration. It rises whenever the members change.
    pub config: u64,
    /// The members in ascending order of their ids.
    pub nodes: Vec<NodeRecord>,
}

/// One member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeRecord {
    /// Its id.
    pub node: NodeId,
    /// What it does at present.
    pub role: NodeRole,
    /// The address that it advertises, `host:port`. Empty: the replying node does not know it.
    pub advertise: String,
    /// The address of its debug port. Empty: off, or not known.
    pub debug: String,
    /// Its address for clients of Redis. Empty: it has none, or it is not known.
    pub redis: String,
}

/// The role of a member, as far as the replying node knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeRole {
    /// The replying node knows no leader, or a later version sent a role that this one does not know.
    Unknown,
    /// The leader that the replying node follows, or the replying node itself.
    Leader,
    /// Any other voter.
    Follower,
    /// A member that does not vote: a read replica, or a future voter that is catching up.
    Learner,
}

impl NodeRole {
    const ALL: [NodeRole; 4] = [NodeRole::Unknown, NodeRole::Leader, NodeRole::Follower, NodeRole::Learner];

    /// The role's name in output.
    pub fn name(self) -> &'static str {
        match self {
            NodeRole::Unknown => "unknown",
            NodeRole::Leader => "leader",
            NodeRole::Follower => "follower",
            NodeRole::Learner => "learner",
        }
    }
}

impl NodeList {
    /// Bytes of the encoded list.
    pub fn encoded_bytes(&self) -> usize {
        let records = self.nodes.iter();
        let records =
            records.map(|node| RECORD_BYTES_MIN + 1 + node.advertise.len() + node.debug.len() + node.redis.len());
        HEAD_BYTES + records.sum::<usize>()
    }
}

pub(super) fn put_nodes(list: &NodeList, out: &mut Writer<'_>) {
    out.u16(list.version);
    list.log_time.put(out);
    out.u64(list.config);

    out.length8(list.nodes.len());
    for record in &list.nodes {
        let mut bytes = Vec::new();
        let mut fields = Writer::new(&mut bytes);
        record.node.put(&mut fields);
        fields.u8(record.role as u8);
        fields.text8(&record.advertise);
        fields.text8(&record.debug);
        fields.text8(&record.redis);
        out.length16(bytes.len());
        out.slice(&bytes);
    }
}

pub(super) fn take_nodes(from: &mut Reader<'_>) -> Result<NodeList, DecodeError> {
    let version = from.u16("version")?;
    let log_time = LogTime::take(from, "log time")?;
    let config = from.count("config")?;

    let count = take_member_count(from, RECORD_BYTES_MIN, "node count")?;
    let mut nodes: Vec<NodeRecord> = Vec::with_capacity(count);
    for _ in 0..count {
        let record = take_record(from)?;
        if nodes.last().is_some_and(|last| last.node >= record.node) {
            return Err(DecodeError::NotAscending { field: "nodes" });
        }
        nodes.push(record);
    }
    Ok(NodeList { version, log_time, config, nodes })
}

fn take_record(from: &mut Reader<'_>) -> Result<NodeRecord, DecodeError> {
    let length = usize::from(from.u16("record length")?);
    let mut fields = Reader::copying(from.slice(length, "record")?);

    let node = NodeId::take(&mut fields, "node")?;
    let byte = usize::from(fields.u8("role")?);
    Ok(NodeRecord {
        node,
        role: NodeRole::ALL.get(byte).copied().unwrap_or(NodeRole::Unknown),
        advertise: fields.text8(ADDRESS_BYTES_MAX, "advertise")?,
        debug: fields.text8(ADDRESS_BYTES_MAX, "debug")?,
        redis: match fields.left() {
            0 => String::new(),
            _ => fields.text8(ADDRESS_BYTES_MAX, "redis")?,
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_and_roles_of_a_later_version_are_skipped() {
        let record = |node, role| NodeRecord {
            node: NodeId(node),
            role,
            advertise: format!("10.0.0.{node}:7001"),
            debug: String::new(),
            redis: String::new(),
        };
        let list = NodeList {
            version: 2,
            log_time: LogTime(9),
            config: 1,
            nodes: vec![record(1, NodeRole::Leader), record(2, NodeRole::Follower)],
        };
        let mut bytes = Vec::new();
        put_nodes(&list, &mut Writer::new(&mut bytes));
        assert_eq!(bytes.len(), list.encoded_bytes());
        assert_eq!(take_nodes(&mut Reader::copying(&bytes)), Ok(list.clone()));

        let last = bytes.len() - (2 + 2 + 1 + 1 + 13 + 1 + 1);
        bytes.extend_from_slice(b"later fields");
        bytes[last + 1] += 12; // the length of the record
        bytes[last + 4] = 77; // its role
        let mut from = Reader::copying(&bytes);
        let mut expected = list;
        expected.nodes[1].role = NodeRole::Unknown;
        assert_eq!(take_nodes(&mut from), Ok(expected));
        from.finish().expect("the record ends with its length");
    }
}
