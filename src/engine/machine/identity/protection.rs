//! How well a node protects the data, by the feature bits of its HELLO, and whether that suffices for a new node.
//!
//! Invariant:
//! * `new-node-is-as-secure`: A node has no link with a less protected peer that has not yet applied its own addition.
//!   Members may differ, so that a rolling restart can turn TLS or users on and off.
//!
//! Not here: certificates (`connections::security`).

use super::Identity;
use super::candidates::is_founder;
use super::members::config_of;
use synod_paxos::NodeId;
use synod_proto::versions::Capability;
use synod_proto::wire::hello::{FEATURE_TLS_REQUIRED, FEATURE_USERS, Hello, HelloKind, NodeHello};
use synod_proto::wire::members::PROBLEM_LESS_SECURE;

/// What a peer lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::machine) enum Weakness {
    NoTls,
    TlsOptional,
    NoUsers,
}

impl Weakness {
    /// What a node with the feature bits `weak` lacks beside one with `strong`, whose cluster has this protocol version.
    /// `--tls-mode allow` protects nothing. A cluster that keeps its users needs no users file.
    fn of(weak: u64, strong: u64, version: u16) -> Option<Weakness> {
        let users = if Capability::ClusterConfig.is_in(version) { 0 } else { FEATURE_USERS };
        match strong & !weak & (FEATURE_TLS_REQUIRED | users) {
            0 => None,
            FEATURE_USERS => Some(Weakness::NoUsers),
            _ => Some(Weakness::TlsOptional),
        }
    }

    /// The cause and the next step, as the rest of a sentence that begins with the peer's name.
    pub(in crate::machine) fn problem(self) -> String {
        let words = match self {
            Weakness::NoTls => "it speaks no TLS. Restart it with the TLS and users flags of the other nodes",
            Weakness::TlsOptional => {
                "it does not require TLS. Restart it with the TLS and users flags of the other nodes"
            }
            Weakness::NoUsers => "it has no users file. Restart it with --users",
        };
        format!("{PROBLEM_LESS_SECURE}: {words}")
    }
}

impl Identity {
    /// `new-node-is-as-secure`. The new node checks too: it would otherwise take the roster from a HELLO that refuses it.
    pub(super) fn check_protection(&self, hello: &Hello, peer: &NodeHello) -> Result<(), String> {
        let own = self.own_weakness(hello, peer);
        match own.map(|weakness| (self.info.node, weakness)).or(self.weakness_of(hello)) {
            Some((node, weakness)) => Err(format!("{node} {}", weakness.problem())),
            None => Ok(()),
        }
    }

    /// What this node lacks, if it is new to the cluster of a HELLO's sender and less protected.
    pub(super) fn own_weakness(&self, hello: &Hello, peer: &NodeHello) -> Option<Weakness> {
        let is_own_roster = || is_founder(&peer.roster, (self.info.node, self.info.incarnation));
        let is_new = peer.founded && !self.founding.has_founded() && !is_own_roster();
        if is_new {
            Weakness::of(self.info.features, hello.features, peer.version)
        } else {
            None
        }
    }

    /// The sender of a HELLO and what it lacks, if it is new to this node's cluster and less protected.
    pub(in crate::machine) fn weakness_of(&self, hello: &Hello) -> Option<(NodeId, Weakness)> {
        let HelloKind::Node(peer) = &hello.kind else {
            return None;
        };
        let weakness = Weakness::of(hello.features, self.info.features, self.info.version)?;
        (self.founding.has_founded() && self.is_new(peer)).then_some((peer.node, weakness))
    }

    /// Whether a peer has yet to apply the configuration that added it. A founder was never added.
    fn is_new(&self, peer: &NodeHello) -> bool {
        let config = config_of(peer);
        let added_in = self.members.added_in(peer.node);
        let is_founder = is_founder(self.founding.roster(), (peer.node, peer.incarnation));
        let has_joined = config.lists(peer.node) && config.number >= added_in || is_founder && added_in <= 1;
        !has_joined && config.number <= self.members.own().number
    }

