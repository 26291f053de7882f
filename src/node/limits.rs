//! Limits and timers of sockets and threads that have no flag.

use std::time::Duration;
use synod_proto::wire::frame::FRAME_BYTES_MAX;

/// Bytes read from one peer in a turn. It is more than from a client, so that all entries that have arrived from a leader share one sync.
pub(crate) const PEER_READ_BUDGET_BYTES: usize = 4 << 20;
/// Approximate limit of bytes read from all clients each time a turn collects input. Clients left out are first the
/// next time.
pub(crate) const TURN_READ_BYTES: u64 = 4 << 20;
/// How long a turn reads the clients of one class. `server::clients` groups them by the size of their last input.
pub(crate) const TURN_READ_TIME: Duration = Duration::from_millis(10);
/// How long a turn reads the class of light Redis clients, which is usually the largest.
pub(crate) const TURN_LIGHT_READ_TIME: Duration = Duration::from_millis(30);
/// Number of new clients whose unread input a turn looks at, to find the smallest.
pub(crate) const PEEKS_MAX: usize = 1024;
/// Bytes of each that it looks at.
pub(crate) const PEEK_BYTES: usize = 512;
/// A client is light if it has last sent at most this many bytes at once.
pub(crate) const LIGHT_BYTES_MAX: u64 = 4 << 10;
/// A light client must also have sent at most this many Redis commands at once.
pub(crate) const LIGHT_COMMANDS_MAX: u64 = 4;
/// Number of inputs after which a turn reads from no further client.
pub(crate) const TURN_INPUTS_MAX: usize = 2048;
/// Number of connections that close while a turn collects input, after which it reads from no further client. Each takes
/// some system calls, and ten thousand at once would delay heartbeats for longer than an election timeout.
pub(crate) const TURN_CLOSES_MAX: usize = 256;
/// If at least this many clients are ready together with votes, answers leave before these clients are read. Fewer are
/// not worth the second poll.
pub(crate) const POSTPONED_CLIENTS_MIN: usize = 4;
/// Size of the buffer into which the event loop reads from all connections, and so of one `read`.
pub(crate) const READ_CHUNK_BYTES: usize = 64 * 1024;
/// Time for which a node polls without sleeping while it waits for peers to confirm a few reads: two round trips on one
/// machine. It yields the core in between. Waking up from a sleep can take longer than the rest of a read if cores are
/// shared.
pub(crate) const BUSY_POLL_TIME: Duration = Duration::from_micros(200);
/// Readiness events of one poll. If all are used, another poll without waiting follows.
pub(crate) const EVENTS_PER_POLL: usize = 1024;
/// Maximum number of connections accepted at a time from one listener.
pub(crate) const ACCEPTS_PER_TURN: usize = 128;

/// TCP keepalive: idle time before the first probe.
pub(crate) const KEEPALIVE_AFTER: Duration = Duration::from_secs(60);
/// TCP keepalive: time between probes.
pub(crate) const KEEPALIVE_EVERY: Duration = Duration::from_secs(10);
/// TCP keepalive: number of unanswered probes after which the connection is closed.
pub(crate) const KEEPALIVE_PROBES: u32 = 6;
/// The system closes a connection that this node has dialled if sent data stays unacknowledged for this time (TCP_USER_TIMEOUT).
pub(crate) const UNACKNOWLEDGED_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum unsent bytes that the system buffers for an accepted connection (TCP_NOTSENT_LOWAT). Under cgroup v2, they count
/// towards the container's memory limit.
pub(crate) const UNSENT_BYTES_MAX: u32 = 128 * 1024;
/// [`UNSENT_BYTES_MAX`] for a connection to a peer, which carries the entries.
pub(crate) const PEER_UNSENT_BYTES_MAX: u32 = 512 * 1024;
/// A node counts as small up to this `--buffer-bytes`, which is the default with 512 MiB of memory.
pub(crate) const SMALL_NODE_BUFFER_BYTES: usize = 64 << 20;
/// The receive buffer of a small node's clients (SO_RCVBUF). Linux doubles it, to allow for its own overhead.
pub(crate) const SMALL_NODE_RECEIVE_BYTES: usize = 128 * 1024;

