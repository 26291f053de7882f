//! One Synod node without its sockets: the replicated state machine, its files, and the loop that drives both.
//!
//! `synod-paxos` puts opaque entries in order. This package turns that into a key-value store. It batches client writes
//! into entries, stores them, applies the chosen ones to an ordered map, and replies. A real node and the simulator run
//! this same code, and differ in two traits: [`env::Environment`] for the network and clocks, and
//! `storage::files::Files` for the disk.
//!
//! ```text
//! Environment ◀──▶ Turn ◀──▶ Storage ◀──▶ Files
//!                  │  ▲      (log, snapshots)
//!            Input ▼  │ Directive
//!                 Machine ─┬─ Replica     which entry is in which slot
//!                          ├─ kv::State   what the entries did
//!                          └─ waiting clients, watches, identity, log time
//! ```
//!
//! # The machine
//!
//! [`machine::Machine`] makes the decisions and does no I/O. It takes one input at a time, such as a request, a peer's
//! message, a deadline or a completed sync. It returns directives, such as "append this record" or "send this reply".
//!
//! A write that reaches a follower is forwarded to the leader, which proposes the writes that arrived together as one
//! entry. When the entry is chosen, every node applies it to its [`kv`] state, and the client gets its reply. A
//! linearizable read takes no slot: it waits until the leader is confirmed and the node has applied everything chosen
//! before the read arrived.
//!
//! Applying an entry depends on nothing but the log. Even keys expire by *log time*, which leaders stamp on entries,
//! and not by a node's own clock. The state also keeps recent replies, so a retried write runs only once.
//!
//! # The turn
//!
//! [`turn::Turn::run`] is one iteration of the event loop:
//!
//! 1. Gather all inputs that have arrived, and step the machine with each.
//! 2. Send what does not depend on this node's disk, such as the leader's proposals.
//! 3. Append the waiting records to the log, and sync once for all of them. On a slow disk, further turns run meanwhile.
//! 4. Tell the machine about the end of the sync, and send the promises and votes that waited for it.
//! 5. Apply what is chosen, and do a bounded slice of background work: snapshots, scrubbing and repair.
//!
//! Requests that arrive during a sync join the next batch, so batches grow with the load. To start a node, call
//! [`recover::recover`], which loads the newest usable snapshot, replays the log and returns the turn. Then call
//! `start` once, and `run` until it finishes.
//!
//! # Guarantees
//!
//! * A write is acknowledged only after a quorum has synced it.
//! * Nodes that have applied the same slot have the same state. They compare digests, and one that differs from a
//!   quorum stops serving.
//! * A restart reads back every synced record, or reports the damage. A node that has lost records recovers from its
//!   peers before it votes again.
//! * A failed sync ends the loop with [`fatal::Fatal`] and is never retried. A full disk only delays or refuses writes.
//!
//! # Reading order
//!
//! 1. [`kv`]: the map, and what each command does to it.
//! 2. [`machine`]: its inputs and directives in `io`, then `routing`, then `clients`.
//! 3. [`mod@env`] and [`turn`]: the loop.
//! 4. [`storage`] and [`recover`]: the files, and startup. `snapshots` and `scrub`: the background work.
//! 5. [`connections`]: handshakes and the dialling of peers, also without sockets.
//! 6. [`salvage`]: a backup from the directories that are left of a cluster. [`archive`]: the format and the
//!    rules of `synod archive`.
//!
//! Not here: consensus (`synod-paxos`), frames (`synod-proto`), client sessions (`synod-gateway`), sockets,
//! signals and flags (`synod-node`).

#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))] // these macros panic if the reader is gone

pub mod archive;
pub mod backlog;
pub mod connections;
pub mod damage;
pub mod env;
pub mod event;
pub mod fatal;
pub mod input;
pub mod kv;
pub mod limits;
pub mod log_marks;
pub mod machine;
pub mod memory_shares;
pub mod recover;
pub mod salvage;
pub mod scrub;
pub mod snapshots;
pub mod start_memory;
pub mod storage;
pub mod thresholds;
mod timer;
pub mod turn;
pub mod version;
mod voters_on_disk;

pub use kv::programs::interface as program;
