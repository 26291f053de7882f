//! Requests that list or change the members, and their reply. They need version 3 of the protocol.

use super::bytes::{DecodeError, Field, Reader, Writer};
use super::hello::{ADDRESS_BYTES_MAX, put_nodes, take_member_count};
use super::limits::WORDS_BYTES_MAX;
use std::fmt;
use synod_paxos::membership::MEMBERS_MAX;
use synod_paxos::{MemberRole, NodeId};

const OP_LIST: u8 = 1;
const OP_CHANGE: u8 = 2;
const OP_CANCEL: u8 = 3;
const OP_PREFER: u8 = 4;
const OP_LEADER: u8 = 5;

/// The beginning of the [`MemberView::problem`] of a member that is about to be shown at the address that follows.
pub const PROBLEM_MOVED: &str = "has moved to";
/// The problem of a member that has lost its state, and does not vote yet.
pub const PROBLEM_RECOVERING: &str = "is recovering";
/// The beginning of the problem of a member that is up to date, and advertises the address that follows instead of its own.
pub const PROBLEM_ELSEWHERE: &str = "advertises";
/// The beginning of the problem of a new member that its peers refuse. The cause and the next step follow.
pub const PROBLEM_LESS_SECURE: &str = "is less secure than the cluster";

/// Longest [`MemberView::problem`], bytes.
const PROBLEM_BYTES_MAX: usize = 255;
/// Bytes of a member in a view, without its texts.
const MEMBER_BYTES: usize = 2 + 1 + 2 + 2 + 8 + 2;
/// Bytes of a view, without its members and its text.
const HEAD_BYTES: usize = 8 + 1 + 2 + 2 + 1;
/// Bytes of the longest view.
pub const VIEW_BYTES_MAX: usize =
    HEAD_BYTES + WORDS_BYTES_MAX + MEMBERS_MAX * (MEMBER_BYTES + ADDRESS_BYTES_MAX + PROBLEM_BYTES_MAX);

/// A request about the members. A request whose goal is already in the log succeeds and changes nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MembersRequest {
    /// The [`MembersView::config`] that the client has seen. A change is refused if there is a later one, so a delayed
    /// copy cannot undo another change. `List` and `Leader` ignore it.
    pub config: u64,
    /// What to do.
    pub op: MembersOp,
}

/// The operation of a [`MembersRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MembersOp {
    /// Changes nothing. The leader answers if it can be reached, and otherwise the node that was asked.
    List,
    /// Adds and removes members in one step. New voters are learners until all of them have caught up.
    Change {
        /// New members, or other addresses or roles for existing ones.
        add: Vec<NewMember>,
        /// Members to remove.
        remove: Vec<NodeId>,
    },
    /// Gives up a change that still waits for its new voters.
    Cancel,
    /// Sets the voters that should lead. Empty: any.
    Prefer(Vec<NodeId>),
    /// Hands leadership to this voter.
    Leader(NodeId),
}

/// A member to add.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewMember {
    /// Its id.
    pub node: NodeId,
    /// Where peers and clients reach it, `host:port`.
    pub address: String,
    /// A learner is a read replica.
    pub role: MemberRole,
}

/// The reply to a [`MembersRequest`]. A change continues after it, until a list shows it as complete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MembersView {
    /// The number of the newest chosen configuration, whose members follow.
    pub config: u64,
    /// Every member has its target role, and the voters have chosen their first entry. Removed nodes may be stopped.
    pub is_complete: bool,
    /// The leader, if it has replied. `None`: the view of a node without a leader, which may be out of date.
    pub leader: Option<NodeId>,
    /// What the change in progress waits for; empty if nothing.
    pub waits_for: String,
    /// In ascending order of id.
    pub members: Vec<MemberView>,
}

/// One member in a [`MembersView`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberView {
    /// Its id.
    pub node: NodeId,
    /// Its address in the configuration, or the one that it has moved to; empty if there is none.
    pub address: String,
    /// Its role in the configuration.
    pub role: MemberRole,
    /// The role that the change in progress will give it; `None`: it will be removed.
    pub target: Option<MemberRole>,
    /// Other voters hand leadership over to it.
    pub is_preferred: bool,
    /// Its `--cluster` is known to omit a voter.
    pub has_outdated_list: bool,
    /// Chosen slots that it had not applied at its last report; `None`: it does not report.
    pub lag: Option<u64>,
    /// Why it is not current, such as `is not connected`; empty if it is.
    pub problem: String,
}

impl MemberView {
    /// The address that a member advertises instead of its own, if its `problem` is that.
    pub fn advertised_instead(&self) -> Option<&str> {
        self.problem.strip_prefix(PROBLEM_ELSEWHERE)?.strip_prefix(' ')
    }
}

impl MembersRequest {
    /// The request for the list.
    pub const LIST: MembersRequest = MembersRequest { config: 0, op: MembersOp::List };

    /// Checks counts, ids and addresses. Returns the reason if one is invalid.
    pub(super) fn check(&self) -> Result<(), String> {
        let (add, others) = match &self.op {
            MembersOp::List | MembersOp::Cancel => return Ok(()),
            MembersOp::Change { add, remove } => (&add[..], &remove[..]),
            MembersOp::Prefer(nodes) => (&[][..], &nodes[..]),
            MembersOp::Leader(node) => (&[][..], std::slice::from_ref(node)),
        };
        if add.len().max(others.len()) > MEMBERS_MAX {
            return Err(format!("a cluster has at most {MEMBERS_MAX} members"));
        }

        let mut nodes: Vec<NodeId> = add.iter().map(|new| new.node).chain(others.iter().copied()).collect();
        nodes.sort_unstable();
        if nodes.first() == Some(&NodeId(0)) {
            return Err("node ids start at 1".into());
        }
        if let Some(twice) = nodes.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(format!("{} is named twice", twice[0]));
        }

