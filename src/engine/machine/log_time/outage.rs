//! Whether a leader resumes service after an outage, and the grace that leases then get.
//!
//! `grace-before-service`: After an outage, a leader stamps no entry and serves no read until the leases have their grace. The
//! entries that give it have no stamp, so log time stays where it was, and no lease ends between two of them.
//!
//! An outage is a time above the slack in which this node has neither served as leader nor heard of a leader that serves.
//! So a hand-over is none, whereas the first election after a node's start and a long pause of the leader are.
//!
//! Not here: which leases get a grace (`kv::store::grace`).

use std::time::Duration;
use synod_paxos::LogTime;
use synod_paxos::time::Boottime;
use synod_proto::kv::Grace;

/// When this node last knew the cluster to serve.
#[derive(Debug)]
pub(super) struct Outage {
    slack: Duration,
    /// `None`: not since this node has started.
    served_at: Option<Boottime>,
    /// When heartbeats came again after an outage, until they have kept coming for the slack. The first ones prove nothing: they
    /// may have waited in the socket of a paused node, or come from a leader that dies before its last grace.
    doubtful_since: Option<Boottime>,
}

impl Outage {
    pub(super) fn new(slack: Duration) -> Outage {
        Outage { slack, served_at: None, doubtful_since: None }
    }

    /// This node serves as leader.
    pub(super) fn on_service(&mut self, now: Boottime) {
        self.served_at = Some(now);
        self.doubtful_since = None;
    }

    /// A leader that is past its barrier has sent a heartbeat.
    pub(super) fn on_heartbeat(&mut self, now: Boottime) {
        if self.has_gap(now) {
            self.doubtful_since = Some(now);
        }
        self.doubtful_since.take_if(|since| now.since(*since) > self.slack);
        self.served_at = Some(now);
    }

    pub(super) fn has_happened(&self, now: Boottime) -> bool {
        self.has_gap(now) || self.doubtful_since.is_some()
    }

    fn has_gap(&self, now: Boottime) -> bool {
        self.served_at.is_none_or(|served_at| now.since(served_at) > self.slack)
    }

    /// The grace for an outage that ends at log time `resumed`. The counted downtime is one slack too short, and the
    /// owners get another slack to connect again.
    pub(super) fn grace(&self, resumed: LogTime) -> Grace {
        let margin_ms = 2 * self.slack.as_millis() as u64;
        Grace { resumed, due_by: LogTime(resumed.0.saturating_add(margin_ms)) }
    }
}
