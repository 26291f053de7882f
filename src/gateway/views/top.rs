//! The answer to `top`.

use super::names;
use serde::{Deserialize, Serialize};

/// Who causes the load of one node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TopView {
    /// The time that `clients` covers.
    pub window_us: u64,
    /// The connections with the most requests, and then those with the most bytes.
    pub clients: Vec<ClientLoad>,
    /// One sum for each combination of host, port, user and name, with the address and last request of its busiest
    /// connection. First come those with the most requests, then the most bytes, then the most connections.
    pub client_sums: Vec<ClientLoad>,
    /// The time that `keys` covers.
    pub sample_us: u64,
    /// The number of requests in the sample that name a key.
    pub sampled_requests: u64,
    /// The most frequent keys in the sample.
    pub keys: Vec<KeyLoad>,
    /// The slow log of the last minute, longest total time first.
    pub slow_commands: Vec<SlowCommand>,
    /// Clients with much unread output, and those that were recently dropped for it.
    pub slow_readers: Vec<Backlog>,
    /// The hosts that have recently failed to sign in, newest first.
    pub failed_sign_ins: Vec<FailedSignIn>,
}

/// An open connection, or several connections of one host and user.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ClientLoad {
    /// The client's host, with the TCP port if the connection is open.
    pub address: String,
    /// The number of open connections.
    pub connections: u64,
    /// The number of closed connections.
    pub closed: u64,
    /// `binary`, `http`, `redis` or `debug`.
    pub port: String,
    /// The client's user. `None`: the node has no users, or the client has not signed in.
    pub user: Option<String>,
    /// The name that a Redis client has given itself.
    pub name: Option<String>,
    /// The number of requests in the window.
    pub requests: u64,
    /// The bytes received in the window.
    pub bytes_in: u64,
    /// The bytes queued for the client in the window.
    pub bytes_out: u64,
    /// The client's last request in the sample.
    pub last_op: Option<String>,
    /// The key of that request, or the id if `last_op` is `lease`.
    #[serde(flatten, with = "names::last_key")]
    pub last_key: Option<Vec<u8>>,
}

/// The sampled requests for one key.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KeyLoad {
    /// The name.
    #[serde(flatten, with = "names::key")]
    pub key: Vec<u8>,
    /// The number of reads.
    pub reads: u64,
    /// The number of writes.
    pub writes: u64,
}

/// The slow runs of one Redis command or script by one client.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SlowCommand {
    /// The client's address. `None`: the client is connected to a node of an older release.
    pub address: Option<String>,
    /// The client's user. `None`: the client is an admin, or the node has no users.
    pub user: Option<String>,
    /// The command's name, in upper case.
    pub command: String,
    /// The hash of a script, or the name of a function.
    pub script: Option<String>,
    /// The first key of the last run, without the prefix of its database.
    #[serde(flatten, with = "names::key")]
    pub key: Option<Vec<u8>>,
    /// The number of runs.
    pub runs: u64,
    /// The total time of these runs.
    pub took_us: u64,
}

/// A client, and the output that waits for it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Backlog {
    /// The host and port.
    pub address: String,
    /// The client's user. `None`: the node has no users, or the client has not signed in.
    pub user: Option<String>,
    /// The name that a Redis client has given itself.
    pub name: Option<String>,
    /// The output in the node's memory, without the socket's buffers.
    pub unread_bytes: u64,
    /// The time since the node dropped the client. `None`: it is still connected.
    pub dropped_ms_ago: Option<u64>,
}

/// The failures of one host to sign in at one port.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FailedSignIn {
    /// The IP address.
    pub host: String,
    /// `binary`, `http`, `redis` or `debug`.
    pub port: String,
    /// The number of denials.
    pub attempts: u64,
    /// The last denial, as it was logged. It contains no secret and no key.
    pub reason: String,
    /// The age of the last denial.
    pub last_ms_ago: u64,
}
