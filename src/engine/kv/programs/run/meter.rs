//! The budget of a running program, in steps or in time.

use crate::kv::programs::interface::Stop;
use crate::timer::{TimeLimit, Timer};
use synod_paxos::{LogTime, Slot};

/// Counts steps, and remembers why a unit must end.
pub(super) struct Meter {
    pub(super) unit_steps: u64,
    /// The part of `unit_steps` that a unit gets in this attempt, and whether one has needed more.
    pub(super) attempt_steps: u64,
    pub(super) is_cut_short: bool,
    /// The time limit of a slow unit. `reached` is set once the unit has stopped at a time limit.
    pub(super) time_limit: Option<TimeLimit>,
    pub(super) reached: Option<TimeLimit>,
    /// If there is a timer, it limits the unit instead of the sum of its steps. The steps then decide when to read the
    /// clock, which is whenever `spent` reaches `check_at`.
    pub(super) timer: Option<Timer>,
    pub(super) check_at: u64,
    /// Steps of the program, and their number when this unit began.
    pub(super) spent: u64,
    pub(super) spent_before: u64,
    /// The leader's clock and the next slot, for a read-only program. If the program meets a key that is due by this
    /// clock but not yet by log time, it waits for that slot.
    pub(super) waits_by: Option<(LogTime, Slot)>,
    pub(super) stopped: Option<Stop>,
    pub(super) waits_for: Slot,
}

impl Meter {
    pub(super) fn left(&self) -> u64 {
        let spent = if self.timer.is_some() { 0 } else { self.spent - self.spent_before };
        self.attempt_steps.saturating_sub(spent)
    }

    pub(super) fn expect(&mut self, steps: u64) -> Result<(), Stop> {
        if let Some(stop) = &self.stopped {
            return Err(stop.clone());
        }
        if steps > self.left() && self.attempt_steps < self.unit_steps {
            self.is_cut_short = true;
            return Err(self.stop(Stop::Later));
        }
        Ok(())
    }

    #[inline]
    pub(super) fn spend(&mut self, steps: u64) -> Result<(), Stop> {
        if self.stopped.is_some() || self.timer.is_some() || steps > self.left() {
            self.check(steps)?;
        }
        self.spent += steps;
        Ok(())
    }

    /// The slow path of `spend`: fails if the unit is stopped already, or if `steps` would exceed its budget or time.
    #[cold]
    fn check(&mut self, steps: u64) -> Result<(), Stop> {
        self.expect(steps)?;

        // Work is charged before it is done. So work that exceeds the budget never runs, and is not added to `spent`.
        if let Some(timer) = &self.timer
            && self.spent.saturating_add(steps) >= self.check_at
        {
            timer.check(steps).map_err(|limit| self.reach(limit))?;
            self.check_at = self.spent + steps + Timer::CHECK_STEPS;
        }
        if steps > self.left() {
            return Err(match self.time_limit {
                Some(limit) => self.reach(limit),
                None => self.stop(Stop::Steps(self.unit_steps)),
            });
        }
        Ok(())
    }

    fn reach(&mut self, limit: TimeLimit) -> Stop {
        self.reached = Some(limit);
        self.stop(Stop::Time(limit))
    }

    pub(super) fn stop(&mut self, stop: Stop) -> Stop {
        self.stopped.insert(stop).clone()
    }

    pub(super) fn wait_for(&mut self, slot: Slot) -> Stop {
        self.waits_for = self.waits_for.max(slot);
        self.stop(Stop::Later)
    }

    pub(super) fn check_deadline(&mut self, deadline: Option<LogTime>) -> Result<(), Stop> {
        match deadline.zip(self.waits_by) {
            Some((deadline, (clock, slot))) if deadline <= clock => Err(self.wait_for(slot)),
            _ => Ok(()),
        }
    }
}
