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
//! The search makes an exception only for a limit that `docs/guarantees.md` or its reference states, and says so in the line of
//! that seed. Every fourth seed with an illness is one of the [`cases`] at a single site.
//!
//! `shape`: what a seed draws. `run`: one run of it. `clients`: its requests. `experience`: what they have seen.

mod clients;
mod experience;
mod run;
mod shape;

use super::sickness::cases;
use crate::report::Violation;
use experience::{Experience, Tolerance};
use run::{Outcome, Variant};
use shape::{Ailment, FIRST_LEADER, Shape};
use std::cell::LazyCell;
use synod_paxos::NodeId;

/// A seed fails if its sums are still worse after this many pairs of runs. A rare event, such as a lost lock, needs many.
const PAIRS_MAX: u32 = 64;
/// The same with an illness, whose runs are longer.
const SICK_PAIRS_MAX: u32 = 8;
const SEEDS_PER_CASE: u64 = 4;

/// Runs a seed without an illness, and describes what its clients have seen. A violation of safety panics, as in every
/// [`Scenario`](crate::Scenario).
pub fn run_healthy(seed: u64) -> Result<String, Violation> {
    let shape = Shape::healthy(seed);
    let tolerance = Tolerance::of_chance(&shape);
    let mut seen = Experience::default();
    let mut control = Experience::default();

    loop {
        seen += run::run(&shape, seen.runs, Variant::AsDrawn).seen;
        control += run::run(&shape, control.runs, Variant::WithoutSafeguards).seen;
        let Some(harm) = seen.worse_than(&control, tolerance) else { return Ok(seen.to_string()) };

        if let Some(limit) = limit_of_full_links(&shape, &seen, &control) {
            return Ok(format!("{seen}; limit: {limit}"));
        }
        if seen.deposed > 0 || seen.runs >= PAIRS_MAX {
            return Err(violation("safeguards-do-no-harm", harm, &seen, &control, &shape));
        }
    }
}

/// The limit that excuses a healthy cluster whose links are full, if there is one.
fn limit_of_full_links(shape: &Shape, seen: &Experience, control: &Experience) -> Option<&'static str> {
    if seen.deposed > 0 {
        let is_always_full = shape.can_hold_up_heartbeats() && has_standing_queue(shape, control);
        let is_excused = (is_always_full || shape.has_burst_on_full_link()) && seen.carries_share_of(control, 0.9);
        return is_excused.then_some("a full link can replace a healthy leader");
    }

    if !is_overloaded(shape, control) {
        None
    } else if seen.carries_share_of(control, 0.9) {
        Some("overloaded links carry as many bytes, but other requests fail")
    } else if has_elections_from_load(shape, control) && seen.carries_share_of(control, 0.5) {
        Some("a raised timeout can keep the leader with the thinnest link")
    } else {
        None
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
    if shape.ailment.is_some_and(|ailment| ailment.node == FIRST_LEADER) {
        judge_sick_leader(shape)
    } else {
        judge_sick_follower(shape)
    }
}

fn judge_sick_leader(shape: &Shape) -> Result<String, Violation> {
    let is_load_to_blame = LazyCell::new(|| passes_without_heavy_load(shape));
    let mut seen = Experience::default();
    let mut control = Experience::default();
    let mut cured = Experience::default();

    loop {
        let outcome = run::run(shape, seen.runs, Variant::AsDrawn);
        let best = shape.best_leader(outcome.leader);
        let has_stayed = outcome.leader == Some(FIRST_LEADER);
        let tolerance = if has_stayed {
            Tolerance::of_mild_illness(shape)
        } else {
            Tolerance::of_hand_over(shape)
        };
        seen += outcome.seen;
        control += run::run(shape, control.runs, Variant::LedBy(best)).seen;
        let Some(harm) = seen.worse_than(&control, tolerance) else { return Ok(seen.to_string()) };

        if is_overloaded(shape, &control) {
            return Ok(format!("{seen}; limit: the links are overloaded under any leader"));
        }
        if has_stayed && shape.distance_hides_slow_disk() {
            return Ok(format!("{seen}; limit: the other voters' votes are no earlier than those of the slow disk"));
        }
        if has_stayed {
            cured += run::run(shape, cured.runs, Variant::WithoutIllness).seen;
            if seen.worse_than(&cured, tolerance).is_none() {
                return Ok(format!("{seen}; limit: a leader stays if its illness adds little delay"));
            }
        }
        if has_stayed && shape.hides_backlog_from_followers() {
            return Ok(format!("{seen}; limit: a link with a queue for each connection hides the leader's backlog"));
        }
        if has_stayed && *is_load_to_blame {
            return Ok(format!("{seen}; limit: heavy load hides the illness"));
        }
        if has_elections_from_load(shape, &seen) && *is_load_to_blame {
            return Ok(format!("{seen}; limit: writes that hold up the heartbeats cause elections"));
        }
        if !has_stayed && had_no_choice(shape, &outcome, best, tolerance) {
            return Ok(format!("{seen}; limit: an election or a lone critic has decided the successor"));
        }

        if seen.runs >= SICK_PAIRS_MAX {
            let leader = outcome.leader.map_or("no leader".into(), |leader| leader.to_string());
            let harm = format!("{harm} under {leader} than under {best}");
            return Err(violation("right-node-leads", &harm, &seen, &control, shape));
        }
    }
}

