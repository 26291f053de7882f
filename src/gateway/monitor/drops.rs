//! Clients that the node has disconnected. A session notes the cause, and its end is logged and counted once.
//!
//! `docs/reference/node.md` has the rules that users see.
//!
//! Not here: connections that are refused with an error code ([`Monitor::connection_error`]).

use super::Monitor;
use crate::views::top::Backlog;
use log::Level;
use synod_command::render::quote;
use synod_paxos::time::Time;
use synod_proto::wire::message::ErrorCode;

/// The number of dropped slow readers that are remembered for `top`.
const SLOW_READERS_MAX: usize = 20;

/// Why a client was disconnected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DropReason {
    /// The client did not read its replies or messages.
    SlowReader,
    /// CLIENT KILL has named the connection.
    Killed,
    /// The user was removed or has lost a right, or the connection lacks TLS or a valid certificate.
    Forbidden,
    /// A newer HTTP connection needed the place.
    Displaced,
    /// The node cannot serve the client now: it is shutting down, cut off, stalled or overloaded.
    Unavailable,
    /// The input was malformed or too large.
    BadRequest,
    /// A watch of the HTTP API cannot continue.
    WatchEnded,
}

/// A reason, with an explanation for the log.
pub type DropCause = (DropReason, &'static str);

/// The name of each [`DropReason`] in logs and metrics, in the order of the variants.
pub(crate) const DROP_REASONS: [&str; 7] =
    ["slow_reader", "killed", "forbidden", "displaced", "unavailable", "bad_request", "watch_ended"];

impl Monitor {
    /// Counts a dropped client whose log line the caller writes.
    pub fn count_drop(&mut self, reason: DropReason) {
        self.metrics.clients_dropped[reason as usize] += 1;
    }

    /// Logs and counts a dropped client. `is_ending`: the node is shutting down, so the drop is expected.
    pub(crate) fn drop_client(&mut self, client: Backlog, (reason, detail): DropCause, is_ending: bool, now: Time) {
        let kind = DROP_REASONS[reason as usize];
        let user = client.user.as_ref().map(|user| format!(" of user {user}")).unwrap_or_default();
        let name = client.name.as_ref().map(|name| format!(" {}", quote(name.as_bytes()))).unwrap_or_default();
        let level = if is_ending || reason == DropReason::Killed {
            Level::Info
        } else {
            Level::Warn
        };
        self.log(level, kind, now, &format!("{}: {kind}: {detail}; dropped the client{name}{user}", client.address));

        self.count_drop(reason);
        if reason == DropReason::SlowReader {
            self.metrics.error(ErrorCode::SlowReader);
            self.slow_readers.truncate(SLOW_READERS_MAX - 1);
            self.slow_readers.push_front((now, client));
        }
    }
}
