//! The budget of the running script.
//!
//! Steps are counted for calls, loop iterations and the work of the libraries. What an instruction costs also depends on
//! its operands, which Luau does not report. So a real node also measures the time, and charges whichever is more.
//! If the unit has a timer, as a slow one does, only that timer can exhaust the budget.

use std::cell::Cell;
use std::time::Duration;
use synod_engine::program::{BYTES_PER_STEP, Clocks, STEP_NANOS_MAX, Timer};

/// Once the wall time for its budget has passed, a script is ended only if it has also used 1/`CPU_SHARE` of that time
/// on the CPU. On a busy machine, a long script must not cost the leadership, and a short one must not fail because
/// other processes ran.
const CPU_SHARE: u32 = 10;
/// A shorter time is not worth another reading of the CPU clock.
const SHORT: Duration = Duration::from_millis(1);
/// The coarse clock may stand still for about as long as this many steps take. A smaller budget needs the exact one.
const COARSE_STEPS: u64 = 400_000;

/// Why a script was ended. It cannot catch that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Halt {
    Steps,
    Memory,
    Recursion,
    /// A command has ended the unit.
    Unit,
    /// The script's reply is too long.
    Reply,
}

#[derive(Debug, Default)]
pub(super) struct Meter {
    clocks: Option<Clocks>,
    /// The memory limit of the script, and of each string that a library builds for it.
    pub(super) memory_bytes: Cell<usize>,
    budget: Cell<u64>,
    timer: Cell<Option<Timer>>,
    spent: Cell<u64>,
    /// [`Meter::count`] reads the clock once `spent` has reached this.
    check_at: Cell<u64>,
    halt: Cell<Option<Halt>>,
    /// The wall and CPU times at the start.
    started: Cell<(Duration, Duration)>,
    /// The wall time at which the CPU clock was last read for a start, and that reading.
    cpu_reading: Cell<Option<(Duration, Duration)>>,
    /// The budget cannot run out of time before this wall time.
    due: Cell<Duration>,
    /// The last reading of the coarse clock.
    tick: Cell<Duration>,
}

impl Meter {
    pub(super) fn new(clocks: Option<Clocks>) -> Meter {
        Meter { clocks, ..Meter::default() }
    }

    pub(super) fn start(&self, budget: u64, timer: Option<Timer>) {
        self.timer.set(timer);
        self.budget.set(budget);
        self.spent.set(0);
        self.check_at.set(Timer::CHECK_STEPS.min(budget));
        self.halt.set(None);

        if let Some(clocks) = self.clocks {
            // Reuse a recent reading of the CPU clock, because each one takes a system call. That overcharges the
            // script by less than the reading's age.
            let now = (clocks.wall)();
            let recent = self.cpu_reading.get().filter(|(at, _)| now.saturating_sub(*at) < SHORT);
            let reading = recent.unwrap_or_else(|| (now, (clocks.cpu)()));
            self.cpu_reading.set(Some(reading));
            self.started.set((now, reading.1));
            self.due.set(self.started.get().0.saturating_add(self.time_max()));
        }
    }

    fn time_max(&self) -> Duration {
        Duration::from_nanos(self.budget.get().saturating_mul(STEP_NANOS_MAX))
    }

    /// Spends steps and checks the clock. Use it for work that may take much longer than its steps suggest.
    pub(super) fn spend(&self, steps: u64) -> Result<(), Halt> {
        let spent = self.spent.get().saturating_add(steps);
        self.spent.set(spent);

        // With a timer, only time limits the script. The timer is checked when the coarse clock has advanced, or for a
        // large piece of work. Without one, both the steps and the time that they stand for are limits.
        let next_check = spent.saturating_add(Timer::CHECK_STEPS);
        let (check_at, is_over) = match self.timer.get() {
            Some(timer) => {
                (next_check, (self.has_ticked() || steps >= Timer::CHECK_STEPS) && timer.check(steps).is_err())
            }
            None => (next_check.min(self.budget.get()), spent > self.budget.get() || self.is_overdue()),
        };

        self.check_at.set(check_at);
        if is_over {
            self.stop(Halt::Steps);
        }
        self.halt.get().map_or(Ok(()), Err)
    }

    /// Spends steps for work whose time they bound. It checks the clock only once per [`Timer::CHECK_STEPS`] steps, or
    /// at the end of the budget.
    #[inline]
    pub(super) fn count(&self, steps: u64) -> Result<(), Halt> {
        let spent = self.spent.get().saturating_add(steps);
        if spent >= self.check_at.get() {
            return self.spend(steps);
        }
        self.spent.set(spent);
        self.halt.get().map_or(Ok(()), Err)
    }

    /// Spends the steps for one value that is converted between Lua and Rust.
    pub(super) fn spend_value(&self, bytes: usize) -> Result<(), Halt> {
        self.spend(value_steps(bytes))
    }

    /// The same for a value that is only copied.
    pub(super) fn count_value(&self, bytes: usize) -> Result<(), Halt> {
        self.count(value_steps(bytes))
    }

    fn has_ticked(&self) -> bool {
        let tick = self.clocks.as_ref().map(|clocks| (clocks.coarse)());
        tick.is_some_and(|tick| self.tick.replace(tick) != tick)
    }

    fn is_overdue(&self) -> bool {
        let Some(clocks) = &self.clocks else { return false };
        if self.budget.get() >= COARSE_STEPS && !self.has_ticked() {
            return false;
        }

        let now = (clocks.wall)();
        if now < self.due.get() {
            return false;
        }

        // The wall time is over, but only the CPU time that the script has used counts against it.
        let used = (clocks.cpu)().saturating_sub(self.started.get().1);
        let left = (self.time_max() / CPU_SHARE).saturating_sub(used);
        self.due.set(now.saturating_add(left));
        left.is_zero()
    }

    /// Ends the script, and returns the first reason for that.
    pub(super) fn stop(&self, why: Halt) -> Halt {
        let first = self.halt.get().unwrap_or(why);
        self.halt.set(Some(first));
        first
    }

    pub(super) fn halt(&self) -> Option<Halt> {
        self.halt.get()
    }

    /// The steps that were counted since the start.
    pub(super) fn counted(&self) -> u64 {
        self.spent.get()
    }

    /// The time since the start. Without clocks, steps stand for time.
    pub(super) fn elapsed(&self) -> Duration {
        match self.clocks {
            Some(clocks) => (clocks.wall)().saturating_sub(self.started.get().0),
            None => Duration::from_nanos(self.counted().saturating_mul(STEP_NANOS_MAX)),
        }
    }

    /// The steps that the script has cost.
    pub(super) fn total(&self) -> u64 {
        let (wall, cpu) = self.started.get();
        let time = self.clocks.map_or(Duration::ZERO, |clocks| match (clocks.wall)().saturating_sub(wall) {
            short if short < SHORT => short,
            _ => (clocks.cpu)().saturating_sub(cpu),
        });
        self.counted().max(time.as_nanos() as u64 / STEP_NANOS_MAX)
    }
}

fn value_steps(bytes: usize) -> u64 {
    10 + (bytes / BYTES_PER_STEP) as u64
}
