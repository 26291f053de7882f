//! From the statuses of all nodes to the diagnosis. Each list of rules begins with what endangers the data most.

use super::node::{
    Holds, Node, founding, has_copy, has_data, heard_of, holds, is_damaged, is_full, is_stalled, is_stranded,
    is_witness, lacks_link, tls_failure, weaker_flag,
};
use super::{Cluster, Copies, Diagnosis, Flag};
use std::collections::{BTreeMap, BTreeSet};
use synod_client::probe::NoStatus;
use synod_client::status::{StatusView, VoterCode};
use synod_paxos::NodeId;

/// The most urgent problem of these nodes; `None` if they have none.
pub(super) fn diagnose(nodes: &[Node]) -> Option<Diagnosis> {
    if statuses(nodes).next().is_none() {
        let refusal = nodes.iter().find_map(refusal).map(String::from);
        return Some(Diagnosis::NoAnswer { refusal });
    }

    // An empty node that was started with the id of a running member comes first. The other rules would take it for
    // that member, and conclude that the member's data is lost.
    if let Some(found) = id_in_use(nodes, |status| status.voter_code == Some(VoterCode::IdInUse)) {
        return Some(found);
    }

    let clusters = clusters(nodes);
    match &clusters[..] {
        [] => before_founding(nodes),
        [cluster] => Founded::of(nodes, cluster).diagnose(),
        [own, others @ ..] => {
            // If a node of another cluster answers where a member is expected, that member runs on the wrong data
            // directory.
            let is_at_a_member =
                |other: &&Cluster| answers(nodes).any(|(node, status)| node.member.is_some() && other.has(status));
            match others.iter().find(is_at_a_member).cloned() {
                Some(other) => Some(Diagnosis::WrongDirectory { own: own.clone(), other }),
                None => Some(Diagnosis::TwoClusters { clusters }),
            }
        }
    }
}

fn id_in_use(nodes: &[Node], is_rival: impl Fn(&StatusView) -> bool) -> Option<Diagnosis> {
    let rivals = answers(nodes).filter(|(_, status)| is_rival(status));
    let rivals = BTreeMap::from_iter(rivals.map(|(node, status)| (NodeId(status.id), node.address.clone())));
    let nodes = Vec::from_iter(rivals);
    (!nodes.is_empty()).then_some(Diagnosis::IdInUse { nodes })
}

/// Groups the nodes by their founded cluster. The clusters of expected members come first, in the order of the nodes.
fn clusters(nodes: &[Node]) -> Vec<Cluster> {
    let mut clusters: Vec<Cluster> = Vec::new();
    let founded = answers(nodes).filter(|(_, status)| status.founded);
    let (members, others): (Vec<_>, Vec<_>) = founded.partition(|(node, _)| node.member.is_some());
    for (node, status) in members.into_iter().chain(others) {
        if !clusters.iter().any(|known| known.has(status)) {
            clusters.push(Cluster { id: status.cluster_id.clone(), nodes: Vec::new(), keys: None, serves: false });
        }

        for cluster in clusters.iter_mut().filter(|known| known.has(status)) {
            if !cluster.nodes.iter().any(|(known, _)| known.0 == status.id) {
                cluster.nodes.push((NodeId(status.id), node.address.clone()));
            }
            cluster.keys = cluster.keys.max(status.keys);
            cluster.serves |= status.has_quorum;
        }
    }
    clusters
}

