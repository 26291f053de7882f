//! What a replica asks of its environment: records to write, messages to send, reads, notes for the log.
//!
//! Records are numbered from 1 in the order of the requests. The environment reports durability as an input: all
//! records up to number N are synced. (etcd-io/raft calls this asynchronous storage writes.)

use super::{Announcement, Ballot, Entry, Incarnation, Message, NodeId, Slot};
use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

/// Upper bound for the size of a record on disk, without the entry's body.
pub const RECORD_BYTES: usize = 64;

/// A record that must be durable.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Write {
    /// The acceptor promised this ballot.
    Promised(Ballot),
    /// The proposer uses this ballot (`use-ballots-once`).
    Used(Ballot),
    /// The acceptor accepted an entry.
    Accepted { slot: Slot, ballot: Ballot, entry: Entry },
    /// The learner received a chosen entry that the acceptor of this node does not have.
    Learned { slot: Slot, entry: Entry },
    /// All slots up to here are chosen, and the last record of each holds the chosen entry.
    ChosenUpto(Slot),
    /// A peer's vote, copied by a node that lost its durable state. Promises report it; it is no vote of this node.
    Copied {
        slot: Slot,
        /// The highest ballot at which a peer accepted the entry.
        ballot: Ballot,
        entry: Entry,
    },
    /// The node has recovered its state in this configuration, and votes there from now on (`recover-before-votes`).
    Recovered { config: u64 },
}

/// One request to the environment, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Output {
    /// Append to the log. Once it is synced, call [`Outbox::note_synced`].
    Write(Write),
    /// Send now, without waiting for a sync. If there is no connection to the peer, drop the message.
    Send { to: NodeId, message: Message },
    /// Read chosen entries from the log for the peer `to`, once all earlier records are synced (`log-read-after-sync`).
    /// Pass those from `first` on that fit one message to [`Replica::send_chosen`](crate::Replica::send_chosen). A replica
    /// with fixed members never asks for this.
    ReadChosen { to: NodeId, first: Slot, last: Slot },
    /// Close the connections of a peer, with the reason.
    Refuse { peer: NodeId, fault: PeerFault },
    /// Read the log again, once all earlier records are synced, and pass the records to
    /// [`Replica::on_reread`](crate::Replica::on_reread), whole or in slices. Only
    /// [`Replica::restart_acceptor`](crate::Replica::restart_acceptor) causes this.
    Reread {
        /// True: from the beginning of the log. False: after the last slice.
        restart: bool,
    },
    /// A line for people to read, such as who leads. It may be ignored.
    Note(Note),
}

/// Something that no correct peer does, whatever the network does (`no-false-alarm`). Its message is dropped: a broken
/// peer must not stop a correct node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum PeerFault {
    /// Two entries for one slot at one ballot. The first keeps the vote.
    TwoEntries { ballot: Ballot, slot: Slot },
    /// A promise that reports a slot farther above the chosen ones than any acceptor accepts.
    OutOfReach { slot: Slot },
}

