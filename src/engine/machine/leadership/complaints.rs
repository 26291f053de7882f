//! Complaints about a leader that is sick but not dead. Only `liveness` depends on this. Invariant:
//! * `sick-leader-steps-aside`: A voter *complains* about a slow peer by omitting it from its PROGRESS report. One lasting
//!   complaint makes a leader hand over, as a *trial*. It does not count while the leader's own data explains the delay, or
//!   while the critic is itself the slow node.
//!
//! Not here: which peers are slow (`peer_delays`).

use super::health::{Cause, Health, Voters};
use crate::machine::io::Settings;
use crate::machine::members::Planner;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::wire::RequestOp;

/// A leader that takes this many bytes in a second is busy, not sick. They would keep any successor's event loop as busy.
const BUSY_BYTES_PER_SECOND: f64 = 4e6;

/// All times are those of the service clock.
#[derive(Debug, Default)]
pub(in crate::machine) struct Complaints {
    /// How long a leader bears complaints, 1.8 s by default. An ordinary failover ends sooner.
    patience: Duration,
    /// The time with complaints, less the time without.
    borne: Duration,
    reviewed_at: Time,
    /// The bytes that this node had applied when `borne` was last zero.
    applied_bytes: u64,
    /// Since when each living voter has sent nothing on its own connection. If that is stuck, its complaint cannot arrive.
    silent_since: BTreeMap<NodeId, Time>,
}

impl Complaints {
    pub(super) fn new(settings: &Settings) -> Complaints {
        Complaints { patience: 6 * settings.delay_scale(), ..Complaints::default() }
    }

    pub(in crate::machine) fn disable(&mut self) {
        self.patience = Duration::MAX;
    }

    /// Forgets the complaints so far.
    pub(in crate::machine) fn excuse(&mut self) {
        self.borne = Duration::ZERO;
        self.silent_since.clear();
    }

    /// `node` has forwarded a request.
    #[inline]
    pub(in crate::machine) fn on_forward(&mut self, node: NodeId, op: &RequestOp) {
        self.hear(node);
        // The PINGs of all voters may have waited behind this part, and a trial would waste the upload.
        if matches!(op, RequestOp::WritePart(part) if !part.bytes.is_empty()) {
            self.excuse();
        }
    }

    /// A report or a forwarded request of `node` has arrived.
    pub(super) fn hear(&mut self, node: NodeId) {
        self.silent_since.remove(&node);
    }

    /// Called at each report of a leader. If it should hand over, returns the successor and the cause.
    pub(super) fn review(
        &mut self,
        now: Time,
        applied_bytes: u64,
        planner: &Planner<'_>,
        voters: &Voters<'_>,
    ) -> Option<(NodeId, Cause)> {
        let delays = planner.fitness.delays;
        let quorum = planner.consensus.replica.membership().quorum();
        let elapsed = now.since(std::mem::replace(&mut self.reviewed_at, now)).min(self.patience / 6);
        self.silent_since.retain(|node, _| voters.others.iter().any(|voter| voter.node == *node));
        let has_prompt_quorum = delays.has_prompt_quorum(planner.fitness.now);
        let mut critics = Vec::new();
        let mut is_stuck = false;
        for voter in &voters.others {
            let silence = now.since(*self.silent_since.entry(voter.node).or_insert(now));
            // An upload can silence a thin link for as long as the patience, so this waits a third longer.
            let is_silent = silence * 3 / 4 >= self.patience;
            // If only the critic is slow from here, its own link is probably poor, and its idle connections hide that from the
            // other voters. They would notice a constant delay, though, so that one lies on the route between these two nodes.
            let is_bad_route = delays.is_always_late(voter.node) && !voter.drawbacks.lags;
            // A poor link stalls both connections alike, so this holds less than half of the time, and `borne` does not grow.
            // At a leader that drops inbound traffic, it holds nearly always. A silent voter would bypass `borne`.
            let is_jammed_inbound = !silence.is_zero() && !is_silent && delays.is_prompt_now(voter.node);
            let is_own_fault = voter.drawbacks.was_slow && has_prompt_quorum && !is_bad_route && !is_jammed_inbound;
            let complains = !voter.vouches_for(planner.consensus.node) && !is_own_fault;
            if (complains || is_silent && !voter.drawbacks.is_slow) && !delays.is_loaded(voter.node) {
                critics.push(voter);
                is_stuck |= is_silent;
            }
        }
        let busy_bytes = (BUSY_BYTES_PER_SECOND * self.patience.as_secs_f64()) as u64;
        if self.borne.is_zero() || applied_bytes - self.applied_bytes >= busy_bytes {
            self.borne = Duration::ZERO;
            self.applied_bytes = applied_bytes;
        }
        // A critic that is slow for the other voters too is itself the sick node, and so nobody would serve it better.
        let serves_better = |to: &Health<'_>| {
            critics.iter().any(|critic| to.vouches_for(critic.node) && critic.vouches_for(to.node))
                && 1 + voters.others.iter().filter(|other| other.vouches_for(to.node)).count() >= quorum
        };
        if !voters.others.iter().any(serves_better) {
            self.borne = self.borne.saturating_sub(elapsed);
            return None;
        }
        self.borne = self.patience.min(self.borne + elapsed);
        if self.borne < self.patience && !is_stuck {
            return None;
        }
        let names = Vec::from_iter(critics.iter().map(|critic| critic.node.to_string())).join(" and ");
        let why =
            format!("it answers {names} late: check its network and CPU; delays measured here: {}", delays.describe());
        let cause = Cause::Complaints(why);
        Some((voters.successor(&cause, serves_better)?, cause))
    }
}
