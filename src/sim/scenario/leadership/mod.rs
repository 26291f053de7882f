//! The search that checks leadership by its outcome: the latency, rate and failures that the clients of healthy nodes see.
//!
//! A seed draws sites, links and loads. `--search harm` adds hiccups, and `--search sickness` an illness at any node. The run
//! is compared with a *control*. Invariants:
//! * `safeguards-do-no-harm`: Without an illness, no leader steps aside as sick, and the clients are no worse off than without
//!   the adaptive rules. Those are the complaints, the growing election timeout and the forward window.
//! * `right-node-leads`: Seconds after a leader has fallen sick, the clients are about as well off as if the healthy voter with
//!   the nearest quorum had led from the start.
//! * `sick-follower-costs-nothing`: Beside a sick follower, the clients are no worse off than if it were stopped.
//!
//! Two runs also differ by chance. So a seed that looks worse is repeated with other message delays, and the sums are compared.
//!
//! Every fourth seed with an illness is one of the [`cases`] at a single site.
//!
//! `shape`: what a seed draws. `run`: one run of it, and what counts in it. `clients`: its requests. `experience`: what they have
//! seen. `limits`: what excuses a seed that is worse than its control.

mod clients;
mod experience;
mod limits;
mod run;
mod shape;

use super::sickness::cases;
use crate::report::Violation;
use experience::Tolerance;
use limits::Sums;
use run::Variant;
use shape::{Ailment, FIRST_LEADER, Shape};
use std::cell::LazyCell;

/// A seed fails if its sums are still worse after this many pairs of runs. A rare event, such as a lost lock, needs many.
const PAIRS_MAX: u32 = 64;
/// The same with an illness, whose runs are longer.
const SICK_PAIRS_MAX: u32 = 8;
const SEEDS_PER_CASE: u64 = 4;

/// Runs a seed without an illness, and describes what its clients have seen. A violation of safety panics, as in every
/// [`Scenario`](crate::Scenario).
pub fn run_healthy(seed: u64) -> Result<String, Violation> {
    let shape = Shape::healthy(seed);
    let mut sums = Sums::default();

    loop {
        sums.seen += run::run(&shape, sums.seen.runs, Variant::AsDrawn).seen;
        sums.control += run::run(&shape, sums.control.runs, Variant::WithoutSafeguards).seen;
        let Some(harm) = sums.seen.worse_than(&sums.control, Tolerance::of_chance(&shape)) else {
            return Ok(sums.seen.to_string());
        };

        if let Some(limit) = limits::of_healthy_cluster(&shape, &sums) {
            return Ok(format!("{}; limit: {limit}", sums.seen));
        }
        if sums.seen.deposed > 0 || sums.seen.runs >= PAIRS_MAX {
            return Err(violation("safeguards-do-no-harm", harm, &sums, &shape));
        }
    }
}

/// Runs a seed with an illness, and describes what its clients have seen.
pub fn run_sick(seed: u64) -> Result<String, Violation> {
    if seed.is_multiple_of(SEEDS_PER_CASE) {
        return cases::run(seed / SEEDS_PER_CASE).map(|reached| format!("{reached:?}"));
    }

    let (shape, ailment) = Shape::sick(seed);
    let seen = judge_sick(&shape)?;
    let Ailment { node, illness } = ailment;
    Ok(format!("{illness:?} at {node}: {seen}"))
}

fn judge_sick(shape: &Shape) -> Result<String, Violation> {
    // Heavy load is an excuse only if the seed has such a load, and passes without it.
    let is_load_to_blame = LazyCell::new(|| shape.without_heavy_load().is_some_and(|light| judge_sick(&light).is_ok()));

    if shape.ailment.is_some_and(|ailment| ailment.node == FIRST_LEADER) {
        judge_sick_leader(shape, &|| *is_load_to_blame)
    } else {
        judge_sick_follower(shape, &|| *is_load_to_blame)
    }
}

fn judge_sick_leader(shape: &Shape, is_load_to_blame: &dyn Fn() -> bool) -> Result<String, Violation> {
    let mut sums = Sums::default();

    loop {
        let outcome = run::run(shape, sums.seen.runs, Variant::AsDrawn);
        let best = shape.best_leader(outcome.leader);
        let tolerance = if outcome.leader == Some(FIRST_LEADER) {
            Tolerance::of_mild_illness(shape)
        } else {
            Tolerance::of_hand_over(shape)
        };
        sums.seen += outcome.seen;
        sums.control += run::run(shape, sums.control.runs, Variant::LedBy(best)).seen;
        let Some(harm) = sums.seen.worse_than(&sums.control, tolerance) else { return Ok(sums.seen.to_string()) };

        if let Some(limit) = limits::of_sick_leader(shape, &mut sums, &outcome, best, is_load_to_blame) {
            return Ok(format!("{}; limit: {limit}", sums.seen));
        }
        if sums.seen.runs >= SICK_PAIRS_MAX {
            let leader = outcome.leader.map_or("no leader".into(), |leader| leader.to_string());
            let harm = format!("{harm} under {leader} than under {best}");
            return Err(violation("right-node-leads", &harm, &sums, shape));
        }
    }
}

fn judge_sick_follower(shape: &Shape, is_load_to_blame: &dyn Fn() -> bool) -> Result<String, Violation> {
    let mut sums = Sums::default();

    loop {
        sums.seen += run::run(shape, sums.seen.runs, Variant::AsDrawn).seen;
        sums.control += run::run(shape, sums.control.runs, Variant::SickNodeStopped).seen;
        let Some(harm) = sums.seen.worse_than(&sums.control, Tolerance::of_chance(shape)) else {
            return Ok(sums.seen.to_string());
        };

        if let Some(limit) = limits::of_sick_follower(shape, &mut sums, is_load_to_blame) {
            return Ok(format!("{}; limit: {limit}", sums.seen));
        }
        if sums.seen.runs >= SICK_PAIRS_MAX {
            let harm = format!("{harm}\nwithout the illness: {}", sums.cured);
            return Err(violation("sick-follower-costs-nothing", &harm, &sums, shape));
        }
    }
}

fn violation(rule: &'static str, harm: &str, Sums { seen, control, .. }: &Sums, shape: &Shape) -> Violation {
    Violation { rule, text: format!("{harm}\nas drawn: {seen}\ncontrol: {control}\n{shape}") }
}
