//! The tables of users and settings in the chosen log, and whether entries and nodes keep to them.
//!
//! * `table-loses-no-change`: Each table was made from the one before it.
//! * `table-is-founded-by-all`: A state has a table exactly from version 9 on. A node or a salvage has the table of its slot.
//! * `writes-obey-their-table`, `growth-fits-limits`: No entry flushes, or grows a prefix, against the table of its slot.
//!
//! Not here: evictions (`evictions`), and what users may do (`permissions`).

use super::verdict::{CheckResult, fail};
use crate::clients::users::{Permission, Permissions};
use crate::report::{Counts, Violation};
use std::ops::RangeInclusive;
use std::sync::Arc;
use synod_engine::kv::{Overheads, State};
use synod_engine::machine::Machine;
use synod_paxos::{NodeId, Slot};
use synod_proto::cluster_config::{ClusterSettings, Limit, Scope, StoredConfig};
use synod_proto::kv::{Effect, EntryContent, Op};
use synod_proto::versions::Capability;

/// The tables that the reference state has applied.
#[derive(Debug, Default)]
pub(crate) struct Tables {
    /// In the order of their slots.
    all: Vec<Table>,
    /// Whether the nodes have users before the first table. Those may do everything.
    pub(crate) has_users_file: bool,
    pub(super) counts: Counts,
}

#[derive(Debug)]
struct Table {
    stored: Arc<StoredConfig>,
    /// The store's revision when it was applied.
    revision: u64,
    /// `None`: it has no users.
    users: Option<Permissions>,
}

impl Tables {
    pub(crate) fn newest(&self) -> Option<Arc<StoredConfig>> {
        self.all.last().map(|table| Arc::clone(&table.stored))
    }

    /// Whether the cluster has ever had users.
    pub(crate) fn has_had_users(&self) -> bool {
        self.has_users_file || self.users_after(Slot::ZERO).is_some()
    }

    /// The settings for the next entry. `None`: each node's flags apply.
    pub(super) fn settings(&self) -> Option<&ClusterSettings> {
        self.all.last().map(|table| &table.stored.config.settings)
    }

    fn at(&self, slot: Slot) -> Option<&Table> {
        self.all.iter().rfind(|table| table.stored.slot <= slot)
    }

    pub(super) fn has_users_at(&self, slot: Slot) -> bool {
        self.at(slot).map_or(self.has_users_file, |table| table.users.is_some())
    }

    /// The first slot from which users are in force, after `slot`.
    pub(super) fn users_after(&self, slot: Slot) -> Option<Slot> {
        let mut slots = self.all.iter().filter(|table| table.users.is_some()).map(|table| table.stored.slot);
        slots.find(|later| *later > slot)
    }

    /// The slot of the last table that was applied before the store reached `revision`.
    pub(super) fn slot_before(&self, revision: u64) -> Slot {
        self.all.iter().rfind(|table| table.revision < revision).map_or(Slot::ZERO, |table| table.stored.slot)
    }

    /// Each permission that `client` has had in these slots.
    pub(super) fn permissions(&self, client: usize, slots: RangeInclusive<Slot>) -> Vec<Permission> {
        let later =
            self.all.iter().filter(|table| table.stored.slot > *slots.start() && table.stored.slot <= *slots.end());
        let tables = [self.at(*slots.start())].into_iter().chain(later.map(Some));
        let users = tables.map(|table| table.and_then(|table| table.users.as_ref()));
        users.map(|users| users.map_or(Permission::Everything, |users| users.of(client))).collect()
    }

    /// The usage of each limit, by the keys of `state`.
    pub(super) fn usages(&self, state: &State) -> Vec<u64> {
        let limits = self.settings().into_iter().flat_map(|settings| &settings.limits);
        limits.map(|limit| usage(limit, state)).collect()
    }

