//! Complaints about a leader that is sick but not dead. Only `liveness` depends on this. Invariant:
//! * `sick-leader-steps-aside`: A voter *complains* about a slow peer by omitting it from its PROGRESS report. One lasting
//!   complaint makes a leader hand over, as a *trial*. It does not count while the leader's own data explains the delay, or
//!   while the critic is itself the slow node.
//!
//! Not here: which peers are slow (`health::peer_delays`).

use super::successor::{Cause, Voter, Voters};
use crate::machine::health::evidence::Evidence;
use crate::machine::io::Settings;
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
        evidence: &Evidence<'_>,
        voters: &Voters<'_>,
    ) -> Option<(NodeId, Cause)> {
        let elapsed = now.since(std::mem::replace(&mut self.reviewed_at, now)).min(self.patience / 6);
        self.note_silences(now, voters);
        self.excuse_if_busy(applied_bytes);

        let critics = Vec::from_iter(voters.others.iter().filter(|voter| self.is_critic(voter, evidence)));
        let is_better = |to: &Voter<'_>| serves_better(to, &critics);
        if !voters.others.iter().any(is_better) {
            self.borne = self.borne.saturating_sub(elapsed);
            return None;
        }

        // A stuck connection has already used up the patience.
        self.borne = self.patience.min(self.borne + elapsed);
        if self.borne < self.patience && !critics.iter().any(|critic| self.is_stuck(critic)) {
            return None;
        }

        let cause = Cause::Complaints(explain(&critics, evidence));
        Some((voters.successor(&cause, is_better)?, cause))
    }

    /// Starts the silence of each voter that has been heard since the last review.
    fn note_silences(&mut self, now: Time, voters: &Voters<'_>) {
        self.silent_since.retain(|node, _| voters.others.iter().any(|voter| voter.node == *node));
        for voter in &voters.others {
            self.silent_since.entry(voter.node).or_insert(now);
        }
    }

    /// Forgets the complaints if this leader has applied much while it bore them.
    fn excuse_if_busy(&mut self, applied_bytes: u64) {
        let busy_bytes = (BUSY_BYTES_PER_SECOND * self.patience.as_secs_f64()) as u64;
        if self.borne.is_zero() || applied_bytes - self.applied_bytes >= busy_bytes {
            self.borne = Duration::ZERO;
            self.applied_bytes = applied_bytes;
        }
    }

    /// Whether `voter` has a complaint that counts.
    fn is_critic(&self, voter: &Voter<'_>, evidence: &Evidence<'_>) -> bool {
        if evidence.delays.is_loaded(voter.node) {
            return false;
        }
        // The complaint of a stuck voter cannot arrive.
        if self.is_stuck(voter) && !voter.drawbacks.is_slow {
            return true;
        }
        !voter.vouches_for(evidence.settings.node) && !self.has_poor_link(voter, evidence)
    }

    /// Whether the delay lies on the voter's own link. Its idle connections hide such a link from the other followers.
    fn has_poor_link(&self, voter: &Voter<'_>, evidence: &Evidence<'_>) -> bool {
        let Evidence { now, delays, .. } = *evidence;
        let is_slow_alone = voter.drawbacks.was_slow && delays.has_prompt_quorum(now);
        // A poor link stalls both connections alike, so this holds less than half of the time, and `borne` does not grow.
        // At a leader that drops inbound traffic, it holds nearly always. A stuck voter would bypass `borne`.
        let is_jammed_inbound =
            !self.silence(voter).is_zero() && !self.is_stuck(voter) && delays.is_prompt_now(voter.node);
        is_slow_alone && !is_jammed_inbound
    }

    /// An upload can silence a thin link for as long as the patience, so this waits a third longer.
    fn is_stuck(&self, voter: &Voter<'_>) -> bool {
        self.silence(voter) * 3 / 4 >= self.patience
    }

    fn silence(&self, voter: &Voter<'_>) -> Duration {
        self.reviewed_at.since(self.silent_since[&voter.node])
    }
}

/// Whether `to` and a critic answer each other promptly. A critic that is slow for the other voters too is itself the sick node,
/// so another leader would not help it.
fn serves_better(to: &Voter<'_>, critics: &[&Voter<'_>]) -> bool {
    critics.iter().any(|critic| to.vouches_for(critic.node) && critic.vouches_for(to.node))
}

/// The reason for a trial, as the log shows it.
fn explain(critics: &[&Voter<'_>], evidence: &Evidence<'_>) -> String {
    let names = Vec::from_iter(critics.iter().map(|critic| critic.node.to_string())).join(" and ");
    format!("it answers {names} late: check its network and CPU; delays measured here: {}", evidence.delays.describe())
}
