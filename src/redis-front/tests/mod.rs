//! The front within a gateway. Each test plays the sockets and the machine.

#[path = "../../gateway/testing.rs"]
mod bench;
mod deferred_writes;
mod floods;
mod rules;
mod slow_readers;
mod slow_subscribers;
mod stalls;
mod users;

use crate::RedisFront;
use synod_gateway::{
    Action, Gateway, Handover, Held, Host, Node, Port, SocketCounts, access, buffers, config, front, monitor,
};

/// The front of a `Bench`.
fn new_front(shared: &mut front::Shared) -> RedisFront {
    RedisFront::new(shared, None)
}

/// The words as an array of bulk strings, which is how client libraries send a command.
pub(crate) fn resp(words: &[&str]) -> Vec<u8> {
    let bulks: String = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
    format!("*{}\r\n{bulks}", words.len()).into_bytes()
}
