//! Messages between nodes about agreement. `protocol.md` has their bytes, `wire` the codec.
//!
//! Scripts, logs and `protocol.md` all use one [`Display`](std::fmt::Display) of them.

use super::{Ballot, Entry, Incarnation, LogTime, NodeId, PeerIdentity, Slot, Voter};
use std::fmt;

/// A message between two nodes of one cluster.
///
/// A message that reports what is on the sender's disk is sent after the sync of all earlier records, the others at once.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Message {
    /// Phase 1a. Sent after the sync: the ballot must be durable as used (`use-ballots-once`).
    Prepare {
        ballot: Ballot,
        /// Counts the attempts at this ballot. Parts of answers to different attempts are not combined.
        attempt: u32,
        /// Number of the proposer's configuration.
        config: u64,
        /// The first slot that the proposer does not know as chosen.
        from_slot: Slot,
    },
    /// Phase 1b, in one or more parts. Sent after the sync of the promise.
    Promise(Promise),
    /// Phase 2a. Sent before the sync: it reports nothing about the leader's disk.
    Accept {
        ballot: Ballot,
        /// Number of the leader's configuration.
        config: u64,
        slot: Slot,
        /// The leader's watermark: all slots up to here are chosen.
        chosen_upto: Slot,
        /// The one entry of this slot at this ballot (`one-entry-per-ballot`).
        entry: Entry,
    },
    /// Phase 2b for the slots `first..=last`. Sent after the sync of the votes.
    Accepted { ballot: Ballot, first: Slot, last: Slot, voter: Voter },
    /// Refuses a PREPARE, ACCEPT or HEARTBEAT of `ballot`. Sent before the sync: a refusal reports no vote.
    Nack {
        ballot: Ballot,
        /// The higher ballot that the acceptor has promised.
        promised: Ballot,
    },
    /// Asks whether the node would promise a higher ballot. Changes nothing at the receiver. Sent before the sync.
    PreVote {
        /// Number of the pre-vote; the answer echoes it.
        attempt: u32,
        /// The highest ballot that the asking node knows.
        highest: Ballot,
    },
    /// Answers a PREVOTE. Sent before the sync.
    PreVoteAnswer {
        attempt: u32,
        /// False only if the answering node is the leader, still hears a leader other than the asking node, or is bound
        /// by a read lease.
        granted: bool,
        /// The highest ballot that the node knows.
        highest: Ballot,
        voter: Voter,
    },
    /// A leader is alive, has this watermark, and asks for confirmation. Sent before the sync.
    Heartbeat(Heartbeat),
    /// Answers a HEARTBEAT whose ballot is not below the promise. Sent before the sync.
    HeartbeatAck(HeartbeatAck),
    /// Asks for the chosen entries in `from..=to`. Sent before the sync.
    Fetch { from: Slot, to: Slot },
    /// Chosen entries without a gap, beginning with slot `first`. Sent before the sync.
    Chosen {
        first: Slot,
        /// As many as fit. Empty if the sender does not have `first`.
        entries: Vec<Entry>,
        /// End of the prefix that the sender has as chosen.
        chosen_upto: Slot,
    },
    /// A leader that shuts down asks the receiver to run phase 1 at once. Sent before the sync.
    HandOver {
        /// The ballot that the sender is about to leave.
        ballot: Ballot,
    },
    /// A leader has given up its ballot and its read lease, so acceptors need not wait for the lease to expire. Sent
    /// before the sync.
    Release { ballot: Ballot },
    /// The sender may be silent for up to `ms` from now on; 0: its pause has ended. Sent before the sync.
    Pause { ms: u32 },
    /// A node that does not lead asks for the leader's watermark: its waiting reads are answered once that is applied
    /// (`ask-for-position`). Sent before the sync.
    ReadPosition {
        ask: ReadPositionId,
        /// `None` if the sender does not vote, or one of the two nodes does not support the field.
        confirmation: Option<Confirmation>,
    },
    /// Answers a READ_POSITION after the leader was confirmed. Sent before the sync.
    ReadPositionAnswer {
        ask: ReadPositionId,
        ballot: Ballot,
        /// The leader's watermark. All writes that were acknowledged before the request are in slots up to here.
        chosen_upto: Slot,
        /// The leader's log clock. The reads must not return a key that has expired by this time. `None` before
        /// protocol version 3.
        log_time: Option<LogTime>,
    },
    /// A node that lost its durable state asks what it may have promised and accepted. Sent after the sync of its new
    /// incarnation.
    Recover {
        incarnation: Incarnation,
        /// Random for each recovery; the answer echoes it.
        nonce: u64,
        /// Counts the attempts. Parts of answers to different attempts are not combined.
        attempt: u32,
        /// The first slot that the node does not know as chosen.
        from_slot: Slot,
        /// Number of the configuration in which it recovers.
        config: u64,
    },
    /// Answers a RECOVER, in one or more parts. Sent after the sync of the new incarnation and of all that the answer
    /// reports.
    RecoverAnswer(RecoverAnswer),
    /// A voter's promise lacks one of its votes: it has lost state and does not know it (`missing-vote-is-state-loss`).
    /// Sent before the sync.
    Forgotten {
        /// The incarnation that voted.
        incarnation: Incarnation,
        ballot: Ballot,
        slot: Slot,
    },
}

