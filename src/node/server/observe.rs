//! What the debug port, STATUS and HTTP show of a node: the present values of sockets, machine and files together.

use super::environment::unix_time;
use super::{Link, Role, Server};
use crate::metrics::Gauges;
use crate::status::{self, SecurityStatus};
use crate::users_file::UsersFile;
use synod_engine::connections::Security;
use synod_engine::machine::Machine;
use synod_gateway::access::Right;
use synod_paxos::Health;
use synod_paxos::time::Time;

impl Server {
    /// The values that are no counters.
    pub(super) fn gauges(&self, machine: &Machine) -> Gauges {
        let (digests, damage) = (machine.replica().digests(), &self.storage.damage);
        Gauges {
            clients: self.connections.clients(),
            fresh: self.connections.fresh().len(),
            peers: self.links.values().filter(|link| link.peer().is_some()).count(),
            debug: self.debug_links,
            http: self.http_links.len(),
            redis: self.redis.links,
            redis_counts: self.redis.counts(),
            tls: self
                .links
                .values()
                .filter(|link| link.connection.tls().is_some())
                .count(),
            input_bytes: self.budget.input(),
            output_bytes: self.queued,
            stalled: self.budget.stalled(),
            in_flight: self.links.values().map(|link| link.in_flight.len()).sum(),
            digests: digests.counts(),
            diverged: digests.health() != Health::Sound,
            votes: machine.replica().votes(),
            generation: machine.incarnation().generation,
            scrub_passes: self.storage.scrub.passes,
            damage_found: damage.found(),
            damage_repaired: damage.repaired(),
            damage: damage.findings().len(),
            lease_reads: machine.lease_reads(),
            positions: machine.positions(),
            protocol_version: machine.state().version(),
            client_records: machine.state().clients().len(),
            expiring_keys: machine.state().expiring_keys(),
            expired_keys: machine.expired_keys(),
            users_file: self.users.as_ref().map_or(0, UsersFile::hash),
        }
    }

    /// How the connections are protected.
    pub(super) fn security_status(&self) -> SecurityStatus {
        let certificates = self.tls.certificates.as_ref();
        let count = |is_counted: fn(Role) -> bool| {
            let plain = self.links.values().filter(|link| link.connection.tls().is_none());
            plain.filter_map(Link::role).filter(|role| is_counted(*role)).count()
        };
        SecurityStatus {
            mode: match self.tls.security() {
                Security::Off => "off",
                Security::Allow => "allow",
                Security::Require { .. } => "require",
            },
            expires: certificates.and_then(|certificates| certificates.credentials().expires()),
            problem: certificates.and_then(|certificates| certificates.problem(unix_time())),
            are_tls_files_refused: certificates.is_some_and(|certificates| certificates.are_refused()),
            is_users_file_refused: self.users.as_ref().is_some_and(|file| file.problem().is_some()),
            plain_links: count(|role| matches!(role, Role::From(_) | Role::To(_))),
            plain_clients: count(|role| role == Role::Client),
            plain_seen: self.tls.plain_seen,
            failures: self
                .tls
                .failures
                .iter()
                .map(|(node, why)| (*node, why.clone()))
                .collect(),
        }
    }

    /// The output of `json status` for the user of a connection.
    pub(super) fn status_json(&self, number: u64, machine: &Machine, now: Time) -> serde_json::Value {
        let mut status = status::json(machine, &self.storage, &self.security_status(), now, &self.faults);
        let is_admin = self.judge(number, Right::Admin).is_ok();
        status::add_users(&mut status, self.users.as_ref(), is_admin);
        status
    }
}
