//! Fuzz tests: damaged input for everything that reads external data.
//!
//! A target has a few valid inputs, and a function that runs one and describes the outcome. The driver mutates the
//! inputs slightly, repairs the checksums of about half of them, and continues with those that had a new outcome.
//! Requirements: no panic or hang, no allocation by an unchecked length, typed errors for refused input, and accepted
//! input that encodes to the same bytes again.
//!
//! `make test` runs a fixed number of cases with a fixed seed. `make fuzz DURATION=10m [TARGET=frame]` runs random
//! ones. Interesting inputs are stored in `tests/fuzz/corpus`, which both try first.
//!
//! * [`wire`]: frames, messages, records. [`disk`]: the log, identity and snapshots. [`text`]: commands, scripts,
//!   histories, HTTP requests.
//! * [`client`]: the state machine of the client. [`redis`]: a connection of a client of Redis, and [`resp`] its parsers.
//!   [`node`]: a real node, with fuzzed clients, channels, peers and debug connections.
//! * [`boundaries`]: the limits of every numeric argument. [`store`]: the cluster in memory behind it and [`redis`].
//! * [`driver`], [`mutate`]: the fuzzer.
//!
//! No case may allocate a gigabyte. A failure prints the command that replays it, and `KEEP=1` adds inputs with new
//! results to the corpus. `tests/released/fixtures` also has data directories from 0.2.0 with entries that crashed that
//! release, and a node must start on each.
//!
//! The fuzzer has no coverage feedback, which would need a nightly compiler.

mod boundaries;
mod client;
mod disk;
mod driver;
mod mutate;
mod node;
mod redis;
mod resp;
mod store;
mod text;
mod wire;
