//! Redis clients and the checker of their replies, shared by the simulator and the torture test.
//!
//! The module does no I/O. A driver takes a [`Conversation`] from the [`History`], sends its bytes to a node, feeds it
//! the bytes that come back, and returns it to the history, which checks it. Nothing here uses the node's Redis code.
//!
//! All clients work on the same three keys, so that their commands conflict. After a number of commands they move on to
//! three new keys, which keeps each search small. Such a *round* is checked once a client has read its keys for the last
//! time.
//!
//! | module | contents |
//! |---|---|
//! | `command`, `reply` | the commands that clients use, and RESP |
//! | `script` | random sequences of commands |
//! | `conversation` | one script on one connection, cut into chunks at random places |
//! | `cache` | a client that caches its reads, with CLIENT TRACKING |
//! | `evidence` | what each reply shows, according to `docs/redis.md` |
//! | `model` | what commands do to keys and watches |
//! | `search` | an order of all commands in which the model gives the same replies |
//! | `history` | the rounds of a run |
//!
//! The simulator's clients also use lists and Lua scripts. To add a command, define it in `command`, generate it in
//! `script` and compute its reply in `model`.
//!
//! The model lets a key with a TTL expire at any moment. Only the simulator checks when it does.

mod cache;
mod command;
mod conversation;
mod evidence;
mod history;
mod model;
mod reply;
mod script;
mod search;
#[cfg(test)]
mod tests;

pub use cache::Cache;
pub use conversation::{Conversation, Outcome};
pub use history::History;
pub use reply::{ParseError, Reply};

/// Maximum number of clients in one history. The search is exponential in their number.
pub const CLIENTS_MAX: usize = 8;

/// A reply that a correct node cannot have sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WrongReply {
    /// The invariant that is broken.
    pub rule: &'static str,
    /// The reply, followed by the commands that led to it, one per line.
    pub text: String,
}

/// The invariant that every wrong reply breaks, unless it has a more specific one.
const LINEARIZABLE: &str = "redis-linearizable";
