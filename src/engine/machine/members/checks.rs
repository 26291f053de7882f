//! What a change of members must pass before the leader proposes it.
//!
//! These checks keep a change from stopping the cluster. Safety depends only on `list-has-majority`. Invariants:
//! * `list-has-majority`: The voters change only if the `--cluster` of each connected future voter lists a majority of
//!   them. Otherwise the nodes of that list could lose their disks and found a second, empty store, although the first
//!   one still has its majority.
//! * `voter-is-reached-at-its-address`: A learner becomes a voter only while the leader's link to it is no guess. Voters
//!   whose addresses lead nowhere would not find each other after a restart.
//!
//! Not here: whether a node is current or ready (`health::fitness`).

use super::plan;
use crate::machine::health::fitness::Fitness;
use crate::machine::refusals::names;
use synod_paxos::{Member, NodeId};

/// What prevents the leader from giving all `members` their target roles; empty if nothing does.
pub(super) fn obstacles_to_targets(fitness: &Fitness<'_>, members: &[Member]) -> Vec<String> {
    let next = plan::finish(members);
    let voters = plan::voters(&next);
    let span = fitness.evidence.settings.promote_after;

    let joining = members.iter().filter(|member| plan::is_joining(member));
    let unready = joining.filter_map(|member| match fitness.guess_problem(member) {
        Some(problem) => Some(format!("{} {problem}", member.node)),
        None => fitness.check_ready(member.node, &voters, span).err(),
    });
    let mut obstacles: Vec<String> = unready.collect();

    if obstacles.is_empty() {
        obstacles.extend(fitness.check_majority(&voters).err());
    }
    if voters != plan::voters(members) {
        obstacles.extend(check_lists(fitness, &next).err());
    }
    obstacles
}

/// Checks that `next` may follow `members` now.
pub(super) fn check_change(fitness: &Fitness<'_>, members: &[Member], next: &[Member]) -> Result<(), String> {
    let voters = plan::voters(next);
    fitness.check_majority(&voters)?;
    if voters == plan::voters(members) {
        Ok(())
    } else {
        check_lists(fitness, next)
    }
}

/// `list-has-majority`: checks that the `--cluster` list of each future voter names a majority of the future
/// voters.
fn check_lists(fitness: &Fitness<'_>, next: &[Member]) -> Result<(), String> {
    let voters = plan::voters(next);
    let is_short = |node: &NodeId| {
        let listed = fitness.report(*node).and(fitness.evidence.identity.listed_by(*node));
        listed.is_some_and(|listed| voters.iter().filter(|voter| listed.contains(voter)).count() <= voters.len() / 2)
    };
    let short: Vec<NodeId> = voters.iter().copied().filter(is_short).collect();
    if short.is_empty() {
        return Ok(());
    }

    let list = next.iter().map(|member| match &member.address[..] {
        "" => format!("{}=HOST:PORT", member.node.0),
        address => format!("{}={address}", member.node.0),
    });
    Err(format!(
        "{} could start a second cluster after a disk loss: restart {} with --join, or with --cluster {}",
        names(&short),
        if short.len() == 1 { "it" } else { "them, one at a time," },
        Vec::from_iter(list).join(",")
    ))
}
