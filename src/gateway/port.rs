//! The ports of a node, as the owner of the listeners needs to know them.
//!
//! Invariant:
//! * `closed-beyond-loopback`: A port that serves data listens beyond loopback only if the node requires TLS, or has
//!   `--insecure`. The node refuses to start otherwise. It cannot refuse only the clients, because its peers use their port.

use crate::config::{Config, DebugListen, Protection};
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

/// A listen address that would expose the data to other machines.
#[derive(Debug, thiserror::Error)]
pub enum NotLoopback {
    /// The debug port has this address without `--debug-allow-remote`.
    #[error("--debug-listen {0} is not loopback: add --debug-allow-remote if other machines may use the debug port")]
    DebugPort(String),
    /// The port has this address, and the node does not require TLS.
    #[error(
        "the {0} port would listen on {1}, where anyone who reaches it can read and write all keys: require TLS with \
         --tls-cert, --tls-key and --tls-ca (`synod certs init` creates them), or accept that with --insecure \
         (SYNOD_INSECURE=true)"
    )]
    WithoutTls(Port, SocketAddr),
    /// The port has this address, and the node has `--tls-mode allow`.
    #[error(
        "the {0} port would listen on {1}, where --tls-mode allow lets anyone read and write all keys: use --tls-mode \
         require, or accept that with --insecure (SYNOD_INSECURE=true)"
    )]
    TlsOptional(Port, SocketAddr),
}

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

    /// The ports that `--redis-plaintext` exempts from TLS, each as `ADDRESS (KIND)`.
    pub fn plaintext(config: &Config) -> Vec<String> {
        let is_plain = |port| config.redis_plaintext && matches!(port, Port::Redis | Port::Sentinel);
        let plain = Port::configured(config).filter(|(port, _)| is_plain(*port));
        plain.map(|(port, address)| format!("{address} ({port})")).collect()
    }

    /// The flag that sets the port's address.
    pub fn flag(self) -> &'static str {
        match self {
            Port::Binary => "--listen",
            Port::Debug => "--debug-listen",
            Port::Http => "--http-listen",
            Port::Api => "--api-listen",
            Port::Redis => "--redis-listen",
            Port::Sentinel => "--sentinel-listen",
        }
    }

    /// The port's name in the answer to `top`.
    pub(crate) fn protocol(self) -> String {
        if self == Port::Api { "http".into() } else { self.to_string().to_lowercase() }
    }

    /// Whether TLS 1.2 is accepted, which some third-party clients need.
    pub fn accepts_tls_1_2(self) -> bool {
        matches!(self, Port::Api | Port::Redis | Port::Sentinel)
    }

    /// Checks that the port may listen on `address`, which `given` resolved to. Warns if that hides the port by
    /// accident.
    pub fn check_exposure(self, given: &str, address: SocketAddr, config: &Config) -> Result<(), NotLoopback> {
        if address.ip().is_loopback() {
            if let Some(text) = &self.loopback_warning(given, address) {
                log::warn!("{text}");
            }
            return Ok(());
        }

        if self == Port::Debug && !config.debug_allow_remote {
            return Err(NotLoopback::DebugPort(given.into()));
        }

        // The port for probes and scrapers shows no keys or values.
        if self == Port::Http || config.insecure || config.tls_protection() == Protection::On {
            return Ok(());
        }
        match config.tls {
            None => Err(NotLoopback::WithoutTls(self, address)),
            Some(_) => Err(NotLoopback::TlsOptional(self, address)),
        }
    }

    /// Returns a warning if the host name in `given` has resolved to a loopback address, probably by accident:
    /// installers often map a machine's own name to 127.0.1.1. The node does not listen on other addresses instead,
    /// because that would expose the data without being asked to.
    fn loopback_warning(self, given: &str, address: SocketAddr) -> Option<String> {
        // The debug port is meant to listen on loopback.
        if self == Port::Debug {
            return None;
        }

        let host = given.rsplit_once(':')?.0;
        let is_localhost = host.to_ascii_lowercase().contains("localhost");
        if given.parse::<SocketAddr>().is_ok() || is_localhost {
            return None;
        }

        let flag = self.flag();
        let ip = address.ip();
        let port = address.port();
        Some(format!(
            "{host} resolves to the loopback address {ip} here, so other machines cannot reach the {self} port: \
                     correct the name in /etc/hosts, or give {flag} 0.0.0.0:{port}"
        ))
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{TlsConfig, TlsMode};
    use synod_client::tls::Files;
    use synod_paxos::NodeId;

    #[test]
    fn data_port_beyond_loopback_needs_tls_or_insecure() {
        let may_listen = |port: Port, address: &str, mode: Option<TlsMode>, insecure| {
            let tls = mode.map(|mode| TlsConfig { files: Files { ca: "ca.crt".into(), own: None }, mode });
            let config = Config { tls, insecure, debug_allow_remote: true, ..Config::new(NodeId(1), Vec::new()) };
            port.check_exposure(address, address.parse().unwrap(), &config).is_ok()
        };
        for port in Port::ALL {
            for address in ["0.0.0.0:1", "[::]:1", "192.0.2.1:1"] {
                for mode in [None, Some(TlsMode::Allow)] {
                    assert_eq!(may_listen(port, address, mode, false), port == Port::Http, "{port} {address} {mode:?}");
                    assert!(may_listen(port, address, mode, true), "{port} {address} {mode:?}");
                }
                assert!(may_listen(port, address, Some(TlsMode::Require), false), "{port} {address}");
            }
            for address in ["127.0.0.1:1", "127.0.1.1:1", "[::1]:1"] {
                assert!(may_listen(port, address, None, false), "{port} {address}");
            }
        }
    }

    #[test]
    fn a_host_name_that_resolves_to_loopback_gets_a_warning() {
        let warning = |port: Port, given| port.loopback_warning(given, ([127, 0, 1, 1], 7001).into());
        let text = warning(Port::Binary, "db1:7001").unwrap();
        assert!(
            text.contains("db1 resolves to the loopback address 127.0.1.1") && text.ends_with("--listen 0.0.0.0:7001")
        );
        for intended in ["127.0.1.1:7001", "[::1]:7001", "localhost:7001", "n1.LOCALHOST:7001"] {
            assert_eq!(warning(Port::Binary, intended), None);
        }
        assert_eq!(warning(Port::Debug, "db1:7101"), None);
    }
}
