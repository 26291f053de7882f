//! Where the members are: the addresses that views show and that a leader writes into the configuration.
//!
//! Invariant:
//! * `advertised-address-needs-proof`: A member's advertised address replaces the stored one only after a dial to it has
//!   reached that member. It may be a name that no peer resolves, and a node with `--join` may have no other address.
//!
//! Not here: which addresses a node dials (`identity::members`).

use super::checks;
use crate::machine::health::fitness::Fitness;
use crate::machine::identity::Identity;
use crate::machine::io::Settings;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_paxos::{Configurations, Member, MemberRole, NodeId};
use synod_proto::wire::members::{NewMember, PROBLEM_ELSEWHERE, PROBLEM_MOVED, split_port};

/// How long a new configuration keeps its addresses, and how long a member that has moved must keep up before its new
/// address is stored. So a completed change first shows the addresses that were requested.
const STEADY_TIME: Duration = Duration::from_secs(1);

/// The addresses that this node knows of now.
#[derive(Clone, Copy, Debug)]
pub(super) struct Addresses<'a> {
    pub(super) now: Time,
    pub(super) settings: &'a Settings,
    pub(super) identity: &'a Identity,
    pub(super) configurations: &'a Configurations,
    /// The voters of the configuration that the replica has.
    pub(super) voters: &'a [NodeId],
    /// When this process took its current configuration.
    pub(super) switched_at: Time,
}