/// An event for the log and the list of recent events.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Note {
    /// This node begins a pre-vote.
    StartsPreVote {
        /// Number of the pre-vote.
        attempt: u32,
        reason: &'static str,
    },
    /// This node begins phase 1.
    StartsPhase1 {
        ballot: Ballot,
        /// The first slot that is not known as chosen.
        from_slot: Slot,
    },
    /// This node leads.
    Leads {
        ballot: Ballot,
        /// Slots that phase 1 reported and that are proposed again.
        recovered: u64,
        /// The first slot that is free for new entries.
        first_open: Slot,
    },
    /// This node follows a new leader.
    Follows {
        /// The ballot of the leader.
        ballot: Ballot,
    },
    /// This node stops leading.
    StepsDown { ballot: Ballot, reason: String },
    /// This node lost an election.
    LostElection {
        /// The ballot of the failed phase 1. If the pre-vote failed, the highest ballot that this node has seen.
        ballot: Ballot,
        reason: String,
        /// Time until the next campaign.
        backoff: Duration,
        /// Whether the campaign ended in its pre-vote, before it had a ballot.
        in_pre_vote: bool,
        /// Elections lost in a row.
        tries: u32,
    },
    /// The leader is silent or its process is gone.
    LeaderLost { leader: NodeId, reason: &'static str },
    /// This node's acceptor grants its first lease at a ballot.
    Grants { ballot: Ballot, length: Duration },
    /// A PREPARE is not answered because of a lease. Reported once for each ballot.
    BoundByLease {
        /// The ballot of the PREPARE.
        ballot: Ballot,
        /// The holder of the lease. `None`: the acceptor has restarted, and waits for any lease that it may have
        /// granted.
        holder: Option<NodeId>,
        /// How long the lease still lasts.
        left: Duration,
    },
    /// This leader begins to read by its lease.
    HoldsLease {
        ballot: Ballot,
        /// How long the lease lasts if it is not renewed.
        left: Duration,
    },
    /// The lease ended before it was renewed. Reads ask a quorum again.
    LeaseRanOut { ballot: Ballot },
    /// The promise of a peer lacks one of its votes, so its votes no longer count (`missing-vote-is-state-loss`).
    VoteMissing {
        node: NodeId,
        /// The ballot of the missing vote.
        ballot: Ballot,
        slot: Slot,
    },
    /// A peer did what no correct peer does.
    PeerFault { peer: NodeId, fault: PeerFault },
    /// This node has applied the last slot of its old configuration, and switches to the given one.
    Switches(Announcement),
    /// This node's state differs from a peer's, and it is unknown which one is wrong. It does not serve until that is
    /// known.
    DigestsDiffer {
        /// The first slot with a difference.
        slot: Slot,
        peer: NodeId,
    },
    /// A quorum agrees with this node's digest at `slot`, which is at or after every mismatch. The node serves clients
    /// again.
    DigestsAgree { slot: Slot },
    /// This node's state differs from a quorum's. It does not serve, vote or lead until it is restarted.
    Diverged {
        /// The first slot with a difference.
        slot: Slot,
    },
    /// This node lost its durable state and asks its peers.
    Recovers {
        incarnation: Incarnation,
        /// How many peers must answer.
        needed: usize,
    },
    /// Enough peers have answered. This node fetches what they know as chosen.
    RecoveryLearns {
        /// The highest promise of the answers.
        promised: Ballot,
        /// Votes copied for slots that are not known as chosen.
        copied: u64,
        /// The peers know all slots up to here as chosen.
        chosen_upto: Slot,
    },
    /// This node has recovered and votes again.
    Recovered { incarnation: Incarnation, promised: Ballot },
    /// The acceptor failed (fault injection).
    AcceptorFailed,
    /// The acceptor has read its state from the disk again.
    AcceptorRestarted {
        promised: Ballot,
        /// Votes read for slots that are not known as chosen.
        accepted: u64,
    },
    /// This node fetches missing entries from a peer.
    CatchesUp {
        from: NodeId,
        first: Slot,
        /// The last slot that is known to be chosen.
        last: Slot,
    },
    /// This leader asks a peer to take over.
    HandsOver { to: NodeId },
    /// This leader's own votes are later than those of a quorum of other voters (`slow-leader-hands-over`).
    DiskTrails {
        /// For how long the oldest missing vote has trailed.
        by: Duration,
    },
    /// An injected fault begins or ends: the node campaigns without asking first.
    Duels { is_on: bool },
    /// This node has lost a duel, and campaigns again only if it hears no leader for this time.
    BacksOff { wait: Duration },
}

impl fmt::Display for PeerFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PeerFault::TwoEntries { ballot, slot } => {
                write!(f, "PROPOSES A SECOND ENTRY for slot={slot} at ballot={ballot}")
            }
            PeerFault::OutOfReach { slot } => write!(f, "REPORTS slot={slot}, which is out of reach"),
        }
    }
}

