//! Synod: a replicated key-value store on Multi-Paxos.
//!
//! A program uses [`client`], and can leave out the rest: without the default feature `server`, only the client and the
//! types in its signatures are compiled. The other modules re-export the packages that `docs/architecture.md` describes,
//! and `cli` is the `synod` command.
//!
#![doc = include_str!("client/example.md")]
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))] // these macros panic if the reader is gone: see `console`

#[cfg(feature = "server")]
pub mod cli;

#[cfg(feature = "tls")]
pub use synod_client::tls;
pub use synod_paxos::{rules, time};
#[doc(inline)]
pub use {synod_client as client, synod_paxos as paxos};
#[cfg(feature = "server")]
pub use {
    synod_engine::{machine, storage, version},
    synod_gateway::{access, command, redis, text},
    synod_lab::{cluster, sim, workload},
    synod_node::{certs, console, environment},
    synod_platform::process,
    synod_proto::units,
};

#[cfg(feature = "server")]
use synod_platform as platform;

/// Commands, their answers, and the key-value state that they change.
pub mod kv {
    #[cfg(feature = "server")]
    pub use synod_engine::kv::*;
    #[cfg(not(feature = "server"))]
    pub use synod_proto::kv::*;
}

/// Frames and codecs, as `protocol.md` specifies them.
pub mod wire {
    #[cfg(feature = "server")]
    pub use synod_engine::storage::state_codec as state;
    pub use synod_proto::wire::*;
}

/// A node: its event loop, and the parts that the simulator runs, too.
#[cfg(feature = "server")]
pub mod node {
    pub use synod_engine::{connections, damage, env, fatal, input, recover, scrub, snapshots, turn};
    pub use synod_node::*;
}

/// What the nodes of a cluster did, joined on one clock, and explained in sentences.
#[cfg(feature = "server")]
pub mod trace {
    pub mod explain;

    pub use explain::explain;
    pub use synod_gateway::trace::*;
}
