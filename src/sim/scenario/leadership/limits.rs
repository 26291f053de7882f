//! The limits under which a seed passes although it is worse than its control.
//!
//! With an illness, every limit bounds the harm, because it compares the seed with a second control. A seed that only has a
//! plausible reason to be worse, such as heavy load, falls short. Without an illness, the limits apply only to overloaded
//! links. They require a share of the control's written bytes, and do not bound latency or failures.
//!
//! Each function returns the first limit that applies, in the words that the seed's line shows. Some checks make further runs.

use super::experience::{Experience, Tolerance};
use super::run::{self, Outcome, Variant};
use super::shape::{FIRST_LEADER, Shape};
use synod_paxos::NodeId;

/// The sums of a seed's runs so far.
#[derive(Default)]
pub(super) struct Sums {
    pub(super) seen: Experience,
    pub(super) control: Experience,
    /// The runs without the illness. They are made only when a limit needs them.
    pub(super) cured: Experience,
    /// The runs under the best leader that each run as drawn could choose. They too are made only when a limit needs them.
    pub(super) attainable: Experience,
}

/// A limit for a cluster without an illness.
pub(super) fn of_healthy_cluster(shape: &Shape, Sums { seen, control, .. }: &Sums) -> Option<&'static str> {
    if seen.deposed > 0 {
        let is_always_full = shape.can_overload_links() && has_standing_queue(shape, control);
        let is_excused = (is_always_full || shape.has_burst_on_full_link()) && seen.carries_share_of(control, 0.9);
        return is_excused.then_some("a full link can replace a healthy leader");
    }

    if !is_overloaded(shape, control) {
        None
    } else if seen.carries_share_of(control, 0.9) {
        Some("overloaded links carry as many bytes, but other requests fail")
    } else if control.ballots > 0 && seen.carries_share_of(control, 0.5) {
        Some("a raised timeout can keep the leader with the thinnest link")
    } else {
        None
    }
}

/// A limit for a sick leader. `outcomes` are the runs as drawn.
pub(super) fn of_sick_leader(shape: &Shape, sums: &mut Sums, outcomes: &[Outcome]) -> Option<&'static str> {
    if outcomes.last()?.leader == Some(FIRST_LEADER) {
        while sums.cured.runs < sums.seen.runs {
            sums.cured += run::run(shape, sums.cured.runs, Variant::WithoutIllness).seen;
        }
        let is_mild = sums.seen.worse_than(&sums.cured, Tolerance::of_mild_illness(shape)).is_none();
        return is_mild.then_some("a leader stays if its illness adds little delay");
    }

    if outcomes.iter().all(|outcome| forced_successor(shape, outcome).is_none()) {
        return None;
    }
    for outcome in &outcomes[sums.attainable.runs as usize..] {
        let leader = forced_successor(shape, outcome).unwrap_or_else(|| shape.best_leader(outcome.leader));
        sums.attainable += run::run(shape, sums.attainable.runs, Variant::LedBy(leader)).seen;
    }
    let is_as_good = sums.seen.worse_than(&sums.attainable, Tolerance::of_hand_over(shape)).is_none();
    is_as_good.then_some("an election or a lone critic has decided the successor")
}

/// The successor of a sick leader that could not choose the best one.
fn forced_successor(shape: &Shape, outcome: &Outcome) -> Option<NodeId> {
    if outcome.has_handed_over && !shape.may_have_lone_critic() {
        return None;
    }
    outcome.leader.filter(|leader| *leader != FIRST_LEADER && *leader != shape.best_leader(outcome.leader))
}

/// A limit for a sick follower.
pub(super) fn of_sick_follower(
    shape: &Shape,
    sums: &mut Sums,
    is_load_to_blame: impl Fn() -> bool,
) -> Option<&'static str> {
    sums.cured += run::run(shape, sums.cured.runs, Variant::WithoutIllness).seen;
    let Sums { seen, control, cured, .. } = &*sums;
    let is_near = |other| seen.worse_than(other, Tolerance::of_shared_link(shape)).is_none();

    if seen.worse_than(cured, Tolerance::of_chance(shape)).is_none() {
        Some("any follower takes its share of the leader's link")
    } else if (is_near(control) || is_near(cured)) && is_load_to_blame() {
        Some("under heavy load, the sick follower's share of the link is wasted")
    } else {
        None
    }
}

/// Whether the writes can overload a link, and even the requests of `control` fail or queue up.
fn is_overloaded(shape: &Shape, control: &Experience) -> bool {
    shape.can_overload_links() && (control.failed > 0 || has_standing_queue(shape, control))
}

/// Whether the mean request waits longer than any distance explains.
fn has_standing_queue(shape: &Shape, control: &Experience) -> bool {
    control.latency() > 2 * shape.election_timeout
}