impl Note {
    /// Whether an operator should look at it.
    pub fn is_alarm(&self) -> bool {
        matches!(
            self,
            Note::VoteMissing { .. } | Note::PeerFault { .. } | Note::DigestsDiffer { .. } | Note::Diverged { .. }
        )
    }
}

/// Collects requests, and knows which of the records are durable.
#[derive(Clone, Debug, Default)]
pub struct Outbox {
    outputs: Vec<Output>,
    synced: u64,
    /// The size of each record after `synced`, and their sum.
    unsynced: VecDeque<usize>,
    unsynced_bytes: usize,
}

impl Outbox {
    /// Requests that a record be written.
    pub fn write(&mut self, write: Write) {
        let body_bytes = match &write {
            Write::Accepted { entry, .. } | Write::Learned { entry, .. } | Write::Copied { entry, .. } => {
                entry.body.len()
            }
            Write::Promised(_) | Write::Used(_) | Write::ChosenUpto(_) | Write::Recovered { .. } => 0,
        };

        self.count_record(body_bytes);
        self.outputs.push(Output::Write(write));
    }

    /// Requests that a message be sent.
    pub fn send(&mut self, to: NodeId, message: Message) {
        self.outputs.push(Output::Send { to, message });
    }

    /// Asks the replica's caller to carry out `output`. Writes, messages and log lines have their own methods.
    pub fn push(&mut self, output: Output) {
        self.outputs.push(output);
    }

    /// Adds a line to the log.
    pub fn note(&mut self, note: Note) {
        self.outputs.push(Output::Note(note));
    }

    /// Counts a record with an entry of this size. Other modules call this for their records in the same log.
    pub fn count_record(&mut self, body_bytes: usize) {
        self.unsynced.push_back(RECORD_BYTES + body_bytes);
        self.unsynced_bytes += RECORD_BYTES + body_bytes;
    }

    /// Number of the last record.
    pub fn written(&self) -> u64 {
        self.synced + self.unsynced.len() as u64
    }

    /// Bytes of the records that are not durable, approximately.
    pub fn unsynced_bytes(&self) -> usize {
        self.unsynced_bytes
    }

    /// Number of the last record that is durable.
    pub fn synced(&self) -> u64 {
        self.synced
    }

    /// All records up to number `up_to` are durable. After draining and syncing all, pass [`Outbox::written`].
    pub fn note_synced(&mut self, up_to: u64) {
        assert!(up_to <= self.written(), "sync-covers-its-unit: synced {up_to} of {} records", self.written());

        let count = up_to.saturating_sub(self.synced);
        self.unsynced_bytes -= self.unsynced.drain(..count as usize).sum::<usize>();
        self.synced += count;

        assert!(
            !self.unsynced.is_empty() || self.unsynced_bytes == 0,
            "totals-match-contents: {} bytes without an unsynced record",
            self.unsynced_bytes
        );
    }

    /// Number of requests that are not taken yet.
    pub fn len(&self) -> usize {
        self.outputs.len()
    }

    /// Whether all requests are taken.
    pub fn is_empty(&self) -> bool {
        self.outputs.is_empty()
    }

