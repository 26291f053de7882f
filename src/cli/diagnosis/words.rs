//! A diagnosis as text: its stable name, what has happened, and the next step.

use super::{Cluster, Copies, Diagnosis, Flag};
use std::collections::BTreeSet;
use std::fmt::{self, Display};
use synod_command::console::counted;

impl Diagnosis {
    /// The name in JSON output.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Diagnosis::NoAnswer { .. } => "no_answer",
            Diagnosis::IdInUse { .. } => "id_in_use",
            Diagnosis::MixedFlags { .. } => "mixed_flags",
            Diagnosis::NodesMissing { .. } | Diagnosis::CopiesMissing { .. } => "nodes_missing",
            Diagnosis::WaitsForInit { .. } => "waits_for_init",
            Diagnosis::WaitsForInitRestored { .. } => "waits_for_init_restored",
            Diagnosis::PartialRestore { .. } => "partial_restore",
            Diagnosis::DifferentBackups { .. } => "different_backups",
            Diagnosis::AllDataLost { .. } => "all_data_lost",
            Diagnosis::LostMajority { .. } => "lost_majority",
            Diagnosis::NoMajority { .. } => "no_majority",
            Diagnosis::Recovering { .. } => "recovering",
            Diagnosis::TwoClusters { .. } => "two_clusters",
            Diagnosis::WrongDirectory { .. } => "wrong_directory",
            Diagnosis::StrayBackup { .. } => "stray_backup",
            Diagnosis::WrongName { .. } => "wrong_name",
            Diagnosis::WrongFlag { .. } => "wrong_flag",
            Diagnosis::DuplicateId { .. } => "duplicate_id",
            Diagnosis::FullDisk { .. } => "full_disk",
            Diagnosis::Damage { .. } | Diagnosis::Stranded { .. } => "damage",
            Diagnosis::Diverged { .. } | Diagnosis::DivergedMaybeDamaged { .. } => "diverged",
            Diagnosis::Stalled { .. } => "stalled",
            Diagnosis::NoTls { .. } => "no_tls",
            Diagnosis::Unreachable { .. } => "unreachable",
            Diagnosis::NodeDown { .. } => "node_down",
            Diagnosis::OldBuild { .. } => "old_build",
            Diagnosis::NotConnected { .. } => "not_connected",
            Diagnosis::NoLeader => "no_leader",
            Diagnosis::NotAMember { .. } => "not_a_member",
            Diagnosis::UnusedEndpoint { .. } => "unused_endpoint",
        }
    }

    /// Whether the cluster itself is healthy, and the problem is only with a node or an address outside it.
    pub(super) fn is_outside_cluster(&self) -> bool {
        matches!(self, Diagnosis::NotAMember { .. } | Diagnosis::UnusedEndpoint { .. })
    }

    /// What has happened.
    pub(super) fn finding(&self) -> String {
        match self {
            Diagnosis::NoAnswer { refusal: None } => "no node answers".into(),
            Diagnosis::NoAnswer { refusal: Some(why) } => format!("no node gives its status: {why}"),
            Diagnosis::IdInUse { nodes } => {
                let nodes = Vec::from_iter(nodes.iter().map(|(id, address)| format!("{id} at {address}")));
                format!("an empty node has the id of a running member: {}", and(&nodes))
            }
            Diagnosis::MixedFlags { listed } => format!(
                "the nodes cannot initialize a cluster: --cluster is used on {}, and --join on the others",
                and(listed)
            ),
            Diagnosis::NodesMissing { missing, .. } | Diagnosis::CopiesMissing { missing, .. } => {
                format!("no node that answers has a cluster, and there is no answer from {}", and(missing))
            }
            Diagnosis::WaitsForInit { .. } => {
                "all nodes are empty: the cluster is new, or has lost all its data".into()
            }
            Diagnosis::WaitsForInitRestored { slot, .. } => {
                format!("all nodes hold a backup of slot {slot}, and wait for the cluster to be initialized")
            }
            Diagnosis::PartialRestore { restored, empty } => format!(
                "the restore is incomplete: there is a backup on {}, and nothing on {}",
                and(restored),
                and(empty)
            ),
            Diagnosis::DifferentBackups { backups } => {
                let backups = backups.iter().map(|(nodes, slot)| format!("slot {slot} on {}", and(nodes)));
                format!("the nodes hold different backups: {}", Vec::from_iter(backups).join("; "))
            }
            Diagnosis::AllDataLost { copies } => format!("no node has an intact log of the cluster{}", copies.places()),
            Diagnosis::LostMajority { lost, copies, .. } => format!(
                "the majority is lost: the cluster's data is missing on {}, and too few voters are left to recover it{}",
                and(lost),
                copies.places()
            ),
            Diagnosis::NoMajority { silent, .. } => {
                format!("the cluster needs more voters, and there is no answer from {}", and(silent))
            }
            Diagnosis::Recovering { nodes } => {
                format!("the data is missing on {}, and enough other nodes have it", and(nodes))
            }
            Diagnosis::TwoClusters { clusters } => {
                let each = Vec::from_iter(clusters.iter().map(Cluster::to_string));
                format!("the endpoints lead to {} clusters: {}", each.len(), each.join("; "))
            }
            Diagnosis::WrongDirectory { own, other } => {
                format!("the members' data directories belong to two clusters: {own}; {other}")
            }
            Diagnosis::StrayBackup { nodes } => {
                format!("a backup was restored on {}, but the other nodes still have their cluster", and(nodes))
            }
            Diagnosis::WrongName { node, name, .. } => {
                format!("{node} is of another cluster: its name is not {name:?}")
            }
            Diagnosis::WrongFlag { node, flag } => {
                let flag = match flag {
                    Flag::ReadLease { .. } => "--read-lease",
                    Flag::TlsRequired => "--tls-mode",
                    Flag::Users => "--users",
                };
                format!("{node} differs from the other nodes in {flag}, so they refuse it")
            }
            Diagnosis::DuplicateId { node } => format!("two processes run as {node}"),
            Diagnosis::FullDisk { nodes, refuses_writes } => {
                let effect = if *refuses_writes { ", so writes are refused" } else { "" };
                format!("the disk is full on {}{effect}", and(nodes))
            }
            Diagnosis::Damage { node, has_peers: true } => format!("{node} has damaged files"),
            Diagnosis::Stranded { node, has_peers: true } => {
                format!("{node} has damaged files, and cannot repair them")
            }
            Diagnosis::Damage { node, .. } | Diagnosis::Stranded { node, .. } => {
                format!("{node} has damaged files, and its memory may hold the only good copy")
            }
            Diagnosis::Diverged { node, can_recover: true } => {
                format!("the data of {node} differs from the majority's")
            }
            Diagnosis::Diverged { node, .. } | Diagnosis::DivergedMaybeDamaged { node } => {
                format!("the data of {node} differs from another node's, and no majority shows which is right")
            }
            Diagnosis::Stalled { node, waits_for_disk: true } => format!("{node} is stalled: its disk hangs"),
            Diagnosis::Stalled { node, waits_for_disk: false } => format!("{node} is seconds behind the leader"),
            Diagnosis::NoTls { name } => format!("{name} is running without TLS"),
            Diagnosis::Unreachable { name, reason } => format!("{name} gives no status here: {reason}"),
            Diagnosis::NodeDown { nodes } => format!("there is no answer from {}", and(nodes)),
            Diagnosis::OldBuild { node, version } => {
                format!("the cluster uses version {version} of the protocol, which the build of {node} does not know")
            }
            Diagnosis::NotConnected { from, to, reason } => {
                let reason = reason.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
                format!("{from} has no connection to {to}{reason}")
            }
            Diagnosis::NoLeader => "the nodes are connected, but have no leader".into(),
            Diagnosis::NotAMember { node, was_member, .. } => {
                if *was_member {
                    format!("{node} has been removed from the cluster")
                } else {
                    format!("{node} has not been added to the cluster")
                }
            }
            Diagnosis::UnusedEndpoint { address } => {
                format!("nothing answers at {address}, and no member has that address")
            }
        }
    }

    /// What to do. After that, the next diagnosis may name another step.
    pub(super) fn next_step(&self) -> String {
        match self {
            Diagnosis::NoAnswer { refusal: None } => format!(
                "check --endpoints, and start the nodes with their data directories. If a node exits, its log says why; \
                 keep its directory, which `synod salvage` may still read {}",
                see("A node does not start")
            ),
            Diagnosis::NoAnswer { .. } => "check --endpoints, and this command's flags for TLS and users".into(),
            Diagnosis::IdInUse { .. } => format!(
                "start each such node with a new id and a new directory, and add it {CHANGING_MEMBERS}. To let it take over the id instead, \
                 stop that member and keep its directory: one at a time, and only if a majority stays up"
            ),
            Diagnosis::MixedFlags { listed } => format!("restart {} with --join in place of --cluster", and(listed)),
            Diagnosis::NodesMissing { missing, joins, has_begun } => {
                let flag = if *joins {
                    "--join"
                } else {
                    "--cluster. If the cluster had data, first restore a backup on each, or they initialize an empty store"
                };
                let warning = if *has_begun {
                    ". Initialization has begun with it, so first move their directories aside, and repeat any restore"
                } else {
                    ""
                };
                format!(
                    "start {}, or repair the network. Use the old data if there is any: it may be the only copy. Do not initialize \
                     a cluster before all nodes answer. If a machine is gone for good, take it out of --endpoints, and restart the nodes \
                     without it in {flag}{warning}",
                    and(missing)
                )
            }
            Diagnosis::CopiesMissing { missing, copies } => format!(
                "start {} with the old data, which may be the only copy, or repair the network. Only if that data is gone for \
                 good, {}",
                and(missing),
                copies.last_resort()
            ),
            Diagnosis::WaitsForInit { list } => format!(
                "if the cluster is new, run `synod init {list}`. If it had data, start the nodes with their old directories, \
                 read replicas included, or else restore a backup on each {RESTORING}"
            ),
            Diagnosis::WaitsForInitRestored { list, .. } => format!("run `synod init --restored {list}`"),
            Diagnosis::PartialRestore { restored, empty } => format!(
                "leave {} alone. Stop {}, and run `synod restore` there with the same backup, the same --min-revision and a new \
                 directory {RESTORING}",
                and(restored),
                and(empty)
            ),
            Diagnosis::DifferentBackups { .. } => format!(
                "choose one backup. Stop the nodes that do not hold it, move their directories aside, and run `synod restore` \
                 there with that backup and the same --min-revision {RESTORING}"
            ),
            Diagnosis::AllDataLost { copies } => format!(
                "if a read replica or a former member still has its directory, start it. Otherwise {}",
                copies.last_resort()
            ),
            Diagnosis::LostMajority { lost, copies, has_backups: true } => format!(
                "to go back to the backup that {} hold, restore it on the other nodes too {RESTORING}. To keep the later writes \
                 instead, start with the old data if it still exists. Otherwise {}",
                and(lost),
                copies.last_resort()
            ),
            Diagnosis::LostMajority { lost, copies, .. } => format!(
                "if the old data of {} still exists, start with that. Otherwise {}",
                and(lost),
                copies.last_resort()
            ),
            Diagnosis::NoMajority { silent, salvage } => {
                let otherwise = match salvage {
                    None => format!("start with an empty directory {}", see("Losing a disk")),
                    Some(copies) => copies.last_resort(),
                };
                format!(
                    "start {} with the old data, or repair the network. Only if that data is gone for good, {otherwise}",
                    and(silent)
                )
            }
            Diagnosis::Recovering { .. } => {
                "wait, and keep the other nodes up: each such node recovers by itself".into()
            }
            Diagnosis::TwoClusters { .. } => format!(
                "decide which cluster is yours, and leave only its nodes in --endpoints. If the other one is a leftover, take a \
                 backup of it if it serves, stop it, and keep its directories {}",
                see("Two clusters")
            ),
            Diagnosis::WrongDirectory { .. } => format!(
                "decide which cluster is yours; it may be the one with fewer nodes. Stop the nodes of the other, move their \
                 directories aside, and start them with their own directories if those exist, or else with new ones {}",
                see("Wrong data directories")
            ),
            Diagnosis::StrayBackup { nodes } => format!(
                "to keep the cluster, stop {}, move the restored directory aside, and start again with an empty one. To go back \
                 to the backup, restore it on all nodes {RESTORING}",
                and(nodes)
            ),
            Diagnosis::WrongName { node, name, is_restored: false } => {
                format!("start {node} with --cluster-name {name} and a new directory")
            }
            Diagnosis::WrongName { node, name, .. } => format!(
                "stop {node}, move its directory aside, restore the same backup there again, and start it with --cluster-name \
                 {name}"
            ),
            Diagnosis::WrongFlag { node, flag } => match flag {
                Flag::ReadLease { ms: 0 } => format!("restart {node} without --read-lease"),
                Flag::ReadLease { ms } => format!("restart {node} with --read-lease {ms}ms"),
                Flag::TlsRequired => format!("restart {node} with --tls-mode require and its certificate"),
                Flag::Users => format!("restart {node} with the same --users as the others"),
            },
            Diagnosis::DuplicateId { .. } => "stop both, keep both directories, and start only one of them. A further node needs its own id and a new directory".into(),
            Diagnosis::FullDisk { .. } => format!(
                "free space outside the data directory, enlarge the disk, or shrink the store by as much as `synod doctor` says; no \
                 restart is needed. If `synod backup` fails meanwhile, `synod salvage` can write a backup to another disk {}",
                see("A full disk")
            ),
            Diagnosis::Damage { has_peers: true, .. } => {
                format!(
                    "wait for the repair, keep the other nodes up, and check the disk {}",
                    see("Damage")
                )
            }
            Diagnosis::Damage { node, .. } => format!(
                "do not restart {node}. Run `synod backup` now, and wait for the repair. If the backup fails, use `synod export`, \
                 or without a leader `synod salvage --past-damage` {}",
                see("Damage")
            ),
            Diagnosis::Stranded { node, has_peers: true } => format!(
                "if its disk or directory comes back, {node} exits for a restart. Otherwise stop {node}, move its directory \
                 aside, repair the disk, and start it with an empty one. Keep the other nodes up {}",
                see("Damage")
            ),
            Diagnosis::Stranded { node, .. } => format!(
                "do not stop {node} before `synod backup` has succeeded. If its disk or directory comes back, it exits for a \
                 restart. Otherwise start any voter that is down. If too few have intact \
                 data, stop all nodes, keep their directories, and restore that backup as a new cluster {RESTORING}"
            ),
            Diagnosis::Diverged {
                node,
                can_recover: true,
            } => format!(
                "keep a copy of its directory and its log, and restart {node}. If it diverges again, move its directory aside, \
                 and start it with an empty one {}",
                see("Divergence")
            ),
            Diagnosis::Diverged { .. } => format!(
                "keep a copy of every directory, and restart the nodes that differ, one at a time {}",
                see("Divergence")
            ),
            Diagnosis::DivergedMaybeDamaged { .. } => "restart no node yet, and run this command as an admin or with the monitor right: other \
                 users are not told of damaged files, with which a restart can lose data"
                .into(),
            Diagnosis::Stalled { node, waits_for_disk: false } => format!(
                "wait for {node} to catch up, and keep the other nodes up. If it comes no closer, write less, or give it a \
                 faster link or machine {}",
                see("A stalled node")
            ),
            Diagnosis::Stalled { node, waits_for_disk: true } => format!(
                "check the disk of {node}, and keep the other nodes up. It serves again as soon as it keeps up {}",
                see("A stalled node")
            ),
            Diagnosis::NoTls { name } => {
                format!(
                    "restart {name} with --tls-cert, --tls-key and --tls-ca, and with --users if the others have it"
                )
            }
            Diagnosis::Unreachable { name, .. } => format!(
                "check that {name} is not paused, its address, the network to it, and this command's flags for TLS and users"
            ),
            Diagnosis::NodeDown { nodes } => format!(
                "start {}, or repair the network. If the data is gone for good, start the node empty under the same id {}. \
                 If the machine is gone, use `synod members replace` {REPLACING}",
                and(nodes),
                see("Losing a disk")
            ),
            Diagnosis::OldBuild { node, .. } => {
                format!("upgrade {node} to the release of the other nodes, and keep its data (docs/upgrading.md)")
            }
            Diagnosis::NotConnected { reason: Some(_), .. } => "correct the certificates (docs/security.md)".into(),
            Diagnosis::NotConnected { from, .. } => format!(
                "unless a node has just started, read the reason in the log of {from}: check the addresses, the firewall, and \
                 that the nodes have matching flags"
            ),
            Diagnosis::NoLeader => {
                "wait for the election. If it does not end, check `synod doctor` for faults, slow disks and long round trips".into()
            }
            Diagnosis::NotAMember {
                node,
                address,
                was_member,
            } => {
                let add = format!("`synod members add {}={address}`", node.0);
                if *was_member {
                    format!("stop {node} and take it out of --endpoints, or add it again with {add}")
                } else {
                    format!("run {add}, or use `synod members replace` if it replaces a node")
                }
            }
            Diagnosis::UnusedEndpoint { address } => format!("take {address} out of --endpoints, or start its node"),
        }
    }
}

