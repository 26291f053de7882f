//! All bounds and timers of the event loop that have no flag. `protocol.md` also lists the timers.

use std::time::Duration;
use synod_proto::kv::command::VALUE_BYTES_MAX;

/// Most bytes read from one client connection at a time. The rest is read the next time, which the current turn does
/// not wait for.
pub const READ_BUDGET_BYTES: usize = 256 * 1024;
/// The same for a peer. It is larger, so that all entries that have arrived from a leader share one sync.
pub const PEER_READ_BUDGET_BYTES: usize = 4 << 20;
/// Approximate limit of bytes read from all clients each time a turn collects input. Clients left out are first the
/// next time.
pub const TURN_READ_BYTES: u64 = 4 << 20;
/// Number of inputs after which a turn reads from no further client.
pub const TURN_INPUTS_MAX: usize = 2048;
/// Number of connections that close while a turn collects input, after which it reads from no further client. Each takes
/// some system calls, and ten thousand at once would delay heartbeats for longer than an election timeout.
pub const TURN_CLOSES_MAX: usize = 256;
/// If at least this many clients are ready together with votes, answers leave before these clients are read. Fewer are
/// not worth the second poll.
pub const POSTPONED_CLIENTS_MIN: usize = 4;
/// Size of the buffer into which the event loop reads from all connections, and so of one `read`.
pub const READ_CHUNK_BYTES: usize = 64 * 1024;
/// Time for which a node polls without sleeping while it waits for peers to confirm a few reads: two round trips on one
/// machine. It yields the core in between. Waking up from a sleep can take longer than the rest of a read if cores are
/// shared.
pub const BUSY_POLL_TIME: Duration = Duration::from_micros(200);
/// Most bytes written to one connection in one turn.
pub const WRITE_BUDGET_BYTES: usize = 4 << 20;
/// Readiness events of one poll. If all are used, another poll without waiting follows.
pub const EVENTS_PER_POLL: usize = 1024;
/// Most polls while a turn collects input, so that a flood of events cannot delay its sync.
pub const POLLS_PER_GATHER: usize = 8;
/// Most connections accepted at a time from one listener.
pub const ACCEPTS_PER_TURN: usize = 128;

/// On a node with users, time for a client to show that it is one, after which its connection is closed. People type
/// their secrets at the debug port.
pub const USER_TIMEOUT: Duration = Duration::from_secs(60);
/// Time for a frame to arrive completely, after which its connection is closed.
pub const FRAME_TIMEOUT: Duration = Duration::from_secs(10);
/// A client with unsent replies is closed if it has read nothing for this time.
pub const SLOW_READER_TIMEOUT: Duration = Duration::from_secs(10);
/// Additional time for a client of the Redis port, which may write for long before it reads.
pub const REDIS_READER_PATIENCE: Duration = Duration::from_secs(50);
/// A node that has no leader for this time refuses clients of Redis.
pub const REDIS_LEADERLESS_MAX: Duration = Duration::from_secs(5);
/// Time for a refused connection to read its error message before it is closed.
pub const LINGER: Duration = Duration::from_secs(1);

/// Above this many bytes of encoded replies, a client is not read. Further replies wait unencoded, and share their
/// values with the store, until there is space.
pub const CLIENT_OUTPUT_HIGH_BYTES: usize = 1 << 20;
/// Below this many bytes the client is read again.
pub const CLIENT_OUTPUT_LOW_BYTES: usize = 256 * 1024;
/// Most requests of one client whose replies are not encoded yet. At the limit the client is not read.
pub const CLIENT_IN_FLIGHT_MAX: usize = 1024;

/// Most bytes of a reply in addition to a value.
pub const ANSWER_HEAD_BYTES: usize = 256;
/// Most bytes of a reply.
pub const ANSWER_BYTES_MAX: usize = VALUE_BYTES_MAX + ANSWER_HEAD_BYTES;
/// A reply up to this size is accepted until all connections together hold `--buffer-bytes`. Larger ones are accepted
/// only up to a part of that.
pub const SMALL_ANSWER_BYTES: usize = 4 * 1024;
/// Most bytes of one client's replies, including those that are expected. Above it the client is not read.
pub const CLIENT_ANSWERS_MAX_BYTES: usize = 4 << 20;
/// The same limit while replies use half of `--buffer-bytes`.
pub const CLIENT_ANSWERS_CROWDED_BYTES: usize = 256 * 1024;
/// Most bytes of one `read` from a connection without HELLO. Also applies at the limit of `--buffer-bytes`, in addition
/// to the rest of a started frame.
pub const SMALL_READ_BYTES: usize = 4 * 1024;

/// TCP keepalive: idle time before the first probe.
pub const KEEPALIVE_AFTER: Duration = Duration::from_secs(60);
/// TCP keepalive: time between probes.
pub const KEEPALIVE_EVERY: Duration = Duration::from_secs(10);
/// TCP keepalive: number of unanswered probes after which the connection is closed.
pub const KEEPALIVE_PROBES: u32 = 6;
/// The system closes a connection if sent data stays unacknowledged for this time (TCP_USER_TIMEOUT).
pub const UNACKNOWLEDGED_TIMEOUT: Duration = Duration::from_secs(120);
/// Most unsent bytes that the system buffers for a connection on the binary port (TCP_NOTSENT_LOWAT).
pub const UNSENT_BYTES_MAX: u32 = 512 * 1024;