    /// Takes the requests in order.
    pub fn drain(&mut self) -> std::vec::Drain<'_, Output> {
        self.outputs.drain(..)
    }
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Note::StartsPreVote { attempt, reason } => write!(f, "asks for a pre-vote, attempt={attempt}: {reason}"),
            Note::StartsPhase1 { ballot, from_slot } => write!(f, "candidate, ballot={ballot} from_slot={from_slot}"),
            Note::Leads { ballot, recovered, first_open } => {
                write!(f, "leader, ballot={ballot} recovered={recovered} first_open={first_open}")
            }
            Note::Follows { ballot } => write!(f, "follower of {}, ballot={ballot}", ballot.node),
            Note::StepsDown { ballot, reason } => write!(f, "steps down, ballot={ballot}: {reason}"),
            Note::LostElection { ballot, reason, backoff, in_pre_vote, tries } => {
                if *in_pre_vote {
                    write!(f, "pre-vote failed,")?;
                } else {
                    write!(f, "election lost, ballot={ballot}")?;
                }
                write!(f, " tries={tries} backoff={}ms: {reason}", backoff.as_millis())
            }
            Note::LeaderLost { leader, reason } => write!(f, "leader {leader} lost: {reason}"),
            Note::Grants { ballot, length } => {
                write!(f, "grants {} leases of {}ms, ballot={ballot}", ballot.node, length.as_millis())
            }
            Note::BoundByLease { ballot, holder, left } => {
                let left = left.as_millis();
                write!(f, "does not answer PREPARE ballot={ballot}: for {left}ms it is bound by ")?;
                match holder {
                    Some(holder) => write!(f, "the lease of {holder}"),
                    None => write!(f, "what it may have granted before it restarted"),
                }
            }
            Note::HoldsLease { ballot, left } => {
                write!(f, "holds a lease for {}ms, ballot={ballot}", left.as_millis())
            }
            Note::LeaseRanOut { ballot } => write!(f, "its lease ran out, ballot={ballot}"),
            Note::VoteMissing { node, ballot, slot } => write!(
                f,
                "{node} lost its memory: it voted for slot={slot} at ballot={ballot} and does not show it; its votes are dropped"
            ),
            Note::PeerFault { peer, fault } => write!(f, "{peer} {fault}; its links are closed"),
            Note::Switches(next) => write!(f, "switches to {next}"),
            Note::DigestsDiffer { slot, peer } => write!(
                f,
                "DIFFERS from {peer} at slot={slot}: one of the two states is wrong; serves nobody until a quorum shows which"
            ),
            Note::DigestsAgree { slot } => write!(f, "agrees with a quorum at slot={slot}: serves again"),
            Note::Diverged { slot } => write!(
                f,
                "DIVERGED at slot={slot}: a quorum has another state; serves, votes and leads no more: keep its data \
                 directory; `synod status` names the next step"
            ),
            Note::Recovers { incarnation, needed } => {
                write!(f, "recovers under incarnation {incarnation}, needs the answers of {needed} peers")
            }
            Note::RecoveryLearns { promised, copied, chosen_upto } => {
                write!(f, "recovers: promised={promised} copied={copied}, learns what is chosen up to {chosen_upto}")
            }
            Note::Recovered { incarnation, promised } => {
                write!(f, "recovered, votes again under incarnation {incarnation}, promised={promised}")
            }
            Note::AcceptorFailed => write!(f, "acceptor failed"),
            Note::AcceptorRestarted { promised, accepted } => {
                write!(f, "acceptor restarted, promised={promised} accepted={accepted}")
            }
            Note::CatchesUp { from, first, last } => write!(f, "catches up from {from}, slots={first}..{last}"),
            Note::Duels { is_on: true } => write!(f, "duels: it campaigns without asking first"),
            Note::Duels { is_on: false } => write!(f, "duels no longer"),
            Note::BacksOff { wait } => write!(
                f,
                "ends the duel, backoff={}ms: it campaigns only if it hears no leader by then",
                wait.as_millis()
            ),
            Note::DiskTrails { by } => write!(f, "its disk is {}ms behind those of a quorum", by.as_millis()),
            Note::HandsOver { to } => write!(f, "hands leadership over to {to}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drain_empties_the_outbox() {
        let mut out = Outbox::default();
        out.note(Note::AcceptorFailed);
        assert_eq!((out.len(), out.is_empty()), (1, false));
        out.drain();
        assert_eq!((out.len(), out.is_empty()), (0, true));
    }
}
