//! What a caller decides before a program runs: its slot, its time, its budget and whether it may write.

use crate::kv::programs::interface::{Stop, UNIT_STEPS};
use crate::kv::state::State;
use synod_paxos::{LogTime, Slot};
use synod_proto::kv::command::Command;

/// Decides whether a program may add this many bytes to the usage.
pub type SpaceCheck<'a> = dyn Fn(u64) -> Result<(), Stop> + 'a;

/// The circumstances in which a program runs.
#[derive(Clone, Copy)]
pub struct Terms<'a> {
    /// The slot of the entry that will hold its effects.
    pub slot: Slot,
    /// The log time: for a program that may write, the stamp of that entry.
    pub now: LogTime,
    /// The Unix time in milliseconds.
    pub unix_ms: u64,
    /// The seed of its random numbers.
    pub seed: u64,
    /// The budget of each unit.
    pub unit_steps: u64,
    /// No further unit begins after this many steps.
    pub turn_steps: u64,
    /// Whether it may write.
    pub access: Access<'a>,
}

/// Whether a program may write, and which keys are due for it.
#[derive(Clone, Copy)]
pub enum Access<'a> {
    /// Keys that are due at [`Terms::now`] are absent, as they will be when the entry is applied.
    Write(&'a SpaceCheck<'a>),
    /// `reads-wait-for-expiry`: it waits if it meets a key that is due by the leader's clock, and not yet by the log.
    Read {
        /// The leader's clock; `None` before version 3 of the protocol.
        clock: Option<LogTime>,
    },
}

impl Terms<'_> {
    /// The seed for the program of `command`. A checker that runs it again gets the same numbers.
    pub fn seed_of<B>(command: &Command<B>) -> u64 {
        command.writer.id() as u64 ^ command.number.rotate_left(32)
    }

    /// Terms for a program that may write after `state`, with the default budget and unlimited space.
    pub fn after(state: &State, now: LogTime, unix_ms: u64) -> Terms<'static> {
        Terms {
            slot: state.applied().next(),
            now: now.max(state.log_time()),
            unix_ms,
            seed: state.digest(),
            unit_steps: UNIT_STEPS,
            turn_steps: u64::MAX,
            access: Access::Write(&|_| Ok(())),
        }
    }
}
