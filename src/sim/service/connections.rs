//! Connections whose bytes the steps of this phase write and read themselves.

use crate::cluster::Cluster;
use std::time::Duration;
use synod_gateway::Port;

/// Longest time for one request. It exceeds the timeout of every port.
pub(super) const REPLY_TIMEOUT: Duration = Duration::from_secs(15);
/// Longer than a dial.
pub(super) const MOMENT: Duration = Duration::from_millis(5);

/// Opens a connection. It can be used after a [`MOMENT`].
pub(super) fn connect(cluster: &mut Cluster, host: usize, node: usize, port: Port) -> u64 {
    let endpoint = cluster.shared.numbers.get() as usize; // no other connection has it
    let connection = cluster.connect(host, endpoint, node, port);
    cluster.sockets.insert(connection, Vec::new());
    connection
}

pub(super) fn disconnect(cluster: &mut Cluster, host: usize, connection: u64) {
    cluster.sockets.remove(&connection);
    if let Some(endpoint) = cluster.clients[host].endpoint_of(connection) {
        cluster.disconnect(host, endpoint);
    }
}
