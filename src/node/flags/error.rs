//! What `synodd` says about a wrong command line.

use super::{DEBUG_PORT_OFFSET, HEARTBEATS_IN_ELECTION_TIMEOUT};
use crate::own_id::IdError;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

/// An invalid flag or combination of flags. The message is a single line; the exit code is 2.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum UsageError {
    /// `--id` selects no entry of `--cluster`.
    Id(IdError),
    /// Three heartbeats are longer than the election timeout.
    Heartbeat { heartbeat: Duration, election_timeout: Duration },
    /// An address is not `host:port`.
    Address { flag: &'static str, given: String },
    /// `--http-host` is more than a name.
    HttpHost { given: String },
    /// `--redis-advertise` without a port to advertise.
    NoRedisPort,
    /// TLS needs more than the given flags.
    Tls { given: &'static str, missing: &'static str },
    /// The default debug port would be above 65535.
    NoDebugPort { port: u16 },
    /// The data directory does not exist, and its name has a control character, such as the carriage return of a script
    /// with CR LF line ends.
    DataDirectory { given: PathBuf },
    /// `--users` without `--tls-mode require`: whoever says HELLO as a node could do everything.
    Users { has_tls: bool },
    /// A number or size is out of range.
    Range { flag: &'static str, must: &'static str },
    /// Neither `--join` nor `--cluster`.
    NoList,
    /// Both of them.
    JoinAndCluster,
    /// `--join` does not say where this node is, and no other flag does.
    NoOwnAddress,
}

/// Formats an error of clap as a single line, without usage and hints.
pub fn one_line(error: &clap::Error) -> String {
    let text = error.to_string();
    let what = text.split("\n\n").next().unwrap_or_default();
    let words: Vec<&str> = what.split_whitespace().collect();
    let line = words.join(" ");
    line.strip_prefix("error: ").unwrap_or(&line).to_string()
}

impl fmt::Display for UsageError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            UsageError::Id(error) => error.fmt(f),
            UsageError::Heartbeat { heartbeat, election_timeout } => write!(
                f,
                "--heartbeat {heartbeat:?} × {HEARTBEATS_IN_ELECTION_TIMEOUT} must not be above \
                 --election-timeout {election_timeout:?}"
            ),
            UsageError::Address { flag, given } => write!(f, "{flag} '{given}' is not HOST:PORT"),
            UsageError::HttpHost { given } => {
                write!(f, "--http-host '{given}' is not a host name alone, such as db1.example")
            }
            UsageError::NoRedisPort => f.write_str("--redis-advertise needs --redis-listen, the port that it is about"),
            UsageError::Tls { given, missing } => {
                write!(f, "{given} needs {missing}, too: TLS takes --tls-cert, --tls-key and --tls-ca together")
            }
            UsageError::NoDebugPort { port } => write!(
                f,
                "port {port} is too high for the default debug port ({port} + {DEBUG_PORT_OFFSET}); use --debug-listen"
            ),
            UsageError::DataDirectory { given } => write!(
                f,
                "--data-dir {given:?} does not exist, and its name has a control character: was a script saved with the line \
                 ends of Windows?"
            ),
            UsageError::Users { has_tls: true } => write!(
                f,
                "--users needs --tls-mode require: with allow, anybody can connect as a node and do everything"
            ),
            UsageError::Users { has_tls: false } => write!(
                f,
                "--users needs --tls-cert, --tls-key and --tls-ca, or anybody can connect as a node and do everything; `synod \
                 certs init` makes the certificates"
            ),
            UsageError::NoList => f.write_str(
                "--join is missing: give the address of any node, such as --join 10.0.0.1:7001, or the list --cluster",
            ),
            UsageError::JoinAndCluster => f.write_str(
                "--join and --cluster exclude each other: to switch to --join, remove --cluster and SYNOD_CLUSTER",
            ),
            UsageError::NoOwnAddress => {
                f.write_str("--join needs this node's own address: give --advertise HOST:PORT, or --listen")
            }
            UsageError::Range { flag, must } => write!(f, "{flag} must be {must}"),
        }
    }
}

impl std::error::Error for UsageError {}
