//! The state that all sessions of a node share.

use crate::access::sources::{Decision, Sources, UsersStatus};
use crate::access::users::sha256;
use crate::access::{Access, LoadedFile, Password};
use crate::budget::Budget;
use crate::cluster::Queries;
use crate::common_headers::CommonHeaders;
use crate::config::Config;
use crate::faults::Faults;
use crate::front::Front;
use crate::host::{Action, Node};
use crate::monitor::Monitor;
use crate::monitor::event_log::Position;
use crate::monitor::metrics::Gauges;
use crate::monitor::status::SecurityStatus;
use crate::port::Port;
use crate::stalls::Stalls;
use crate::timers::Timers;
use crate::traffic::Traffic;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use synod_engine::connections::Security;
use synod_engine::input::TurnInput;
use synod_engine::machine::ServiceClock;
use synod_paxos::Health;
use synod_paxos::time::Time;
use synod_proto::cluster_config::{ClusterSettings, StoredConfig};

/// Everything in the gateway that belongs to no single connection.
#[derive(Debug)]
pub struct Shared {
    /// The node's settings.
    pub config: Config,
    /// Whom the node admits.
    pub access: Access,
    /// What `access` and `users_status` follow from.
    pub(crate) sources: Sources,
    pub(crate) users_status: UsersStatus,
    /// Until when the node's state counts as current. It is not kept up to date while `access` is open.
    pub(crate) current_until: Time,
    /// The cluster's users and settings. `None`: the state has no such table, so the flags apply.
    pub(crate) cluster_config: Option<Arc<StoredConfig>>,
    /// The memory of all connections.
    pub budget: Budget,
    pub(crate) timers: Timers,
    pub(crate) stalls: Stalls,
    /// Metrics and logs.
    pub monitor: Monitor,
    pub(crate) traffic: Traffic,
    pub(crate) faults: Faults,
    pub(crate) queries: Queries,
    /// For the next turn of the machine.
    pub(crate) inputs: Vec<TurnInput>,
    /// For the owner of the sockets.
    pub actions: Vec<Action>,
    /// Sessions that follow the event log.
    pub(crate) followers: BTreeSet<u64>,
    /// The new events as text or JSON, by the position that they follow. Followers share these bytes within one flush.
    pub(crate) feeds: BTreeMap<(Position, bool), Bytes>,
    pub(crate) common_headers: CommonHeaders,
    /// Whether other machines can reach the debug port.
    pub(crate) is_debug_remote: bool,
    /// The node is shutting down.
    pub is_ending: bool,
    /// Unix time of the start, milliseconds.
    pub(crate) started_unix_ms: u64,
    /// A reading of the monotonic clock, and the Unix time of that moment in microseconds.
    pub(crate) clock: (Time, u64),
    /// The machine's clock for timeouts, as of the last turn.
    pub service_clock: ServiceClock,
    by_port: [BTreeSet<u64>; Port::ALL.len()],
    seed: [u8; 32],
    /// Number of ids derived from the seed.
    ids: u64,
}

impl Shared {
    pub(crate) fn new(config: Config, file: Option<LoadedFile>, seed: [u8; 32], unix_us: u64) -> Shared {
        let sources = Sources::new(file);
        let Decision { access, status } = sources.decide(&config);
        Shared {
            access,
            sources,
            users_status: status,
            current_until: Time::ZERO,
            cluster_config: None,
            budget: Budget::new(config.buffer_bytes),
            timers: Timers::default(),
            stalls: Stalls::new(&config),
            monitor: Monitor::default(),
            traffic: Traffic::default(),
            faults: Faults::new(config.node, config.acceptor_failures),
            queries: Queries::default(),
            inputs: Vec::new(),
            actions: Vec::new(),
            followers: BTreeSet::new(),
            feeds: BTreeMap::new(),
            common_headers: CommonHeaders::default(),
            is_debug_remote: false,
            is_ending: false,
            started_unix_ms: unix_us / 1000,
            clock: (Time::ZERO, unix_us),
            service_clock: ServiceClock::default(),
            by_port: Default::default(),
            seed,
            ids: 0,
            config,
        }
    }

