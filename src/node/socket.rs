//! Socket options of the node.

use super::limits::{KEEPALIVE_AFTER, KEEPALIVE_EVERY, KEEPALIVE_PROBES, UNACKNOWLEDGED_TIMEOUT, UNSENT_BYTES_MAX};
use mio::net::{TcpListener, TcpStream};
use socket2::{SockRef, TcpKeepalive};
use std::io;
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
pub(crate) fn set_options(stream: &TcpStream) {
    let socket = SockRef::from(stream);
    // Frames are written whole, so waiting for more data would only delay them.
    let _ = socket.set_tcp_nodelay(true);
    let keepalive =
        TcpKeepalive::new().with_time(KEEPALIVE_AFTER).with_interval(KEEPALIVE_EVERY).with_retries(KEEPALIVE_PROBES);
    let _ = socket.set_tcp_keepalive(&keepalive);
}

/// As [`set_options`], for a connection on the binary port. A program that stops reading is disconnected; a person who
/// follows `tail -f` on the debug port may read slowly.
pub(crate) fn set_options_of_program(stream: &TcpStream) {
    set_options(stream);
    // The socket becomes writable after the other side has read a little. This distinguishes a slow reader from one
    // that hangs.
    let _ = platform::limit_unsent_data(&SockRef::from(stream), UNACKNOWLEDGED_TIMEOUT, UNSENT_BYTES_MAX);
}