        let is_valid = |address: &str| address.len() <= ADDRESS_BYTES_MAX && split_port(address).is_some();
        match add.iter().find(|new| !is_valid(&new.address)) {
            Some(NewMember { node, address, .. }) => Err(format!("{address:?} of {node} is not host:port")),
            None => Ok(()),
        }
    }
}

impl fmt::Display for MembersOp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list =
            |f: &mut fmt::Formatter<'_>, nodes: &[NodeId]| nodes.iter().try_for_each(|node| write!(f, " {node}"));

        match self {
            MembersOp::List => write!(f, "list"),
            MembersOp::Cancel => write!(f, "cancel"),
            MembersOp::Leader(node) => write!(f, "leader {node}"),
            MembersOp::Prefer(nodes) => write!(f, "prefer").and(list(f, nodes)),
            MembersOp::Change { add, remove } => {
                write!(f, "change")?;
                for NewMember { node, role, .. } in add {
                    write!(f, " {node}={}", role.name())?;
                }
                remove.iter().try_for_each(|node| write!(f, " {node}=removed"))
            }
        }
    }
}

impl MembersView {
    /// Upper bound for the bytes of the encoded view.
    pub fn encoded_bytes(&self) -> usize {
        let members = self.members.iter();
        let members = members.map(|member| MEMBER_BYTES + member.address.len() + member.problem.len());
        HEAD_BYTES + self.waits_for.len() + members.sum::<usize>()
    }
}

/// Splits `host:port`, `1.2.3.4:port` or `[v6]:port`. `None` if the address has another format or the port is 0.
pub fn split_port(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    let port = port.parse().ok().filter(|port| *port > 0)?;
    let bare_v6 = host.contains(':') && !(host.starts_with('[') && host.ends_with(']'));
    let is_odd = |letter: char| letter.is_whitespace() || letter.is_control() || letter == ',';
    (!host.is_empty() && !bare_v6 && !host.contains(is_odd)).then_some((host, port))
}

impl Field for MembersRequest {
    fn put(&self, out: &mut Writer<'_>) {
        out.u64(self.config);
        match &self.op {
            MembersOp::List => out.u8(OP_LIST),
            MembersOp::Change { add, remove } => {
                out.u8(OP_CHANGE);
                out.length8(add.len());
                for new in add {
                    new.put(out);
                }
                put_nodes(remove, out);
            }
            MembersOp::Cancel => out.u8(OP_CANCEL),
            MembersOp::Prefer(nodes) => {
                out.u8(OP_PREFER);
                put_nodes(nodes, out);
            }
            MembersOp::Leader(node) => {
                out.u8(OP_LEADER);
                node.put(out);
            }
        }
    }

    fn take(from: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
        let config = from.u64("configuration")?;
        let op = match from.u8(field)? {
            OP_LIST => MembersOp::List,
            OP_CHANGE => MembersOp::Change { add: take_list(from, "add")?, remove: take_list(from, "remove")? },
            OP_CANCEL => MembersOp::Cancel,
            OP_PREFER => MembersOp::Prefer(take_list(from, "prefer")?),
            OP_LEADER => MembersOp::Leader(NodeId::take(from, "leader")?),
            byte => return Err(DecodeError::Unknown { field, byte }),
        };
        Ok(MembersRequest { config, op })
    }
}

impl Field for NewMember {
    fn put(&self, out: &mut Writer<'_>) {
        self.node.put(out);
        out.text8(&self.address);
        self.role.put(out);
    }

    fn take(from: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
        Ok(NewMember {
            node: NodeId::take(from, field)?,
            address: from.text8(ADDRESS_BYTES_MAX, "address")?,
            role: MemberRole::take(from, "role")?,
        })
    }
}

impl Field for MembersView {
    fn put(&self, out: &mut Writer<'_>) {
        out.u64(self.config);
        out.flag(self.is_complete);
        self.leader.unwrap_or_default().put(out);
        out.words16(&self.waits_for, WORDS_BYTES_MAX);
        out.length8(self.members.len());
        for member in &self.members {
            member.put(out);
        }
    }

    fn take(from: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
        Ok(MembersView {
            config: from.count("configuration")?,
            is_complete: from.flag("complete")?,
            leader: Some(NodeId::take(from, "leader")?).filter(|node| node.0 > 0),
            waits_for: from.text16(WORDS_BYTES_MAX, "waits for")?,
            members: take_list(from, field)?,
        })
    }
}

impl Field for MemberView {
    fn put(&self, out: &mut Writer<'_>) {
        self.node.put(out);
        out.text8(&self.address);
        self.role.put(out);
        self.target.put(out);
        out.flag(self.is_preferred);
        out.flag(self.has_outdated_list);
        out.u64(self.lag.unwrap_or(u64::MAX));
        out.words16(&self.problem, PROBLEM_BYTES_MAX);
    }

    fn take(from: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
        Ok(MemberView {
            node: NodeId::take(from, field)?,
            address: from.text8(ADDRESS_BYTES_MAX, "address")?,
            role: MemberRole::take(from, "role")?,
            target: Field::take(from, "target role")?,
            is_preferred: from.flag("preferred")?,
            has_outdated_list: from.flag("outdated list")?,
            lag: Some(from.u64("lag")?).filter(|lag| *lag != u64::MAX),
            problem: from.text16(PROBLEM_BYTES_MAX, "problem")?,
        })
    }
}

/// A count of one byte, and that many items, each of which begins with a node id.
fn take_list<T: Field>(from: &mut Reader<'_>, field: &'static str) -> Result<Vec<T>, DecodeError> {
    let count = take_member_count(from, 2, field)?;
    (0..count).map(|_| T::take(from, field)).collect()
}
