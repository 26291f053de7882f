//! Limits and timers of the engine that have no flag. `protocol.md` also lists the main timers.

use std::time::Duration;

/// Time for a new connection to send its HELLO, after which it is closed.
pub const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// Time between two PINGs on a connection to a peer.
pub const PING_EVERY: Duration = Duration::from_secs(1);
/// A connection is closed as half open if a PING is unanswered for this time and nothing else was read.
pub const PING_TIMEOUT: Duration = Duration::from_secs(3);
/// First step of the backoff between dials, with full jitter.
pub(crate) const DIAL_BACKOFF_BASE: Duration = Duration::from_millis(20);
/// Longest backoff between dials.
pub(crate) const DIAL_BACKOFF_MAX: Duration = Duration::from_secs(1);
/// Timeout of a dial. After a partition, a new dial succeeds earlier than the increasingly rare SYN retransmissions.
pub const DIAL_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for the TLS handshake of a dial. A peer may have thousands of handshakes to carry out.
pub const TLS_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for a dialled peer to answer HELLO, after which it is dialled again.
pub(crate) const DIAL_HELLO_TIMEOUT: Duration = Duration::from_secs(2);
/// A connection that lasted this long is redialled without backoff after it closes.
pub(crate) const LINK_STABLE: Duration = Duration::from_secs(1);
/// Longest time that a leader which is stopped keeps its Redis clients for the sake of its hand-over.
pub const RESIGNATION_TIMEOUT: Duration = Duration::from_secs(1);
/// Time between two measurements of the free disk space.
pub const FREE_SPACE_EVERY: Duration = Duration::from_secs(1);
/// Shortest time between two measurements of the real memory.
pub(crate) const MEMORY_EVERY: Duration = Duration::from_millis(25);
/// While a snapshot is written, each turn writes as many bytes of it as were appended to the log: at least one block,
/// and at most this many.
pub(crate) const SNAPSHOT_SLICE_MAX_BYTES: u64 = 1 << 20;
/// `snapshot-outruns-copies`: a turn writes up to this many slices of a snapshot that must hurry.
pub(crate) const HURRIED_SLICES_MAX: u64 = 8;
/// `snapshot-outruns-copies`: entries wait while their copies exceed by this much what a snapshot has earned.
pub(crate) const COPIED_AHEAD_BYTES: u64 = 8 << 20;
/// A snapshot is synced after this many bytes. Most of them are on the disk by then, because writeback starts after
/// each block.
pub(crate) const SNAPSHOT_SYNC_BYTES: u64 = 32 << 20;
/// Bytes by which a file is truncated in one turn until it can be removed. With online discard, 1 MiB takes one
/// millisecond.
pub(crate) const FILE_CUT_BYTES: u64 = 2 << 20;
/// Pause before a snapshot that failed for lack of space is tried again.
pub(crate) const SNAPSHOT_RETRY_AFTER: Duration = Duration::from_secs(1);
/// How often log truncation is tried again while a peer still needs the old segments, or while the acceptor is down.
pub(crate) const PEER_LOG_CHECK_EVERY: Duration = Duration::from_secs(1);
/// After a peer's last request for a part of a snapshot, it is assumed to be fetching or loading it for this time.
pub const SEND_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum bytes of snapshots read for peers in one turn, so that other requests are not delayed.
pub(crate) const SERVE_TURN_BYTES: u64 = 1 << 20;
/// Maximum number of queued requests of one peer for parts of a snapshot. Further ones are discarded, and the peer repeats them.
pub(crate) const CHUNKS_WAITING_MAX: usize = 16;
/// Maximum number of offers and pieces of snapshots that wait for the end of a sync. Further ones are discarded, and requested again.
pub(crate) const TRANSFERS_WAITING_MAX: usize = 32;
/// Blocks of a received snapshot that are loaded in one turn.
pub(crate) const SNAPSHOT_LOAD_BLOCKS: usize = 1;
/// Keys of a replaced state that are freed in one step.
pub(crate) const SNAPSHOT_FREE_ITEMS: usize = 4096;
/// Time in which a turn frees large collections and replaced states.
pub(crate) const FREE_TIME: Duration = Duration::from_millis(1);
/// Pause of an idle node between two such turns. Without it, they would occupy a core for seconds.
pub(crate) const FREE_PAUSE: Duration = Duration::from_millis(1);
/// Space for the open changes of one collection at a leader, in layers of 64 KiB. Further changes wait.
pub const OVERLAY_BYTES: usize = 4 << 20;
/// Pause of a repair that waits for a segment or for the acceptor.
pub(crate) const REPAIR_RETRY_AFTER: Duration = Duration::from_millis(20);
/// Bytes of votes that a repair writes again in one turn.
pub(crate) const REPAIR_TURN_BYTES: usize = 1 << 20;
/// Time between the first two surveys, in which a node probes its `--join` addresses. It doubles while the node needs
/// further surveys.
pub(crate) const SURVEY_PAUSE_MIN: Duration = Duration::from_millis(50);
/// Longest time between two surveys.
pub(crate) const SURVEY_PAUSE_MAX: Duration = Duration::from_secs(2);

/// How often waiting requests are checked for passed deadlines. Each write is checked again before it is proposed.
pub(crate) const SWEEP: Duration = Duration::from_millis(20);
