//! The front within a gateway. Each test plays the sockets and the machine.

#[path = "../../gateway/testing.rs"]
mod bench;
mod rules;
mod stalls;

use crate::RedisFront;
use synod_gateway::{Action, Gateway, Handover, Held, Host, Node, Port, SocketCounts, buffers, config, front, monitor};

/// The front of a `Bench`.
fn new_front(shared: &mut front::Shared) -> RedisFront {
    RedisFront::new(shared, None)
}
