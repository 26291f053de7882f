//! Methods of earlier releases that the project itself no longer uses. Other programs may still call them, so they keep
//! working (`make test-interface`). Each only forwards to its replacement, which new code should call instead.

use super::adjustment::Adjustment;
use super::admission::memory::Memory;
use super::admission::quota::QuotaView;
use super::clients::ReadIndexCounts;
use super::identity::ReadLeaseView;
use super::io::Directive;
use super::machine::Machine;
use super::pauses::ServiceClock;
use super::views::idle_sessions;
use crate::kv::item::{ItemRef, Mismatch, Summary};
use crate::kv::session::SessionView;
use crate::program::Executor;
use std::sync::Arc;
use std::time::Duration;
use synod_paxos::rules::Basics;
use synod_paxos::time::Time;
use synod_paxos::{Incarnation, NodeId, Slot};
use synod_proto::wire::hello::RedisAddresses;
use synod_proto::wire::{Hello, MembersView};

// Only the project's own lints see the deprecation.
#[allow(missing_docs, reason = "each method is documented at its home")]
#[cfg_attr(clippy, deprecated = "call what it forwards to")]
impl Machine {
    pub fn leader_hint(&self) -> Option<(NodeId, Arc<str>)> {
        self.consensus().leader_hint()
    }

    pub fn has_quorum(&self, now: Time) -> bool {
        self.consensus().has_quorum(now)
    }

    pub fn member_ids(&self) -> Vec<NodeId> {
        self.consensus().member_ids()
    }

    pub fn redis_addresses(&self) -> impl Iterator<Item = (NodeId, &RedisAddresses, bool)> {
        self.consensus().redis_addresses()
    }

    pub fn read_leases(&self) -> ReadLeaseView {
        self.consensus().read_leases()
    }

    pub fn last_slot(&self) -> Slot {
        self.consensus().last_slot()
    }

    pub fn restored(&self) -> Slot {
        self.consensus().restored()
    }

    pub fn holds(&self, slot: Slot) -> bool {
        self.consensus().holds(slot)
    }

    pub fn hello_to(&self, peer: Option<NodeId>) -> Hello {
        self.identity().hello_to(peer)
    }

    pub fn incarnation(&self) -> Incarnation {
        self.identity().incarnation()
    }

    pub fn is_founded(&self) -> bool {
        self.identity().is_founded()
    }

    pub fn cluster_id(&self) -> u64 {
        self.identity().cluster_id()
    }

    pub fn has_proposed_writes(&self) -> bool {
        self.clients().has_proposed_writes()
    }

    pub fn awaits_few_reads_only(&self) -> bool {
        self.clients().await_few_reads_only()
    }

    pub fn service_clock(&self) -> ServiceClock {
        self.clients().service_clock()
    }

    pub fn unit_bytes(&self) -> usize {
        self.clients().unit_bytes()
    }

    pub fn lease_reads(&self) -> u64 {
        self.clients().lease_reads()
    }

    pub fn positions(&self) -> ReadIndexCounts {
        self.clients().read_index_counts()
    }

    pub fn is_member(&self) -> bool {
        self.identity().is_member()
    }

    pub fn quota(&self) -> QuotaView {
        self.limits().quota()
    }

    pub fn memory(&self) -> Option<Memory> {
        self.limits().memory()
    }

    pub fn history_limit(&self) -> usize {
        self.limits().history_limit()
    }

    pub fn are_replies_crowded(&self) -> bool {
        self.limits().are_replies_crowded()
    }

    pub fn cluster_version(&self) -> u16 {
        self.upgrade_view().cluster_version()
    }

    pub fn upgrade_obstacle(&self) -> Option<String> {
        self.upgrade_view().obstacle()
    }

    pub fn is_lagging(&self) -> bool {
        self.standing().is_lagging()
    }

    pub fn begin_snapshot(&mut self, directives: &mut Vec<Directive>) -> Summary {
        self.snapshot_access().begin(directives)
    }

    pub fn next_of_snapshot(
        &mut self,
        bytes_max: usize,
        give: &mut dyn FnMut(ItemRef<'_>) -> usize,
    ) -> Result<bool, Mismatch> {
        self.snapshot_access().next_items(bytes_max, give)
    }

    pub fn write_checkpoint(&mut self, segment: u32, slot: Slot, directives: &mut Vec<Directive>) -> bool {
        self.snapshot_access().write_checkpoint(segment, slot, directives)
    }

    pub fn expired_keys(&self) -> u64 {
        self.applier().expired_keys(self.state())
    }

    pub fn join_obstacle(&self, now: Time) -> Option<String> {
        self.standing().join_obstacle(now, self.consensus(), self.state())
    }

    pub fn members_view(&self, now: Time) -> MembersView {
        self.member_planner(now).view()
    }

    pub fn sessions(&self) -> impl Iterator<Item = (SessionView, u64)> + '_ {
        idle_sessions(self.state())
    }

    pub fn cluster_name(&self) -> &str {
        self.settings().cluster_name.as_str()
    }

    pub fn omit_housekeeping(&mut self) {
        self.adjust(Adjustment::NoHousekeeping);
    }

    pub fn election_timeout(&self) -> Duration {
        self.settings().election_timeout
    }

    pub fn piece_bytes(&self) -> u32 {
        self.settings().piece_bytes
    }

    pub fn disk_reserve(&self) -> u64 {
        self.settings().disk_reserve
    }

    pub fn set_executor(&mut self, executor: Box<dyn Executor>) {
        self.adjust(Adjustment::Executor(executor));
    }

    pub fn set_unit_bytes(&mut self, bytes: usize) {
        self.adjust(Adjustment::UnitBytes(bytes));
    }

    pub fn set_history_limit(&mut self, bytes: usize) {
        self.adjust(Adjustment::HistoryBytes(bytes));
    }

    pub fn set_entry_bytes(&mut self, bytes: usize) {
        self.adjust(Adjustment::EntryBytes(bytes));
    }

    pub fn set_basics(&mut self, basics: Basics) {
        self.adjust(Adjustment::Switches(basics.into()));
    }
}