    /// The less protected peers that are no founders, with the reason to refuse them. New nodes may have met before this
    /// one was founded.
    pub(in crate::machine) fn weaker_peers(&self) -> impl Iterator<Item = (NodeId, String)> {
        let is_founder = |node| self.founding.roster().iter().any(|entry| entry.node == node);
        self.links.features().iter().filter_map(move |(node, features)| {
            let weakness = Weakness::of(*features, self.info.features, self.info.version)?;
            if is_founder(*node) {
                return None;
            }
            Some((*node, format!("{node} {}", weakness.problem())))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::Settings;
    use synod_paxos::{Configuration, Member, MemberRole, Slot};
    use synod_proto::wire::hello::{Base, FEATURES};
    use synod_proto::wire::{Record, RosterEntry};

    const OPEN: u64 = 0;
    const TLS: u64 = OPEN | FEATURE_TLS_REQUIRED;
    const USERS: u64 = TLS | FEATURE_USERS;
    /// The members of configurations 1 to 4. n4 is added, and n3 is removed and added again. n1 and n2 are the voters.
    const HISTORY: [&[u16]; 4] = [&[1, 2, 3], &[1, 2, 3, 4], &[1, 2, 4], &[1, 2, 3, 4]];

    fn settings(id: u16) -> Settings {
        Settings::new(NodeId(id), (1..=4).map(NodeId).collect())
    }

    /// A node that has applied the first `configs` of the history. With none, it has a new, empty directory.
    fn node(id: u16, bits: u64, configs: usize) -> Identity {
        let mut own = settings(id);
        own.features = FEATURES | bits;
        own.incarnation.generation += u32::from(configs == 0);
        let mut identity = Identity::new(&own);
        let founder =
            |id: &u16| RosterEntry { node: NodeId(*id), incarnation: settings(*id).incarnation, base: Base::default() };
        if configs > 0 {
            identity.recover(Record::Roster(HISTORY[0].iter().map(founder).collect()));
            identity.recover(Record::Founded);
            identity.take_founders();
        }
        for (number, ids) in (1..).zip(&HISTORY[..configs]).skip(1) {
            let role = |id| {
                if id <= 2 { MemberRole::Voter } else { MemberRole::Learner }
            };
            let members = ids.iter().map(|id| Member::new(NodeId(*id), String::new(), role(*id)));
            let first = Slot(number);
            let members = members.collect();
            identity.switch(&Configuration { number, first, members });
        }
        identity
    }

    fn refusal(at: &Identity, of: &Identity) -> Option<String> {
        let checked = at.check_hello(&of.hello_to(Some(at.info.node)));
        checked.err().map(|(_, words)| words)
    }

    #[test]
    fn only_a_new_node_must_be_as_secure_as_its_peers() {
        for (own, peer, lacks, case) in [
            (USERS, node(4, USERS, 0), None, "a new node with the same flags"),
            (TLS, node(4, USERS, 0), None, "one with more"),
            (USERS, node(4, TLS, 0), Some("no users file"), "one without users"),
            (TLS, node(4, OPEN, 0), Some("not require TLS"), "one that allows plaintext"),
            (USERS, node(4, TLS, 1), Some("no users file"), "it has only the roster"),
            (USERS, node(3, TLS, 2), Some("no users file"), "it has missed its removal"),
            (USERS, node(2, TLS, 0), Some("no users file"), "a voter on a new disk"),
            (USERS, node(4, TLS, 2), None, "a member in a rolling restart"),
            (USERS, node(2, OPEN, 1), None, "a founder that is behind"),
        ] {
            let found = refusal(&node(1, own, 4), &peer);
            assert_eq!(found.is_some(), lacks.is_some(), "{case}: {found:?}");
            assert!(found.unwrap_or_default().contains(lacks.unwrap_or_default()), "{case}");
        }
    }

    #[test]
    fn new_node_needs_no_file_if_the_cluster_keeps_its_users() {
        let mut member = node(1, USERS, 4);
        member.info.version = Capability::ClusterConfig.version();
        let new = node(4, TLS, 0);
        assert_eq!([refusal(&member, &new), refusal(&new, &member)], [None, None]);
        assert!(refusal(&member, &node(4, OPEN, 0)).is_some());
    }

    #[test]
    fn a_less_secure_new_node_takes_no_roster() {
        let found = refusal(&node(4, TLS, 0), &node(1, USERS, 4)).expect("it refuses");
        assert!(found.starts_with("n4 ") && found.contains("--users"), "{found}");
    }

    #[test]
    fn new_nodes_that_have_met_part_when_the_more_secure_one_is_founded() {
        let mut strong = node(4, USERS, 0);
        let weak = node(5, TLS, 0);
        strong.on_hello(NodeId(5), &weak.hello_to(Some(NodeId(4))), true, 0);
        strong.on_hello(NodeId(1), &node(1, TLS, 4).hello_to(Some(NodeId(4))), true, 0);
        assert!(strong.take_founders().is_some());
        assert_eq!(Vec::from_iter(strong.weaker_peers().map(|(node, _)| node)), [NodeId(5)]);
    }
}
