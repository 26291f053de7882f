//! The ports of a node, as the owner of the listeners needs to know them.

use crate::config::{Config, DebugListen, TlsMode};
use std::fmt;
use std::net::SocketAddr;

/// A kind of listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Port {
    /// Frames. Peers use it too, so a connection reaches the gateway only after the HELLO of a client.
    Binary,
    /// Lines of text, and HTTP for the web UI.
    Debug,
    /// HTTP for probes and scrapers.
    Http,
    /// The JSON API over HTTP.
    Api,
    /// Redis commands.
    Redis,
    /// Redis Sentinel commands.
    Sentinel,
}

/// A listen address that would expose the debug port to other machines.
#[derive(Debug)]
pub struct NotLoopback(String);

impl Port {
    /// Every port.
    pub(crate) const ALL: [Port; 6] = [Port::Binary, Port::Debug, Port::Http, Port::Api, Port::Redis, Port::Sentinel];

    /// The ports that a node listens on, with their addresses.
    pub fn configured(config: &Config) -> impl Iterator<Item = (Port, &str)> {
        let address = |port| match (port, &config.debug) {
            (Port::Binary, _) => Some(&config.listen),
            (Port::Debug, DebugListen::At(address)) => Some(address),
            (Port::Debug, DebugListen::Off) => None,
            (Port::Http, _) => config.http_listen.as_ref(),
            (Port::Api, _) => config.api_listen.as_ref(),
            (Port::Redis, _) => config.redis_listen.as_ref(),
            (Port::Sentinel, _) => config.sentinel_listen.as_ref(),
        };
        Port::ALL.into_iter().filter_map(move |port| Some((port, address(port)?.as_str())))
    }

    /// Whether TLS 1.2 is accepted, which some third-party clients need.
    pub fn accepts_tls_1_2(self) -> bool {
        matches!(self, Port::Api | Port::Redis | Port::Sentinel)
    }

    /// Checks that the port may listen on `address`, which `given` resolved to. Warns if that exposes the data.
    pub fn check_exposure(self, given: &str, address: SocketAddr, config: &Config) -> Result<(), NotLoopback> {
        let requires_tls = config.tls.as_ref().is_some_and(|tls| tls.mode == TlsMode::Require);
        match self {
            _ if address.ip().is_loopback() => {}
            Port::Debug if !config.debug_allow_remote => return Err(NotLoopback(given.into())),
            Port::Binary | Port::Api | Port::Redis | Port::Sentinel if !requires_tls => log::warn!(
                "listening beyond loopback, on {address}, where anyone can read and write all keys: restrict access with \
                 --tls-cert, --tls-key and --tls-ca, and --tls-mode require"
            ),
            _ => {}
        }
        Ok(())
    }
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Port::Binary => "binary",
            Port::Debug => "debug",
            Port::Http => "HTTP",
            Port::Api => "HTTP API",
            Port::Redis => "Redis",
            Port::Sentinel => "Sentinel",
        })
    }
}

impl fmt::Display for NotLoopback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "--debug-listen {} is not loopback: anyone who reaches it can read and write all keys; add \
             --debug-allow-remote if that is intended",
            self.0
        )
    }
}

impl std::error::Error for NotLoopback {}