    /// Checks an entry that has taken effect in `state`, and notes its table. `before`: the [usages](Tables::usages) before it.
    /// Returns whether the entry has a table.
    pub(super) fn on_applied(
        &mut self,
        content: &EntryContent,
        before: &[u64],
        state: &State,
    ) -> Result<bool, Violation> {
        self.check_growth(before, state)?;

        let slot = state.applied();
        let config = match content {
            EntryContent::Version(_, Some(config)) if self.all.is_empty() => config,
            EntryContent::ClusterConfig(config) => {
                let base = config.applied_settings.split(' ').next().and_then(|base| base.parse().ok()).map(Slot);
                let last = self.newest().map(|table| table.slot);
                if base != last {
                    let text = format!("slot {slot} has a table that was made from {base:?}, and replaces {last:?}");
                    fail("table-loses-no-change", text)?;
                }
                self.counts.mark("tables replaced");
                config
            }
            _ => return Ok(false),
        };

        let stored = Arc::new(StoredConfig::after(self.newest().as_deref(), slot, (**config).clone()));
        self.all.push(Table { stored, revision: state.revision(), users: Permissions::parse(&config.users) });
        Ok(true)
    }

    fn check_growth(&mut self, before: &[u64], state: &State) -> CheckResult {
        let Some(table) = self.newest() else { return Ok(()) };
        for (limit, before) in table.config.settings.limits.iter().zip(before) {
            let after = usage(limit, state);
            self.counts.marks("growth below a limit", u64::from(after > *before));
            if after > limit.bytes.max(*before) {
                let text =
                    format!("slot {} raises the usage from {before} B to {after} B, beyond {limit:?}", state.applied());
                return fail("growth-fits-limits", text);
            }
        }
        Ok(())
    }

    /// Checks that a write flushes only if the settings allow it.
    pub(super) fn check_flush(&mut self, slot: Slot, op: &Op) -> CheckResult {
        let (Some(settings), Op::Effects(effects)) = (self.settings(), op) else { return Ok(()) };
        if !effects.iter().any(|effect| matches!(effect, Effect::Flush { .. })) {
            return Ok(());
        }
        if !settings.redis_flush {
            return fail("writes-obey-their-table", format!("slot {slot} flushes, although redis-flush is off"));
        }
        self.counts.mark("flushes under a table");
        Ok(())
    }

    /// Checks that a state has the table of its slot, and the version that goes with it.
    pub(super) fn check_state(&self, state: &State) -> Result<(), String> {
        let expected = self.at(state.applied()).map(|table| &table.stored);
        let found = state.cluster_config();
        if found == expected && found.is_some() == Capability::ClusterConfig.is_in(state.version()) {
            return Ok(());
        }
        let slot = state.applied();
        let version = state.version();
        Err(format!("has {found:?} in version {version} after slot {slot}, and the log has {expected:?}"))
    }

    /// Checks that a node has the table of its slot, and that it counts and evicts by that table.
    pub(super) fn check_node(&self, node: NodeId, machine: &Machine) -> CheckResult {
        let state = machine.state();
        self.check_state(state).or_else(|text| fail("table-is-founded-by-all", format!("{node} {text}")))?;
        let Some(stored) = state.cluster_config() else { return Ok(()) };
        let settings = &stored.config.settings;

        let counted = Vec::from_iter(state.limits().iter().map(|limited| (&limited.limit, limited.used_bytes)));
        let expected = Vec::from_iter(settings.limits.iter().map(|limit| (limit, usage(limit, state))));
        if counted != expected {
            return fail("totals-match-contents", format!("{node} counts {counted:?} instead of {expected:?}"));
        }

        let evicted = Vec::from_iter(machine.evictor().prefixes().iter().map(ToString::to_string));
        if evicted != settings.evict {
            let text = format!("{node} would evict {evicted:?}, and its table says {:?}", settings.evict);
            return fail("writes-obey-their-table", text);
        }
        Ok(())
    }
}

fn usage(limit: &Limit, state: &State) -> u64 {
    let Scope::Prefix(prefix) = &limit.scope else { unreachable!("the simulator limits only prefixes") };
    let keys = state.stored_from(prefix).take_while(|(key, _)| key.starts_with(prefix));
    keys.map(|(_, stored)| stored.usage(Overheads::NEWEST)).sum()
}
