//! From the states of all nodes to the diagnosis. Each list of rules begins with what endangers the data most.

use super::node::{Holds, Node, State};
use super::{Cluster, Copies, Diagnosis, Flag};
use std::collections::{BTreeMap, BTreeSet};
use synod_client::probe::NoStatus;
use synod_paxos::NodeId;

/// The most urgent problem of these nodes; `None` if they have none.
pub(super) fn diagnose(nodes: &[Node]) -> Option<Diagnosis> {
    if states(nodes).next().is_none() {
        let refusal = nodes.iter().find_map(refusal).map(String::from);
        return Some(Diagnosis::NoAnswer { refusal });
    }

    // An empty node that was started with the id of a running member comes first. The other rules would take it for
    // that member, and conclude that the member's data is lost.
    if let Some(found) = id_in_use(nodes, |state| state.is_id_in_use) {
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
                |other: &&Cluster| answers(nodes).any(|(node, state)| node.member.is_some() && state.is_of(other));
            match others.iter().find(is_at_a_member).cloned() {
                Some(other) => Some(Diagnosis::WrongDirectory { own: own.clone(), other }),
                None => Some(Diagnosis::TwoClusters { clusters }),
            }
        }
    }
}

fn id_in_use(nodes: &[Node], is_rival: impl Fn(&State) -> bool) -> Option<Diagnosis> {
    let rivals = answers(nodes).filter(|(_, state)| is_rival(state));
    let rivals = BTreeMap::from_iter(rivals.map(|(node, state)| (state.id, node.address.clone())));
    let nodes = Vec::from_iter(rivals);
    (!nodes.is_empty()).then_some(Diagnosis::IdInUse { nodes })
}

