//! The way of a new table of users and settings: from a request into the log, and from the state to the components.

use crate::machine::admission::availability::not_yet;
use crate::machine::clients::Requester;
use crate::machine::cluster_config;
use crate::machine::io::{Directive, Note};
use crate::machine::machine::Machine;
use std::sync::Arc;
use synod_paxos::time::Time;
use synod_paxos::{EntryKind, NodeId, Role};
use synod_proto::cluster_config::{ClusterSettings, Replacement, StoredConfig};
use synod_proto::wire::{Outcome, body};

impl Machine {
    /// Proposes a new table. The requester gets its reply when the entry is applied, or at once as the error.
    pub(super) fn replace_config(
        &mut self,
        now: Time,
        requester: Requester,
        replacement: &Replacement,
        voter: Option<NodeId>,
        deadline: Time,
    ) -> Result<(), Outcome> {
        let Role::Leader(ballot) = self.consensus.replica.role() else { return Err(not_yet("")) };
        let upgrade = self.upgrade_view();
        let knows_table = upgrade.is_sure_of_version() && !upgrade.awaits_first_version();
        if !knows_table || self.clients.writes.awaits_version_or_table() {
            return Err(not_yet(""));
        }

        cluster_config::check_voter(voter, &self.state)?;
        let next = cluster_config::decide(replacement, &self.state)?;
        if self.leadership.holds_writes() || !self.consensus.replica.has_window() {
            return Err(not_yet(""));
        }

        let entry = body::cluster_config(ballot, &next);
        let slot = self.consensus.replica.propose(now, entry.clone(), &mut self.consensus.out);
        self.clients.writes.on_change_proposed(slot.ok_or_else(|| not_yet(""))?, entry);
        self.clients.await_change(now, EntryKind::ClusterConfig, requester, deadline)
    }

    /// Puts the state's table in force, if an entry or a snapshot has changed it. No request or later entry may come
    /// between that change and this call.
    #[inline]
    pub(super) fn follow_cluster_config(&mut self, now: Time, directives: &mut Vec<Directive>) {
        if let Some(stored) = self.config.newer(&self.state) {
            self.put_in_force(now, Arc::clone(stored), directives);
        }
    }

    #[inline(never)]
    fn put_in_force(&mut self, now: Time, stored: Arc<StoredConfig>, directives: &mut Vec<Directive>) {
        let has_new_users = stored.users_slot != self.config.users_slot();
        let before = self.config.replace(now, Arc::clone(&stored));
        self.apply_settings(&stored.config.settings);

        if let Some(before) = before {
            if has_new_users {
                directives.push(Directive::Note(Note::UsersChanged { slot: stored.users_slot }));
            }
            if before.config.settings != stored.config.settings {
                directives.push(Directive::Note(Note::SettingsChanged { slot: stored.slot }));
            }
        }

        // The gateway gets the new users first, because it may retry the refused requests at once.
        let users_slot = stored.users_slot;
        directives.push(Directive::ClusterConfig(stored));
        if has_new_users {
            self.clients.on_new_users(users_slot, &self.consensus.agreement(), directives);
        }
    }

    /// Passes settings on to the components that enforce them.
    pub(in crate::machine) fn apply_settings(&mut self, settings: &ClusterSettings) {
        self.consensus.time.set_counts_downtime(settings.count_downtime);
        self.clients.runner.apply_settings(settings);

        // The gateway has checked these values. One that it has missed covers no key.
        let evict = settings.evict.iter().filter_map(|prefix| prefix.parse().ok()).collect();
        self.clients.writes.evictor.set_prefixes(evict, &mut self.state);
    }
}
