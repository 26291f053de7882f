//! What a write takes from the cluster, estimated before it is proposed. Applying an entry never uses these numbers.
//!
//! * `usage`: the memory that the quota counts, and the most that a write can add to it. `overheads`: its figures.
//! * `unloaded`: the usage of stored data that is not loaded yet. `limit_growth`: what a write adds below each limit.
//! * `open_values`: how long values may become through writes that are not applied yet.
//! * `replaced`: the keys that such writes may remove or replace.
//! * `footprint`: the memory that a write needs until it is applied. `work`: the bytes that applying it will copy.
//!
//! Not here: whether the cluster has that much (`machine::admission`).

pub(super) mod footprint;
pub(super) mod limit_growth;
pub(super) mod open_values;
pub(super) mod overheads;
pub(super) mod replaced;
pub(super) mod unloaded;
pub(super) mod usage;
pub(super) mod work;

use crate::kv::state::State;
use open_values::OpenLength;
use std::ops::Add;
use synod_proto::kv::command::Command;
use synod_proto::wire::body::{BODY_BYTES_MAX, command_bytes};
use usage::growth_max;

/// Upper bound on the bytes of a command beside its effects and its reply.
pub(crate) const COMMAND_HEAD_BYTES: usize = 128;
/// Maximum bytes of effects and reply in an entry that holds nothing else.
pub(crate) const UNIT_BYTES_MAX: usize = BODY_BYTES_MAX - 1024;

/// The most that one or more writes take, in bytes. A unit is measured when it runs; any other write gets an upper bound.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WriteCost {
    /// In the log.
    pub log_bytes: u64,
    /// In memory, as the quota counts data. 0: it adds no data.
    pub data_bytes: u64,
    /// Among the replies that are cached for repeats.
    pub reply_bytes: u64,
    /// In the memory of each node, until it is applied (`units-fit-memory`). Each write or unit is limited by itself.
    pub memory_bytes: u64,
}

impl WriteCost {
    /// The bound for a write that is no program. `open`: what the open entries may do to the length of a value.
    pub(crate) fn of(command: &Command, state: &State, open: impl Fn(&[u8]) -> OpenLength) -> WriteCost {
        WriteCost {
            log_bytes: command_bytes(command) as u64,
            data_bytes: growth_max(&command.op, state.overheads()),
            reply_bytes: state.reply_bytes_max(&command.op, open),
            memory_bytes: 0, // set when the write joins a batch
        }
    }

    /// The higher of each part.
    pub(crate) fn max(self, other: WriteCost) -> WriteCost {
        WriteCost {
            log_bytes: self.log_bytes.max(other.log_bytes),
            data_bytes: self.data_bytes.max(other.data_bytes),
            reply_bytes: self.reply_bytes.max(other.reply_bytes),
            memory_bytes: self.memory_bytes.max(other.memory_bytes),
        }
    }
}

impl Add for WriteCost {
    type Output = WriteCost;

    fn add(self, other: WriteCost) -> WriteCost {
        WriteCost {
            log_bytes: self.log_bytes + other.log_bytes,
            data_bytes: self.data_bytes + other.data_bytes,
            reply_bytes: self.reply_bytes + other.reply_bytes,
            memory_bytes: self.memory_bytes + other.memory_bytes,
        }
    }
}
