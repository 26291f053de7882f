//! The flags and the users file from which a cluster creates its table of users and settings.
//!
//! `table-is-founded-by-all`: The entry for protocol version 9 carries the first table, which has the leader's own values. So
//! a leader proposes it only while all connected members have its settings and its users. Otherwise the choice
//! of the leader would decide what the cluster keeps.
//!
//! Not here: the entry (`upgrade`), and later changes of the table (`cluster_config`).

use super::io::Settings;
use super::refusals::names;
use crate::kv::digest::{of_bytes, of_encoded};
use std::collections::BTreeMap;
use synod_paxos::NodeId;
use synod_proto::cluster_config::{ClusterConfig, ClusterSettings, FoundingHashes};
use synod_proto::wire::hello::FEATURE_PROGRESS;

/// A node's users file, as the first table would hold it.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct FoundingUsers {
    /// See [`ClusterConfig::users`].
    pub users: String,
    /// See [`ClusterConfig::users_history`].
    pub history: String,
}

/// This node's values, and the hashes that its peers have reported of theirs.
#[derive(Debug)]
pub(super) struct FoundingValues {
    settings: ClusterSettings,
    /// `None`: this node has a users file, which the gateway has yet to pass on.
    own: Option<(ClusterConfig, FoundingHashes)>,
    /// Why those values do not fit into a table.
    misfit: Option<String>,
    peers: BTreeMap<NodeId, FoundingHashes>,
    /// The stage has nodes that send no reports.
    has_reports: bool,
}

impl FoundingValues {
    pub(super) fn new(settings: &Settings) -> FoundingValues {
        let mut values = FoundingValues {
            settings: settings.founding.clone(),
            own: None,
            misfit: None,
            peers: BTreeMap::new(),
            has_reports: settings.features & FEATURE_PROGRESS != 0,
        };
        if !settings.has_users_file {
            values.set_users(FoundingUsers::default());
        }
        values
    }

    pub(super) fn set_users(&mut self, FoundingUsers { users, history }: FoundingUsers) {
        let hashes = FoundingHashes { settings: of_encoded(&self.settings), users: of_bytes(users.as_bytes()) };
        let config = ClusterConfig {
            users,
            users_history: history,
            settings: self.settings.clone(),
            founding: self.settings.clone(),
            applied_settings: String::new(),
        };
        self.misfit = config.check().err();
        self.own = Some((config, hashes));
    }

    /// The table that this node would create.
    pub(super) fn config(&self) -> Option<&ClusterConfig> {
        self.own.as_ref().map(|(config, _)| config)
    }

    /// What this node reports to its peers.
    pub(super) fn hashes(&self) -> Option<FoundingHashes> {
        self.own.as_ref().map(|(_, hashes)| *hashes)
    }

    /// Takes what a peer has reported. `None` also stands for a peer that may have restarted since its last report.
    pub(super) fn on_report(&mut self, peer: NodeId, hashes: Option<FoundingHashes>) {
        match hashes {
            Some(hashes) => self.peers.insert(peer, hashes),
            None => self.peers.remove(&peer),
        };
    }

    /// What keeps this node from creating the table. `members` are the connected peers.
    pub(super) fn obstacle(&self, members: &[NodeId]) -> Option<String> {
        let Some(own) = self.hashes() else {
            return Some("this node has not read its users file yet".into());
        };
        if self.misfit.is_some() || !self.has_reports {
            return self.misfit.clone();
        }

        let mut silent = Vec::new();
        let mut other_settings = Vec::new();
        let mut other_users = Vec::new();
        for &member in members {
            let Some(hashes) = self.peers.get(&member) else {
                silent.push(member);
                continue;
            };
            if hashes.settings != own.settings {
                other_settings.push(member);
            }
            if hashes.users != own.users {
                other_users.push(member);
            }
        }

        let findings = [
            (other_settings, "these nodes have other values than this one for the flags that become settings"),
            (other_users, "these nodes have another users file than this one"),
            (silent, "these nodes have not reported their flags and users yet"),
        ];
        let found = findings.iter().filter(|(nodes, _)| !nodes.is_empty());
        let words: Vec<String> = found.map(|(nodes, finding)| format!("{finding}: {}", names(nodes))).collect();
        (!words.is_empty()).then(|| words.join("; "))
    }
}

/// Leaves the text out, so that no log shows the hashes of secrets.
impl std::fmt::Debug for FoundingUsers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FoundingUsers").finish_non_exhaustive()
    }
}
