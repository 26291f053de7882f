//! When the leader frees the due fields of hashes. The [background writer](crate::background_writer) sends each sweep, also on a node without a
//! Redis port.
//!
//! `due-fields-are-swept`: A leader with due fields begins a sweep in any turn in which none is open. No timer delays
//! it, because reads of those fields wait for the stamp of its entry.
//!
//! A sweep normally has one part, which is one program. Writers have many programs open, so they can outrun that. The next
//! sweep then has more parts. All of them join the leader's queue together, so the writers wait behind them.

use std::time::Duration;
use synod_engine::backlog::BacklogGrowth;
use synod_engine::machine::Machine;
use synod_paxos::Role;
use synod_paxos::time::Time;
use synod_redis::program::RedisUnit;
use synod_redis::sweep;

/// The pause after a sweep has failed, as it does on full disks.
const RETRY_AFTER: Duration = Duration::from_millis(100);
/// Limit for the parts of a sweep. They take about a second, which is as long as a write may be queued.
const PARTS_MAX: usize = 128;
/// The work that each field of growth adds to a sweep, in fields. A hash of one field costs as much as four fields, so
/// the value must be higher than that to make up for the growth.
const WORK_PER_GROWN_FIELD: usize = 6;

/// This node's sweeps.
#[derive(Debug, Default)]
pub(crate) struct Sweeper {
    phase: Phase,
    /// Whether the last sweep had too few parts for all due fields.
    is_behind: bool,
    /// The growth of the fields with a TTL. Other elements never need a sweep, so they must not hurry one.
    growth: BacklogGrowth,
}

#[derive(Debug, Default)]
enum Phase {
    #[default]
    Idle,
    /// These parts wait for the background writer.
    Planned(Vec<Vec<RedisUnit>>),
    Open,
    PausedUntil(Time),
}

impl Sweeper {
    /// Returns whether a sweep waits for the background writer.
    pub(crate) fn on_turn(&mut self, machine: &Machine, now: Time) -> bool {
        if matches!(self.phase, Phase::PausedUntil(end) if now >= end) {
            self.phase = Phase::Idle;
        }
        if self.is_due(machine, now) {
            self.plan(machine, now);
        } else if matches!(self.phase, Phase::Idle) {
            self.is_behind = false;
        }
        matches!(self.phase, Phase::Planned(_))
    }

    /// Whether a sweep should begin.
    pub(crate) fn is_due(&self, machine: &Machine, now: Time) -> bool {
        let state = machine.state();
        state.next_field_expiry().is_some_and(|deadline| deadline <= machine.log_time(now))
            && matches!((&self.phase, machine.replica().role()), (Phase::Idle, Role::Leader(_)))
    }

    fn plan(&mut self, machine: &Machine, now: Time) {
        let state = machine.state();
        let growth = self.growth.measure(state.expiring_fields(), self.is_behind);
        let count = PARTS_MAX.min(1 + (growth * WORK_PER_GROWN_FIELD).div_ceil(sweep::PART_FIELDS_MAX));

        let mut parts = sweep::parts(state, machine.log_time(now));
        self.phase = Phase::Planned(parts.by_ref().take(count).collect());
        self.is_behind = parts.next().is_some();
    }

    /// Takes the parts of the planned sweep, which is then open.
    pub(crate) fn begin(&mut self) -> Option<Vec<Vec<RedisUnit>>> {
        let Phase::Planned(parts) = &mut self.phase else { return None };
        let parts = std::mem::take(parts);
        self.phase = Phase::Open;
        Some(parts)
    }

    /// All parts of the open sweep have ended.
    pub(crate) fn end(&mut self, is_committed: bool, now: Time) {
        self.phase = if is_committed { Phase::Idle } else { Phase::PausedUntil(now + RETRY_AFTER) };
    }
}
