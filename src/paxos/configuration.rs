//! Configurations: who the members are, and from which slot on.
//!
//! Source: Lamport, Malkhi and Zhou, "Reconfiguring a State Machine" (2010). The members are part of the replicated state.
//! A change is one log entry that holds the whole next configuration. If it is chosen in slot s, the old voters still
//! decide the next [`ALPHA`] slots, and the new ones all slots after that. Each slot has one set of voters, so any set may
//! follow any other. Invariant:
//! * `one-change-at-a-time`: A `Config` entry takes effect only if it has the next number and no switch is pending. This
//!   orders concurrent and repeated requests.
//!
//! Not here: quorums (`membership`), what a replica does at a switch (`replica::reconfiguration`), and which changes a
//! leader proposes (`synod-engine`).

use super::{Incarnation, NodeId, Slot};
use std::fmt;
use std::sync::Arc;

/// The number of slots from the choice of a configuration to the last slot of the previous one. It also limits how far a
/// leader proposes ahead of what it has applied.
pub const ALPHA: u64 = 256;

/// The role of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberRole {
    /// Counts in quorums, and may lead.
    Voter,
    /// Receives the log and serves clients, but counts in no quorum.
    Learner,
}

/// One member of a configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The member's id.
    pub node: NodeId,
    /// Where peers and clients reach it, `host:port`.
    pub address: String,
    /// The member's role in this configuration.
    pub role: MemberRole,
    /// The role that the change in progress will give it; `None`: it will be removed.
    pub target: Option<MemberRole>,
    /// The incarnation with which this voter may vote. Any other incarnation must recover first. `None` for a learner.
    pub incarnation: Option<Incarnation>,
    /// The change in progress added it, so cancelling that change removes it.
    pub is_new: bool,
    /// Other voters hand leadership over to it.
    pub is_preferred: bool,
}

/// The members of the cluster for a range of slots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Configuration {
    /// 2 for the first change. Configuration 1 is the founding roster, which is not in the log.
    pub number: u64,
    /// The first slot that its voters decide.
    pub first: Slot,
    /// In ascending order of id, with at least one voter.
    pub members: Vec<Member>,
}

/// The configurations in the replicated state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Configurations {
    current: Option<Arc<Configuration>>,
    pending: Option<Arc<Configuration>>,
}

/// A summary of a node's configuration, which it sends to its peers. A receiver never switches its voters because of
/// it: the sender may be the only node that knows of the switch, and may crash.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Announcement {
    /// The number of the configuration.
    pub number: u64,
    /// The first slot of the configuration. All earlier slots are chosen.
    pub first: Slot,
    /// In ascending order.
    pub voters: Vec<NodeId>,
    /// In ascending order.
    pub learners: Vec<NodeId>,
}

impl Member {
    /// A member whose role is not about to change.
    pub fn new(node: NodeId, address: String, role: MemberRole) -> Member {
        Member { node, address, role, target: Some(role), incarnation: None, is_new: false, is_preferred: false }
    }

    /// Whether it votes in this configuration.
    pub fn is_voter(&self) -> bool {
        self.role == MemberRole::Voter
    }

    /// Whether the change in progress affects it.
    pub fn is_changing(&self) -> bool {
        self.target != Some(self.role)
    }

    /// Whether it is a learner that stays one.
    pub fn is_read_replica(&self) -> bool {
        !self.is_voter() && !self.is_changing()
    }
}

impl Configuration {
    /// The member with this id.
    pub fn member(&self, node: NodeId) -> Option<&Member> {
        self.members.iter().find(|member| member.node == node)
    }

    /// The ids of the members with this role, in ascending order.
    pub fn ids(&self, role: MemberRole) -> Vec<NodeId> {
        let members = self.members.iter().filter(|member| member.role == role);
        members.map(|member| member.node).collect()
    }

    /// The summary of this configuration that is sent to peers.
    pub fn announcement(&self) -> Announcement {
        Announcement {
            number: self.number,
            first: self.first,
            voters: self.ids(MemberRole::Voter),
            learners: self.ids(MemberRole::Learner),
        }
    }
}

impl Configurations {
    /// The configuration of the next slot; `None`: the founding roster.
    pub fn current(&self) -> Option<&Arc<Configuration>> {
        self.current.as_ref()
    }

    /// The configuration that is chosen and has not begun.
    pub fn pending(&self) -> Option<&Arc<Configuration>> {
        self.pending.as_ref()
    }

