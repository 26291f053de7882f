//! Commands of clients, and their answers.

pub use super::value::{KEY_BYTES_MAX, SMALL_VALUE_BYTES_MAX, VALUE_BYTES_MAX, ValueRef, Versioned};

use super::author::Author;
use super::effect::Effects;
use super::elements::{ElementPage, LeaderLoad, Load};
use super::query::Page;
use super::txn::{Test, Txn, TxnAnswer};
use crate::cluster_config::ClusterConfig;
use crate::versions::Capability;
use bytes::Bytes;
use std::sync::Arc;
use synod_paxos::Ballot;
use synod_paxos::Configuration;
use synod_paxos::ids::{LogTime, Slot};

/// The first version of the protocol whose entries carry a ballot and dates.
pub const TIMELINE_VERSION: u16 = Capability::Timeline.version();
/// Limit on the distance between a client's lowest outstanding write number and its newest. A write beyond it gets
/// [`Refusal::Busy`].
pub const IN_FLIGHT_MAX: u64 = 256;
/// A session expires after this time without a command, in milliseconds of log time.
pub const IDLE_EXPIRY_MS: u64 = 10 * 60 * 1000;
/// How far in the future a client may set the `valid_until` of a write, in milliseconds.
pub const VALID_MS_MAX: u64 = 60_000;

/// A session: a random id that the client chose, and the slot that opened it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionRef {
    /// Random, 128 bits.
    pub id: u128,
    /// The slot that OPEN returned; 0 in OPEN itself and in reads, which need no session.
    pub opened: Slot,
}

/// The sender of a write, and what makes the write run at most once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Writer {
    /// Version 1: a client that has opened a session.
    Session(SessionRef),
    /// Version 2: a client without a session. It needs none, because each of its writes names the time until which it
    /// may run.
    Client {
        /// Random, 128 bits.
        id: u128,
        /// The write never runs later than at this log time. All copies of a write have the same.
        valid_until: LogTime,
    },
    /// Version 3: a write under an idempotency key. Its number identifies the request, and it has no low mark. Only nodes
    /// send one.
    Keyed {
        /// Identifies the key and its user.
        id: u128,
        /// This copy of the write never runs later than at this log time. Other copies may differ.
        valid_until: LogTime,
    },
}

/// One write, OPEN or CLOSE of one session, as a batch contains it. `B` is the type of its byte strings: owned, or
/// slices of the batch while it is applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command<B = Bytes> {
    /// The client.
    pub writer: Writer,
    /// The write's number among those of the client, from 1. 0 for OPEN and CLOSE.
    pub number: u64,
    /// The lowest number for which the client still awaits a reply; replies below it are forgotten. 0 for a
    /// [`Writer::Keyed`].
    pub low: u64,
    /// The operation.
    pub op: Op<B>,
}

/// When an entry was created, and by which leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stamp {
    /// The leader's log clock; 0 in a barrier and in the filler of a gap.
    pub time: LogTime,
    /// The ballot that created the entry; zero in the formats before version 3 of the protocol.
    pub ballot: Ballot,
    /// An upper bound on the entry's Unix time, in milliseconds: the wall clocks of a majority had not passed it. 0 if
    /// no bound is known.
    pub latest_unix_ms: u64,
}

impl From<LogTime> for Stamp {
    /// The stamp of an entry in a format before version 3.
    fn from(time: LogTime) -> Stamp {
        Stamp { time, ..Stamp::default() }
    }
}

/// What an entry of the log changes. `B`: as in [`Command`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryContent<B = Bytes> {
    /// Commands, in order; none for a no-op.
    Commands {
        /// The Unix time in milliseconds. In version 2 of the protocol, it comes from the leader's clock. From version
        /// 3 on, it is a time that the wall clocks of a majority have reached. `None` before version 2.
        unix_ms: Option<u64>,
        /// The commands.
        commands: Vec<Command<B>>,
    },
    /// The version of the protocol that is in force from here on. Version 9 brings the first users and settings.
    Version(u16, Option<Arc<ClusterConfig>>),
    /// The next configuration of members.
    Config(Arc<Configuration>),
    /// Version 4: a part of a batch that is too large for one entry.
    Part(Part<B>),
    /// Version 5: as [`EntryContent::Commands`], if any command names its user.
    Authored {
        /// A Unix time in milliseconds that the wall clocks of a majority have reached.
        unix_ms: u64,
        /// The commands.
        commands: Vec<Command<B>>,
        /// One for each command.
        authors: Vec<Author>,
    },
    /// Version 9: more time for the leases that an outage would end.
    Grace(Grace),
    /// Version 9: the next users and settings.
    ClusterConfig(Arc<ClusterConfig>),
}

/// The end of an outage. Short leases that are about to end start their TTL again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grace {
    /// The log time at which service resumes, and from which the TTLs count.
    pub resumed: LogTime,
    /// The latest deadline of a lease that gets the grace.
    pub due_by: LogTime,
}