impl Addresses<'_> {
    /// The address that `node` advertises, if the node is connected and has shown that it belongs to this cluster. The
    /// address must have a port, and must not be a wildcard.
    fn advertised_by(&self, node: NodeId) -> Option<Arc<str>> {
        // Founders that have met before the founding announce no configuration until it changes.
        let is_founded = self.configurations.number() == 1
            || self.identity.members.config_at(node).is_some_and(|config| config.number > 0);
        let is_present = node == self.settings.node || is_founded && self.identity.links.connected().contains(&node);
        Some(self.identity.address_of(node))
            .filter(|address| is_present && split_port(address).is_some() && !is_wildcard(address))
    }

    /// The advertised address of `member`, if it differs from the stored one and is known to work. A loopback address
    /// works on one machine only.
    fn moved_to(&self, member: &Member) -> Option<Arc<str>> {
        let advertised = self.advertised_by(member.node).filter(|at| **at != member.address)?;
        let works = if member.node == self.settings.node {
            self.is_dialled_by_lists_at(&advertised)
        } else {
            self.identity.members.reached_at(member.node) == Some(&advertised)
        };
        (works && (!is_loopback(&advertised) || is_loopback(&member.address))).then_some(advertised)
    }

    /// Whether `address` is this node's entry in its own `--cluster`, and every member lists this node in `--cluster`
    /// too. A node cannot test its own address, but in that case no peer depends on the stored one.
    fn is_dialled_by_lists_at(&self, address: &str) -> bool {
        let own = self.settings.node;
        let lists_it = |member| (self.identity.listed_by(member)).is_some_and(|listed| listed.contains(&own));
        self.identity.members.listed_address(own) == Some(address)
            && self.identity.members.newest().members().all(lists_it)
    }

    /// The address that this node has for a founder; empty if none. The roster has no addresses. What an operator has
    /// named comes first, and an address that was never dialled comes last.
    fn founder_address(&self, node: NodeId) -> String {
        let named = self.settings.addresses.get(&node).map(String::as_str);
        let tried = [self.identity.members.listed_address(node), named, self.identity.members.listed_link(node)];
        let heard = self.identity.address_of(node);
        let untried = self.identity.members.discovered_addresses(node).iter().chain([&heard]);
        let mut known = tried.into_iter().flatten().chain(untried.map(|address| &**address));
        let found = known.find(|address| !address.is_empty() && !is_wildcard(address));
        found.unwrap_or_default().into()
    }

    /// The problem to report for a member that has moved, while views still show its old address.
    pub(super) fn move_problem(&self, member: &Member) -> Option<String> {
        let address = self.moved_to(member)?;
        if !self.keeps_address(member) {
            return None;
        }
        Some(format!("{PROBLEM_MOVED} {address}"))
    }

    /// The problem to report for a member whose advertised address differs from the one that views show.
    pub(super) fn address_problem(&self, member: &Member) -> Option<String> {
        let advertised = self.advertised_by(member.node)?;
        (!advertised.eq_ignore_ascii_case(&member.address)).then(|| format!("{PROBLEM_ELSEWHERE} {advertised}"))
    }

    /// Whether the address that was requested for `member` still stands, whatever it advertises.
    fn keeps_address(&self, member: &Member) -> bool {
        let is_fresh = self.configurations.number() > 1 && self.now.since(self.switched_at) < STEADY_TIME;
        is_fresh || self.configurations.pending().is_some() || member.is_changing() && member.target.is_some()
    }

    /// The `stored` members at their current addresses.
    fn locate(&self, stored: &[Member]) -> Vec<Member> {
        relocate(stored, |member| self.new_address(member))
    }

    /// The address that `member` has moved to, unless it must keep its stored one for now.
    fn new_address(&self, member: &Member) -> Option<Arc<str>> {
        let address = self.moved_to(member)?;
        if self.keeps_address(member) { None } else { Some(address) }
    }

    /// The number and the members of the pending configuration, or else of the current one, at their current addresses.
    pub(super) fn newest_members(&self) -> (u64, Vec<Member>) {
        if let Some(newest) = self.configurations.iter().next_back() {
            return (newest.number, self.locate(&newest.members));
        }
        let founder = |node: &NodeId| Member::new(*node, self.founder_address(*node), MemberRole::Voter);
        let founders = Vec::from_iter(self.voters.iter().map(founder));
        (1, self.locate(&founders))
    }

    /// The members for a configuration that only stores addresses, if one is due. A node without a `--cluster` list
    /// finds its peers by the configuration, so with such a member configuration 1 is replaced at once.
    pub(super) fn update(&self, fitness: &Fitness<'_>) -> Option<Vec<Member>> {
        let next = match self.configurations.current() {
            Some(current) => {
                let is_steady = |node| fitness.current_for(node, self.voters).is_ok_and(|span| span >= STEADY_TIME);
                let next = relocate(&current.members, |member| {
                    let address = self.new_address(member)?;
                    is_steady(member.node).then_some(address)
                });
                (next != current.members).then_some(next)
            }
            None if self.identity.has_member_without_list() => {
                let (_, founders) = self.newest_members();
                let has_waited = self.now.since(fitness.evidence.started) >= self.settings.promote_after;
                let are_all_located = founders.iter().all(|founder| !founder.address.is_empty());
                (has_waited || are_all_located).then_some(founders)
            }
            None => None,
        };

        next.filter(|next| checks::check_change(fitness, next, next).is_ok())
    }

    /// Refuses a request that gives a running member an address at which it is not running. The operator probably meant
    /// to add a new node, and used the wrong id.
    pub(super) fn check_place(
        &self,
        NewMember { node, address, .. }: &NewMember,
        members: &[Member],
    ) -> Result<(), String> {
        let member = members.iter().find(|member| member.node == *node);
        let (Some(member), Some(advertised)) = (member, self.advertised_by(*node)) else {
            return Ok(());
        };
        let listed = self.settings.addresses.get(node).map_or("", String::as_str);
        let place = self.identity.members.reached_at(*node).unwrap_or(&member.address);
        let known = [&*advertised, &member.address, listed, place];
        if known.iter().any(|known| known.eq_ignore_ascii_case(address)) {
            return Ok(());
        }
        Err(format!(
            "{node} is running at {place}, not at {address}: correct the id or the address. To move {node}, restart it \
             at the new address"
        ))
    }
}

/// Whether it names every interface of a machine, like `0.0.0.0:7001`.
fn is_wildcard(address: &str) -> bool {
    (address.parse::<SocketAddr>()).is_ok_and(|address| address.ip().to_canonical().is_unspecified())
}

fn is_loopback(address: &str) -> bool {
    let is_local_name = split_port(address).is_some_and(|(host, _)| host.eq_ignore_ascii_case("localhost"));
    is_local_name || (address.parse::<SocketAddr>()).is_ok_and(|address| address.ip().to_canonical().is_loopback())
}

/// Moves each member to its `wanted` address, unless two would share one. Members may swap their addresses.
fn relocate(stored: &[Member], wanted: impl Fn(&Member) -> Option<Arc<str>>) -> Vec<Member> {
    let mut members = stored.to_vec();
    for member in &mut members {
        if let Some(address) = wanted(member) {
            member.address = address.to_string();
        }
    }

    // A member that takes its stored address back may now share it with another that has moved there, so this repeats.
    loop {
        let is_shared = |at: &usize| {
            let address = &members[*at].address;
            let owners = members.iter().filter(|other| other.address.eq_ignore_ascii_case(address));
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
