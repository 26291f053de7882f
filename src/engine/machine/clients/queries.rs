//! What the event loop and the gateway ask about the requests that wait. Reads only.

use super::slow_queue::Kind;
use super::write_queue::request_bytes;
use super::{Clients, ReadIndexCounts};
use crate::kv::WriteCost;
use crate::machine::admission::memory::check_write;
use crate::machine::io::Input;
use crate::machine::pauses::ServiceClock;
use synod_paxos::{Entry, Slot};
use synod_proto::wire::Outcome;
use synod_proto::wire::frame::{FRAME_BYTES_MAX, HEADER_BYTES};

/// With at most this number of reads that wait for peers, and nothing else, a node has no other work meanwhile.
const FEW_READS: usize = 4;

impl Clients {
    /// Whether requests wait for a slot to be applied.
    pub(crate) fn await_apply(&self) -> bool {
        self.writes.proposed_batches() > 0 || self.has_reads()
    }

    #[inline]
    pub(in crate::machine) fn queued_writes(&self) -> usize {
        self.writes.queue().len()
    }

    /// Whether reads wait, or the requests of peers for a read index.
    #[inline]
    pub(in crate::machine) fn has_reads(&self) -> bool {
        self.reads.len() > 0 || self.runner.slow.len_of(Kind::Read) > 0 || self.reads.pending_requests() > 0
    }

    /// Whether nothing waits except a few reads, which take one round trip to peers and no sync. Then polling
    /// without sleep is worth its CPU time.
    pub fn await_few_reads_only(&self) -> bool {
        let reads = self.reads.queue().linearizable() + self.reads.pending_requests();
        (1..=FEW_READS).contains(&reads) && self.writes.is_empty() && self.relays.len() == 0
    }

    /// An estimate of the bytes that this node may propose after it has processed `inputs`: the queued writes, plus the
    /// requests among `inputs`.
    pub(crate) fn proposable_bytes<'a>(&self, inputs: impl Iterator<Item = &'a Input>) -> usize {
        let requested = inputs.filter_map(|input| match input {
            Input::Client { request, .. } | Input::Forward { request, .. } => Some(request_bytes(request)),
            _ => None,
        });
        self.waiting().write_bytes + requested.sum::<usize>()
    }

    /// Whether clients wait for batches that this node has proposed.
    pub fn has_proposed_writes(&self) -> bool {
        self.waiting().proposed_batches > 0
    }

    /// The entries that this leader has proposed and not applied, each with the cost that it has admitted for their writes.
    pub fn open_costs(&self) -> impl Iterator<Item = (Slot, &Entry, WriteCost)> {
        self.writes.open_costs()
    }

    /// The clock by which requests time out.
    pub fn service_clock(&self) -> ServiceClock {
        self.runner.pauses.clock()
    }

    /// The size limit of a unit.
    pub fn unit_bytes(&self) -> usize {
        self.runner.limits.bytes
    }

    /// Whether this node has the memory to receive a request of this size. Its gateway asks before it reads on. The buffers
    /// have space for one that fits an ordinary frame.
    pub fn check_long_request(&self, bytes: usize) -> Result<(), Outcome> {
        if bytes > HEADER_BYTES + FRAME_BYTES_MAX {
            check_write(self.runner.limits.own_memory, bytes as u64, 0)
        } else {
            Ok(())
        }
    }

    /// Reads that a lease confirmed since the start.
    pub fn lease_reads(&self) -> u64 {
        self.reads.by_lease()
    }

    /// Read index requests since the start.
    pub fn read_index_counts(&self) -> ReadIndexCounts {
        self.reads.index_counts()
    }
}
