//! What this node says about itself in HELLO.

use super::read_lease_length::ReadLeaseLength;
use crate::machine::io::Settings;
use std::collections::BTreeSet;
use std::sync::Arc;
use synod_paxos::{Incarnation, LogTime, NodeId, Start};
use synod_proto::wire::hello::{Base, FEATURE_READ_LEASES, RedisAddresses};
use synod_proto::wire::message::ErrorCode;

/// The part of HELLO that describes this node.
#[derive(Clone, Debug)]
pub(super) struct NodeInfo {
    pub(super) node: NodeId,
    pub(super) cluster_name: String,
    pub(super) incarnation: Incarnation,
    pub(super) start: Start,
    pub(super) past_starts: BTreeSet<Start>,
    /// The start of the log. It comes from the roster or, before there is one, from the restored backup.
    pub(super) base: Base,
    pub(super) advertise: Arc<str>,
    pub(super) debug: String,
    pub(super) redis: RedisAddresses,
    /// Feature bits, without leases.
    pub(super) features: u64,
    /// Highest version of the protocol that this build knows.
    pub(super) version_max: u16,
    pub(super) lease: ReadLeaseLength,
    /// The version in force, and log time, when the last turn began.
    pub(super) version: u16,
    pub(super) log_time: LogTime,
}

impl NodeInfo {
    pub(super) fn new(settings: &Settings) -> NodeInfo {
        NodeInfo {
            node: settings.node,
            cluster_name: settings.cluster_name.clone(),
            incarnation: settings.incarnation,
            start: settings.start,
            past_starts: settings.past_starts.iter().copied().collect(),
            base: settings.base,
            advertise: settings.advertise.as_str().into(),
            debug: settings.debug.clone(),
            redis: settings.redis.clone(),
            features: settings.features,
            version_max: settings.version,
            lease: ReadLeaseLength::asked(settings.read_lease),
            version: 1,
            log_time: LogTime(0),
        }
    }

    /// The features of this build, and read leases if the cluster has them.
    pub(super) fn own_features(&self) -> u64 {
        match self.lease.ms() {
            0 => self.features,
            _ => self.features | FEATURE_READ_LEASES,
        }
    }

    /// Whether a build that knows versions up to `known` can be a member: it can apply no entry of a later version.
    pub(super) fn check_version(&self, peer: NodeId, known: u16) -> Result<(), (ErrorCode, String)> {
        if known >= self.version {
            return Ok(());
        }
        let words = format!(
            "the cluster has changed to protocol version {}, and the build of {peer} knows {known}: start a newer build there, \
         with the same data directory",
            self.version
        );
        Err((ErrorCode::BadVersion, words))
    }
}