/// Time that one turn spends on TLS handshakes. The rest waits, so that a thousand new clients delay no heartbeat.
pub(crate) const HANDSHAKE_TIME_PER_TURN: Duration = Duration::from_millis(5);
/// Maximum number of accepted connections whose handshakes are under way. Others wait unread, except those of members.
pub(crate) const HANDSHAKES_MAX: usize = 256;
/// Time between two looks at files that may change while a node runs.
pub(crate) const FILES_LOOKED_AT_EVERY: Duration = Duration::from_secs(2);
/// A changed file is reloaded only after it has stayed unchanged for this time.
pub(crate) const FILES_UNCHANGED_TIME: Duration = Duration::from_secs(2);
/// A node complains of its certificate from this time before it expires.
pub(crate) const CERTIFICATE_NOTE_AHEAD: Duration = Duration::from_secs(30 * 24 * 3600);
/// Time between two such log lines.
pub(crate) const CERTIFICATE_NOTE_EVERY: Duration = Duration::from_secs(24 * 3600);
/// Shortest time between two look-ups of a name that was resolved before. They follow failed dials.
pub(crate) const RESOLVE_EVERY: Duration = Duration::from_secs(5);
/// First step of the backoff between failed look-ups of a name.
pub(crate) const RESOLVE_BACKOFF_BASE: Duration = Duration::from_millis(100);
/// Longest backoff between failed look-ups.
pub(crate) const RESOLVE_BACKOFF_MAX: Duration = Duration::from_secs(2);
/// How long the other addresses of a peer wait for the first look-up of its name.
pub(crate) const LOOK_UP_WAIT: Duration = Duration::from_millis(250);
/// Maximum number of look-ups under way, each with a thread: one name for each member of the largest cluster.
pub(crate) const LOOK_UPS_MAX: usize = synod_paxos::membership::MEMBERS_MAX;

/// Connections beyond `--max-connections`, for peers and for connections that are being refused.
pub(crate) const RESERVED_CONNECTIONS: usize = 64;
/// The reply to another node's debug query is dropped if more than this many bytes are unsent on the connection,
/// because those bytes are more important.
pub(crate) const DEBUG_REPLY_BEHIND_MAX_BYTES: usize = 1 << 20;
/// File descriptors for other purposes than connections: log, lock, listeners, poll, signals and standard streams, with
/// a reserve. Connections must not use them, because a node ends if it cannot open its next log segment.
pub(crate) const OTHER_DESCRIPTORS: usize = 32;
/// File descriptors that Redis and HTTP API clients leave to other connections, unless that is over a quarter of all.
pub(crate) const KEPT_DESCRIPTORS: usize = 256;
/// Pause of accepting after file descriptors have run out.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Maximum number of frames that `fault delay` holds back, over all links. Further ones are discarded.
pub(crate) const DELAYED_FRAMES_MAX: usize = 65_536;
/// Bytes of log lines that wait to be written. Errors and warnings can use the same amount in addition.
pub(crate) const LOG_QUEUE_BYTES: usize = 1 << 20;
/// Time for the last log lines to be written when the process ends.
pub(crate) const LAST_LINES_TIMEOUT: Duration = Duration::from_millis(300);
/// After a drain, Redis commands in progress have this long to finish before the shutdown begins.
pub(crate) const LAST_COMMANDS_TIMEOUT: Duration = Duration::from_secs(2);
/// The time between two checks of whether they have finished.
pub(crate) const DRAIN_CHECK_EVERY: Duration = Duration::from_millis(10);
/// Time limit of a clean shutdown.
pub(crate) const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of addresses that one survey of `--join` dials: one of each family for the largest cluster.
pub(crate) const PROBES_MAX: usize = 2 * synod_paxos::membership::MEMBERS_MAX;
/// Before `synod init`, a survey discards DNS results older than this, because the name may since have come to include
/// nodes with data. It waits at most this long for a new result.
pub(crate) const RESOLVED_FOR_INIT: Duration = Duration::from_secs(2);

/// The limits of the unsent bytes on one connection to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PeerOutput {
    /// Above this, relayed requests, their replies and the parts of a promise wait unencoded, and share their values
    /// with the store. The machine limits the number of requests, and only one promise waits at a time.
    pub(crate) relayed_bytes: usize,
    /// Above this, large messages (ACCEPT, CHOSEN, PROMISE) are discarded. Retries and catch-up replace them. This limits
    /// the delay of a heartbeat.
    pub(crate) bulk_bytes: usize,
    /// Above this, the connection is closed, because the peer does not even read small frames.
    pub(crate) bytes_max: usize,
}

impl PeerOutput {
    /// The limits for a node with this `--buffer-bytes`. Output to peers counts towards that flag, so each peer gets
    /// about a quarter of it for bulk data, and two slow peers leave half for others. But the open slots and one more
    /// frame must always fit.
    pub(crate) fn within(buffer_bytes: usize) -> PeerOutput {
        let bulk_bytes = (buffer_bytes / 4).clamp(2 * FRAME_BYTES_MAX, 24 << 20);
        PeerOutput { relayed_bytes: bulk_bytes / 3, bulk_bytes, bytes_max: bulk_bytes + 2 * FRAME_BYTES_MAX }
    }
}
