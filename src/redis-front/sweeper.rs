//! When the leader frees the due fields of hashes. The [background writer](crate::background_writer) sends each sweep, also on a node without a
//! Redis port.
//!
//! `due-fields-are-swept`: A leader with due fields begins a sweep in any turn in which none is open. No timer delays
//! it, because reads of those fields wait for the stamp of its entry.

use std::time::Duration;
use synod_engine::machine::Machine;
use synod_paxos::Role;
use synod_paxos::time::Time;
use synod_proto::versions::Capability;
use synod_redis::program::RedisUnit;
use synod_redis::sweep;

/// The pause after a sweep has failed, as it does on full disks.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// The state of this node's sweep.
#[derive(Debug, Default)]
pub(crate) enum Sweeper {
    #[default]
    Idle,
    /// These units wait for the background writer.
    Planned(Vec<RedisUnit>),
    Open,
    PausedUntil(Time),
}

impl Sweeper {
    /// Returns whether a sweep waits for the background writer.
    pub(crate) fn on_turn(&mut self, machine: &Machine, now: Time) -> bool {
        if matches!(self, Sweeper::PausedUntil(end) if now >= *end) {
            *self = Sweeper::Idle;
        }
        if self.is_due(machine, now) {
            *self = Sweeper::Planned(sweep::units(machine.state(), machine.log_time(now)));
        }
        matches!(self, Sweeper::Planned(_))
    }

    /// Whether a sweep should begin.
    pub(crate) fn is_due(&self, machine: &Machine, now: Time) -> bool {
        let state = machine.state();
        state.next_field_expiry().is_some_and(|deadline| deadline <= machine.log_time(now))
            && matches!((self, machine.replica().role()), (Sweeper::Idle, Role::Leader(_)))
            && Capability::Redis8.is_in(state.version())
    }

    /// Takes the planned sweep, which is then open.
    pub(crate) fn begin(&mut self) -> Option<Vec<RedisUnit>> {
        let Sweeper::Planned(units) = self else { return None };
        let units = std::mem::take(units);
        *self = Sweeper::Open;
        Some(units)
    }

    pub(crate) fn end(&mut self, has_failed: bool, now: Time) {
        *self = if has_failed { Sweeper::PausedUntil(now + RETRY_AFTER) } else { Sweeper::Idle };
    }
}