/// One entry of a *chain*: a batch whose body is cut into parts, in consecutive slots. `B`: as in [`Command`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part<B = Bytes> {
    /// The slot of the chain's first part.
    pub first: Slot,
    /// The slot of its last part, which is after the first.
    pub last: Slot,
    /// The next bytes of the batch's body.
    pub bytes: B,
}

impl<B> Command<B> {
    /// Whether this write has an idempotency key ([`Writer::Keyed`]).
    pub fn is_keyed(&self) -> bool {
        matches!(self.writer, Writer::Keyed { .. })
    }
}

impl<B> Default for EntryContent<B> {
    /// The content of a no-op.
    fn default() -> EntryContent<B> {
        EntryContent::Commands { unix_ms: None, commands: Vec::new() }
    }
}

impl<B> EntryContent<B> {
    /// The commands, in order.
    pub fn commands(&self) -> &[Command<B>] {
        match self {
            EntryContent::Commands { commands, .. } | EntryContent::Authored { commands, .. } => commands,
            EntryContent::Version(..)
            | EntryContent::Config(_)
            | EntryContent::Part(_)
            | EntryContent::Grace(_)
            | EntryContent::ClusterConfig(_) => &[],
        }
    }

    /// The authors of the commands; empty if none names its user.
    pub fn authors(&self) -> &[Author] {
        match self {
            EntryContent::Authored { authors, .. } => authors,
            _ => &[],
        }
    }

    /// The Unix time that the commands see, in milliseconds, if the entry has one.
    pub fn unix_ms(&self) -> Option<u64> {
        match self {
            EntryContent::Commands { unix_ms, .. } => *unix_ms,
            EntryContent::Authored { unix_ms, .. } => Some(*unix_ms),
            EntryContent::Version(..)
            | EntryContent::Config(_)
            | EntryContent::Part(_)
            | EntryContent::Grace(_)
            | EntryContent::ClusterConfig(_) => None,
        }
    }
}

/// The operation of a command. Its sizes are checked before it is proposed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op<B = Bytes> {
    /// Opens the session. If the id has an open session, returns the slot that opened it.
    Open,
    /// Closes the session and drops its replies.
    Close,
    /// Sets `key` to `value`.
    Put {
        /// 1..=[`KEY_BYTES_MAX`] bytes.
        key: B,
        /// 0..=[`VALUE_BYTES_MAX`] bytes.
        value: B,
        /// Only if the key is absent; else the answer is [`Answer::Exists`].
        if_absent: bool,
        /// Whether the answer contains the previous value.
        want_previous: bool,
    },
    /// Removes `key`.
    Del {
        /// 1..=[`KEY_BYTES_MAX`] bytes.
        key: B,
        /// Whether the answer contains the previous value.
        want_previous: bool,
    },
    /// Sets `key` to `value` if the current value is as expected. Decided when the command is applied.
    Cas {
        /// 1..=[`KEY_BYTES_MAX`] bytes.
        key: B,
        /// The expected value.
        expect: Expect<B>,
        /// 0..=[`VALUE_BYTES_MAX`] bytes.
        value: B,
        /// Whether the answer contains the previous value.
        want_previous: bool,
    },
    /// Version 2: conditions, and actions on any keys.
    Txn(Box<Txn<B>>),
    /// Version 2: decides a write whose outcome the client does not know. The command has the write's number. If the
    /// write ran, this returns its answer. If not, it never will.
    Settle,
    /// Version 3: a program, which the leader runs. Only nodes send one, and the log has [`Op::Effects`] in its place.
    Program(B),
    /// Version 3: what a program did. Only in the log.
    Effects(Effects<B>),
    /// Version 3: adds elements to a collection.
    Load(Box<Load<B>>),
    /// Version 9: removes all keys that begin with `prefix`, at one point and with one revision.
    DelPrefix {
        /// 0..=[`KEY_BYTES_MAX`] bytes. All keys begin with the empty prefix.
        prefix: B,
    },
    /// Version 2: frees the client's cached replies below its low mark. It is applied as a settle that comes too late, so it
    /// caches no reply, uses no number and creates no record. Nodes send one for their local clients.
    Release,
    /// Version 3: moves, measures or merges a collection. Its node turns it into a program, so it is never in the log.
    #[doc(hidden)]
    LeaderLoad(Box<LeaderLoad<B>>),
}

/// The expectation of a `cas`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expect<B = Bytes> {
    /// The value, byte by byte.
    Value(B),
    /// The revision of the key's last change. No two changes have the same one. In a request, 0 means that the key is absent.
    Version(u64),
}

/// The value before a write, if the client asked for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Previous {
    /// Not asked for.
    NotAsked,
    /// The key was absent.
    Absent,
    /// This was there.
    Was(Versioned),
}

/// The answer of a command that was applied, or of a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Done {
    /// The slot in which the command was applied. For a read: the last slot that the answering node had applied.
    pub slot: Slot,
    /// The store's revision afterwards.
    pub revision: u64,
    /// The answer, which may be negative.
    pub answer: Answer,
}

