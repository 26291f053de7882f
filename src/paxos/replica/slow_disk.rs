//! What a replica does while its disk is slow or hangs. The event loop goes on meanwhile, so heartbeats do not show it.
//! Invariants:
//! * `backlog-is-bounded`: At [`Config::backlog_bytes`](super::Config::backlog_bytes) of waiting records and claims, a
//!   node drops the messages that would add more, and fetches nothing.
//! * `stalled-node-does-not-campaign`: A node does not campaign once records have waited an election timeout for a sync.
//! * `slow-leader-hands-over`: A leader hands over if its own votes keep trailing those of a quorum of other voters.
//!
//! A campaign's deadline counts from the sync of its ballot, and grows by twice the time of that sync. So elections
//! succeed even if every sync outlasts the election timeout.
//!
//! Not here: the hand-over itself, which drains the open writes first (the machine).

use super::{Proposer, Replica};
use crate::outbox::Outbox;
use crate::time::Time;
use crate::{Membership, Message, NodeId, Slot};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

/// A leader counts as slow once the delays of its own votes add up to this time. A vote that is on time resets the sum.
const TRAILING_MAX: Duration = Duration::from_secs(1);

/// The records and claims that wait for the disk, as of the last step.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Backlog {
    bytes: usize,
    /// The last synced record, and since when later ones wait. `None`: no record waits.
    waiting: Option<(u64, Time)>,
}

/// How far a leader's own votes trail those of the other voters.
#[derive(Clone, Debug, Default)]
pub(super) struct VoteLag {
    /// The highest vote of each other voter, and when it arrived.
    votes: BTreeMap<NodeId, (Slot, Time)>,
    /// The highest slot that the own acceptor has accepted, and the highest one that it has synced.
    accepted: Slot,
    synced: Slot,
    /// A slot that a quorum of others has voted for and this node has not, and since when.
    probe: Option<(Slot, Time)>,
    /// The sum of the lags since the last prompt vote.
    trailed: Duration,
}

/// The evidence that a leader's disk is slower than those of a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlowLeader {
    /// The voter whose votes are earliest.
    pub fastest: NodeId,
    /// For how long the oldest missing vote has trailed.
    pub lag: Duration,
    /// Whether that one vote has trailed so long that the disk probably hangs.
    pub hangs: bool,
}

impl VoteLag {
    pub(super) fn on_own_accept(&mut self, slot: Slot) {
        self.accepted = self.accepted.max(slot);
    }

    /// Records a vote of another voter. It shows that the peer's disk is faster even if it does not count towards a
    /// quorum yet, which happens while this node's slow disk has not stored the peer's latest start.
    pub(super) fn on_vote(&mut self, now: Time, members: &Membership, from: NodeId, slot: Slot) {
        let highest = self.votes.entry(from).or_insert((slot, now));
        if slot > highest.0 {
            *highest = (slot, now);
        }
        self.begin_probe(now, members);
    }

    /// Records that the leader's own votes up to `slot` are durable. A vote that trails by at most `tolerance` is on
    /// time.
    pub(super) fn on_own_vote(&mut self, now: Time, members: &Membership, slot: Slot, tolerance: Duration) {
        self.synced = self.synced.max(slot);

        match self.probe {
            Some((probed, _)) if probed > self.synced => return,
            // One sync has released several votes.
            Some((_, since)) if since == now => {}
            Some((_, since)) if now.since(since) > tolerance => self.trailed += now.since(since),
            Some(_) | None => self.trailed = Duration::ZERO,
        }

        self.probe = None;
        self.begin_probe(now, members);
    }

    /// Does not count the lag before `time`.
    pub(super) fn excuse_until(&mut self, time: Time) {
        self.probe = self.probe.map(|(slot, since)| (slot, since.max(time)));
    }

    /// Starts to time this node's next vote, if a quorum of others has voted for that slot while it waits for the sync.
    fn begin_probe(&mut self, now: Time, members: &Membership) {
        let next = self.synced.next();
        let ahead = self.votes.values().filter(|(slot, _)| *slot >= next);
        if next <= self.accepted && ahead.count() >= members.quorum() {
            self.probe.get_or_insert((next, now));
        }
    }
}

impl Replica {
    /// Measures what waits for the disk, and since when. Called at the end of each step.
    pub(super) fn update_backlog(&mut self, now: Time, out: &Outbox) {
        let synced = out.synced();
        let waiting = if out.written() > synced {
            // The wait begins again whenever a sync has ended, because the disk is then making progress.
            let unchanged = self.backlog.waiting.filter(|(last_synced, _)| *last_synced == synced);
            Some(unchanged.unwrap_or((synced, now)))
        } else {
            None
        };

        self.backlog = Backlog { bytes: out.unsynced_bytes() + self.claims.bytes(), waiting };

        // The answers to open fetches are now dropped. Waiting for them would look like a slow link, and lengthen the timeout.
        if self.is_backlogged() {
            self.catch_up.close_requests();
        }
    }

    /// Bytes of records and claims that wait for the disk.
    pub fn backlog_bytes(&self) -> usize {
        self.backlog.bytes
    }

    /// `backlog-is-bounded`: whether this node takes on no further entries.
    pub fn is_backlogged(&self) -> bool {
        self.backlog.bytes >= self.config.backlog_bytes
    }

    /// How many bytes of a large batch a leader may have in flight. It is half the backlog limit, so that no follower has
    /// to drop a part.
    pub(super) fn bytes_in_flight_max(&self) -> usize {
        if self.is_backlogged() { 0 } else { self.config.backlog_bytes / 2 }
    }

    /// Whether `message` is dropped because of the backlog, as if it had been lost.
    pub fn drops_for_backlog(&self, message: &Message) -> bool {
        self.is_backlogged()
            && matches!(
                message,
                Message::Accept { .. }
                    | Message::Chosen { .. }
                    | Message::Prepare { .. }
                    | Message::Recover { .. }
                    | Message::RecoverAnswer(_)
            )
    }

    /// Whether records have waited for an election timeout, and no sync has ended in that time.
    pub fn is_stalled(&self, now: Time) -> bool {
        let timeout = self.config.timing.election_timeout;
        self.backlog.waiting.is_some_and(|(_, since)| now.since(since.max(self.paused_until)) >= timeout)
    }

    /// Checks whether this node leads with a disk so slow that it should hand over (`slow-leader-hands-over`). If so,
    /// the result names the voter that is furthest ahead.
    pub fn slow_leader(&self, now: Time) -> Option<SlowLeader> {
        let Proposer::Leader(leader) = &self.proposer else {
            return None;
        };
        let VoteLag { votes, probe, trailed, .. } = &leader.lag;
        // Without a probe, no slot has the votes of a quorum of others while this node's own vote is missing.
        let (_, trails_since) = (*probe)?;

        // A vote within one heartbeat is on time. Late votes count once their delays add up, or the backlog is full.
        let lag = now.since(trails_since.max(self.paused_until));
        if lag <= self.config.timing.heartbeat {
            return None;
        }
        if *trailed + lag < TRAILING_MAX && !self.is_backlogged() {
            return None;
        }

        let (fastest, _) = votes.iter().max_by_key(|(_, (slot, at))| (*slot, Reverse(*at)))?;
        Some(SlowLeader { fastest: *fastest, lag, hangs: lag >= TRAILING_MAX })
    }
}
