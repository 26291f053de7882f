//! All integration tests in one program: it is linked once, and tests that wait for real processes run at the same time
//! as those that compute. `cargo test --test all cluster` runs the tests of one file.

mod alerts;
mod api;
mod bad_input;
mod certs;
mod cli;
mod client;
mod cluster;
mod collector;
mod debug_port;
mod directories;
mod disasters;
mod documents;
mod environment;
mod examples;
mod export;
mod founding;
mod fuzz;
mod http;
mod install;
mod invariants;
mod large_values;
mod lease;
mod lessons;
mod liveness;
mod lock;
mod members;
mod observation;
mod playground;
mod procedures;
mod prometheus;
mod protocol_md;
mod quota;
mod quota_redis;
mod read_leases;
mod ready;
mod recipes;
mod redis;
mod released_paths;
mod remote;
mod salvage;
mod same_meaning;
mod scripts;
mod shell;
mod shrink;
mod sim;
mod stalls;
mod tls;
mod tour;
mod two_clusters;
mod users;
mod watch;
mod workloads;

// Shared modules.
mod support;
