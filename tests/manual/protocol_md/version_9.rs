//! The values of the examples for version 9.

use super::values::{ballot, read};
use synod::paxos::Entry;
use synod::wire::{Frame, RequestOp, body};
use synod_proto::cluster_config::{ClusterConfig, ClusterSettings, ConfigRequest, Limit, Scope};

pub(super) fn frames() -> Vec<(&'static str, u64, Frame)> {
    let request = ConfigRequest { as_voter: false, voter: None, replacement: None };
    vec![("request-table", 32, Frame::Request(read(RequestOp::ClusterConfig(Box::new(request)))))]
}

pub(super) fn bodies() -> Vec<(&'static str, Entry)> {
    let founding = ClusterSettings { redis_redeliver: Vec::new(), ..ClusterSettings::default() };
    let limits = vec![Limit { scope: Scope::Prefix("a/".into()), bytes: 1 << 20 }];
    let settings = ClusterSettings { evict: vec!["db=1".into()], limits, ..founding.clone() };
    let config = ClusterConfig { users: "a no-secret admin\n".into(), settings, founding, ..ClusterConfig::default() };
    vec![("body-table", body::cluster_config(ballot(2, 3), &config))]
}
