//! Why a local cluster does not start or has ended.

use std::io::{self};
use std::path::PathBuf;
use std::process::ExitStatus;
use synod_node::certs::CertsError;

/// Why a local cluster does not start or has ended.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the names say it")]
pub enum ClusterError {
    /// The cluster required TLS at its last run, and this one has no `--tls`.
    #[error(
        "the cluster in {data_dir:?} ran with TLS: start it with --tls (`make run-cluster TLS=1`), or turn TLS off. For that, \
         remove any users with `synod user remove --all`, and then run this once: {synod:?} cluster --nodes {nodes} --data-dir {data_dir:?} -- --tls-mode off"
    )]
    Secured {
        /// This program.
        synod: PathBuf,
        /// The number of nodes.
        nodes: u16,
        /// The directory of the cluster.
        data_dir: PathBuf,
    },
    /// A port that a node needs is in use.
    #[error(
        "port {port} ({purpose}) is taken on 127.0.0.1: stop what uses it, choose another --base-port, or use --temporary"
    )]
    PortTaken { port: u16, purpose: &'static str },
    /// The node binary cannot be executed.
    #[error("cannot run {}: {source}", program.display())]
    CannotRun {
        program: PathBuf,
        r#source: io::Error, // `r#` keeps it out of `Error::source`: the message has it
    },
    /// A node ended unexpectedly.
    #[error("node {id} ended during the start: {status}")]
    Ended { id: u16, status: ExitStatus },
    /// The certificates cannot be made or read.
    #[error("{0}")]
    Certificates(CertsError),
    /// No leader was elected in time.
    #[error("no leader was elected in time")]
    NoLeader,
    /// A node did not become ready in time.
    #[error("node {id} did not become ready in time")]
    NotReady { id: u16 },
    /// The caller interrupted the wait.
    #[error("interrupted")]
    Interrupted,
    #[error("{0}")]
    Io(io::Error),
}
