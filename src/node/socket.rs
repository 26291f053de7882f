//! Socket options of the node.

use super::limits::{
    KEEPALIVE_AFTER, KEEPALIVE_EVERY, KEEPALIVE_PROBES, SMALL_NODE_BUFFER_BYTES, SMALL_NODE_RECEIVE_BYTES,
};
use mio::net::{TcpListener, TcpStream};
use socket2::{SockRef, TcpKeepalive};
use std::io;
use std::time::Duration;
use synod_platform as platform;

/// Extends the queue of connections that are not accepted yet to the maximum of the system (`net.core.somaxconn`).
/// After a failover all clients connect at once, and a client that finds the queue full repeats its attempt only after
/// a second.
pub(crate) fn lengthen_queue(listener: &TcpListener) -> io::Result<()> {
    SockRef::from(listener).listen(i32::MAX)
}

/// Sets the options of a connection. The connection works without them, so errors are ignored.
///
/// The system sends keepalive probes on an idle connection, so that the connection of a vanished machine is closed.
/// `timeout` limits how long data may stay unacknowledged. Clients get none, because it would also close one that is alive
/// and too busy to read.
pub(crate) fn set_options(stream: &TcpStream, timeout: Option<Duration>, unsent_bytes_max: u32) {
    let socket = SockRef::from(stream);
    // Frames are written whole, so waiting for more data would only delay them.
    let _ = socket.set_tcp_nodelay(true);
    let keepalive =
        TcpKeepalive::new().with_time(KEEPALIVE_AFTER).with_interval(KEEPALIVE_EVERY).with_retries(KEEPALIVE_PROBES);
    let _ = socket.set_tcp_keepalive(&keepalive);
    // The socket becomes writable after the other side has read a little. This distinguishes a slow reader from one
    // that hangs.
    let _ = platform::limit_unsent_data(&socket, timeout, unsent_bytes_max);
}

/// Keeps the system from growing a client's receive buffer on a small node. Requests that wait for memory stay in that
/// buffer, which cgroup v2 charges to the container. Larger nodes do without the limit, because it slows distant uploads.
pub(crate) fn limit_unread_input(stream: &TcpStream, buffer_bytes: usize) {
    if buffer_bytes <= SMALL_NODE_BUFFER_BYTES {
        let _ = SockRef::from(stream).set_recv_buffer_size(SMALL_NODE_RECEIVE_BYTES);
    }
}