/// Whether the sick leader could not choose `best`, and the clients are as well off as the actual successor allows.
fn had_no_choice(shape: &Shape, outcome: &Outcome, best: NodeId, tolerance: Tolerance) -> bool {
    let Some(successor) = outcome.leader.filter(|leader| *leader != best) else { return false };
    (outcome.has_had_election || shape.may_have_lone_critic())
        && outcome.seen.worse_than(&run::run(shape, 0, Variant::LedBy(successor)).seen, tolerance).is_none()
}

fn judge_sick_follower(shape: &Shape) -> Result<String, Violation> {
    let is_load_to_blame = LazyCell::new(|| passes_without_heavy_load(shape));
    let tolerance = Tolerance::of_chance(shape);
    let mut seen = Experience::default();
    let mut stopped = Experience::default();
    let mut cured = Experience::default();

    loop {
        seen += run::run(shape, seen.runs, Variant::AsDrawn).seen;
        stopped += run::run(shape, stopped.runs, Variant::SickNodeStopped).seen;
        let Some(harm) = seen.worse_than(&stopped, tolerance) else { return Ok(seen.to_string()) };

        cured += run::run(shape, cured.runs, Variant::WithoutIllness).seen;
        if seen.worse_than(&cured, tolerance).is_none() {
            return Ok(format!("{seen}; limit: any follower takes its share of the leader's link"));
        }
        if is_overloaded(shape, &cured) {
            return Ok(format!("{seen}; limit: the links are overloaded without the illness too"));
        }
        let is_near = |control| seen.worse_than(control, Tolerance::of_shared_link(shape)).is_none();
        if (is_near(&stopped) || is_near(&cured)) && *is_load_to_blame {
            return Ok(format!("{seen}; limit: under heavy load, the sick follower's share of the link is wasted"));
        }
        if has_elections_from_load(shape, &seen) && *is_load_to_blame {
            return Ok(format!("{seen}; limit: writes that hold up the heartbeats cause elections"));
        }

        if seen.runs >= SICK_PAIRS_MAX {
            let harm = format!("{harm}\nwithout the illness: {cured}");
            return Err(violation("sick-follower-costs-nothing", &harm, &seen, &stopped, shape));
        }
    }
}

/// Whether writes hold up the heartbeats, and even the requests of the control fail or queue up.
fn is_overloaded(shape: &Shape, control: &Experience) -> bool {
    shape.can_hold_up_heartbeats() && (control.failed > 0 || has_standing_queue(shape, control))
}

/// Whether the mean request waits longer than any distance explains.
fn has_standing_queue(shape: &Shape, control: &Experience) -> bool {
    control.latency() > 2 * shape.election_timeout
}

fn has_elections_from_load(shape: &Shape, runs: &Experience) -> bool {
    shape.can_hold_up_heartbeats() && runs.ballots > 0
}

/// A limit for heavy load excuses a seed only if it has such a load, and the same illness does no harm without it.
fn passes_without_heavy_load(shape: &Shape) -> bool {
    shape.without_heavy_load().is_some_and(|light| judge_sick(&light).is_ok())
}

fn violation(rule: &'static str, harm: &str, seen: &Experience, control: &Experience, shape: &Shape) -> Violation {
    Violation { rule, text: format!("{harm}\nas drawn: {seen}\ncontrol: {control}\n{shape}") }
}