/// Identifies a request for a read position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadPositionId {
    /// Token of the current start of the asking process. Answers to an earlier start are ignored.
    pub start: u64,
    /// Counts the requests of that start.
    pub number: u64,
}

/// A voter follows this ballot, and has promised no higher one.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct Confirmation {
    pub ballot: Ballot,
    pub voter: Voter,
}

/// One part of a promise. All parts of a promise are taken from the acceptor's state at the same moment
/// (`promise-is-one-moment`).
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct Promise {
    pub ballot: Ballot,
    /// The attempt of the PREPARE.
    pub attempt: u32,
    /// First slot that this part covers. The first part begins at the `from_slot` of the PREPARE.
    pub first: Slot,
    /// Last slot that this part covers. A covered slot that is not in `accepted` has no vote, or is at or below
    /// `chosen_upto`.
    pub last: Slot,
    /// Whether this is the last part: no slot after `last` has a vote.
    pub is_last: bool,
    /// End of the prefix that the acceptor's node has as chosen. These slots are not reported.
    pub chosen_upto: Slot,
    /// The highest stamp of the entries that the node has. Only leaders of older builds use it.
    pub log_time: LogTime,
    pub voter: Voter,
    /// Votes above `chosen_upto` in slot order.
    pub accepted: Vec<AcceptedEntry>,
}

/// See [`Message::RecoverAnswer`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoverAnswer {
    /// The nonce of the RECOVER.
    pub nonce: u64,
    /// The highest ballot that the peer knows.
    pub highest: Ballot,
    /// The newest incarnation and start of each node that the peer has stored, in node order.
    pub lives: Vec<(NodeId, PeerIdentity)>,
    /// One part of a promise of the highest ballot that the peer has promised.
    pub promise: Promise,
}

/// A vote that a promise reports.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct AcceptedEntry {
    pub slot: Slot,
    pub ballot: Ballot,
    /// Whether the node knows the entry as chosen, after a gap. Then it wins over every ballot.
    pub chosen: bool,
    pub entry: Entry,
}

/// See [`Message::Heartbeat`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct Heartbeat {
    pub ballot: Ballot,
    /// Number of the confirmation round; the answer echoes it.
    pub round: u64,
    /// The leader's watermark.
    pub chosen_upto: Slot,
    /// Milliseconds since the beginning of the last round that a quorum confirmed; `u32::MAX`: none.
    pub confirmed_ms: u32,
    /// The newest `clock_ms` that the receiver has sent; 0: none. It bounds the age of this message.
    pub echo_ms: u64,
    /// The last slot that the leader has applied.
    pub applied: Slot,
    /// The digest at `applied`.
    pub digest: u64,
    /// The highest slot at which a quorum agrees with the leader; 0: none.
    pub agreed: Slot,
    /// The digest at `agreed`.
    pub agreed_digest: u64,
    /// The leader's log clock, which the engine's `Machine` fills in. `None` until the leader has applied its barrier,
    /// or if one of the two nodes does not support the field.
    pub log_time: Option<LogTime>,
}

