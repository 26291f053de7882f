//! Watches the memory while a node loads its data, so that the node can say what it needs before the kernel kills it.
//!
//! `start-fits-memory`: During a start, the history, the recent changes and the log cache yield their memory to the data.
//! The start fails only when the measured memory is about to run out, and never because of an estimate.
//!
//! Not here: the measurement (`synod_node::memory_meter`), and the estimate of what is not loaded (`kv::cost::unloaded`).

use crate::kv::entry_usage;
use crate::machine::{Machine, Memory};
use synod_paxos::{Entry, Slot};
use synod_proto::units::round_size;
use synod_proto::wire::Record;

/// A start ends when less is free. This covers what it allocates between two measurements, and a node could not serve
/// with less.
const FREE_BYTES_MIN: u64 = 4 << 20;
/// The memory is measured whenever the entries that were read, and the growth of the data, add up to this.
const MEASURE_EVERY_BYTES: u64 = 256 << 10;
/// The advice adds this fraction for what the usage does not count, and these bytes for buffers.
const NEEDED_PER_MARGIN: u64 = 4;
const BUFFER_BYTES: u64 = 16 << 20;

/// Measures the memory of the process. `None`: the system does not say.
pub type Meter<'m> = dyn FnMut() -> Option<Memory> + 'm;

/// The data does not fit into the memory of the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the data does not fit into the {} of memory that this node may use: give it {} to start, and more to take new data \
     (docs/sizing.md)",
    round_size(self.memory.limit),
    round_size(self.needed_bytes())
)]
pub struct MemoryShortage {
    /// The measurement at which the loading has stopped.
    memory: Memory,
    /// The usage of the data that was not loaded then, bytes.
    pub(crate) unloaded_bytes: u64,
}

impl MemoryShortage {
    /// `None`: `next_bytes` more fit into `memory`.
    pub(crate) fn of(memory: Memory, next_bytes: u64) -> Option<MemoryShortage> {
        let is_short = memory.used.saturating_add(next_bytes + FREE_BYTES_MIN) > memory.limit;
        is_short.then_some(MemoryShortage { memory, unloaded_bytes: 0 })
    }

    /// The memory with which the node can start. It is too high if the unread part of the log overwrites or deletes much.
    pub fn needed_bytes(&self) -> u64 {
        let bytes = (self.memory.used + self.unloaded_bytes).max(self.memory.limit);
        bytes + bytes / NEEDED_PER_MARGIN + BUFFER_BYTES
    }
}

/// The replay of a log, for as long as the memory lasts.
pub(crate) enum Replay {
    Running {
        machine: Box<Machine>,
        /// What counts towards [`MEASURE_EVERY_BYTES`].
        unmeasured_bytes: u64,
    },
    /// The machine is dropped, and the entries after the slot `applied` are only counted.
    Counting { shortage: MemoryShortage, applied: Slot },
}

impl Replay {
    pub(crate) fn of(machine: Machine) -> Replay {
        Replay::Running { machine: Box::new(machine), unmeasured_bytes: MEASURE_EVERY_BYTES }
    }

    /// Passes the next record to the machine if it fits, and counts it otherwise.
    ///
    /// # Errors
    /// Those of [`Machine::recover`].
    pub(crate) fn take(&mut self, record: Record, meter: &mut Meter<'_>) -> Result<(), String> {
        if let Some((_, entry)) = entry_of(&record) {
            self.make_space(entry.body.len() as u64, meter);
        }

        match self {
            Replay::Running { machine, unmeasured_bytes } => {
                let usage = machine.state().usage();
                machine.recover(record)?;
                *unmeasured_bytes += machine.state().usage().saturating_sub(usage);
            }
            Replay::Counting { shortage, applied } => {
                if let Some((slot, entry)) = entry_of(&record)
                    && slot > *applied
                {
                    shortage.unloaded_bytes += entry_usage(entry);
                }
            }
        }
        Ok(())
    }

    /// Lets the caches yield before an entry of this size, or else ends the replay.
    fn make_space(&mut self, entry_bytes: u64, meter: &mut Meter<'_>) {
        let Replay::Running { machine, unmeasured_bytes } = self else { return };
        *unmeasured_bytes += entry_bytes;
        if *unmeasured_bytes < MEASURE_EVERY_BYTES {
            return;
        }
        *unmeasured_bytes = 0;

        let Some(memory) = meter() else { return };
        machine.fit_recovery(memory);
        if let Some(shortage) = MemoryShortage::of(memory, entry_bytes) {
            *self = Replay::Counting { shortage, applied: machine.state().applied() };
        }
    }

    /// The machine, after the last record.
    pub(crate) fn finish(self) -> Result<Machine, MemoryShortage> {
        match self {
            Replay::Running { machine, .. } => Ok(*machine),
            Replay::Counting { shortage, .. } => Err(shortage),
        }
    }
}

fn entry_of(record: &Record) -> Option<(Slot, &Entry)> {
    match record {
        Record::Accepted { slot, entry, .. } | Record::Learned { slot, entry } | Record::Copied { slot, entry, .. } => {
            Some((*slot, entry))
        }
        _ => None,
    }
}