    /// The current and the pending configuration, as far as they exist.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Arc<Configuration>> {
        self.current.iter().chain(&self.pending)
    }

    /// The number of the current configuration.
    pub fn number(&self) -> u64 {
        self.current.as_ref().map_or(1, |current| current.number)
    }

    /// Applies the `Config` entry of `slot`. Returns whether it takes effect (`one-change-at-a-time`).
    pub fn apply(&mut self, slot: Slot, next: &Arc<Configuration>) -> bool {
        let is_next = self.pending.is_none() && next.number == self.number() + 1;
        let takes_effect = is_next && next.first > slot.next();
        if takes_effect {
            self.pending = Some(Arc::clone(next));
        }
        takes_effect
    }

    /// Called after each applied entry, whatever its kind. If `slot` is the last slot of the current configuration, the
    /// pending one takes over.
    pub fn advance(&mut self, slot: Slot) {
        if let Some(next) = self.pending.take_if(|next| next.first <= slot.next()) {
            assert!(
                next.number == self.number() + 1,
                "one-change-at-a-time: configuration {} after {}",
                next.number,
                self.number()
            );
            self.current = Some(next);
        }
    }

    /// Takes the next configuration from a snapshot of `slot`. False if it cannot follow the previous one.
    pub fn load(&mut self, slot: Slot, next: Arc<Configuration>) -> bool {
        // A configuration that has not begun at the snapshot's slot is the pending one.
        if next.first > slot.next() {
            return self.apply(slot, &next);
        }

        // Otherwise it is the current configuration, which must be the first one that is loaded.
        let is_first = self.iter().next().is_none();
        self.current = Some(next);
        is_first
    }
}

impl Announcement {
    /// Configuration 1, with these voters.
    pub fn founding(voters: Vec<NodeId>) -> Announcement {
        Announcement { number: 1, voters, ..Announcement::default() }
    }

    /// Voters, then learners.
    pub fn members(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.voters.iter().chain(&self.learners).copied()
    }

    /// Whether `node` is a member.
    pub fn lists(&self, node: NodeId) -> bool {
        self.voters.contains(&node) || self.learners.contains(&node)
    }
}

impl MemberRole {
    /// The role's name in output.
    pub fn name(self) -> &'static str {
        match self {
            MemberRole::Voter => "voter",
            MemberRole::Learner => "learner",
        }
    }
}

impl fmt::Display for Announcement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "configuration {} from slot {}: voters", self.number, self.first)?;
        for node in &self.voters {
            write!(f, " {node}")?;
        }

        if !self.learners.is_empty() {
            write!(f, ", learners")?;
        }
        for node in &self.learners {
            write!(f, " {node}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbered(number: u64, first: u64) -> Arc<Configuration> {
        let members = vec![Member::new(NodeId(number as u16), String::new(), MemberRole::Voter)];
        let first = Slot(first);
        Arc::new(Configuration { number, first, members })
    }

    #[test]
    fn changes_take_effect_one_at_a_time() {
        let mut configurations = Configurations::default();
        assert!(!configurations.apply(Slot(4), &numbered(3, 7)));
        assert!(configurations.apply(Slot(5), &numbered(2, 8)));
        assert!(!configurations.apply(Slot(6), &numbered(2, 9)), "a competing change");
        configurations.advance(Slot(6));
        assert_eq!(configurations.number(), 1);
        configurations.advance(Slot(7));
        assert_eq!((configurations.number(), configurations.pending()), (2, None));
        assert!(!configurations.apply(Slot(8), &numbered(2, 11)), "a repeated change");
        assert!(configurations.apply(Slot(9), &numbered(3, 12)));
    }

    #[test]
    fn snapshot_configurations_must_be_in_order() {
        let load = |all: &[(u64, u64)]| {
            let mut configurations = Configurations::default();
            let mut all = all.iter().map(|(number, first)| numbered(*number, *first));
            all.all(|next| configurations.load(Slot(10), next))
        };
        assert!(load(&[(5, 11), (6, 12)]) && load(&[(2, 12)]));
        assert!(!load(&[(5, 3), (6, 9)]) && !load(&[(5, 3), (7, 12)]) && !load(&[(2, 12), (1, 3)]));
    }

    #[test]
    fn change_cannot_begin_in_the_next_slot() {
        assert!(!Configurations::default().apply(Slot(5), &numbered(2, 6)));
    }

    #[test]
    fn read_replica_is_a_permanent_learner() {
        use MemberRole::{Learner, Voter};
        for (role, target, expected) in [(Learner, Learner, true), (Learner, Voter, false), (Voter, Voter, false)] {
            let member = Member { target: Some(target), ..Member::new(NodeId(1), String::new(), role) };
            assert_eq!(member.is_read_replica(), expected, "{member:?}");
        }
    }

    #[test]
    fn announcement_lists_all_members() {
        let announcement = Announcement { learners: vec![NodeId(1)], ..Announcement::founding(vec![NodeId(2)]) };
        assert_eq!(Vec::from_iter(announcement.members()), [NodeId(2), NodeId(1)]);
        assert_eq!([1, 2, 3].map(|id| announcement.lists(NodeId(id))), [true, true, false]);
        assert_eq!(announcement.to_string(), "configuration 1 from slot 0: voters n2, learners n1");
        assert_eq!(MemberRole::Learner.name(), "learner");
    }
}
