//! What the loop asks the machine between its steps. Reads only.

use super::agreement::Agreement;
use super::identity::Identity;
use super::io::Input;
use super::machine::Machine;
use crate::kv::{Overlay, Run, State, WriteCost};
use std::sync::Arc;
use synod_paxos::rules::Rules;
use synod_paxos::time::Time;
use synod_paxos::{Entry, Incarnation, LogTime, NodeId, Replica, Slot};
use synod_proto::wire::Hello;

impl Machine {
    /// Who this node is, and what it knows of its peers' identities.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// The entries that this leader has proposed and not applied, each with the cost that it has admitted for their writes.
    pub fn open_costs(&self) -> impl Iterator<Item = (Slot, &Entry, WriteCost)> {
        self.clients.writes.open_costs()
    }

    /// This node's own HELLO, to a peer or (`None`) to a client.
    pub fn hello_to(&self, peer: Option<NodeId>) -> Hello {
        self.identity.hello_to(peer)
    }

    /// The leader that this node knows, with the address that it advertises: the hint in every reply.
    pub fn leader_hint(&self) -> Option<(NodeId, Arc<str>)> {
        Agreement::of(&self.replica, &self.identity).leader_hint()
    }

    /// The incarnation that this node goes by.
    pub fn incarnation(&self) -> Incarnation {
        self.identity.incarnation()
    }

    /// Whether a clean end was asked for.
    pub fn is_ending(&self) -> bool {
        self.shutdown.is_some()
    }

    /// The replicated state, to read.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// This node's estimate of the leader's log clock.
    pub fn log_time(&self, now: Time) -> LogTime {
        self.time.estimate(now, &self.state)
    }

    /// A view of the applied state whose effects go nowhere, to try whether a program would succeed.
    pub fn scratch(&self, now: Time) -> Run<'_> {
        let terms = self.clients.runner.terms(&self.state, self.log_time(now));
        Run::new(&self.state, Overlay::new(self.settings.seed, crate::limits::OVERLAY_BYTES), terms)
    }

    /// Agreement, to read.
    pub fn replica(&self) -> &Replica {
        &self.replica
    }

    /// Whether the last syncs were so short that the event loop may wait for the next one.
    pub(crate) fn is_disk_fast(&self) -> bool {
        self.sync_times.are_fast(self.settings.fast_sync, self.settings.heartbeat)
    }

    /// Number of the last record that the machine has requested.
    pub(crate) fn last_record(&self) -> u64 {
        self.out.written()
    }

    /// Whether the records up to this number are durable.
    pub(crate) fn is_synced(&self, record: u64) -> bool {
        record <= self.out.synced()
    }

    /// The rules that it keeps.
    pub(crate) fn rules(&self) -> &Rules {
        &self.settings.rules
    }

    /// Whether clients wait for what is to be applied.
    pub(crate) fn is_waited_for(&self) -> bool {
        self.clients.await_apply()
    }

    /// The steps that programs and entries have taken at this node since its start.
    pub(crate) fn steps(&self) -> u64 {
        self.clients.runner.total_steps() + self.work.steps()
    }

    /// Whether clients wait for batches that this node has proposed.
    pub fn has_proposed_writes(&self) -> bool {
        self.clients.waiting().proposed_batches > 0
    }

    /// Whether writes wait that no further input is needed for: the window has had room again since the last turn
    /// proposed.
    pub(crate) fn has_writes_to_propose(&self) -> bool {
        self.stamps_for_batch().is_some()
    }

    /// Whether a few reads wait for other nodes and nothing else does: then polling without sleep is worth its CPU
    /// time.
    pub fn awaits_few_reads_only(&self) -> bool {
        self.clients.await_few_reads_only()
    }

    /// Bytes of writes that this node may propose once it has taken `inputs`, about.
    pub(crate) fn proposable_bytes<'a>(&self, inputs: impl Iterator<Item = &'a Input>) -> usize {
        self.clients.proposable_bytes(inputs)
    }
}
