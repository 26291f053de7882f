//! The stores that `compare` measures, started with slow disks or with long links between their nodes.

use crate::conditions::{Link, Wrapper};
use crate::etcd::Etcd;
use crate::generator::{Clients, Connections, SynodClients};
use crate::redis_server::RedisServer;
use crate::subject::SEGMENT;
use crate::support;
use crate::support::ports::Ports;
use std::path::Path;
use std::time::Duration;
use synod_lab::cluster::local::{ClusterError, LocalCluster, Options, REDIS_ADDRESS};

const LEADER_TIMEOUT: Duration = Duration::from_secs(60);
/// Number of port blocks to try.
const TRIES: usize = 50;

/// What is added to the disk and the network of this machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Delays {
    pub(crate) sync: Duration,
    /// Between any two nodes. Clients are next to their node.
    pub(crate) round_trip: Duration,
}

/// The node to which clients connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Leader,
    Follower,
}

/// A running store.
pub(crate) trait Store {
    fn connect(&mut self, role: Role, count: usize) -> Box<dyn Clients>;
}

/// Three nodes of Synod.
pub(crate) struct Synod {
    pub(crate) cluster: LocalCluster,
    links: Vec<Link>,
    _wrapper: Wrapper,
    _directory: tempfile::TempDir,
}

impl Synod {
    pub(crate) fn start(synodd: &Path, delays: Delays, flags: &[String]) -> Synod {
        let is_distant = !delays.round_trip.is_zero();
        let mut synod = Synod::launch(Wrapper::slow_syncs(synodd, delays.sync), is_distant, flags);
        let cluster = &synod.cluster;
        let link = |id| Link::open(cluster.address(id), cluster.redis_address(id), delays.round_trip);
        synod.links = cluster.ids().into_iter().filter(|_| is_distant).map(link).collect();
        synod.leader();
        synod
    }

    /// Starts the nodes without waiting for a leader. `has_proxies`: each node leaves its address in `--cluster` to a
    /// proxy, and listens on its unused Redis port instead.
    pub(crate) fn launch(wrapper: Wrapper, has_proxies: bool, flags: &[String]) -> Synod {
        let directory = tempfile::tempdir().expect("the system has room for a directory");
        let mut flags: Vec<&str> = SEGMENT.into_iter().chain(flags.iter().map(String::as_str)).collect();
        if has_proxies {
            flags.extend(["--listen", REDIS_ADDRESS]);
        }
        let start = |_| {
            let options = support::options(directory.path(), &Ports::reserve(), 3, &flags);
            let synodd = wrapper.path.clone();
            match LocalCluster::start(Options { synodd, ..options }) {
                Err(ClusterError::PortTaken { .. }) => None,
                started => Some(started.unwrap_or_else(|error| panic!("{error}"))),
            }
        };
        Synod {
            cluster: (0..TRIES).find_map(start).expect("some ports are free"),
            links: Vec::new(),
            _wrapper: wrapper,
            _directory: directory,
        }
    }

    /// Waits for a leader.
    pub(crate) fn leader(&mut self) -> u16 {
        let mut log = Vec::new();
        let leader = (self.cluster).wait_for_leader(LEADER_TIMEOUT, |id, line| log.push(format!("n{id} {line}")));
        leader.unwrap_or_else(|error| panic!("{error}\n{}", log.join("\n")))
    }

    /// Injects a fault through the debug port. The nodes need `--allow-faults`.
    pub(crate) fn fault(&self, node: u16, fault: &str) {
        let answer = self.cluster.ask(node, &format!("fault {fault}"));
        let is_done = answer.as_ref().is_ok_and(|answer| answer.trim_end().ends_with("OK"));
        assert!(is_done, "{fault}: {answer:?}");
    }
}

impl Store for Synod {
    fn connect(&mut self, role: Role, count: usize) -> Box<dyn Clients> {
        let leader = self.leader();
        let node = if role == Role::Leader { leader } else { leader % 3 + 1 };
        let endpoints = match (self.links.is_empty(), role) {
            (true, Role::Leader) => self.cluster.endpoints(),
            (true, Role::Follower) => self.cluster.address(node).to_string(),
            (false, _) => self.cluster.redis_address(node).to_string(),
        };
        let endpoints: Vec<String> = endpoints.split(',').map(String::from).collect();
        Box::new(SynodClients::new(&endpoints, count))
    }
}

impl Store for Etcd {
    fn connect(&mut self, role: Role, count: usize) -> Box<dyn Clients> {
        let connect = || self.client(role).expect("etcd has a leader");
        Box::new(Connections::new(count, connect))
    }
}

impl Store for RedisServer {
    fn connect(&mut self, _: Role, count: usize) -> Box<dyn Clients> {
        Box::new(Connections::new(count, || self.client()))
    }
}
