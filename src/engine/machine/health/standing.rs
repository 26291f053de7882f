//! Whether this node takes its full part in the cluster: whether it votes, has caught up since its start, and keeps up.
//!
//! Not here: how lag is timed (`lag`), and what a leader thinks of other nodes (`members`).

use super::lag::Lag;
use crate::kv::State;
use crate::machine::consensus::Consensus;
use crate::machine::notices;
use crate::machine::refusals::names;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_proto::voter_code::VoterCode;

/// How well this node has followed the log since its start.
#[derive(Debug)]
pub struct Standing {
    pub(in crate::machine) started: Time,
    /// It has applied all that a leader reported as chosen, at some time since it started.
    has_caught_up: bool,
    lag: Lag,
}

impl Standing {
    pub(in crate::machine) fn new(election_timeout: Duration) -> Standing {
        Standing { started: Time::ZERO, has_caught_up: false, lag: Lag::new(election_timeout) }
    }

    /// A turn begins.
    pub(in crate::machine) fn on_turn(&mut self, now: Time, consensus: &Consensus, state: &State) {
        let chosen = consensus.replica.learner().observed_upto();
        self.lag.on_turn(now, state.applied(), chosen, consensus.has_quorum(now));
    }

    /// Notes when this node has first applied everything that a leader has reported as chosen.
    pub(in crate::machine) fn note_caught_up(&mut self, consensus: &Consensus, state: &State) {
        if !self.has_caught_up && consensus.replica.leader().is_some() {
            let is_newest = consensus.replica.membership().number == consensus.identity.members.newest().number;
            self.has_caught_up = is_newest && state.applied() >= consensus.replica.learner().observed_upto();
        }
    }

    /// Why a rolling restart must not stop the next node yet, even if this one can serve clients.
    pub fn join_obstacle(&self, now: Time, consensus: &Consensus, state: &State) -> Option<String> {
        let is_voter = consensus.identity.members.newest().voters.contains(&consensus.node);
        let is_member = consensus.identity.is_founded() && consensus.identity.is_member();
        if !is_member || (is_voter && !is_confirmed_voter(consensus)) {
            return Some(voter_reason(consensus).1);
        }

        if consensus.replica.is_stalled(now) {
            return Some("a sync of its log has run for an election timeout: check its disk".into());
        }
        if !self.has_caught_up {
            return Some("it has not caught up since it started".into());
        }
        self.is_lagging().then(|| {
            let applied = state.applied();
            let chosen = consensus.replica.learner().observed_upto();
            format!("it is seconds behind, at slot {applied} of {chosen}: if it does not catch up, check its link and its disk")
        })
    }

    /// Whether this node has been behind for seconds: it knows of chosen entries, and has not applied them
    /// (`lagging-node-sheds-clients`).
    pub fn is_lagging(&self) -> bool {
        self.lag.is_lagging()
    }
}

/// Whether this node votes, and a majority has shown that it knows this data directory.
pub(in crate::machine) fn is_confirmed_voter(consensus: &Consensus) -> bool {
    consensus.replica.is_voting()
        && consensus.identity.unconfirmed_by() == 0
        && consensus.identity.check_belongs().is_ok()
}

/// Why this node votes or not, for tools and for people.
pub(in crate::machine) fn voter_reason(consensus: &Consensus) -> (VoterCode, String) {
    let own = consensus.replica.membership();
    let newest = consensus.identity.members.newest().number;

    if let Some(reason) = consensus.stranded() {
        (VoterCode::Stranded, reason.into())
    } else if !consensus.identity.is_member() {
        (VoterCode::NotAMember, format!("it is not a member in configuration {newest}"))
    } else if consensus.identity.lost_state().is_some() {
        notices::durable_state(&consensus.replica, &consensus.identity)
    } else if !consensus.identity.is_founded() {
        consensus.identity.why_unfounded()
    } else if let Some(strangers) = consensus.identity.surrounded_by() {
        let names = names(&strangers);
        (VoterCode::OtherCluster, format!("its data directory belongs to another cluster than those of {names}"))
    } else if own.number < newest && !consensus.replica.is_voting() {
        (VoterCode::CatchingUp, format!("it is catching up from configuration {} to {newest}", own.number))
    } else if !own.contains(consensus.node) {
        (VoterCode::Learner, "it is a non-voting member".into())
    } else if consensus.replica.digests().is_diverged() {
        (VoterCode::Diverged, "its state differs from a quorum's".into())
    } else if consensus.replica.acceptor().is_none() {
        (VoterCode::AcceptorDown, "its acceptor is failed (fault injection)".into())
    } else {
        notices::durable_state(&consensus.replica, &consensus.identity)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::testing::Parts;

    #[test]
    fn a_restart_waits_until_the_node_votes_and_has_applied_what_is_chosen() {
        let mut standing = Standing::new(Duration::from_millis(300));
        let mut obstacle = |parts: &Parts| {
            standing.note_caught_up(&parts.consensus, &parts.state);
            standing.join_obstacle(parts.now, &parts.consensus, &parts.state)
        };
        let unfounded = Parts::of(3);
        assert_eq!(obstacle(&unfounded), Some(unfounded.consensus.identity.why_unfounded().1));
        let mut parts = Parts::leading();
        parts.choose(synod_proto::wire::body::noop(parts.state.log_time()));
        assert_eq!(obstacle(&parts).as_deref(), Some("it has not caught up since it started"));
        parts.apply();
        assert_eq!(obstacle(&parts), None);
        parts.consensus.strand(parts.now, "its disk has failed".into());
        parts.sync();
        assert_eq!(obstacle(&parts).as_deref(), Some("its disk has failed"));
    }
}
