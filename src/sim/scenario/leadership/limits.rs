//! The limits of `docs/guarantees.md` and its reference, which can excuse a seed that is worse than its control.
//!
//! Each function returns the first limit that applies, in the words that the seed's line shows. Some checks make further runs.

use super::experience::{Experience, Tolerance};
use super::run::{self, Outcome, Variant};
use super::shape::{FIRST_LEADER, Shape};
use synod_paxos::NodeId;

const ELECTIONS: &str = "writes that hold up the heartbeats cause elections";

/// The sums of a seed's runs so far.
#[derive(Default)]
pub(super) struct Sums {
    pub(super) seen: Experience,
    pub(super) control: Experience,
    /// The runs without the illness. They are made only when a limit needs them.
    pub(super) cured: Experience,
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

/// A limit for a sick leader, which `best` should have succeeded. `last` is the last run as drawn.
pub(super) fn of_sick_leader(
    shape: &Shape,
    sums: &mut Sums,
    last: &Outcome,
    best: NodeId,
    is_load_to_blame: impl Fn() -> bool,
) -> Option<&'static str> {
    if is_overloaded(shape, &sums.control) {
        return Some("the links are overloaded under any leader");
    }

    let limit = if last.leader == Some(FIRST_LEADER) {
        of_leader_that_stays(shape, sums, last, &is_load_to_blame)
    } else {
        had_no_choice(shape, last, best).then_some("an election or a lone critic has decided the successor")
    };
    limit.or_else(|| (has_elections_from_load(shape, &sums.seen) && is_load_to_blame()).then_some(ELECTIONS))
}

fn of_leader_that_stays(
    shape: &Shape,
    sums: &mut Sums,
    last: &Outcome,
    is_load_to_blame: impl Fn() -> bool,
) -> Option<&'static str> {
    if shape.distance_hides_slow_disk() {
        return Some("the other voters' votes are no earlier than those of the slow disk");
    }

    sums.cured += run::run(shape, sums.cured.runs, Variant::WithoutIllness).seen;
    if sums.seen.worse_than(&sums.cured, Tolerance::of_mild_illness(shape)).is_none() {
        Some("a leader stays if its illness adds little delay")
    } else if shape.has_queue_for_each_connection() && !last.has_piled_up_writes {
        Some("a link with a queue for each connection hides the leader's backlog")
    } else {
        is_load_to_blame().then_some("heavy load hides the illness")
    }
}

/// Whether the sick leader could not choose `best`, and the clients are as well off as the actual successor allows.
fn had_no_choice(shape: &Shape, last: &Outcome, best: NodeId) -> bool {
    let Some(successor) = last.leader.filter(|leader| *leader != best) else { return false };
    if last.has_handed_over && !shape.may_have_lone_critic() {
        return false;
    }

    let control = run::run(shape, 0, Variant::LedBy(successor)).seen;
    last.seen.worse_than(&control, Tolerance::of_hand_over(shape)).is_none()
}

/// A limit for a sick follower.
pub(super) fn of_sick_follower(
    shape: &Shape,
    sums: &mut Sums,
    is_load_to_blame: impl Fn() -> bool,
) -> Option<&'static str> {
    sums.cured += run::run(shape, sums.cured.runs, Variant::WithoutIllness).seen;
    let Sums { seen, control, cured } = &*sums;
    let is_near = |other| seen.worse_than(other, Tolerance::of_shared_link(shape)).is_none();

    if seen.worse_than(cured, Tolerance::of_chance(shape)).is_none() {
        Some("any follower takes its share of the leader's link")
    } else if is_overloaded(shape, cured) {
        Some("the links are overloaded without the illness too")
    } else if (is_near(control) || is_near(cured)) && is_load_to_blame() {
        Some("under heavy load, the sick follower's share of the link is wasted")
    } else {
        (has_elections_from_load(shape, seen) && is_load_to_blame()).then_some(ELECTIONS)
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

fn has_elections_from_load(shape: &Shape, seen: &Experience) -> bool {
    shape.can_overload_links() && seen.ballots > 0
}
