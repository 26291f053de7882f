//! One connection: from its bytes to requests to the cluster, and from their outcomes to replies.
//!
//! The owner passes the input to [`CommandProcessor::receive`], and the outcome of each request to
//! [`CommandProcessor::on_outcome`]. One request is in flight at a time, so commands run in the order in which they were
//! sent. Consecutive data commands and transactions run together as one batch.
//!
//! The `processor` decides what runs when. Begin with `processor::dispatch`, which shows the way of a request and all
//! reasons to refuse it. The rest of the connection's state belongs to components, none of which knows the processor:
//!
//! | module | state |
//! |---|---|
//! | `replies` | the protocol version, and the replies that are due |
//! | `failure` | what has become of the current pipeline |
//! | `transaction`, `watches` | the commands since MULTI; the keys of WATCH |
//! | `blocking` | the command that waits for an element |
//! | `pubsub` | the subscriptions, and the push messages that are held back |
//! | `tracking` | the keys that the client has cached |
//! | `peers` | what the other nodes have said for the next request |
//! | `profile` | addresses and names |
//!
//! The other modules keep no state. `item` is one request, and `context` is the node as a session sees it. `rights` and
//! `upgrade` check whether a request may run. `clients`, `info` and `scripts` answer CLIENT, INFO and SCRIPT.
//!
//! Not here: repeated attempts of a request, which are the work of a client within the node.

mod blocking;
mod clients;
mod context;
mod failure;
mod info;
mod item;
mod peers;
mod processor;
mod profile;
mod pubsub;
mod replies;
mod rights;
mod scripts;
#[cfg(test)]
mod tests;
mod tracking;
mod transaction;
mod upgrade;
mod watches;

pub use super::clients::ClientInfo;
pub use super::shared::{COUNTED_ERRORS, Counts, Shared, TIMEOUT};
pub use context::{Facts, Node, ProcessorContext};
pub use processor::{Ask, CommandProcessor, OUTPUT_BYTES_MAX, TIMEOUT_MAX};
pub(crate) use profile::Profile;
pub(crate) use pubsub::{pong_message, subscriber_refusal};
