//! The client protocols. Each is a module that implements [`ProtocolSession`], and a few lines in this file.
//!
//! * [`binary`]: frames, as in `protocol.md`. [`api`]: the JSON API.
//!   [`http`]: probes, metrics and the web UI. [`debug`]: lines of text.
//! * [`debug_port`]: decides between the last three by the first line. [`remote`]: a command that another node has sent.

pub(crate) mod api;
pub(crate) mod binary;
mod debug;
mod debug_port;
pub(crate) mod http;
mod remote;
#[cfg(test)]
mod rights_tests;
mod wrong_port;

pub(crate) use remote::{Requester, open_command};
pub(crate) use wrong_port::wrong_port;

use crate::client::Client;
use crate::front::Front;
use crate::limits::{DEBUG_CONNECTIONS_MAX, HTTP_CONNECTIONS_MAX};
use crate::port::Port;
use crate::session::ProtocolSession;
use crate::shared::Shared;
use synod_paxos::time::Time;

/// Whether a port is below its connection limit. If not, the error has the bytes for the client.
pub(crate) fn room(shared: &Shared, port: Port, has_descriptors: bool) -> Result<(), &'static [u8]> {
    let (is_free, refusal): (bool, &[u8]) = match port {
        Port::Binary => (false, b""), // the handshake decides
        Port::Debug => (shared.connections(port).len() < DEBUG_CONNECTIONS_MAX, b"ERR too_many_connections\n"),
        Port::Http | Port::Api => (true, b""), // `evicted` and `api::open` decide
        Port::Redis | Port::Sentinel => {
            (shared.redis_connections() < shared.config.max_connections, b"-ERR max number of clients reached\r\n")
        }
    };
    if is_free && has_descriptors { Ok(()) } else { Err(refusal) }
}

/// The session for a new connection, for which there is [`room`], and the port whose limit it counts towards.
pub(crate) fn open(
    shared: &mut Shared,
    front: &mut dyn Front,
    port: Port,
    client: &mut Client,
    now: Time,
) -> (Port, Box<dyn ProtocolSession>) {
    let session: Box<dyn ProtocolSession> = match port {
        Port::Binary => unreachable!("clients of the binary port are adopted after their HELLO"),
        Port::Debug => Box::<debug_port::FirstLine>::default(),
        Port::Http => Box::new(http::HttpSession::new(true, now)),
        Port::Api => return api::open(shared, client, api::Entrance::ApiPort, now),
        Port::Redis | Port::Sentinel => front.open(shared, port, client, now),
    };
    (port, session)
}

/// A connection that must make way for a newer one. For HTTP that is the oldest, so that silent connections cannot keep
/// probes out. `newcomer` stays: on the debug port, an old connection may only now have turned out to speak HTTP.
pub(crate) fn evicted(shared: &Shared, newcomer: u64) -> Option<u64> {
    let http = shared.connections(Port::Http);
    (http.len() > HTTP_CONNECTIONS_MAX).then(|| http.iter().copied().find(|id| *id != newcomer))?
}
