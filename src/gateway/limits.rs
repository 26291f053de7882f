//! Limits and timers of client connections that have no flag. `protocol.md` also lists the main timers.

use std::time::Duration;

/// Maximum bytes read from one client connection at a time. The rest is read later, and the current turn does not wait
/// for it.
pub(crate) const READ_BUDGET_BYTES: usize = 256 * 1024;
/// Maximum bytes written to one connection in one turn.
pub(crate) const WRITE_BUDGET_BYTES: usize = 4 << 20;
/// On a node with users, time for a client to authenticate, after which its connection is closed. People type
/// their secrets at the debug port.
pub const USER_TIMEOUT: Duration = Duration::from_secs(60);
/// A node with a Redis or API port polls its sockets at least this often.
pub const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Any time beyond this between two of these polls is a stall.
pub(crate) const STALL_AFTER: Duration = Duration::from_millis(250);
/// Time for a frame to arrive completely, after which its connection is closed.
pub const FRAME_TIMEOUT: Duration = Duration::from_secs(10);
/// The time for a frame to arrive restarts whenever this many bytes of it have arrived.
pub(crate) const FRAME_PROGRESS_BYTES: usize = 1 << 20;
/// While memory is short, a client is closed if its socket has accepted no output for this time.
pub const SLOW_READER_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the node checks whether it needs the memory of a client that is past [`SLOW_READER_TIMEOUT`].
pub(crate) const SLOW_READER_CHECK_EVERY: Duration = Duration::from_millis(500);
/// A subscriber whose socket has accepted output within this time counts as reading.
pub(crate) const READING_GAP_MAX: Duration = Duration::from_millis(250);
/// Time for a refused connection to read its error message before it is closed.
pub const LINGER: Duration = Duration::from_secs(1);
/// Above this many bytes of encoded replies, a client is not read. Further replies wait unencoded, and share their
/// values with the store, until there is space.
pub const CLIENT_OUTPUT_HIGH_BYTES: usize = 1 << 20;
/// Below this many bytes the client is read again.
pub(crate) const CLIENT_OUTPUT_LOW_BYTES: usize = 256 * 1024;
/// Maximum number of requests of one client whose replies are not encoded yet. At the limit the client is not read.
pub(crate) const CLIENT_IN_FLIGHT_MAX: usize = 1024;
/// Maximum bytes of a reply in addition to a value.
pub const ANSWER_HEAD_BYTES: usize = 256;
/// A reply up to this size is accepted until all connections together hold `--buffer-bytes`. Larger ones are accepted
/// only up to a part of that.
pub const SMALL_ANSWER_BYTES: usize = 4 * 1024;
/// Maximum bytes of one client's replies, including those that are expected. Above it the client is not read.
pub(crate) const CLIENT_ANSWERS_MAX_BYTES: usize = 4 << 20;
/// Maximum bytes of one client's replies while all replies use half of `--buffer-bytes`.
pub(crate) const CLIENT_ANSWERS_CROWDED_BYTES: usize = 256 * 1024;
/// Maximum bytes of one `read` from a connection without HELLO. Also applies at the limit of `--buffer-bytes`, in addition
/// to the rest of a started frame.
pub const SMALL_READ_BYTES: usize = 4 * 1024;
/// Why a connection is refused although its port is below its limit.
pub const NO_DESCRIPTORS: &str = "the node is close to its open file limit";
/// Maximum number of connections of the debug port.
pub const DEBUG_CONNECTIONS_MAX: usize = 512;
/// Maximum number of connections that speak HTTP, on both ports. A new one closes the oldest, so that idle connections
/// cannot lock out probes.
pub const HTTP_CONNECTIONS_MAX: usize = 64;
/// Time for an HTTP request to arrive, and for the client to close the connection after the last response.
pub const HTTP_TIMEOUT: Duration = Duration::from_secs(10);
/// Time after which an idle connection of the HTTP API is closed. Load balancers close theirs after a minute, and should be first.
pub const API_IDLE_TIMEOUT: Duration = Duration::from_secs(75);
/// Maximum number of open calls on one channel.
pub(crate) const CHANNEL_CALLS_MAX: usize = 32_768;
/// Maximum number of watches on one channel that read their initial values at once.
pub(crate) const CHANNEL_SCANS_MAX: usize = 4;
/// Time for nodes to report what happened, for a trace.
pub const TRACE_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for a node to answer a relayed command. A data command gets `--request-timeout` in addition.
pub(crate) const RELAY_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for a node to carry out a command of the web UI.
pub(crate) const PAGE_COMMAND_TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum number of questions to other nodes that are open, each with a reply of up to 1 MiB from each node.
pub const QUESTIONS_MAX: usize = 8;
/// Maximum number of open questions to other nodes for Redis clients, whose replies are usually short.
pub(crate) const REDIS_QUESTIONS_MAX: usize = 256;
/// Maximum number of commands that a node carries out for others in one turn.
pub(crate) const NODE_COMMANDS_PER_TURN: usize = 8;
/// Maximum number of data commands that a node carries out for others at the same time.
pub(crate) const NODE_COMMANDS_MAX: usize = 64;
/// A line longer than this was not typed by a person. It must arrive within [`FRAME_TIMEOUT`], and it waits at the
/// limit of `--buffer-bytes`.
pub const TYPED_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of lines of one debug connection that are executed in one turn, because some commands take long.
pub(crate) const DEBUG_LINES_PER_TURN: usize = 16;
/// Maximum number of log lines of one kind of refusal in one second. Further ones are counted, and the next line reports their
/// number.
pub(crate) const REFUSAL_LINES_PER_SECOND: u32 = 5;
/// Time before the same refusal of the same node is logged again.
pub(crate) const REFUSAL_REPEATED_AFTER: Duration = Duration::from_secs(30);
/// Maximum number of rows of one reply on the debug port, so that no reply blocks the event loop for long. `help` mentions this limit.
pub const ROWS_MAX: usize = 1000;
/// Default number of events of each node in a trace. More would keep the event loop busy for long.
pub(crate) const TRACE_EVENTS_DEFAULT: usize = 400;