/// Groups the nodes by their founded cluster. The clusters of expected members come first, in the order of the nodes.
fn clusters(nodes: &[Node]) -> Vec<Cluster> {
    let mut clusters: Vec<Cluster> = Vec::new();
    let (members, others): (Vec<_>, Vec<_>) = answers(nodes).partition(|(node, _)| node.member.is_some());
    for (node, state) in members.into_iter().chain(others) {
        let Some(id) = &state.cluster else { continue };
        if !clusters.iter().any(|known| known.id == *id) {
            clusters.push(Cluster { id: id.clone(), nodes: Vec::new(), keys: None, serves: false });
        }

        for cluster in clusters.iter_mut().filter(|known| known.id == *id) {
            if !cluster.nodes.iter().any(|(known, _)| *known == state.id) {
                cluster.nodes.push((state.id, node.address.clone()));
            }
            cluster.keys = cluster.keys.max(state.keys);
            cluster.serves |= state.has_quorum;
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

    if states(nodes).any(|state| state.holds == Holds::Remains) {
        let copies = Copies { found: found_copies(nodes), ..Copies::default() };
        return Some(if missing.is_empty() {
            Diagnosis::AllDataLost { copies }
        } else {
            Diagnosis::CopiesMissing { missing, copies }
        });
    }

    if !missing.is_empty() {
        let joins = states(nodes).any(|state| state.joins);
        let has_begun = states(nodes).any(|state| state.founding.is_some());
        return Some(Diagnosis::NodesMissing { missing, joins, has_begun });
    }

    if let Some(found) = founding_obstacle(nodes) {
        return Some(found);
    }

    let mut backups = nodes_by_backup(nodes);
    if backups.len() > 1 {
        return Some(Diagnosis::DifferentBackups { backups });
    }

    let empty = ids(states(nodes).filter(|state| state.holds == Holds::Nothing));
    let addresses = BTreeMap::from_iter(answers(nodes).map(|(node, state)| (state.id, &node.address)));
    let list = Vec::from_iter(addresses.iter().map(|(id, address)| format!("{}={address}", id.0))).join(" ");
    let roster = states(nodes).find_map(|state| state.founding.as_ref());
    let has_begun = roster.is_some() && states(nodes).all(|state| state.founding.as_ref() == roster);

    match backups.pop() {
        Some((restored, _)) if !empty.is_empty() => Some(Diagnosis::PartialRestore { restored, empty }),
        // With `--cluster` or a roster, the nodes initialize the cluster as soon as they are connected.
        _ if has_begun || !states(nodes).any(|state| state.joins) => {
            Some(not_connected(&Vec::from_iter(states(nodes))).unwrap_or(Diagnosis::NoLeader))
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

    let answering = ids(states(nodes));
    let awaited = states(nodes).flat_map(|state| &state.waits_for);
    let found = states(nodes).flat_map(|state| &state.join_addresses).flat_map(|(id, _)| id);
    let known = awaited.chain(found).chain(heard_of(nodes));
    let mut unseen = BTreeSet::from_iter(known.filter(|id| !answering.contains(id)).map(NodeId::to_string));

    // A node that has not yet probed its `--join` addresses cannot name the nodes there.
    if states(nodes).any(|state| state.joins && state.join_addresses.is_empty()) {
        unseen.insert("the nodes in --join".into());
    }
    Vec::from_iter(unseen)
}

/// For each distinct backup, the nodes that hold it and its slot. The highest slot comes first.
fn nodes_by_backup(nodes: &[Node]) -> Vec<(Vec<NodeId>, u64)> {
    // A user may lack the rights to see the digest. Unless every backup has one, only the slots are compared.
    let has_digests = !states(nodes).any(|state| matches!(state.holds, Holds::Backup { digest: None, .. }));

    let mut backups: BTreeMap<_, BTreeSet<NodeId>> = BTreeMap::new();
    for state in states(nodes) {
        if let Holds::Backup { slot, digest } = &state.holds {
            let digest = if has_digests { digest.as_ref() } else { None };
            backups.entry((*slot, digest)).or_default().insert(state.id);
        }
    }

    backups.into_iter().rev().map(|((slot, _), ids)| (Vec::from_iter(ids), slot)).collect()
}

/// A mistake in the flags of nodes without a cluster, for which `synod init` would refuse them.
fn founding_obstacle(nodes: &[Node]) -> Option<Diagnosis> {
    if let Some((_, state)) = answers(nodes).find(|(node, _)| node.is_second) {
        return Some(Diagnosis::DuplicateId { node: state.id });
    }

    let listed = ids(states(nodes).filter(|state| !state.joins));
    if !listed.is_empty() && states(nodes).any(|state| state.joins) {
        return Some(Diagnosis::MixedFlags { listed });
    }

    let name = usual(states(nodes).filter_map(|state| state.cluster_name.as_ref()));
    if let Some(found) = name.and_then(|name| misnamed(nodes, name)) {
        return Some(found);
    }

    let ms = usual(states(nodes).map(|state| state.lease_ms))?;
    if let Some(state) = states(nodes).find(|state| state.lease_ms != ms) {
        return Some(Diagnosis::WrongFlag { node: state.id, flag: Flag::ReadLease { ms } });
    }

    states(nodes).find_map(|state| states(nodes).find_map(|other| less_secure(state, other)))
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
    let is_misnamed = |state: &&State| state.cluster_name.as_ref().is_some_and(|other| other != name);
    let state =
        states(nodes).filter(|state| matches!(state.holds, Holds::Nothing | Holds::Backup { .. })).find(is_misnamed)?;
    Some(Diagnosis::WrongName { node: state.id, name: name.into(), is_restored: state.holds != Holds::Nothing })
}

/// The diagnosis if `other` requires TLS or a users file, and `state` does not (`new-node-is-as-secure`).
fn less_secure(state: &State, other: &State) -> Option<Diagnosis> {
    let tls = (other.requires_tls && !state.requires_tls).then_some(Flag::TlsRequired);
    let flag = tls.or((other.needs_users_file && !state.has_users).then_some(Flag::Users))?;
    Some(Diagnosis::WrongFlag { node: state.id, flag })
}

/// `advice-names-every-copy`: the nodes that answer and may have entries, including learners and former members.
fn found_copies(nodes: &[Node]) -> BTreeMap<NodeId, String> {
    let copies = answers(nodes).filter(|(_, state)| state.has_copy());
    copies.map(|(node, state)| (state.id, node.address.clone())).collect()
}

fn heard_of(nodes: &[Node]) -> impl Iterator<Item = &NodeId> {
    states(nodes).flat_map(|state| &state.heard_of).map(|(id, _)| id)
}

/// The nodes, as seen from the only founded cluster among them.
struct Founded<'a> {
    nodes: &'a [Node],
    cluster: &'a Cluster,
    /// The voters of the newest configuration that a node reports.
    voters: Vec<NodeId>,
    learners: Vec<NodeId>,
    /// The members that answer.
    members: Vec<&'a State>,
}

impl<'a> Founded<'a> {
    fn of(nodes: &'a [Node], cluster: &'a Cluster) -> Founded<'a> {
        let own = states(nodes).filter(|state| state.is_of(cluster) && !state.voters.is_empty());
        let newest = own.max_by_key(|state| state.config);
        let (voters, learners) = newest.map(|it| (it.voters.clone(), it.learners.clone())).unwrap_or_default();

        // If several processes answer with one id, the member is the one with data, and preferably of this cluster.
        let member = |id: &NodeId| {
            let with_id = states(nodes).filter(|state| state.id == *id);
            with_id.max_by_key(|state| (state.holds == Holds::Data, state.is_of(cluster)))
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
            |all: &Self| id_in_use(all.nodes, |state| state.holds == Holds::Nothing && all.has_twin(state)),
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
    fn voters_with(&self, is_so: impl Fn(&State) -> bool) -> Vec<NodeId> {
        let voters = self.members.iter().filter(|state| self.voters.contains(&state.id));
        ids(voters.copied().filter(|state| is_so(state)))
    }

    fn silent(&self, among: &[NodeId]) -> Vec<NodeId> {
        let is_silent = |id: &NodeId| self.members.iter().all(|state| state.id != *id);
        among.iter().copied().filter(is_silent).collect()
    }

    /// `advice-keeps-the-only-copy`: whether `node` would recover with an empty directory.
    fn can_recover(&self, node: NodeId) -> bool {
        self.voters_with(|state| state.is_witness_for(node)).len() >= self.witnesses()
    }

    /// Whether `node` could recover even if all nodes with damaged files stopped.
    fn has_sound_peers(&self, node: NodeId) -> bool {
        self.voters_with(|state| state.is_witness_for(node) && state.is_damaged != Some(true)).len() >= self.witnesses()
    }

    /// `advice-names-every-copy`, if the directories of the silent nodes `gone` are lost.
    fn copies_without(&self, gone: &[NodeId]) -> Copies {
        let known = self.voters.iter().chain(&self.learners).chain(heard_of(self.nodes));
        let silent = known.filter(|id| !gone.contains(id) && states(self.nodes).all(|state| state.id != **id));
        Copies { found: found_copies(self.nodes), silent: silent.copied().collect() }
    }

    /// Whether a member with its data answers under the same id.
    fn has_twin(&self, state: &State) -> bool {
        let mut members = self.members.iter();
        members.any(|member| member.id == state.id && member.holds == Holds::Data)
    }

    fn old_build(&self) -> Option<Diagnosis> {
        let version = self.members.iter().filter_map(|state| state.version).max()?;
        let old = self.members.iter().find(|state| state.version_max.is_some_and(|newest| newest < version))?;
        Some(Diagnosis::OldBuild { node: old.id, version })
    }

    fn duplicate_id(&self) -> Option<Diagnosis> {
        let is_second = |(node, state): &(&Node, &State)| {
            let is_first = |other: &Node| {
                other.member == Some(state.id) && other.answer.as_ref().is_ok_and(|first| first.is_of(self.cluster))
            };
            node.member.is_none() && state.is_of(self.cluster) && self.nodes.iter().any(is_first)
        };
        let (_, state) = answers(self.nodes).find(|found| found.1.is_superseded || is_second(found))?;
        Some(Diagnosis::DuplicateId { node: state.id })
    }

    /// A founder that has not heard the end of the founding has lost nothing. It only needs a link to one that has.
    fn unfinished_founding(&self) -> Option<Diagnosis> {
        let members = || self.members.iter().copied();
        let mut unaware = members().filter(|state| state.is_founding(self.cluster)).peekable();
        unaware.peek()?;
        let founded = || members().filter(|state| state.is_of(self.cluster));
        let cut_off = unaware.find_map(|from| founded().find_map(|to| missing_link(from, to)));
        cut_off.or_else(|| self.full_disk()).or((!self.cluster.serves).then_some(Diagnosis::NoLeader))
    }

    fn stranded(&self) -> Option<Diagnosis> {
        let node = self.members.iter().find(|state| state.is_stranded && state.holds == Holds::Data)?.id;
        Some(Diagnosis::Stranded { node, has_peers: self.has_sound_peers(node) })
    }

    /// Finds that so many voters have lost their data that the others are too few to recover it.
    fn lost_majority(&self) -> Option<Diagnosis> {
        let lost = self.voters_with(|state| state.holds != Holds::Data);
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

        let has_backups = self.voters_with(|state| matches!(state.holds, Holds::Backup { .. })) == lost;
        Some(Diagnosis::LostMajority { lost, copies, has_backups })
    }

    fn no_majority(&self) -> Option<Diagnosis> {
        let intact = self.voters_with(|state| state.holds == Holds::Data).len();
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
        let nodes = ids(self.members.iter().copied().filter(|state| state.is_full));
        let unable = self.voters_with(|state| state.is_full).len() + self.silent(&self.voters).len();
        let refuses_writes = self.voters.len() - unable < self.quorum();
        (!nodes.is_empty()).then_some(Diagnosis::FullDisk { nodes, refuses_writes })
    }

    /// Finds a member with damaged files. It skips a node that has set its log aside, which reports damage until it has
    /// recovered. It also skips a diverged node that can recover from its peers, because the advice for that one is a
    /// restart.
    fn damage(&self) -> Option<Diagnosis> {
        let mut damaged =
            self.members.iter().filter(|state| state.is_damaged == Some(true) && state.holds == Holds::Data);
        damaged.find_map(|state| {
            let node = state.id;
            let has_peers = self.has_sound_peers(state.id);
            (!(state.differs && has_peers)).then_some(Diagnosis::Damage { node, has_peers })
        })
    }

    /// Finds a member whose data differs from another's, preferably one that no longer votes.
    fn diverged(&self) -> Option<Diagnosis> {
        let state = self.members.iter().filter(|state| state.differs).min_by_key(|state| state.votes)?;
        let node = state.id;
        if !state.votes && self.can_recover(node) {
            return Some(Diagnosis::Diverged { node, can_recover: true });
        }

        let silent = self.silent(&self.voters);
        if !silent.is_empty() {
            // Only the silent voters can show who is right.
            return Some(Diagnosis::NoMajority { salvage: Some(self.copies_without(&silent)), silent });
        }

        // `Diverged` advises a restart, which can lose data if files are damaged. A user without the monitor right is
        // not told of damage (`is_damaged` is `None`), and so gets more cautious advice.
        let may_be_damaged = self.members.iter().any(|state| state.differs && state.is_damaged.is_none());
        if may_be_damaged {
            return Some(Diagnosis::DivergedMaybeDamaged { node });
        }
        Some(Diagnosis::Diverged { node, can_recover: false })
    }

    /// Finds a node without a cluster that this cluster refuses: for its backup, its cluster name or its flags.
    fn misfit(&self) -> Option<Diagnosis> {
        let others = states(self.nodes).filter(|state| !state.is_founding(self.cluster));
        let has_backup = |state: &&State| matches!(state.holds, Holds::Backup { .. }) && self.can_recover(state.id);
        let nodes = ids(others.filter(has_backup));
        if !nodes.is_empty() {
            return Some(Diagnosis::StrayBackup { nodes });
        }

        let own = || states(self.nodes).filter(|state| state.is_of(self.cluster));
        // A new node must have the members' read lease, and be at least as secure as they are
        // (`new-node-is-as-secure`).
        let wrong_flag = |state: &State| {
            own().find_map(|member| match state.lease_ms {
                // The lease is acceptable: it is the same, or the node has no `--read-lease` (0) and takes the
                // cluster's. So only TLS and users are left to check.
                ms if ms == 0 || ms == member.lease_ms => less_secure(state, member),
                _ => Some(Diagnosis::WrongFlag { node: state.id, flag: Flag::ReadLease { ms: member.lease_ms } }),
            })
        };

        let mut refused =
            states(self.nodes).filter(|state| state.cluster.is_none() && !state.is_founding(self.cluster));
        let name = own().find_map(|state| state.cluster_name.as_ref());
        name.and_then(|name| misnamed(self.nodes, name)).or_else(|| refused.find_map(wrong_flag))
    }

    fn stalled(&self) -> Option<Diagnosis> {
        let is_stalled = |state: &&&State| state.is_stalled && state.holds == Holds::Data;
        let state = self.members.iter().find(is_stalled)?;
        Some(Diagnosis::Stalled { node: state.id, waits_for_disk: state.waits_for_disk })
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
        let is_connected = |id: &NodeId| self.members.iter().any(|state| state.peers_up.contains(id));
        if let Some(node) = nodes.iter().find(|id| is_connected(id) || !self.can_recover(**id)) {
            return Some(Diagnosis::Unreachable {
                name: node.to_string(),
                reason: "other nodes still count on it".into(),
            });
        }

        (!nodes.is_empty()).then_some(Diagnosis::NodeDown { nodes })
    }

    fn recovering(&self) -> Option<Diagnosis> {
        let nodes = ids(self.members.iter().copied().filter(|state| state.holds != Holds::Data));
        (!nodes.is_empty()).then_some(Diagnosis::Recovering { nodes })
    }

    /// Finds a node that answers but is not a member, or a silent endpoint at which no member is expected.
    fn outsider(&self) -> Option<Diagnosis> {
        let is_member = |state: &State| !state.is_removed && self.members.iter().any(|member| member.id == state.id);
        if let Some((node, state)) = answers(self.nodes).find(|(_, state)| !is_member(state)) {
            return Some(Diagnosis::NotAMember {
                node: state.id,
                address: node.address.clone(),
                was_member: state.cluster.is_some(),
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

impl State {
    fn is_of(&self, cluster: &Cluster) -> bool {
        self.cluster.as_ref() == Some(&cluster.id)
    }

    fn is_witness_for(&self, node: NodeId) -> bool {
        self.id != node && self.holds == Holds::Data && !self.differs
    }

    fn is_founding(&self, cluster: &Cluster) -> bool {
        self.founding.as_ref() == Some(&cluster.id)
    }
}

/// A node without TLS that this client, or a peer that requires TLS, cannot talk to.
fn without_tls(nodes: &[Node]) -> Option<Diagnosis> {
    let at_client = |node: &&Node| node.answer.as_ref().is_err_and(NoStatus::lacks_tls);
    let at_peer = |state: &State| {
        let is_lacking = |id: &NodeId| states(nodes).any(|other| other.id == *id && !other.has_certificate);
        let mut failed = state.tls_failures.iter().map(|(id, _)| id);
        failed.find(|id| is_lacking(id) && !state.peers_up.contains(id)).map(NodeId::to_string)
    };
    let name = nodes.iter().find(at_client).map(Node::name);
    let name = name.or_else(|| states(nodes).find_map(at_peer))?;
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

fn not_connected(states: &[&State]) -> Option<Diagnosis> {
    states.iter().find_map(|from| states.iter().find_map(|to| missing_link(from, to)))
}

fn missing_link(from: &State, to: &State) -> Option<Diagnosis> {
    let failure = from.tls_failures.iter().find(|(id, _)| *id == to.id);
    (to.id != from.id && !from.peers_up.contains(&to.id)).then(|| Diagnosis::NotConnected {
        from: from.id,
        to: to.id,
        reason: failure.map(|(_, reason)| reason.clone()),
    })
}

fn answers(nodes: &[Node]) -> impl Iterator<Item = (&Node, &State)> {
    nodes.iter().filter_map(|node| Some((node, node.answer.as_ref().ok()?)))
}

fn states(nodes: &[Node]) -> impl Iterator<Item = &State> {
    answers(nodes).map(|(_, state)| state)
}

/// Ascending, and each once: several endpoints may lead to one node.
fn ids<'a>(states: impl Iterator<Item = &'a State>) -> Vec<NodeId> {
    Vec::from_iter(BTreeSet::from_iter(states.map(|state| state.id)))
}
