//! When a client asks for the member list, and which list it believes.
//!
//! The request travels beside the operations and is never retried: the next one follows anyway. Its reply is no sign
//! that the node serves, because any node answers it, even one that is cut off.
//!
//! Not here: the endpoints that a list adds and retires (`links`).

use super::options::{MEMBERS_EVERY, MEMBERS_PAUSE};
use synod_paxos::time::Time;
use synod_proto::wire::nodes::NodeList;

/// Set in the ids of these requests. No serial is as high, and the end of a watch has the next bit.
const REQUEST_BIT: u64 = 1 << 62;

/// The requests of one client for the member list.
#[derive(Debug, Default)]
pub(super) struct Discovery {
    requests: u64,
    /// The endpoint and the time of the last request.
    asked: Option<(usize, Time)>,
    /// Whether the list is requested with nearly every operation.
    pub(super) is_eager: bool,
}

/// The newest member list of a client's cluster.
#[derive(Clone, Debug, Default)]
pub(super) struct MemberList {
    /// 0: there is no list yet.
    cluster_id: u64,
    config: u64,
    pub(super) addresses: Vec<String>,
}

impl Discovery {
    pub(super) fn is_reply(request_id: u64) -> bool {
        request_id & REQUEST_BIT != 0
    }

    /// Returns the id for a request that is sent now.
    pub(super) fn begin(&mut self, endpoint: usize, now: Time) -> u64 {
        self.requests += 1;
        self.asked = Some((endpoint, now));
        self.requests | REQUEST_BIT
    }

    /// When the next periodic request is due.
    pub(super) fn due(&self) -> Option<Time> {
        let period = if self.is_eager { MEMBERS_PAUSE } else { MEMBERS_EVERY };
        self.asked.map(|(_, at)| at + period)
    }

    /// Whether this endpoint was just asked. It may refuse hundreds of operations at once.
    pub(super) fn has_just_asked(&self, endpoint: usize, now: Time) -> bool {
        self.asked.is_some_and(|(asked, at)| asked == endpoint && now.since(at) < MEMBERS_PAUSE)
    }
}

impl MemberList {
    pub(super) fn new(cluster_id: u64, list: NodeList) -> MemberList {
        let addresses = list.nodes.into_iter().map(|node| node.advertise);
        MemberList {
            cluster_id,
            config: list.config,
            addresses: addresses.filter(|address| !address.is_empty()).collect(),
        }
    }

    /// Whether a client that is bound to the cluster `bound` (0: none) takes this list instead of `known`. A node that is
    /// behind must not bring back members that are gone. Addresses may change within one configuration.
    pub(super) fn replaces(&self, known: &MemberList, bound: u64) -> bool {
        let is_own = self.cluster_id != 0 && (bound == 0 || bound == self.cluster_id);
        is_own && (self.cluster_id != known.cluster_id || self.config >= known.config)
    }
}
