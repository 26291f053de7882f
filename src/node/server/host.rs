//! The gateway's host: what the gateway may see of the sockets, and what the server does for it.

use super::Server;
use super::environment::unix_time;
use super::tls::Tls;
use crate::limits::DEBUG_REPLY_BEHIND_MAX_BYTES;
use crate::link::Link;
use crate::slab::Slab;
use crate::users_file::UsersFile;
use std::collections::BTreeMap;
use std::sync::LazyLock;
use synod_engine::connections::{Connections, Peer, Role, Security};
use synod_engine::machine::Machine;
use synod_gateway::monitor::status::{SecurityStatus, Usage};
use synod_gateway::timers::Timers;
use synod_gateway::{Action, Gateway, Host, Node, SocketCounts, Transit};
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_platform::process;
use synod_proto::wire::Frame;
use synod_redis_front::shared::Process;

/// The parts of the server that the gateway may look at.
struct Sockets<'a> {
    links: &'a Slab<Link>,
    connections: &'a Connections,
    timers: &'a Timers,
    tls: &'a Tls,
    users: Option<&'a UsersFile>,
}

impl Server {
    /// Calls the gateway with a view of the rest of the node.
    pub(super) fn with_node<T>(&mut self, machine: &Machine, call: impl FnOnce(&mut Gateway, &Node<'_>) -> T) -> T {
        let host = &Sockets {
            links: &self.links,
            connections: &self.connections,
            timers: &self.timers,
            tls: &self.tls,
            users: self.users.as_ref(),
        };
        call(&mut self.gateway, &Node { machine, host })
    }

    /// Does what the gateway has asked for.
    pub(super) fn carry_out_actions(&mut self) {
        if self.gateway.actions().is_empty() {
            return;
        }

        let mut actions = std::mem::take(&mut self.actions);
        std::mem::swap(&mut actions, self.gateway.actions());
        for action in actions.drain(..) {
            match action {
                Action::Read(id) => self.ready.note(id),
                Action::Write(id) => self.dirty.note(id),
                Action::ShutWrite(id) => {
                    if let Some(link) = self.links.get_mut(id) {
                        link.connection.shut_write();
                    }
                }
                Action::Close(id) => self.forget(id),
                Action::Send(id, request_id, frame) => {
                    // On a backed-up connection, consensus messages matter more than the reply to a debug query.
                    let is_behind =
                        self.links.get(id).is_some_and(|link| link.unsent_bytes() > DEBUG_REPLY_BEHIND_MAX_BYTES);
                    let is_dropped = is_behind && matches!(*frame, Frame::DebugReply { .. });
                    if !is_dropped {
                        self.push_frame(id, request_id, &frame);
                    }
                }
                Action::Listen(port, false) => self.listeners.close(port),
                Action::Listen(port, true) => {
                    if let Err(error) = self.listeners.open_again(port, self.poll.registry()) {
                        let line = format!("cannot listen on the {port} port: {error}; retrying");
                        self.gateway.monitor().warn("listen", self.clock, &line);
                    }
                }
            }
        }
        self.actions = actions;
    }
}

/// What the INFO of Redis shows of this process.
pub(super) fn process_figures() -> Process {
    // Finding the limit reads several files, and some clients send INFO on every connection.
    static MEMORY_LIMIT: LazyLock<Option<u64>> = LazyLock::new(synod_platform::memory_limit);
    Process {
        id: std::process::id(),
        cpu_times: synod_platform::cpu_times(),
        resident_bytes: process::resident_bytes(),
        memory_limit_bytes: *MEMORY_LIMIT,
    }
}

impl Sockets<'_> {
    fn count(&self, is_counted: impl Fn(&Link) -> bool) -> usize {
        self.links.values().filter(|link| is_counted(link)).count()
    }
}

impl Host for Sockets<'_> {
    fn peers(&self) -> &BTreeMap<NodeId, Peer> {
        self.connections.peers()
    }

    fn unsent_bytes(&self, connection: u64) -> usize {
        self.links.get(connection).map_or(0, Link::unsent_bytes)
    }

    fn transit(&self, connection: u64) -> Option<Transit> {
        self.links.get(connection)?.connection.transit()
    }

    fn deadline(&self) -> Option<Time> {
        self.timers.next()
    }

    fn sockets(&self) -> SocketCounts {
        SocketCounts {
            fresh: self.connections.fresh().len(),
            peers: self.count(|link| link.peer().is_some()),
            tls: self.count(|link| link.connection.tls().is_some()),
        }
    }

    fn usage(&self) -> Usage {
        let cpu_time = process::cpu_time();
        let resident_bytes = process::resident_bytes();
        Usage { cpu_time, resident_bytes, memory_limit_bytes: synod_platform::memory_limit() }
    }

    fn security(&self) -> SecurityStatus {
        let certificates = self.tls.certificates.as_ref();
        let is_up = |link: &Link| matches!(link.role(), Some(Role::From(_) | Role::To(_)));
        SecurityStatus {
            mode: match self.tls.security {
                Security::Off => "off",
                Security::Allow => "allow",
                Security::Require { .. } => "require",
            },
            expires: certificates.and_then(|certificates| certificates.credentials().expires()),
            problem: certificates.and_then(|certificates| certificates.problem(unix_time())),
            are_tls_files_refused: certificates.is_some_and(|certificates| certificates.are_refused()),
            users_hash: None,
            users_problem: self.users.and_then(UsersFile::problem).map(String::from),
            plain_links: self.count(|link| is_up(link) && link.connection.tls().is_none()),
            plain_clients: self.count(|link| link.is_adopted && link.connection.tls().is_none()),
            plain_seen: self.tls.plain_seen,
            failures: self.tls.failures.clone().into_iter().collect(),
        }
    }
}
