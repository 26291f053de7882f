//! Timers of Redis connections that have no flag.

use std::time::Duration;

/// Additional time for a Redis client, which may write for long before it reads.
pub(crate) const REDIS_READER_PATIENCE: Duration = Duration::from_secs(50);
/// A node that has no leader for this time, or for `--redis-timeout` if that is longer, refuses Redis clients.
pub(crate) const REDIS_LEADERLESS_MAX: Duration = Duration::from_secs(5);
/// The same for disconnecting its Redis subscribers, which would miss messages.
pub(crate) const SUBSCRIBER_LEADERLESS_MAX: Duration = Duration::from_secs(3);
/// If the reply to a Redis client is correct even without a peer's answer, the peer gets only `--redis-timeout` divided
/// by this.
pub(crate) const REDIS_QUESTION_TIMEOUT_DIVISOR: u32 = 3;