/// The diagnosis when no node that answers belongs to an initialized cluster.
fn before_founding(nodes: &[Node]) -> Option<Diagnosis> {
    if let Some(found) = without_tls(nodes).or_else(|| unreachable(nodes.iter())) {
        return Some(found);
    }

    let missing = missing_nodes(nodes);

    if statuses(nodes).any(StatusView::has_lost_state) {
        let copies = Copies { found: found_copies(nodes), ..Copies::default() };
        return Some(if missing.is_empty() {
            Diagnosis::AllDataLost { copies }
        } else {
            Diagnosis::CopiesMissing { missing, copies }
        });
    }

    if !missing.is_empty() {
        let joins = statuses(nodes).any(|status| status.joins);
        let has_begun = statuses(nodes).any(|status| founding(status).is_some());
        return Some(Diagnosis::NodesMissing { missing, joins, has_begun });
    }

    if let Some(found) = founding_obstacle(nodes) {
        return Some(found);
    }

    let mut backups = nodes_by_backup(nodes);
    if backups.len() > 1 {
        return Some(Diagnosis::DifferentBackups { backups });
    }

    let empty = ids(statuses(nodes).filter(|status| holds(status) == Holds::Nothing));
    let addresses = BTreeMap::from_iter(answers(nodes).map(|(node, status)| (NodeId(status.id), &node.address)));
    let list = Vec::from_iter(addresses.iter().map(|(id, address)| format!("{}={address}", id.0))).join(" ");
    let roster = statuses(nodes).find_map(founding);
    let has_begun = roster.is_some() && statuses(nodes).all(|status| founding(status) == roster);

    match backups.pop() {
        Some((restored, _)) if !empty.is_empty() => Some(Diagnosis::PartialRestore { restored, empty }),
        // With `--cluster` or a roster, the nodes initialize the cluster as soon as they are connected.
        _ if has_begun || !statuses(nodes).any(|status| status.joins) => {
            Some(not_connected(&Vec::from_iter(statuses(nodes))).unwrap_or(Diagnosis::NoLeader))
        }
        Some((_, slot)) => Some(Diagnosis::WaitsForInitRestored { list, slot }),
        None => Some(Diagnosis::WaitsForInit { list }),
    }
}

/// The names of the nodes that should answer but do not: the silent endpoints, or else the nodes that others know of.
fn missing_nodes(nodes: &[Node]) -> Vec<String> {
    // An awaited node without a known address is probably one of the silent endpoints.
    let silent = Vec::from_iter(nodes.iter().filter(|node| node.answer.is_err()).map(Node::name));
    if !silent.is_empty() {
        return silent;
    }

    let answering = ids(statuses(nodes));
    let awaited = statuses(nodes).flat_map(|status| &status.waits_for).copied();
    let found = statuses(nodes).flat_map(|status| &status.join_addresses).filter_map(|place| place.id);
    let known = awaited.chain(found).map(NodeId).chain(remembered(nodes));
    let mut unseen = BTreeSet::from_iter(known.filter(|id| !answering.contains(id)).map(|id| id.to_string()));

    // A node that has not yet probed its `--join` addresses cannot name the nodes there.
    if statuses(nodes).any(|status| status.joins && status.join_addresses.is_empty()) {
        unseen.insert("the nodes in --join".into());
    }
    Vec::from_iter(unseen)
}

/// For each distinct backup, the nodes that hold it and its slot. The highest slot comes first.
fn nodes_by_backup(nodes: &[Node]) -> Vec<(Vec<NodeId>, u64)> {
    // A user may lack the rights to see the digest. Unless every backup has one, only the slots are compared.
    let restored = || statuses(nodes).filter(|status| holds(status) == Holds::Backup);
    let has_digests = restored().all(|status| status.digest.is_some());

    let mut backups: BTreeMap<_, BTreeSet<NodeId>> = BTreeMap::new();
    for status in restored() {
        let digest = if has_digests { status.digest.as_ref() } else { None };
        backups.entry((status.applied, digest)).or_default().insert(NodeId(status.id));
    }

    backups.into_iter().rev().map(|((slot, _), ids)| (Vec::from_iter(ids), slot)).collect()
}

