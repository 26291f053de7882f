//! Whether nodes are fit to vote or to lead, by their health records. A node is *current* if it is connected and
//! healthy, keeps up with the log, and reaches a majority of the voters.
//!
//! Invariant:
//! * `change-needs-current-majority`: A configuration is proposed only while a majority of its voters is current.
//!
//! Not here: which of these checks a change of members must pass (`members::checks`).

use super::evidence::Evidence;
use crate::machine::refusals::names;
use std::time::Duration;
use synod_paxos::{Member, NodeId};
use synod_proto::wire::Progress;
use synod_proto::wire::members::PROBLEM_RECOVERING;

/// The problem of a node that does not report.
const NOT_CONNECTED: &str = "is not connected";

/// The checks of the members' health.
#[derive(Debug)]
pub(in crate::machine) struct Fitness<'a> {
    pub(in crate::machine) evidence: &'a Evidence<'a>,
}

impl Fitness<'_> {
    /// The last report of `node`, if it is recent and the node is still connected.
    pub(in crate::machine) fn report(&self, node: NodeId) -> Option<&Progress> {
        self.evidence.health(node).current_report()
    }

    /// Chosen slots that `node` had not applied at its last report.
    pub(in crate::machine) fn lag(&self, node: NodeId) -> Option<u64> {
        let chosen_upto = self.evidence.replica.learner().chosen_upto();
        self.report(node).map(|report| chosen_upto.0.saturating_sub(report.applied.0))
    }

    /// For how long `node` has been current.
    ///
    /// # Errors
    /// Why it is not current among these `voters`, as the rest of a sentence that begins with its name.
    pub(in crate::machine) fn current_for(&self, node: NodeId, voters: &[NodeId]) -> Result<Duration, String> {
        let Evidence { now, settings, reports, delays, .. } = *self.evidence;
        let health = self.evidence.health(node);
        let report = health.current_report().ok_or_else(|| match reports.weakness(node, now) {
            Some(weakness) => weakness.problem(),
            None => NOT_CONNECTED.into(),
        })?;

        if report.is_stopping {
            return Err("is shutting down".into());
        }
        if report.is_diverged {
            return Err("has diverged".into());
        }
        if report.is_recovering {
            return Err(PROBLEM_RECOVERING.into());
        }
        if report.is_stalled {
            return Err("waits for its disk".into());
        }

        let Some(since) = health.keeps_up_since else {
            return Err(format!("is {} slots behind", self.lag(node).unwrap_or(0)));
        };

        // A complaint about a peer that this node also finds slow does not count against the voter.
        let is_slow = |voter| delays.is_slow(voter) && self.report(voter).is_some();
        let may_omit = |voter| [node, settings.node].contains(&voter) || is_slow(voter);
        let reached = voters.iter().filter(|voter| may_omit(**voter) || report.is_prompt(**voter));
        if reached.count() <= voters.len() / 2 {
            return Err("cannot reach a majority of the voters".into());
        }
        Ok(now.since(since))
    }

    /// Checks that `node` can take on more work: it has space, and has been current for `span`. A node that has started
    /// within the last lease would not answer PREPARE yet (`wait-for-leases`).
    pub(in crate::machine) fn check_ready(
        &self,
        node: NodeId,
        voters: &[NodeId],
        span: Duration,
    ) -> Result<(), String> {
        let current_for = self.current_for(node, voters).map_err(|problem| format!("{node} {problem}"))?;

        let health = self.evidence.health(node);
        let reserve = self.evidence.settings.disk_reserve;
        if let Some(free_bytes) = health.free_bytes.filter(|free_bytes| *free_bytes < reserve) {
            return Err(format!(
                "{node} is short of disk space: it has {} MiB for data, and needs the leader's --disk-reserve of {} MiB",
                free_bytes >> 20,
                reserve >> 20
            ));
        }
        if health.lacks_memory {
            return Err(if health.report.is_some_and(|report| report.quota.is_lowered) {
                format!("{node} is short of memory")
            } else {
                format!("the data exceeds the --quota of {node}")
            });
        }

        if current_for < span.max(self.evidence.identity.read_lease_length()) {
            return Err(format!("{node} has only just caught up"));
        }
        Ok(())
    }

    /// The problem of a member that this node reaches only by a guess, as the rest of a sentence that begins with its name.
    pub(in crate::machine) fn guess_problem(&self, member: &Member) -> Option<String> {
        let at = self.evidence.identity.guessed_link(member.node).filter(|at| *at != member.address)?;
        Some(format!("is reached only by a guess, at {at}: its address {} does not lead to it", member.address))
    }

    /// Checks that a majority of the future `voters` is current (`change-needs-current-majority`). A voter that lags
    /// cannot vote before it has applied the old configuration's slots.
    pub(in crate::machine) fn check_majority(&self, voters: &[NodeId]) -> Result<(), String> {
        let problem = |node: &NodeId| Some((*node, self.current_for(*node, voters).err()?));
        let mut problems: Vec<(NodeId, String)> = voters.iter().filter_map(problem).collect();
        let needed = voters.len() / 2 + 1;
        if voters.len() - problems.len() >= needed {
            return Ok(());
        }

        let mut state = "current";
        // Without a connected majority, the connected voters cannot reach one either. That is not their fault.
        if voters.iter().filter_map(|node| self.report(*node)).count() < needed {
            problems.retain(|(node, _)| self.report(*node).is_none());
            state = "connected";
        }
        let fit = voters.len() - problems.len();

        let absent = problems.iter().filter(|(_, problem)| problem == NOT_CONNECTED);
        let absent = names(&Vec::from_iter(absent.map(|(node, _)| *node)));
        let advice = if absent.is_empty() {
            format!("{} {}; try again later", problems[0].0, problems[0].1)
        } else {
            format!("start {absent}, or remove {absent} instead")
        };
        let verb = |count| if count <= 1 { "is" } else { "are" };
        Err(format!(
            "{} of the future voters {} {} {state}, and {needed} {} needed: {advice}",
            if fit == 0 { "none".into() } else { format!("only {fit}") },
            names(voters),
            verb(fit),
            verb(needed),
        ))
    }
}
