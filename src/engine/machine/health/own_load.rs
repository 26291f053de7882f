//! How long this node's own entries and forwarded requests can hold up a PING. Invariant:
//! * `load-needs-full-link`: The node's own data explains only the wait that it needs at the rate that the link has shown.
//!
//! The bytes in flight alone prove nothing, because any illness piles them up. A link that is merely full carries as much as it
//! ever did, whereas a sick one is late although it has carried more.

use crate::machine::applying::Applier;
use crate::machine::clients::Clients;
use crate::machine::consensus::Consensus;
use std::time::Duration;
use synod_paxos::time::Time;

/// What a link of 4 Mbit/s carries. A link that carries less while data waits is sick.
const THIN_LINK_BYTES_PER_SECOND: u64 = 450_000;
/// The rate is measured in periods of this length, which even out the bursts that a traffic shaper allows.
const PERIOD: Duration = Duration::from_secs(1);
/// The highest rate loses this fraction in each period, and so half in twelve minutes. A link may be replaced by a thinner one.
const FADING: u64 = 1_024;

#[derive(Debug, Default)]
pub(super) struct OwnLoad {
    /// The highest rate that the link has shown. Here and below, bytes count once for each node that they are sent to.
    bytes_per_second: u64,
    /// The totals of applied entries and of answered relays at the last update.
    applied_bytes: u64,
    relayed_bytes: u64,
    /// When the current period began, what was in flight then, and what has been finished since.
    period_began: Time,
    inherited_bytes: u64,
    finished_bytes: u64,
}

impl OwnLoad {
    /// Called at each report. Returns the time that the data in flight needs on the link. `has_no_queue`: whether the last
    /// PINGs have hardly waited.
    pub(super) fn update(
        &mut self,
        now: Time,
        consensus: &Consensus,
        clients: &Clients,
        applier: &Applier,
        has_no_queue: bool,
    ) -> Duration {
        let scale = applier.work.byte_scale;
        let leads = consensus.replica.leads_since().is_some();
        let copies = if leads { consensus.identity.links.connected().len() as u64 } else { 0 };
        let (_, open_bytes) = consensus.replica.open_size();
        let waiting_bytes = scale * (copies * open_bytes as u64 + clients.waiting().relay_bytes as u64);

        let applied = applier.applied_bytes - std::mem::replace(&mut self.applied_bytes, applier.applied_bytes);
        let relayed = clients.relayed_bytes() - std::mem::replace(&mut self.relayed_bytes, clients.relayed_bytes());
        self.finished_bytes += scale * (copies * applied + relayed);
        if now.since(self.period_began) >= PERIOD {
            self.end_period(now, waiting_bytes, has_no_queue);
        }

        let rate = self.bytes_per_second.max(THIN_LINK_BYTES_PER_SECOND);
        Duration::from_micros(waiting_bytes * 1_000_000 / rate)
    }

    fn end_period(&mut self, now: Time, waiting_bytes: u64, has_no_queue: bool) {
        // What was in flight at the beginning may have crossed the link earlier.
        let carried_bytes = self.finished_bytes.saturating_sub(self.inherited_bytes);
        let carried = carried_bytes * 1_000 / now.since(self.period_began).as_millis() as u64;
        // A link without a queue has room to spare. Without this credit, clients that keep their pace would hide an illness.
        let shown = if has_no_queue { carried * 3 / 2 } else { carried };
        self.bytes_per_second = shown.max(self.bytes_per_second - self.bytes_per_second / FADING);

        self.period_began = now;
        self.inherited_bytes = waiting_bytes;
        self.finished_bytes = 0;
    }
}
