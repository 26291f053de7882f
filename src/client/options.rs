//! Every timeout and bound of the client, in one table.

use std::str::FromStr;
use std::time::Duration;
use std::{fmt, io};
use synod_paxos::membership::MEMBERS_MAX;

/// The addresses of a local cluster. The tools use them by default.
pub const ENDPOINTS_DEFAULT: &str = "127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003";

/// Time before a node is dialled again after a wrong version, a wrong cluster or invalid bytes.
pub const FAULT_RETRY: Duration = Duration::from_secs(5);
/// Time for a handshake with TLS, after [`Options::connect_timeout`]. A node that restarts gets the handshakes of all its
/// clients at once.
pub const TLS_TIMEOUT: Duration = Duration::from_secs(5);
/// An unused connection is closed after this time, unless it is the current one.
pub const LINK_IDLE_MAX: Duration = Duration::from_secs(1);
/// How long a client that closes waits for its open operations.
pub const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Time limit for leaving a lock's queue, and for cleaning up after a seat. Without an answer, the keys expire.
pub(super) const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);
/// A holder whose watch of its lock has ended opens another one after this time.
pub(super) const REWATCH_PAUSE: Duration = Duration::from_secs(1);
/// The timeout of a watch, which has no deadline.
pub(super) const FOREVER: Duration = Duration::from_secs(100 * 365 * 24 * 3600);
/// A connection with a watch is sent a PING after this time without input.
pub(super) const PING_AFTER: Duration = Duration::from_secs(2);
/// It is closed if nothing arrives within this time after the PING, or within [`Options::attempt_timeout`] if that is
/// longer.
pub(super) const PONG_TIMEOUT: Duration = Duration::from_millis(1500);
/// A watch ends if no node has served it for this time, and another cluster has appeared at one of the endpoints.
pub(super) const REPLACED_AFTER: Duration = Duration::from_secs(10);
/// After a node has given up leadership or is leaving, a successor is expected within this time. Until then an operation
/// is retried without a growing backoff, which would last longer than the handover itself.
pub(super) const HANDOVER_TIME: Duration = Duration::from_millis(100);
/// Time between two requests for the member list.
pub(super) const MEMBERS_EVERY: Duration = Duration::from_secs(30);
/// Shortest time between two such requests to a node that refuses operations, or by the holder of a lock.
pub(super) const MEMBERS_PAUSE: Duration = Duration::from_secs(1);
/// Maximum number of addresses learned from member lists and leader hints, in addition to the configured ones.
pub const LEARNED_MAX: usize = MEMBERS_MAX;
/// Most open operations of one machine, and most watches beside them. Further ones are refused as not done.
pub const OPERATIONS_MAX: usize = 4096;

/// The node that serves linearizable reads. Each read shows every write that was acknowledged before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReadsFrom {
    /// The node that also gets the writes: the leader, once it is known.
    #[default]
    Leader,
    /// A random node for each client, which spreads the reads of many clients over all nodes. A node that does not lead
    /// asks the leader for a read index and answers from its own state. If the node fails, the client takes the next
    /// one.
    Any,
}

/// The behaviour of a client. `protocol.md` has a table of the defaults.
#[derive(Clone, Debug)]
pub struct Options {
    /// Time limit of operations for which the caller gives none.
    pub timeout: Duration,
    /// Time limit of a dial and its handshake. While nodes accept connections but none answers in time, it doubles twice.
    pub connect_timeout: Duration,
    /// Time limit of the first attempt. Each later attempt has twice the limit of the previous one, up to eight times
    /// the first. The time counts from the last progress: while a long request or reply is moving, or earlier requests on
    /// the connection are being answered, an attempt is not repeated.
    pub attempt_timeout: Duration,
    /// First step of the backoff between attempts, and between dials.
    pub backoff_base: Duration,
    /// Longest backoff.
    pub backoff_max: Duration,
    /// Retries that may follow each other without a pause. Watches are counted separately, also for the rate.
    pub retry_burst: u32,
    /// Retries per second after the burst.
    pub retry_rate: u32,
    /// Operations end as not done when no endpoint was reached for this time. `None`: they end at their deadlines.
    pub give_up_unreachable: Option<Duration>,
    /// Whether to follow leader hints and member lists. If not, the client uses only the configured endpoints.
    pub follow_leader: bool,
    /// The node for linearizable reads.
    pub reads_from: ReadsFrom,
    /// Name of the cluster; empty matches any.
    pub cluster_name: String,
    /// Seed of the jitter and of the first endpoint. No two clients may have the same.
    pub seed: u64,
    /// Random id of the client, which names its writes. No two client machines may
    /// have the same; [`blocking::Client`](super::blocking::Client) makes sure of that itself.
    pub session_id: u128,
}

impl Options {
    /// The defaults, with a random seed and client id from the caller.
    pub fn new(seed: u64, session_id: u128) -> Options {
        Options {
            timeout: Duration::from_secs(5),
            connect_timeout: Duration::from_secs(1),
            attempt_timeout: Duration::from_secs(1),
            backoff_base: Duration::from_millis(10),
            backoff_max: Duration::from_millis(500),
            retry_burst: 512,
            retry_rate: 100,
            give_up_unreachable: None,
            follow_leader: true,
            reads_from: ReadsFrom::Leader,
            cluster_name: String::new(),
            seed,
            session_id,
        }
    }

    /// The defaults, with a random seed and client id from the system.
    pub fn random() -> io::Result<Options> {
        let no_randomness = |error| io::Error::other(format!("cannot get random numbers: {error}"));
        let mut session_id = [0; 16];
        getrandom::fill(&mut session_id).map_err(no_randomness)?;
        let seed = getrandom::u64().map_err(no_randomness)?;
        Ok(Options::new(seed, u128::from_be_bytes(session_id)))
    }
}

impl fmt::Display for ReadsFrom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ReadsFrom::Leader => "leader",
            ReadsFrom::Any => "any",
        })
    }
}

impl FromStr for ReadsFrom {
    type Err = String;

    fn from_str(text: &str) -> Result<ReadsFrom, String> {
        match text {
            "leader" => Ok(ReadsFrom::Leader),
            "any" => Ok(ReadsFrom::Any),
            _ => Err("expected `leader` or `any`".into()),
        }
    }
}

pub(crate) fn endpoint_list<E: AsRef<str>>(endpoints: &[E]) -> io::Result<Vec<String>> {
    if endpoints.is_empty() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "no endpoints were given"));
    }
    Ok(endpoints.iter().map(|endpoint| endpoint.as_ref().to_string()).collect())
}

/// A program may use the same options for several clients. Their writes must not have the same names: the cluster would
/// take one for a repeat of another, and not run it.
pub(crate) fn with_own_ids(mut options: Options) -> io::Result<Options> {
    let random = Options::random()?;
    options.seed ^= random.seed;
    options.session_id ^= random.session_id;
    Ok(options)
}