/// An answer. `Exists`, `NotFound` and `CasFailed` are answers, not errors, because the state machine decided them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The answer of OPEN.
    Opened {
        /// The slot that names the session. Every request of the session contains it.
        opened: Slot,
    },
    /// The answer of CLOSE.
    Closed,
    /// A put, del or cas that took effect.
    Written {
        /// The previous value, if the client asked for it.
        previous: Previous,
    },
    /// A put-if-absent found the key.
    Exists {
        /// The current value.
        current: Versioned,
    },
    /// A del or get of an absent key.
    NotFound,
    /// A cas did not match.
    CasFailed {
        /// The current value; `None` if the key is absent.
        current: Option<Versioned>,
    },
    /// A get of a present key.
    Found(Versioned),
    /// The answer of a transaction.
    Txn(TxnAnswer),
    /// The answer of a query. It is boxed to keep `Answer` small, because the answer of every write is cached.
    Page(Box<Page>),
    /// The write did not run, and never will.
    Never,
    /// The cluster now uses this version of the protocol.
    Version(u16),
    /// The reply of a program.
    Program(Bytes),
    /// The program ran, but its reply is lost: it was too large to be cached, and did not reach the attempt that ran
    /// the program.
    ReplyLost,
    /// Elements of a collection.
    Elements(Box<ElementPage>),
    /// The answer of [`Op::DelPrefix`].
    Deleted {
        /// The number of keys that had the prefix. If it is 0, the delete has taken no revision.
        keys: u64,
    },
}

/// Why a command was refused when it was applied. The command had no effect. The refusal is not cached, so it describes
/// only this attempt, and not a retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The session is unknown: never opened, closed, expired or evicted. Or two processes use it, and the other one
    /// used this number for another write. Either way, the client needs a new session.
    SessionExpired,
    /// The number is below the session's low mark: its reply is no longer cached, and it never runs again.
    NumberForgotten,
    /// The command would exceed a limit of the session, or too many large prefix deletes are unfinished.
    Busy,
    /// The client has used the number for another write.
    NumberReused,
    /// The time until which the write could run has passed. It has not run, and never will.
    TooLate,
    /// The command would read the value of a collection.
    WrongType,
    /// The command would replace or remove a large value and return it, but a cached reply cannot hold a large value.
    /// From version 5 on, a transaction also gets this if it would replace or remove a value that its `get` could not
    /// return.
    TooLarge,
}

/// The result of one command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Applied {
    /// It ran, in this slot or in an earlier one.
    Done(Done),
    /// It did not run.
    Refused(Refusal),
}

impl From<SessionRef> for Writer {
    fn from(session: SessionRef) -> Writer {
        Writer::Session(session)
    }
}

impl Writer {
    /// The random id of the session or client.
    pub fn id(&self) -> u128 {
        match self {
            Writer::Session(session) => session.id,
            Writer::Client { id, .. } | Writer::Keyed { id, .. } => *id,
        }
    }

    /// The log time after which the write never runs. `None`: it belongs to a session.
    #[inline]
    pub fn valid_until(&self) -> Option<LogTime> {
        match self {
            Writer::Session(_) => None,
            Writer::Client { valid_until, .. } | Writer::Keyed { valid_until, .. } => Some(*valid_until),
        }
    }
}

impl Op {
    /// Rewrites a test for version 0 into a test for an absent key. Clients use 0 in that sense, but the log does not.
    /// Returns whether a cas has become a put, which answers [`Answer::Exists`] instead of [`Answer::CasFailed`].
    pub fn translate_version_zero(&mut self) -> bool {
        match self {
            Op::Cas { key, expect: Expect::Version(0), value, want_previous } => {
                *self = Op::Put {
                    key: std::mem::take(key),
                    value: std::mem::take(value),
                    if_absent: true,
                    want_previous: *want_previous,
                };
                return true;
            }
            Op::Txn(txn) => {
                for condition in &mut txn.conditions {
                    if let Test::Version(version) = condition.test {
                        condition.test = Test::of_version(version);
                    }
                }
            }
            _ => {}
        }
        false
    }
}

impl Answer {
    /// The value in an answer to a single operation, if any.
    pub fn carried(&self) -> Option<&Versioned> {
        match self {
            Answer::Written { previous: Previous::Was(value) } => Some(value),
            Answer::Exists { current } => Some(current),
            Answer::CasFailed { current } => current.as_ref(),
            Answer::Found(found) => Some(found),
            Answer::Opened { .. }
            | Answer::Closed
            | Answer::NotFound
            | Answer::Written { .. }
            | Answer::Txn(_)
            | Answer::Page(_)
            | Answer::Never
            | Answer::Version(_)
            | Answer::Program(_)
            | Answer::ReplyLost
            | Answer::Deleted { .. }
            | Answer::Elements(_) => None,
        }
    }
}
