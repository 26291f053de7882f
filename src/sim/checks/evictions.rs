//! `evicts-only-the-cache`: a write that no client has sent only deletes keys in the cache of its slot, and none that has
//! a lease.
//!
//! The plain store then runs it like any other write. So a key that vanishes in another way, or a read that shows an
//! evicted value, breaks `answers-fit-slot` or `reads-see-done-writes`.

use super::expected::Expected;
use super::verdict::{CheckResult, fail};
use crate::report::Counts;
use crate::report::narrate;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use synod_paxos::{NodeId, Slot};
use synod_proto::cluster_config::ClusterSettings;
use synod_proto::kv::{Action, Command, Op};
use synod_proto::wire::{Request, RequestOp};

const RULE: &str = "evicts-only-the-cache";

#[derive(Debug, Default)]
pub(crate) struct Evictions {
    /// The flag of each node, which counts until there is a table. Empty in most runs.
    prefixes: BTreeMap<NodeId, String>,
    /// The ids under which clients have sent writes.
    clients: BTreeSet<u128>,
    /// The keys that were ever evicted, and the leaders that did it.
    evicted: BTreeSet<Bytes>,
    leaders: BTreeSet<NodeId>,
    counts: Counts,
}

impl Evictions {
    pub(crate) fn allow(&mut self, node: NodeId, prefix: String) {
        self.prefixes.insert(node, prefix);
    }

    pub(super) fn on_request(&mut self, request: &Request) {
        self.clients.extend(request.op.write().map(|_| request.writer.id()));
        if matches!(&request.op, RequestOp::Get { key } if self.evicted.contains(key)) {
            self.counts.mark("reads after an eviction");
        }
    }

    pub(super) fn is_eviction(&self, command: &Command) -> bool {
        !self.prefixes.is_empty() && !self.clients.contains(&command.writer.id())
    }

    /// Checks that an eviction by `leader` deletes only keys of its cache that have no lease. `before` is the store
    /// before the eviction, and `settings` are those of its table, if there is one.
    pub(super) fn check(
        &mut self,
        slot: Slot,
        leader: NodeId,
        settings: Option<&ClusterSettings>,
        op: &Op,
        before: &Expected,
    ) -> CheckResult {
        let deletes = match op {
            Op::Txn(txn) if txn.actions().all(|action| matches!(action, Action::Del { .. })) => txn.actions(),
            _ => return fail(RULE, format!("slot {slot} holds {}, which no client has sent", narrate::op(op))),
        };

        let flag = self.prefixes.get(&leader).map_or(&[][..], std::slice::from_ref);
        let cache = settings.map_or(flag, |settings| &settings.evict);
        for key in deletes.map(Action::key) {
            if !cache.iter().any(|prefix| key.starts_with(prefix.as_bytes())) {
                return fail(RULE, format!("slot {slot} evicts {key:?}, which is not in the cache {cache:?}"));
            }
            if let Some((_, lease)) = before.lease_of(key) {
                return fail(RULE, format!("slot {slot} evicts {key:?}, which has the lease {lease:?}"));
            }
            self.evicted.insert(key.clone());
        }

        self.leaders.insert(leader);
        self.counts.mark("evictions");
        self.counts.marks("evictions beside leases", u64::from(before.lease_count() > 0));
        self.counts.marks("evictions by a later leader", u64::from(self.leaders.len() > 1));
        self.counts.marks("evictions before an upgrade", u64::from(settings.is_none()));
        Ok(())
    }

    pub(super) fn count(&self, counts: &mut Counts) {
        *counts += &self.counts;
    }
}