    /// The cluster's settings in force.
    pub fn settings(&self) -> &ClusterSettings {
        self.cluster_config.as_ref().map_or(&self.config.founding.values, |stored| &stored.config.settings)
    }

    /// What an operator must know about the Redis password.
    pub(crate) fn password_problem(&self) -> Option<String> {
        let password = self.config.redis_password?;
        let users = match &self.access {
            Access::Users(users) => Some(users),
            Access::Open | Access::Unknown => None,
        };
        Password::check_user(users).err().or_else(|| password.weakness())
    }

    /// Whether the node has applied all but the latest changes of the users.
    #[inline]
    pub fn is_current(&self, now: Time) -> bool {
        now < self.current_until
    }

    /// What connections must present. A node that does not know its users lets a client with a secret in, to tell it so.
    #[inline]
    pub(crate) fn security(&self) -> Security {
        match self.config.security() {
            Security::Require { .. } => Security::Require { takes_secrets: !self.access.is_open() },
            weaker => weaker,
        }
    }

    /// The state of TLS and of the users.
    pub(crate) fn security_status(&self, node: &Node<'_>) -> SecurityStatus {
        let of_host = node.host.security();
        let users_problem = of_host.users_problem.or_else(|| self.users_status.problem.clone());
        SecurityStatus { users_hash: self.users_status.hash, users_problem, ..of_host }
    }

    /// A new id, which cannot be guessed from earlier ones. Never 0.
    pub fn random_id(&mut self) -> u128 {
        self.ids += 1;
        let hash = sha256(&[&self.seed[..], &self.ids.to_be_bytes()].concat());
        hash[..16].iter().fold(0, |id, byte| id << 8 | u128::from(*byte)).max(1)
    }

    /// The connections of a port. The lowest id is the oldest.
    #[inline]
    pub fn connections(&self, port: Port) -> &BTreeSet<u64> {
        &self.by_port[port as usize]
    }

    pub(crate) fn connections_mut(&mut self, port: Port) -> &mut BTreeSet<u64> {
        &mut self.by_port[port as usize]
    }

    /// Connections of the Redis and Sentinel ports, which share one limit.
    #[inline]
    pub fn redis_connections(&self) -> usize {
        self.connections(Port::Redis).len() + self.connections(Port::Sentinel).len()
    }

    /// The current values of the gauges that the metrics show.
    pub(crate) fn gauges(&self, node: &Node<'_>, front: &dyn Front) -> Gauges {
        let machine = node.machine;
        let storage = &self.monitor.storage;
        let digests = machine.replica().digests();
        let sockets = node.host.sockets();
        let held = self.budget.held();

        Gauges {
            clients: self.connections(Port::Binary).len(),
            fresh: sockets.fresh,
            peers: sockets.peers,
            debug: self.connections(Port::Debug).len(),
            http: self.connections(Port::Http).len(),
            api: self.connections(Port::Api).len(),
            redis: self.redis_connections(),
            redis_counts: *front.counts(),
            tls: sockets.tls,

            input_bytes: held.input,
            output_bytes: held.output,
            stalled: self.budget.stalled(),
            in_flight: held.requests,

            digests: digests.counts(),
            diverged: digests.health() != Health::Sound,
            votes: machine.replica().is_voting(),
            generation: machine.identity().incarnation().generation,
            scrub_passes: storage.scrub.passes,
            damage_found: storage.damage.found(),
            damage_repaired: storage.damage.repaired(),
            damage: storage.damage.findings().len(),

            lease_reads: machine.clients().lease_reads(),
            positions: machine.clients().read_index_counts(),
            protocol_version: machine.state().version(),
            client_records: machine.state().clients().len(),
            expiring_keys: machine.state().expiring_keys(),
            leases: machine.state().leases(),
            expired_keys: machine.applier().expired_keys(machine.state()),
            users_file: self.users_status.hash.unwrap_or(0),
        }
    }
}