impl Display for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nodes = Vec::from_iter(self.nodes.iter().map(|(id, address)| format!("{id} at {address}")));
        let keys = self.keys.map(|keys| counted(keys, "key") + ", ").unwrap_or_default();
        let state = if self.serves { "serving" } else { "no quorum" };
        write!(f, "{} ({keys}{state}) on {}", self.id, and(&nodes))
    }
}

impl Copies {
    /// Where data is known to be left, as the end of a finding.
    fn places(&self) -> String {
        let places = Vec::from_iter(self.found.iter().map(|(id, address)| format!("{id} at {address}")));
        if places.is_empty() {
            String::new()
        } else {
            format!("; data is left on {}", and(&places))
        }
    }

    /// The step that gives up the old cluster.
    fn last_resort(&self) -> String {
        let from = Vec::from_iter(BTreeSet::from_iter(self.found.keys().chain(&self.silent)));
        if from.is_empty() {
            return format!("stop the nodes, move their directories aside, and restore a backup on each {RESTORING}");
        }
        let directories = if from.len() == 1 { "directory" } else { "directories" };
        format!(
            "run `synod salvage` on the {directories} of {}. Then stop all old nodes, keep their directories, and restore the \
             result as a new cluster, or your last backup if that is newer (docs/site-loss.md)",
            and(&from)
        )
    }
}

const RESTORING: &str = "(docs/backup.md, \"Restoring\")";
const REPLACING: &str = "(docs/members.md, \"Replacing a machine\")";
const CHANGING_MEMBERS: &str = "(docs/members.md, \"Changing members\")";

fn see(section: &str) -> String {
    format!("(docs/troubleshooting.md, \"{section}\")")
}

/// `n1, n2 and n3`.
fn and(items: &[impl Display]) -> String {
    let items = Vec::from_iter(items.iter().map(ToString::to_string));
    match &items[..] {
        [others @ .., last] if !others.is_empty() => format!("{} and {last}", others.join(", ")),
        _ => items.concat(),
    }
}