/// Above this many unsent bytes to a peer, relayed requests and their replies wait unencoded, and share their values
/// with the store. The machine limits their number.
pub const PEER_RELAYED_HIGH_BYTES: usize = 8 << 20;
/// Above this many unsent bytes, large messages to the peer (ACCEPT, CHOSEN, PROMISE) are discarded. Retries and
/// catch-up replace them. This limits the delay of a heartbeat.
pub const PEER_BULK_MAX_BYTES: usize = 24 << 20;
/// Above this many unsent bytes the connection is closed, because the peer does not even read small frames.
pub const PEER_OUTPUT_MAX_BYTES: usize = 32 << 20;

/// Time that one turn spends on TLS handshakes. The rest waits, so that a thousand new clients delay no heartbeat.
pub const HANDSHAKE_TIME_PER_TURN: Duration = Duration::from_millis(5);
/// Most accepted connections whose handshakes are under way. Others wait unread, except those of members.
pub const HANDSHAKES_MAX: usize = 256;
/// Time between two looks at files that may change while a node runs.
pub const FILES_LOOKED_AT_EVERY: Duration = Duration::from_secs(2);
/// Changed files are taken after they have stood still for this time.
pub const FILES_SETTLE_TIME: Duration = Duration::from_secs(2);
/// A node complains of its certificate from this time before it expires.
pub const CERTIFICATE_NOTE_AHEAD: Duration = Duration::from_secs(30 * 24 * 3600);
/// Time between two such log lines.
pub const CERTIFICATE_NOTE_EVERY: Duration = Duration::from_secs(24 * 3600);
/// Shortest time between two look-ups of a name that was resolved before. They follow failed dials.
pub const RESOLVE_EVERY: Duration = Duration::from_secs(5);
/// First step of the backoff between failed look-ups of a name.
pub const RESOLVE_BACKOFF_BASE: Duration = Duration::from_millis(100);
/// Longest backoff between failed look-ups.
pub const RESOLVE_BACKOFF_MAX: Duration = Duration::from_secs(2);

/// Connections beyond `--max-connections`, for peers and for connections that are being refused.
pub const RESERVED_CONNECTIONS: usize = 64;
/// Most connections of the debug port.
pub const DEBUG_CONNECTIONS_MAX: usize = 512;
/// Most connections that speak HTTP, on both ports. A new one closes the oldest, so that silent ones keep no probe away.
pub const HTTP_CONNECTIONS_MAX: usize = 64;
/// Time for an HTTP request to arrive, and then for its response to be read.
pub const HTTP_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for nodes to report what happened, for a trace.
pub const TRACE_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for a node to carry out a command of the page.
pub const PAGE_COMMAND_TIMEOUT: Duration = Duration::from_secs(8);
/// Most questions to other nodes that are open, each with a reply of up to 1 MiB from each node.
pub const QUESTIONS_MAX: usize = 8;
/// Most commands that a node carries out for others in one turn.
pub const NODE_COMMANDS_PER_TURN: usize = 8;
/// Most data commands that a node carries out for others at the same time.
pub const NODE_COMMANDS_MAX: usize = 64;
/// A reply to another node is dropped if more unsent bytes than this wait on its connection: they are more important.
pub const DEBUG_REPLY_BEHIND_MAX_BYTES: usize = 1 << 20;
/// A line longer than this was not typed by a person. It must arrive within [`FRAME_TIMEOUT`], and it waits at the
/// limit of `--buffer-bytes`.
pub const TYPED_BYTES_MAX: usize = 64 * 1024;
/// Most lines of one debug connection that are executed in one turn, because some commands take long.
pub const DEBUG_LINES_PER_TURN: usize = 16;
/// File descriptors for other purposes than connections: log, lock, listeners, poll, signals and standard streams, with
/// a reserve. Connections must not use them, because a node ends if it cannot open its next log segment.
pub const OTHER_DESCRIPTORS: usize = 32;
/// Pause of accepting after file descriptors have run out.
pub const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Most frames that `fault delay` holds back, over all links. Further ones are discarded.
pub const DELAYED_FRAMES_MAX: usize = 65_536;
/// Most log lines of one kind of refusal in one second. Further ones are counted, and the next line reports their
/// number.
pub const REFUSAL_LINES_PER_SECOND: u32 = 5;
/// Time before the same refusal of the same node is logged again.
pub const REFUSAL_REPEATED_AFTER: Duration = Duration::from_secs(30);
/// Bytes of log lines that wait to be written. Errors and warnings can use the same amount in addition.
pub const LOG_QUEUE_BYTES: usize = 1 << 20;
/// Time for the last log lines to be written when the process ends.
pub const LAST_LINES_TIMEOUT: Duration = Duration::from_millis(300);
/// Time limit of a clean shutdown.
pub const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
