//! Synod is a replicated key-value store built on Multi-Paxos. It is linearizable and durable, and stays available
//! while a majority of its nodes is up.
//!
//! This crate is the Rust client library. It also builds the programs: `synodd`, a node; `synod`, the command line;
//! and `synod-lab`, which has the simulator.
//!
//! # Using the client
//!
//! ```no_run
//! use synod::client::{Options, blocking::Client};
//! let mut client = Client::connect(&["127.0.0.1:7001", "127.0.0.1:7002"], Options::random()?)?;
//! client.put("color", "blue")?;
//! let color = client.get("color")?.expect("just put");
//! assert_eq!(&color.value[..], b"blue");
//! client.close()?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Start at [`client`], which explains retries, outcomes and guarantees. [`kv`] has the types for transactions, ranges
//! and answers. Only these two modules keep their interface from one release to the next.
//!
//! | feature | what is compiled |
//! |---|---|
//! | none (`default-features = false`) | the client and the types in its signatures |
//! | `tls` | also encrypted connections |
//! | `server` | also the programs `synodd` and `synod` |
//! | `lab` (the default) | also the program `synod-lab` |
//!
//! # How a write travels
//!
//! A client sends a write to any node, which forwards it to the leader. The leader puts it in the next slot of a log
//! and asks all nodes to store it. Once a majority has synced it to disk, the entry is *chosen* and survives the loss
//! of any minority. Every node applies the chosen entries in slot order to its own copy of the map, and the client gets
//! its reply. If the leader fails, another node takes over and completes what it had begun.
//!
//! Each node runs one event loop on one thread. The code that makes decisions does no I/O and reads no clock, so a
//! simulator can run whole clusters from a seed and replay any failure.
//!
//! # Packages
//!
//! Each package depends only on those above it in this table, and its `lib.rs` begins with an introduction.
//!
//! | package | contents |
//! |---|---|
//! | `synod-paxos` | agreement on a log of opaque entries: here [`paxos`] |
//! | `synod-proto` | commands, answers and their encoding: here [`kv`] and [`wire`] |
//! | `synod-platform` | calls that differ between operating systems |
//! | `synod-client` | the client library: here [`client`] |
//! | `synod-command` | the command language of the CLI, the debug port and workloads |
//! | `synod-engine` | one node without sockets: state machine, log and snapshots |
//! | `synod-redis` | what Redis commands and scripts do |
//! | `synod-gateway` | client connections and authorization |
//! | `synod-redis-front` | the Redis and Sentinel ports, which plug into the gateway |
//! | `synod-node` | the event loop, with sockets and signals |
//! | `synod-workload` | scripts, load, histories and their checker |
//! | `synod-cluster` | local clusters, and their torture |
//! | `synod-cli` | the `synod` command |
//! | `synod-sim` | the simulator |
//! | `synod-lab` | stage, lessons and playground |
//!
//! To learn how Synod works, read [`paxos`] first and `synod-engine` second.
//! `docs/internals/put.md` follows a request through all layers.

#[cfg(feature = "tls")]
pub use synod_client::tls;
pub use synod_paxos::{rules, time};
#[doc(inline)]
pub use {
    synod_client as client, synod_paxos as paxos,
    synod_proto::{kv, wire},
};
