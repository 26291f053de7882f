//! Where the members are: the addresses that views show and that a leader writes into the configuration.
//!
//! Invariant:
//! * `members-are-where-they-say`: A connected member's advertised address replaces the stored one, unless it is a
//!   wildcard or another member's.
//!
//! Not here: which addresses a node dials (`identity::members`).

use crate::machine::machine::Machine;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_paxos::{Member, NodeId};
use synod_proto::wire::members::split_port;

/// How long a configuration keeps its addresses, and how long a member that has moved must keep up before its address
/// is stored. A client that waits for a change finds the addresses of its request meanwhile.
const SETTLE_TIME: Duration = Duration::from_secs(1);

impl Machine {
    /// What `node` advertises, if it is connected, has shown that it belongs to this cluster, and names a place.
    pub(super) fn advertised_by(&self, node: NodeId) -> Option<Arc<str>> {
        // Founders that have met before the founding announce no configuration until it changes.
        let is_founded = self.state.configurations().number() == 1
            || self.identity.config_at(node).is_some_and(|config| config.number > 0);
        let is_present = node == self.settings.node || is_founded && self.identity.connected().contains(&node);
        Some(self.identity.address_of(node))
            .filter(|address| is_present && split_port(address).is_some() && !is_wildcard(address))
    }

    /// The address that this node has for a founder; empty if none. The roster has no addresses.
    pub(super) fn founder_address(&self, node: NodeId) -> String {
        let listed = self.settings.addresses.get(&node).map(String::as_str);
        let dialled = self.identity.dial_list().get(&node).into_iter().flatten();
        let heard = self.identity.address_of(node);
        let mut known = (listed.into_iter().chain(dialled.map(|address| &**address))).chain([&*heard]);
        let found = known.find(|address| !address.is_empty() && !is_wildcard(address));
        found.unwrap_or_default().into()
    }

    /// Whether the address that was requested for `member` still stands, whatever it advertises.
    pub(super) fn keeps_address(&self, now: Time, member: &Member) -> bool {
        let configurations = self.state.configurations();
        let is_fresh = configurations.number() > 1 && now.since(self.switched_at) < SETTLE_TIME;
        is_fresh || configurations.pending().is_some() || member.is_changing() && member.target.is_some()
    }

    /// The `stored` members at their present addresses.
    pub(super) fn locate(&self, now: Time, stored: &[Member]) -> Vec<Member> {
        relocate(stored, |member| {
            (self.advertised_by(member.node)).filter(|_| !self.keeps_address(now, member))
        })
    }

    /// The members for a configuration that only stores addresses, if one is due. A node without a `--cluster` list
    /// finds its peers by the configuration, so with such a member configuration 1 is replaced at once.
    pub(super) fn address_update(&self, now: Time) -> Option<Vec<Member>> {
        let next = match self.state.configurations().current() {
            Some(current) => {
                let (fitness, voters) = (self.fitness(now), self.replica.membership().voters());
                let has_settled = |node| fitness.current_for(node, voters).is_ok_and(|span| span >= SETTLE_TIME);
                let next = relocate(&current.members, |member| {
                    let is_new = |address: &Arc<str>| **address != member.address;
                    (self.advertised_by(member.node).filter(is_new))
                        .filter(|_| !self.keeps_address(now, member) && has_settled(member.node))
                });
                Some(next).filter(|next| *next != current.members)
            }
            None if self.identity.has_member_without_list() => {
                let (_, founders) = self.newest_members(now);
                let has_waited = now.since(self.started) >= self.settings.promote_after;
                Some(founders).filter(|all| has_waited || all.iter().all(|founder| !founder.address.is_empty()))
            }
            None => None,
        };
        next.filter(|next| self.fitness(now).check_change(next, next).is_ok())
    }
}

/// Whether it names every interface of a machine, like `0.0.0.0:7001`.
fn is_wildcard(address: &str) -> bool {
    (address.parse::<SocketAddr>()).is_ok_and(|address| address.ip().to_canonical().is_unspecified())
}

/// Moves each member to its `wanted` address, unless two would share one. Members may swap their addresses.
fn relocate(stored: &[Member], wanted: impl Fn(&Member) -> Option<Arc<str>>) -> Vec<Member> {
    let mut members = stored.to_vec();
    for member in &mut members {
        if let Some(address) = wanted(member) {
            member.address = address.to_string();
        }
    }
    loop {
        let is_shared = |at: &usize| {
            let address = &members[*at].address;
            let owners = members
                .iter()
                .filter(|other| other.address.eq_ignore_ascii_case(address));
            *address != stored[*at].address && owners.count() > 1
        };
        let shared: Vec<usize> = (0..members.len()).filter(is_shared).collect();
        if shared.is_empty() {
            return members;
        }
        for at in shared {
            members[at].address.clone_from(&stored[at].address);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_paxos::MemberRole;

    #[test]
    fn members_move_and_swap_but_never_share_an_address() {
        let stored =
            [(1, "a"), (2, "b"), (3, "c")].map(|(id, at)| Member::new(NodeId(id), at.into(), MemberRole::Voter));
        for (wanted, expected, case) in [
            ("x y -", "x y c", "two have moved"),
            ("b a c", "b a c", "a swap"),
            ("x x x", "a b c", "all advertise a load balancer"),
            ("C b -", "a b c", "the address of a member that is down"),
            ("x x a", "a b c", "the address of a member that cannot move"),
        ] {
            let wanted: Vec<&str> = wanted.split(' ').collect();
            let wanted = |member: &Member| Some(wanted[usize::from(member.node.0) - 1]).filter(|at| *at != "-");
            let moved = relocate(&stored, |member| wanted(member).map(Arc::from));
            let addresses = Vec::from_iter(moved.into_iter().map(|member| member.address));
            assert_eq!(addresses.join(" "), expected, "{case}");
        }
    }
}
