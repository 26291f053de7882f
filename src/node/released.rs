//! The functions of release 0.4.0 that make or take a [`ReleasedConfig`], and the setters for the flags that it lacks.
//! `synodd` does not use them. They stand here because Rust keeps methods in the package of their type.

use crate::address::Address;
use crate::flags::{Arguments, Flags, UsageError};
use crate::memory;
use crate::run::{Node, StartError};
use crate::server::{Server, ServerError};
use std::time::Duration;
use synod_gateway::config::Config;
use synod_gateway::released::ReleasedConfig;

/// `history_bytes`: `--history-bytes`, whose default depends on the machine's memory.
fn convert(released: ReleasedConfig, history_bytes: Option<u64>) -> Config {
    Config { history_bytes: memory::history_bytes(history_bytes, synod_platform::memory_limit()), ..released.into() }
}

impl Arguments {
    /// See [`Arguments::into_config`].
    pub fn check(&self) -> Result<ReleasedConfig, UsageError> {
        self.clone().into_config().map(ReleasedConfig::from)
    }
}

impl Flags {
    /// See [`Arguments::into_config`].
    pub fn check(self) -> Result<ReleasedConfig, UsageError> {
        Arguments::with_defaults(self).check()
    }
}

impl Server {
    /// See [`Server::open`].
    pub fn new(config: &ReleasedConfig, sockets_max: usize, seed: [u8; 32]) -> Result<Server, ServerError> {
        Server::open(&convert(config.clone(), None), sockets_max, seed)
    }
}

impl Node {
    /// See [`Node::open`].
    pub fn start(config: ReleasedConfig) -> Result<Node, StartError> {
        Node::open(convert(config, None))
    }

    /// See [`Node::open_when_there_is_space`].
    pub fn start_when_there_is_space(
        config: &ReleasedConfig,
        history_bytes: Option<u64>,
    ) -> Result<Option<Node>, StartError> {
        Node::open_when_there_is_space(&convert(config.clone(), history_bytes))
    }

    /// Sets `--redis-timeout`.
    pub fn set_redis_timeout(&mut self, timeout: Duration) {
        self.server.gateway.configure(|config| config.redis_timeout = timeout);
    }

    /// Sets `--redis-bytes`.
    pub fn set_redis_bytes(&mut self, bytes: usize) {
        self.turn.set_unit_bytes(bytes);
        self.server.gateway.configure(|config| config.redis_bytes = bytes);
    }

    /// Sets the addresses of `--join`, before the first turn. The configuration has no members then.
    pub fn set_join(&mut self, addresses: Vec<String>) {
        self.server.join = addresses.iter().map(|text| Address::new(text)).collect();
        self.server.gateway.configure(|config| config.join = addresses);
    }
}