/// A mistake in the flags of nodes without a cluster, for which `synod init` would refuse them.
fn founding_obstacle(nodes: &[Node]) -> Option<Diagnosis> {
    if let Some((_, status)) = answers(nodes).find(|(node, _)| node.is_second) {
        return Some(Diagnosis::DuplicateId { node: NodeId(status.id) });
    }

    let listed = ids(statuses(nodes).filter(|status| !status.joins));
    if !listed.is_empty() && statuses(nodes).any(|status| status.joins) {
        return Some(Diagnosis::MixedFlags { listed });
    }

    let name = usual(statuses(nodes).filter_map(|status| status.cluster_name.as_ref()));
    if let Some(found) = name.and_then(|name| misnamed(nodes, name)) {
        return Some(found);
    }

    let ms = usual(statuses(nodes).map(|status| status.lease_ms))?;
    if let Some(status) = statuses(nodes).find(|status| status.lease_ms != ms) {
        return Some(Diagnosis::WrongFlag { node: NodeId(status.id), flag: Flag::ReadLease { ms } });
    }

    statuses(nodes).find_map(|status| statuses(nodes).find_map(|other| less_secure(status, other)))
}

/// The most frequent value; in a tie, the first.
fn usual<T: PartialEq>(values: impl Iterator<Item = T>) -> Option<T> {
    let mut values = Vec::from_iter(values);
    let differing = |index: &usize| values.iter().filter(|other| **other != values[*index]).count();
    let index = (0..values.len()).min_by_key(differing)?;
    Some(values.swap_remove(index))
}

/// A node without a cluster whose `--cluster-name` is not `name`.
fn misnamed(nodes: &[Node], name: &str) -> Option<Diagnosis> {
    let is_misnamed = |status: &&StatusView| status.cluster_name.as_ref().is_some_and(|other| other != name);
    let status =
        statuses(nodes).filter(|status| matches!(holds(status), Holds::Nothing | Holds::Backup)).find(is_misnamed)?;
    Some(Diagnosis::WrongName {
        node: NodeId(status.id),
        name: name.into(),
        is_restored: holds(status) != Holds::Nothing,
    })
}

/// The diagnosis if `other` requires TLS or a users file, and `status` does not.
fn less_secure(status: &StatusView, other: &StatusView) -> Option<Diagnosis> {
    Some(Diagnosis::WrongFlag { node: NodeId(status.id), flag: weaker_flag(status, other)? })
}

/// `advice-names-every-copy`: the nodes that answer and may have entries, including learners and former members.
fn found_copies(nodes: &[Node]) -> BTreeMap<NodeId, String> {
    let copies = answers(nodes).filter(|(_, status)| has_copy(status));
    copies.map(|(node, status)| (NodeId(status.id), node.address.clone())).collect()
}

/// The nodes of which those with lost state have heard.
fn remembered(nodes: &[Node]) -> impl Iterator<Item = NodeId> {
    statuses(nodes).flat_map(heard_of).map(|peer| NodeId(peer.id))
}

/// The nodes, as seen from the only founded cluster among them.
struct Founded<'a> {
    nodes: &'a [Node],
    cluster: &'a Cluster,
    /// The voters of the newest configuration that a node reports.
    voters: Vec<NodeId>,
    learners: Vec<NodeId>,
    /// The members that answer.
    members: Vec<&'a StatusView>,
}

impl<'a> Founded<'a> {
    fn of(nodes: &'a [Node], cluster: &'a Cluster) -> Founded<'a> {
        let has_voters = |status: &StatusView| status.voters.as_ref().is_some_and(|voters| !voters.is_empty());
        let own = statuses(nodes).filter(|status| cluster.has(status) && has_voters(status));
        let newest = own.max_by_key(|status| status.config.unwrap_or(0));
        let voters = Vec::from_iter(newest.iter().flat_map(|it| &it.voters).flatten().copied().map(NodeId));
        let learners = Vec::from_iter(newest.iter().flat_map(|it| &it.learners).copied().map(NodeId));

