//! Layouts of configurations: in a `Config` entry and in snapshots, and as announcements between nodes.

use super::bytes::{DecodeError, Field, Reader, Writer};
use super::hello::{ADDRESS_BYTES_MAX, put_nodes, take_member_count, take_nodes};
use synod_paxos::ballot::CONFIG_MAX;
use synod_paxos::{Announcement, Configuration, Incarnation, Member, MemberRole, NodeId, Slot};

/// Bytes of the shortest member: id, address length, role, target and flags.
const MEMBER_BYTES_MIN: usize = 2 + 1 + 3;

const ROLE_REMOVED: u8 = 0;
const ROLE_VOTER: u8 = 1;
const ROLE_LEARNER: u8 = 2;

const FLAG_NEW: u8 = 1;
const FLAG_PREFERRED: u8 = 2;

impl Field for Configuration {
    fn put(&self, out: &mut Writer<'_>) {
        out.u64(self.number);
        self.first.put(out);
        out.length8(self.members.len());
        for member in &self.members {
            member.put(out);
        }
    }

    fn take(from: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
        let number = take_number(from)?;
        let first = Slot::take(from, "first slot")?;

        let count = take_member_count(from, MEMBER_BYTES_MIN, "member count")?;
        let mut members: Vec<Member> = Vec::with_capacity(count);
        for _ in 0..count {
            let member = Member::take(from, "member")?;
            if member.node <= members.last().map_or(NodeId(0), |last| last.node) {
                return Err(DecodeError::NotAscending { field });
            }
            members.push(member);
        }

        // A configuration needs a voter now, and also once all members have reached their target roles.
        let will_vote = |member: &Member| member.target == Some(MemberRole::Voter);
        if !members.iter().any(Member::is_voter) || !members.iter().any(will_vote) {
            return Err(no_voters());
        }
        Ok(Configuration { number, first, members })
    }
}

impl Field for Member {
    fn put(&self, out: &mut Writer<'_>) {
        self.node.put(out);
        out.text8(&self.address);
        self.role.put(out);
        self.target.put(out);
        out.u8(u8::from(self.is_new) * FLAG_NEW + u8::from(self.is_preferred) * FLAG_PREFERRED);
        if self.is_voter() {
            self.incarnation.expect("a configuration names each voter's incarnation").put(out);
        }
    }

    fn take(from: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
        let node = NodeId::take(from, field)?;
        let address = from.text8(ADDRESS_BYTES_MAX, "address")?;
        let role = MemberRole::take(from, "role")?;
        let target = Field::take(from, "target role")?;
        let flags = from.u8("member flags")?;
        if flags & !(FLAG_NEW | FLAG_PREFERRED) != 0 {
            return Err(DecodeError::Unknown { field, byte: flags });
        }
        let incarnation = match role {
            MemberRole::Voter => Some(Incarnation::take(from, "incarnation")?),
            MemberRole::Learner => None,
        };

        Ok(Member {
            node,
            address,
            role,
            target,
            incarnation,
            is_new: flags & FLAG_NEW != 0,
            is_preferred: flags & FLAG_PREFERRED != 0,
        })
    }
}

impl Field for MemberRole {
    fn put(&self, out: &mut Writer<'_>) {
        Some(*self).put(out);
    }

    fn take(from: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
        let byte = ROLE_REMOVED;
        <Option<MemberRole> as Field>::take(from, field)?.ok_or(DecodeError::Unknown { field, byte })
    }
}

/// A target role.
impl Field for Option<MemberRole> {
    fn put(&self, out: &mut Writer<'_>) {
        out.u8(match self {
            None => ROLE_REMOVED,
            Some(MemberRole::Voter) => ROLE_VOTER,
            Some(MemberRole::Learner) => ROLE_LEARNER,
        });
    }

    fn take(from: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
        match from.u8(field)? {
            ROLE_REMOVED => Ok(None),
            ROLE_VOTER => Ok(Some(MemberRole::Voter)),
            ROLE_LEARNER => Ok(Some(MemberRole::Learner)),
            byte => Err(DecodeError::Unknown { field, byte }),
        }
    }
}

impl Field for Announcement {
    fn put(&self, out: &mut Writer<'_>) {
        out.u64(self.number);
        self.first.put(out);
        put_nodes(&self.voters, out);
        put_nodes(&self.learners, out);
    }

    fn take(from: &mut Reader<'_>, _: &'static str) -> Result<Self, DecodeError> {
        let announcement = Announcement {
            number: take_number(from)?,
            first: Slot::take(from, "first slot")?,
            voters: take_nodes(from, "voter count", "voters")?,
            learners: take_nodes(from, "learner count", "learners")?,
        };
        if announcement.voters.is_empty() { Err(no_voters()) } else { Ok(announcement) }
    }
}

/// The number of a configuration after the founding one. Messages and records of configuration 1 leave it out, so that
/// older builds can read them.
pub(super) fn take_number(from: &mut Reader<'_>) -> Result<u64, DecodeError> {
    let field = "configuration";
    match from.u64(field)? {
        number @ 2..=CONFIG_MAX => Ok(number),
        value => Err(DecodeError::OutOfRange { field, value }),
    }
}

/// The last field of a message or record: the number of its configuration, unless that is 1.
pub(super) fn put_optional_number(number: u64, out: &mut Writer<'_>) {
    if number > 1 {
        out.u64(number);
    }
}

/// Reads what [`put_optional_number`] writes.
pub(super) fn take_optional_number(from: &mut Reader<'_>) -> Result<u64, DecodeError> {
    if from.left() == 0 { Ok(1) } else { take_number(from) }
}

fn no_voters() -> DecodeError {
    let field = "voter count";
    DecodeError::OutOfRange { field, value: 0 }
}