/// See [`Message::HeartbeatAck`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct HeartbeatAck {
    pub ballot: Ballot,
    pub round: u64,
    /// End of the prefix that the follower has as chosen.
    pub chosen_upto: Slot,
    /// The follower's clock in milliseconds, including any time for which its host was suspended. The next heartbeat
    /// echoes it.
    pub clock_ms: u64,
    /// Free bytes on the follower's disk.
    pub free_bytes: u64,
    /// The last slot that the follower has applied.
    pub applied: Slot,
    /// The digest at `applied`.
    pub digest: u64,
    pub voter: Voter,
    /// The follower's wall clock, which the engine's `Machine` fills in. `None` if one of the two nodes does not
    /// support the field.
    pub unix_ms: Option<u64>,
}

/// Identifies a heartbeat, and so a moment on its leader's clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "the names say it")]
pub struct HeartbeatId {
    pub ballot: Ballot,
    pub round: u64,
}

impl Message {
    /// The name in scripts, logs and `protocol.md`.
    pub fn name(&self) -> &'static str {
        match self {
            Message::Prepare { .. } => "PREPARE",
            Message::Promise(_) => "PROMISE",
            Message::Accept { .. } => "ACCEPT",
            Message::Accepted { .. } => "ACCEPTED",
            Message::Nack { .. } => "NACK",
            Message::PreVote { .. } => "PREVOTE",
            Message::PreVoteAnswer { .. } => "PREVOTE_ANSWER",
            Message::Heartbeat(_) => "HEARTBEAT",
            Message::HeartbeatAck(_) => "HEARTBEAT_ACK",
            Message::Fetch { .. } => "FETCH",
            Message::Chosen { .. } => "CHOSEN",
            Message::HandOver { .. } => "HAND_OVER",
            Message::Release { .. } => "RELEASE",
            Message::Pause { .. } => "PAUSE",
            Message::ReadPosition { .. } => "READ_POSITION",
            Message::ReadPositionAnswer { .. } => "READ_POSITION_ANSWER",
            Message::Recover { .. } => "RECOVER",
            Message::RecoverAnswer(_) => "RECOVER_ANSWER",
            Message::Forgotten { .. } => "FORGOTTEN",
        }
    }

    /// The ballot of the message, if it has one.
    pub fn ballot(&self) -> Option<Ballot> {
        match self {
            Message::Prepare { ballot, .. }
            | Message::Accept { ballot, .. }
            | Message::Accepted { ballot, .. }
            | Message::Nack { ballot, .. }
            | Message::HandOver { ballot }
            | Message::Release { ballot }
            | Message::ReadPositionAnswer { ballot, .. }
            | Message::Forgotten { ballot, .. } => Some(*ballot),
            Message::RecoverAnswer(answer) => Some(answer.promise.ballot),
            Message::Promise(promise) => Some(promise.ballot),
            Message::Heartbeat(heartbeat) => Some(heartbeat.ballot),
            Message::HeartbeatAck(ack) => Some(ack.ballot),
            Message::PreVote { highest, .. } | Message::PreVoteAnswer { highest, .. } => Some(*highest),
            Message::Fetch { .. }
            | Message::Chosen { .. }
            | Message::Recover { .. }
            | Message::ReadPosition { .. }
            | Message::Pause { .. } => None,
        }
    }

    /// The configuration in which the message was sent; `None` if it is valid in all.
    pub fn config(&self) -> Option<u64> {
        match self {
            Message::Recover { config, .. } => Some(*config),
            // The promised ballot may be from an earlier configuration, so use the highest ballot that the peer knows.
            Message::RecoverAnswer(answer) => Some(answer.highest.config()),
            _ => self.ballot().map(Ballot::config),
        }
    }

    /// The first slot of the message, if it has one.
    pub fn slot(&self) -> Option<Slot> {
        match self {
            Message::Prepare { from_slot, .. } | Message::Recover { from_slot, .. } => Some(*from_slot),
            Message::Promise(promise) => Some(promise.first),
            Message::RecoverAnswer(answer) => Some(answer.promise.first),
            Message::Accept { slot, .. } | Message::Forgotten { slot, .. } => Some(*slot),
            Message::Accepted { first, .. } | Message::Chosen { first, .. } => Some(*first),
            Message::Fetch { from, .. } => Some(*from),
            Message::Heartbeat(heartbeat) => Some(heartbeat.chosen_upto),
            Message::HeartbeatAck(ack) => Some(ack.chosen_upto),
            Message::ReadPositionAnswer { chosen_upto, .. } => Some(*chosen_upto),
            Message::Nack { .. }
            | Message::PreVote { .. }
            | Message::PreVoteAnswer { .. }
            | Message::HandOver { .. }
            | Message::Release { .. }
            | Message::Pause { .. }
            | Message::ReadPosition { .. } => None,
        }
    }

    /// The last slot of a message about several.
    pub fn last_slot(&self) -> Option<Slot> {
        match self {
            Message::Accepted { last, .. } | Message::Fetch { to: last, .. } => Some(*last),
            Message::Promise(promise) => Some(promise.last),
            Message::RecoverAnswer(answer) => Some(answer.promise.last),
            Message::Chosen { first, entries, .. } => Some(Slot((first.0 + entries.len() as u64).saturating_sub(1))),
            _ => None,
        }
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.name())?;
        match self {
            Message::Prepare { ballot, attempt, from_slot, .. } => {
                write!(f, " ballot={ballot} attempt={attempt} from_slot={from_slot}")
            }
            Message::Promise(promise) => write!(f, " {promise}"),
            Message::Accept { ballot, slot, chosen_upto, entry, .. } => {
                write!(f, " ballot={ballot} slot={slot} chosen_upto={chosen_upto} {entry}")
            }
            Message::Accepted { ballot, first, last, .. } if first == last => {
                write!(f, " ballot={ballot} slot={first}")
            }
            Message::Accepted { ballot, first, last, .. } => write!(f, " ballot={ballot} slots={first}..{last}"),
            Message::Nack { ballot, promised } => write!(f, " ballot={ballot} promised={promised}"),
            Message::PreVote { attempt, highest } => write!(f, " attempt={attempt} highest={highest}"),
            Message::PreVoteAnswer { attempt, granted, highest, .. } => {
                write!(f, " attempt={attempt} granted={granted} highest={highest}")
            }
            Message::Heartbeat(h) => write!(f, " ballot={} round={} chosen_upto={}", h.ballot, h.round, h.chosen_upto),
            Message::HeartbeatAck(h) => {
                write!(f, " ballot={} round={} chosen_upto={}", h.ballot, h.round, h.chosen_upto)
            }
            Message::Fetch { from, to } => write!(f, " slots={from}..{to}"),
            Message::Chosen { first, entries, chosen_upto } => {
                write!(f, " first={first} entries={} chosen_upto={chosen_upto}", entries.len())
            }
            Message::HandOver { ballot } | Message::Release { ballot } => write!(f, " ballot={ballot}"),
            Message::Pause { ms } => write!(f, " ms={ms}"),
            Message::ReadPosition { ask, .. } => write!(f, " ask={}", ask.number),
            Message::ReadPositionAnswer { ask, ballot, chosen_upto, .. } => {
                write!(f, " ask={} ballot={ballot} chosen_upto={chosen_upto}", ask.number)
            }
            Message::Recover { incarnation, attempt, from_slot, .. } => {
                let generation = incarnation.generation;
                write!(f, " generation={generation} attempt={attempt} from_slot={from_slot}")
            }
            Message::RecoverAnswer(answer) => write!(f, " {}", answer.promise),
            Message::Forgotten { ballot, slot, .. } => write!(f, " ballot={ballot} slot={slot}"),
        }
    }
}

impl fmt::Display for Promise {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Promise { ballot, attempt, first, last, .. } = self;
        write!(f, "ballot={ballot} attempt={attempt} slots={first}..{last}")?;
        if !self.is_last {
            write!(f, " more")?;
        }
        write!(f, " chosen_upto={}", self.chosen_upto)?;

        for accepted in &self.accepted {
            let AcceptedEntry { slot, ballot, chosen, entry } = accepted;
            let known = if *chosen { " chosen" } else { "" };
            write!(f, " [slot={slot} at {ballot}{known} {entry}]")?;
        }
        Ok(())
    }
}