        // If several processes answer with one id, the member is the one with data, and preferably of this cluster.
        let member = |id: &NodeId| {
            let with_id = statuses(nodes).filter(|status| status.id == id.0);
            with_id.max_by_key(|status| (has_data(status), cluster.has(status)))
        };
        let members = voters.iter().chain(&learners).filter_map(member).collect();
        Founded { nodes, cluster, voters, learners, members }
    }

    /// Returns the finding of the first rule that applies.
    fn diagnose(&self) -> Option<Diagnosis> {
        let rules = [
            Founded::duplicate_id,
            // An empty node with a member's id cannot report the conflict itself if that member is the only node at its
            // `--join` addresses.
            |all: &Self| id_in_use(all.nodes, |status| holds(status) == Holds::Nothing && all.has_twin(status)),
            |all: &Self| without_tls(all.nodes),
            Founded::unfinished_founding,
            // This comes before the next two rules, which would advise stopping a stranded node and salvaging its
            // incomplete directory.
            Founded::stranded,
            Founded::lost_majority,
            Founded::no_majority,
            Founded::full_disk,
            Founded::damage,
            Founded::diverged,
            Founded::misfit,
            Founded::old_build,
            Founded::stalled,
            Founded::silent_member,
            |all: &Self| not_connected(&all.members),
            Founded::recovering,
            |all: &Self| (!all.cluster.serves).then_some(Diagnosis::NoLeader),
            Founded::outsider,
        ];
        rules.iter().find_map(|rule| rule(self))
    }

    fn quorum(&self) -> usize {
        self.voters.len() / 2 + 1
    }

    /// How many voters with their data a node needs to recover ([`synod_paxos::Membership::witnesses`]).
    fn witnesses(&self) -> usize {
        self.voters.len() + 1 - self.quorum()
    }

    /// The voters that answer, and of which `is_so` holds.
    fn voters_with(&self, is_so: impl Fn(&StatusView) -> bool) -> Vec<NodeId> {
        let voters = self.members.iter().filter(|status| self.voters.contains(&NodeId(status.id)));
        ids(voters.copied().filter(|status| is_so(status)))
    }

    fn silent(&self, among: &[NodeId]) -> Vec<NodeId> {
        let is_silent = |id: &NodeId| self.members.iter().all(|status| status.id != id.0);
        among.iter().copied().filter(is_silent).collect()
    }

    /// `advice-keeps-the-only-copy`: whether `node` would recover with an empty directory.
    fn can_recover(&self, node: NodeId) -> bool {
        self.voters_with(|status| is_witness(status, node)).len() >= self.witnesses()
    }

    /// Whether `node` could recover even if all nodes with damaged files stopped.
    fn has_sound_peers(&self, node: NodeId) -> bool {
        self.voters_with(|status| is_witness(status, node) && !is_damaged(status)).len() >= self.witnesses()
    }

    /// `advice-names-every-copy`, if the directories of the silent nodes `gone` are lost.
    fn copies_without(&self, gone: &[NodeId]) -> Copies {
        let known = self.voters.iter().chain(&self.learners).copied().chain(remembered(self.nodes));
        let silent = known.filter(|id| !gone.contains(id) && statuses(self.nodes).all(|status| status.id != id.0));
        Copies { found: found_copies(self.nodes), silent: silent.collect() }
    }

    /// Whether a member with its data answers under the same id.
    fn has_twin(&self, status: &StatusView) -> bool {
        let mut members = self.members.iter();
        members.any(|member| member.id == status.id && has_data(member))
    }

    fn old_build(&self) -> Option<Diagnosis> {
        let version = self.members.iter().filter_map(|status| status.protocol_version).max()?;
        let old =
            self.members.iter().find(|status| status.protocol_version_max.is_some_and(|newest| newest < version))?;
        Some(Diagnosis::OldBuild { node: NodeId(old.id), version })
    }

    fn duplicate_id(&self) -> Option<Diagnosis> {
        let is_second = |(node, status): &(&Node, &StatusView)| {
            let is_first = |other: &Node| {
                other.member == Some(NodeId(status.id))
                    && other.answer.as_ref().is_ok_and(|first| self.cluster.has(first))
            };
            node.member.is_none() && self.cluster.has(status) && self.nodes.iter().any(is_first)
        };
        let is_superseded = |status: &StatusView| status.voter_code == Some(VoterCode::Superseded);
        let (_, status) = answers(self.nodes).find(|found| is_superseded(found.1) || is_second(found))?;
        Some(Diagnosis::DuplicateId { node: NodeId(status.id) })
    }

    /// A founder that has not heard the end of the founding has lost nothing. It only needs a link to one that has.
    fn unfinished_founding(&self) -> Option<Diagnosis> {
        let members = || self.members.iter().copied();
        let mut unaware = members().filter(|status| self.cluster.has_unaware_founder(status)).peekable();
        unaware.peek()?;
        let founded = || members().filter(|status| self.cluster.has(status));
        let cut_off = unaware.find_map(|from| founded().find_map(|to| missing_link(from, to)));
        cut_off.or_else(|| self.full_disk()).or((!self.cluster.serves).then_some(Diagnosis::NoLeader))
    }

    fn stranded(&self) -> Option<Diagnosis> {
        let node = NodeId(self.members.iter().find(|status| is_stranded(status) && has_data(status))?.id);
        Some(Diagnosis::Stranded { node, has_peers: self.has_sound_peers(node) })
    }

    /// Finds that so many voters have lost their data that the others are too few to recover it.
    fn lost_majority(&self) -> Option<Diagnosis> {
        let lost = self.voters_with(|status| !has_data(status));
        if self.voters.len() - lost.len() >= self.witnesses() {
            return None;
        }

        // A cluster that serves has not lost its majority, and must not be advised to salvage. The node that answers
        // without data may be another process than the member, so the member is reported as unreachable.
        if self.cluster.serves {
            return Some(Diagnosis::Unreachable {
                name: lost.first()?.to_string(),
                reason: "the cluster still has a quorum, so the node that answers may not be the member".into(),
            });
        }

        let copies = self.copies_without(&[]);
        // No directory, answering or silent, is left from which anything could be salvaged.
        if copies == Copies::default() {
            return Some(Diagnosis::AllDataLost { copies });
        }

        let has_backups = self.voters_with(|status| holds(status) == Holds::Backup) == lost;
        Some(Diagnosis::LostMajority { lost, copies, has_backups })
    }

    fn no_majority(&self) -> Option<Diagnosis> {
        let intact = self.voters_with(has_data).len();
        let silent = self.silent(&self.voters);
        if self.cluster.serves || silent.is_empty() || intact >= self.quorum() {
            return None;
        }
        let refusing = self.nodes.iter().filter(|node| node.member.is_some_and(|id| silent.contains(&id)));
        unreachable(refusing).or_else(|| {
            let can_recover = silent.iter().all(|node| self.can_recover(*node));
            let salvage = (!can_recover).then(|| self.copies_without(&silent));
            Some(Diagnosis::NoMajority { silent, salvage })
        })
    }

    fn full_disk(&self) -> Option<Diagnosis> {
        let nodes = ids(self.members.iter().copied().filter(|status| is_full(status)));
        let unable = self.voters_with(is_full).len() + self.silent(&self.voters).len();
        let refuses_writes = self.voters.len() - unable < self.quorum();
        (!nodes.is_empty()).then_some(Diagnosis::FullDisk { nodes, refuses_writes })
    }

    /// Finds a member with damaged files. It skips a node that has set its log aside, which reports damage until it has
    /// recovered. It also skips a diverged node that can recover from its peers, because the advice for that one is a
    /// restart.
    fn damage(&self) -> Option<Diagnosis> {
        let mut damaged = self.members.iter().filter(|status| is_damaged(status) && has_data(status));
        damaged.find_map(|status| {
            let node = NodeId(status.id);
            let has_peers = self.has_sound_peers(node);
            (!(status.diverged.is_some() && has_peers)).then_some(Diagnosis::Damage { node, has_peers })
        })
    }

    /// Finds a member whose data differs from another's, preferably one that no longer votes.
    fn diverged(&self) -> Option<Diagnosis> {
        let status =
            self.members.iter().filter(|status| status.diverged.is_some()).min_by_key(|status| status.voter)?;
        let node = NodeId(status.id);
        if !status.voter && self.can_recover(node) {
            return Some(Diagnosis::Diverged { node, can_recover: true });
        }

        let silent = self.silent(&self.voters);
        if !silent.is_empty() {
            // Only the silent voters can show who is right.
            return Some(Diagnosis::NoMajority { salvage: Some(self.copies_without(&silent)), silent });
        }

        // `Diverged` advises a restart, which can lose data if files are damaged. A user without the monitor right is
        // not told of damage (`damage` is `None`), and so gets more cautious advice.
        let may_be_damaged = self.members.iter().any(|status| status.diverged.is_some() && status.damage.is_none());
        if may_be_damaged {
            return Some(Diagnosis::DivergedMaybeDamaged { node });
        }
        Some(Diagnosis::Diverged { node, can_recover: false })
    }

    /// Finds a node without a cluster that this cluster refuses: for its backup, its cluster name or its flags.
    fn misfit(&self) -> Option<Diagnosis> {
        let others = statuses(self.nodes).filter(|status| !self.cluster.has_unaware_founder(status));
        let has_backup = |status: &&StatusView| holds(status) == Holds::Backup && self.can_recover(NodeId(status.id));
        let nodes = ids(others.filter(has_backup));
        if !nodes.is_empty() {
            return Some(Diagnosis::StrayBackup { nodes });
        }

        let own = || statuses(self.nodes).filter(|status| self.cluster.has(status));
        // A new node must have the members' read lease, and be at least as secure as they are
        // (`new-node-is-as-secure`).
        let wrong_flag = |status: &StatusView| {
            own().find_map(|member| match status.lease_ms {
                // The lease is acceptable: it is the same, or the node has no `--read-lease` (0) and takes the
                // cluster's. So only TLS and users are left to check.
                ms if ms == 0 || ms == member.lease_ms => less_secure(status, member),
                _ => Some(Diagnosis::WrongFlag {
                    node: NodeId(status.id),
                    flag: Flag::ReadLease { ms: member.lease_ms },
                }),
            })
        };

        let mut refused =
            statuses(self.nodes).filter(|status| !status.founded && !self.cluster.has_unaware_founder(status));
        let name = own().find_map(|status| status.cluster_name.as_ref());
        name.and_then(|name| misnamed(self.nodes, name)).or_else(|| refused.find_map(wrong_flag))
    }

    fn stalled(&self) -> Option<Diagnosis> {
        let status = self.members.iter().find(|status| is_stalled(status) && has_data(status))?;
        Some(Diagnosis::Stalled { node: NodeId(status.id), waits_for_disk: status.disk_stalled })
    }

    /// Finds members that do not answer, and decides whether they are down or only unreachable from here.
    fn silent_member(&self) -> Option<Diagnosis> {
        let nodes = self.silent(&[&self.voters[..], &self.learners].concat());
        let rows = self.nodes.iter().filter(|node| node.member.is_some_and(|id| nodes.contains(&id)));
        if let Some(found) = unreachable(rows) {
            return Some(found);
        }

        // A silent member is only unreachable from here, not down, if another node is connected to it, or if the voters
        // that answer are too few to explain that the cluster serves.
        let is_connected = |id: &NodeId| self.members.iter().any(|status| status.peers_up.contains(&id.0));
        if let Some(node) = nodes.iter().find(|id| is_connected(id) || !self.can_recover(**id)) {
            return Some(Diagnosis::Unreachable {
                name: node.to_string(),
                reason: "other nodes still count on it".into(),
            });
        }

        (!nodes.is_empty()).then_some(Diagnosis::NodeDown { nodes })
    }

    fn recovering(&self) -> Option<Diagnosis> {
        let nodes = ids(self.members.iter().copied().filter(|status| !has_data(status)));
        (!nodes.is_empty()).then_some(Diagnosis::Recovering { nodes })
    }

    /// Finds a node that answers but is not a member, or a silent endpoint at which no member is expected.
    fn outsider(&self) -> Option<Diagnosis> {
        let is_member =
            |status: &StatusView| !status.is_removed() && self.members.iter().any(|member| member.id == status.id);
        if let Some((node, status)) = answers(self.nodes).find(|(_, status)| !is_member(status)) {
            return Some(Diagnosis::NotAMember {
                node: NodeId(status.id),
                address: node.address.clone(),
                was_member: status.founded,
            });
        }

        let mut silent = self.nodes.iter().filter(|node| node.answer.is_err() && node.member.is_none());
        if let Some(found) = unreachable(silent.clone()) {
            return Some(found);
        }
        let address = silent.next()?.address.clone();
        Some(Diagnosis::UnusedEndpoint { address })
    }
}

