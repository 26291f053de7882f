//! One run: it is played from a seed, and can then be replayed with fewer steps.

use super::coverage::Coverage;
use super::setup::Setup;
use super::step::Step;
use super::world::World;
use super::{healing, schedule};
use fastrand::Rng;
use std::cell::Cell;
use std::fmt;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;
use synod_paxos::NodeId;
use synod_paxos::rules::Rules;

/// One run in this many ends with a test of liveness, which costs as much as several runs.
const HEALING_ONE_IN: u64 = 8;

/// The message of a failed check, or of an assertion in the replica.
pub(crate) struct Violation(String);

impl Violation {
    pub(crate) fn invariant(&self) -> &str {
        self.0.split_once(':').map_or(&self.0, |(name, _)| name)
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

thread_local! {
    static IS_CATCHING: Cell<bool> = const { Cell::new(false) };
}

/// Turns a panic into a violation without printing it: shrinking provokes thousands.
fn catch(work: impl FnOnce()) -> Result<(), Violation> {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let report = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if !IS_CATCHING.get() {
                report(info);
            }
        }));
    });
    IS_CATCHING.set(true);
    let result = panic::catch_unwind(AssertUnwindSafe(work));
    IS_CATCHING.set(false);
    result.map_err(|payload| match payload.downcast::<String>() {
        Ok(text) => Violation(*text),
        Err(payload) => Violation(payload.downcast_ref::<&str>().copied().unwrap_or("a panic").into()),
    })
}

pub(crate) struct Run {
    setup: Setup,
    steps: Vec<(NodeId, Step)>,
    ends_with_healing: bool,
}

impl Run {
    /// Plays the schedule of `seed` to its end, or to its first violation.
    pub(crate) fn play(seed: u64, rules: Rules) -> (Run, Result<Coverage, Violation>) {
        let mut random = Rng::with_seed(seed);
        let setup = Setup::draw(&mut random, rules);
        let mut world = World::new(&setup);
        let mut run = Run { setup, steps: Vec::new(), ends_with_healing: false };

        let outcome = catch(|| {
            schedule::play(&mut world, &mut random, &mut run.steps);
            if seed.is_multiple_of(HEALING_ONE_IN) {
                run.ends_with_healing = true;
                healing::heal(&mut world);
            }
        });

        match outcome {
            Ok(()) => (run, Ok(world.coverage)),
            Err(violation) => (run, Err(violation)),
        }
    }

    fn replay(&self, steps: &[(NodeId, Step)], is_traced: bool) -> Result<(), Violation> {
        let mut world = World::new(&self.setup);
        world.is_traced = is_traced;
        catch(|| {
            for (id, step) in steps {
                world.take(*id, step);
            }
            if self.ends_with_healing {
                healing::heal(&mut world);
            }
        })
    }

    /// Removes steps for as long as the same invariant fails.
    pub(crate) fn shrink(&mut self, violation: &Violation) {
        loop {
            let before = self.steps.len();
            for count in [64, 16, 4, 2, 1] {
                for first in (0..self.steps.len()).rev().step_by(count) {
                    let end = self.steps.len().min(first + count);
                    let fewer = [&self.steps[..first], &self.steps[end..]].concat();
                    if self.replay(&fewer, false).is_err_and(|other| other.invariant() == violation.invariant()) {
                        self.steps = fewer;
                    }
                }
            }
            if self.steps.len() == before {
                return;
            }
        }
    }

    /// Replays the run, and prints each step with its messages and records.
    pub(crate) fn print(&self) -> Result<(), Violation> {
        println!("{}; {} steps", self.setup, self.steps.len());
        self.replay(&self.steps, true)
    }
}
