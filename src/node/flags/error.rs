//! What `synodd` says about a wrong command line.

use super::{DEBUG_PORT_OFFSET, HEARTBEATS_IN_ELECTION_TIMEOUT};
use crate::own_id::IdError;
use std::path::PathBuf;
use std::time::Duration;

/// An invalid flag or combination of flags. The message is a single line; the exit code is 2.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the names say it")]
pub enum UsageError {
    /// The flags for one setting have too many values.
    #[error("{0}")]
    Setting(#[source] synod_gateway::settings::SettingError),
    /// `--id` selects no entry of `--cluster`.
    #[error("{0}")]
    Id(IdError),
    /// Three heartbeats are longer than the election timeout.
    #[error(
        "--heartbeat {heartbeat:?} × {HEARTBEATS_IN_ELECTION_TIMEOUT} must not be above --election-timeout \
         {election_timeout:?}"
    )]
    Heartbeat { heartbeat: Duration, election_timeout: Duration },
    /// An address is not `host:port`.
    #[error("{flag} '{given}' is not HOST:PORT")]
    Address { flag: &'static str, given: String },
    /// `--http-host` is more than a name.
    #[error("--http-host '{given}' is not a plain host name, such as db1.example")]
    HttpHost { given: String },
    /// `--redis-advertise` without a port to advertise.
    #[error("--redis-advertise needs --redis-listen, the port that it advertises")]
    NoRedisPort,
    /// TLS needs more than the given flags.
    #[error("{given} needs {missing}, too: TLS takes --tls-cert, --tls-key and --tls-ca together")]
    Tls { given: &'static str, missing: &'static str },
    /// `--tls-mode off` with a file for TLS. Either of them may be left over, so the node does not choose.
    #[error("--tls-mode off and {given} are mutually exclusive: remove one, or its variable")]
    TlsOff { given: &'static str },
    /// The default debug port would be above 65535.
    #[error("port {port} is too high for the default debug port ({port} + {DEBUG_PORT_OFFSET}); use --debug-listen")]
    NoDebugPort { port: u16 },
    /// The data directory does not exist, and its name has a control character, such as the carriage return of a script
    /// with CR LF line ends.
    #[error(
        "--data-dir {given:?} does not exist, and its name has a control character: was a script saved with \
         Windows line endings?"
    )]
    DataDirectory { given: PathBuf },
    /// `--users` without `--tls-mode require`: whoever says HELLO as a node could do everything.
    #[error("--users needs {}", if *has_tls {
        "--tls-mode require: with allow, anybody can connect as a node and do everything"
    } else {
        "--tls-cert, --tls-key and --tls-ca, or anybody can connect as a node and do everything; `synod certs \
         init` makes the certificates"
    })]
    Users { has_tls: bool },
    /// A number or size is out of range.
    #[error("{flag} must be {must}")]
    Range { flag: &'static str, must: &'static str },
    /// Neither `--join` nor `--cluster`.
    #[error("--join is missing: give the address of any node, such as --join 10.0.0.1:7001, or the list --cluster")]
    NoList,
    /// Both of them.
    #[error("--join and --cluster are mutually exclusive: to switch to --join, remove --cluster and SYNOD_CLUSTER")]
    JoinAndCluster,
    /// `--join` does not say where this node is, and no other flag does.
    #[error("--join needs this node's own address: give --advertise HOST:PORT, or --listen")]
    NoOwnAddress,
    /// A Redis password or `--redis-plaintext` without required TLS.
    #[error(
        "{given} needs required TLS (--tls-cert, --tls-key and --tls-ca), or the other ports stay open to anybody \
         (docs/security.md, \"A Redis password without TLS\")"
    )]
    OtherPortsOpen { given: &'static str },
    /// The Redis password is given both as a variable and as a file.
    #[error("SYNOD_REDIS_PASSWORD and --redis-password-file are mutually exclusive: remove one")]
    TwoPasswords,
    /// The file has no usable password.
    #[error("--redis-password-file {file:?}: {cause}")]
    PasswordFile { file: PathBuf, cause: String },
}

/// Formats an error of clap as a single line, without usage and hints.
pub fn one_line(error: &clap::Error) -> String {
    let text = error.to_string();
    let what = text.split("\n\n").next().unwrap_or_default();
    let words: Vec<&str> = what.split_whitespace().collect();
    let line = words.join(" ");
    line.strip_prefix("error: ").unwrap_or(&line).to_string()
}