impl Cluster {
    fn has(&self, status: &StatusView) -> bool {
        status.founded && status.cluster_id == self.id
    }

    /// Whether the node holds this cluster's roster, but has not heard that the founding has ended.
    fn has_unaware_founder(&self, status: &StatusView) -> bool {
        founding(status) == Some(&self.id)
    }
}

/// A node without TLS that this client, or a peer that requires TLS, cannot talk to.
fn without_tls(nodes: &[Node]) -> Option<Diagnosis> {
    let at_client = |node: &&Node| node.answer.as_ref().is_err_and(NoStatus::lacks_tls);
    let at_peer = |status: &StatusView| {
        let has_no_certificate = |other: &StatusView| other.tls_mode.as_ref().is_none_or(|mode| mode == "off");
        let is_lacking = |id: u16| statuses(nodes).any(|other| other.id == id && has_no_certificate(other));
        let mut failed = status.tls_failures.iter().map(|failure| failure.id);
        failed.find(|id| is_lacking(*id) && !status.peers_up.contains(id)).map(|id| NodeId(id).to_string())
    };
    let name = nodes.iter().find(at_client).map(Node::name);
    let name = name.or_else(|| statuses(nodes).find_map(at_peer))?;
    Some(Diagnosis::NoTls { name })
}

/// The first of these nodes at whose address something is running.
fn unreachable<'a>(mut nodes: impl Iterator<Item = &'a Node>) -> Option<Diagnosis> {
    nodes.find_map(|node| {
        let name = node.name();
        let reason = refusal(node)?.into();
        Some(Diagnosis::Unreachable { name, reason })
    })
}

/// Why a node that is running gives no status.
fn refusal(node: &Node) -> Option<&str> {
    node.answer.as_ref().err()?.refusal()
}

fn not_connected(statuses: &[&StatusView]) -> Option<Diagnosis> {
    statuses.iter().find_map(|from| statuses.iter().find_map(|to| missing_link(from, to)))
}

fn missing_link(from: &StatusView, to: &StatusView) -> Option<Diagnosis> {
    lacks_link(from, to.id).then(|| Diagnosis::NotConnected {
        from: NodeId(from.id),
        to: NodeId(to.id),
        reason: tls_failure(from, to.id).map(String::from),
    })
}

fn answers(nodes: &[Node]) -> impl Iterator<Item = (&Node, &StatusView)> {
    nodes.iter().filter_map(|node| Some((node, node.answer.as_ref().ok()?)))
}

fn statuses(nodes: &[Node]) -> impl Iterator<Item = &StatusView> {
    answers(nodes).map(|(_, status)| status)
}

/// Ascending, and each once: several endpoints may lead to one node.
fn ids<'a>(statuses: impl Iterator<Item = &'a StatusView>) -> Vec<NodeId> {
    Vec::from_iter(BTreeSet::from_iter(statuses.map(|status| NodeId(status.id))))
}
