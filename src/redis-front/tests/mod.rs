//! The front within a gateway. Each test plays the sockets and the machine.

mod deferred_writes;
mod floods;
mod rules;
mod slow_readers;
mod slow_subscribers;
mod stalls;
mod users;

use crate::RedisFront;
use synod_gateway::front::Shared;
use synod_gateway::testing::{BenchWith, TestFront, found, frames, request};

type Bench = BenchWith<RedisFront>;

impl TestFront for RedisFront {
    fn for_test(shared: &mut Shared) -> RedisFront {
        RedisFront::new(shared, None)
    }
}

/// The words as an array of bulk strings, which is how client libraries send a command.
pub(crate) fn resp(words: &[&str]) -> Vec<u8> {
    let bulks: String = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
    format!("*{}\r\n{bulks}", words.len()).into_bytes()
}
