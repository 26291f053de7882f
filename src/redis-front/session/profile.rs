//! Who the client of a connection is, as HELLO and CLIENT LIST show it.

use crate::clients::{ClientInfo, IDS_PER_NODE};
use crate::resp::{Protocol, Reply};
use bytes::Bytes;
use std::net::SocketAddr;
use synod_paxos::time::Time;

/// The addresses and names of a connection.
#[derive(Debug, Default)]
pub(crate) struct Profile {
    /// The gateway's number for the connection.
    connection: u64,
    /// The number of the node, which is part of the id that clients see.
    node: u16,
    address: String,
    /// A copy of `address` that programs share.
    shared_address: Bytes,
    /// The node's end of the connection.
    local_address: Option<SocketAddr>,
    /// Whether it is a connection of the Sentinel port.
    is_sentinel: bool,
    begun: Time,
    /// The time of the last command.
    active_at: Time,
    name: String,
    library_name: String,
    library_version: String,
}

impl Profile {
    pub(crate) fn new(connection: u64, address: String, now: Time) -> Profile {
        let shared_address = address.clone().into();
        Profile { connection, address, shared_address, begun: now, active_at: now, ..Profile::default() }
    }

    /// The same connection with an id that no other node gives.
    pub(crate) fn at_node(self, node: u16, local_address: Option<SocketAddr>) -> Profile {
        Profile { node, local_address, ..self }
    }

    pub(crate) fn of_sentinel(self) -> Profile {
        Profile { is_sentinel: true, ..self }
    }

    pub(super) fn is_sentinel(&self) -> bool {
        self.is_sentinel
    }

    pub(super) fn connection(&self) -> u64 {
        self.connection
    }

    pub(super) fn shared_address(&self) -> Bytes {
        self.shared_address.clone()
    }

    /// The id that clients see.
    pub(super) fn id(&self) -> u64 {
        u64::from(self.node) * IDS_PER_NODE + self.connection
    }

    pub(super) fn on_command(&mut self, now: Time) {
        self.active_at = now;
    }

    /// The name from CLIENT SETNAME or HELLO.
    pub(super) fn given_name(&self) -> Option<&str> {
        Some(self.name.as_str()).filter(|name| !name.is_empty())
    }

    /// The reply to CLIENT GETNAME.
    pub(super) fn name(&self) -> Reply {
        if self.name.is_empty() { Reply::Null } else { Reply::text(self.name.clone()) }
    }

    pub(super) fn set_name(&mut self, name: &[u8]) {
        self.name = String::from_utf8_lossy(name).into();
    }

    /// CLIENT SETINFO.
    pub(super) fn set_library(&mut self, is_version: bool, value: &[u8]) {
        let field = if is_version { &mut self.library_version } else { &mut self.library_name };
        *field = String::from_utf8_lossy(value).into();
    }

    /// The reply to HELLO.
    pub(super) fn hello(&self, protocol: Protocol) -> Reply {
        let mut facts = vec![
            ("server", Reply::text("redis")),
            ("version", Reply::text(synod_redis::info::REDIS_VERSION)),
            ("proto", Reply::Number(protocol.number())),
            ("id", Reply::Number(i64::try_from(self.id()).unwrap_or(i64::MAX))),
            ("mode", Reply::text(if self.is_sentinel { "sentinel" } else { "standalone" })),
            ("role", Reply::text("master")),
            ("modules", Reply::Array(vec![])),
        ];
        facts.retain(|(name, _)| !self.is_sentinel || *name != "role");
        Reply::fields(facts)
    }

    /// The connection in CLIENT LIST. `state` has the fields of its line that the other components know.
    pub(super) fn info(&self, now: Time, user: &str, is_subscriber: bool, state: &str) -> ClientInfo {
        let Profile { address, name, library_name, library_version, .. } = self;
        let id = self.id();
        let local = self.local_address.map(|local| local.to_string()).unwrap_or_default();
        let age = now.since(self.begun).as_secs();
        let idle = now.since(self.active_at).as_secs();

        ClientInfo {
            id,
            connection: self.connection,
            address: address.clone(),
            local_address: self.local_address,
            user: user.into(),
            is_subscriber,
            age_seconds: age,
            line: format!(
                "id={id} addr={address} laddr={local} name={name} age={age} idle={idle} {state} lib-name={library_name} \
                 lib-ver={library_version}"
            ),
        }
    }
}
