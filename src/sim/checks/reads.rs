//! What reads must include, and what confirms a leader's round.
//!
//! A reply "done" names the slot up to which its node had applied the log. After such a reply has left any node, every
//! read that arrives at any node must include that slot. Clients can compare only operations on the same key, so this
//! finds stale reads that the history does not show.

use std::collections::BTreeMap;
use synod_paxos::message::ReadPositionId;
use synod_paxos::time::Time;
use synod_paxos::{Ballot, Message, NodeId, Slot};

/// The highest slot in any reply "done", and since when. Times and slots both increase.
#[derive(Debug, Default)]
pub(super) struct Acknowledged(BTreeMap<Time, Slot>);

impl Acknowledged {
    /// The highest slot that was acknowledged by `now`.
    pub(super) fn by(&self, now: Time) -> Slot {
        self.0.range(..=now).next_back().map_or(Slot::ZERO, |(_, slot)| *slot)
    }

    /// A reply with this slot is sent at `now`. A node's turn may run ahead of others by the duration of its sync, so
    /// these times are not in order.
    pub(super) fn note(&mut self, slot: Slot, now: Time) {
        if self.by(now) >= slot {
            return;
        }
        while let Some((later, _)) = self.0.range(now..).next().filter(|(_, later)| **later <= slot) {
            let later = *later;
            self.0.remove(&later);
        }
        self.0.insert(now, slot);
    }
}

/// The highest slot that was acknowledged when each request for a read position was first sent. The position must
/// include it, whichever leader reports it.
#[derive(Debug, Default)]
pub(super) struct AskedPositions(BTreeMap<(u64, u64), Slot>);

impl AskedPositions {
    pub(super) fn on_ask(&mut self, ask: &ReadPositionId, acknowledged: Slot) {
        self.0.entry((ask.start, ask.number)).or_insert(acknowledged);
    }

    /// The lowest position that answers the request.
    pub(super) fn least(&self, ask: &ReadPositionId) -> Slot {
        self.0.get(&(ask.start, ask.number)).copied().unwrap_or_default()
    }
}

/// When each node followed which ballot. A round is confirmed after a quorum has followed the ballot since the round
/// began. An earlier reply may be older than a newer leader and its acknowledged writes.
#[derive(Debug, Default)]
pub(super) struct Followed {
    /// When each round began.
    begun: BTreeMap<(Ballot, u64), Time>,
    /// When each node last sent a message that follows the ballot.
    last: BTreeMap<(Ballot, NodeId), Time>,
}

impl Followed {
    /// `node` sends a message at `now`.
    pub(super) fn on_send(&mut self, node: NodeId, message: &Message, now: Time) {
        match message {
            Message::Heartbeat(heartbeat) => {
                let begun = self.begun.entry((heartbeat.ballot, heartbeat.round)).or_insert(now);
                *begun = now.min(*begun);
            }
            Message::HeartbeatAck(ack) => self.follows(ack.ballot, node, now),
            Message::Accepted { ballot, .. } => self.follows(*ballot, node, now),
            _ => {}
        }
    }

    fn follows(&mut self, ballot: Ballot, node: NodeId, now: Time) {
        let last = self.last.entry((ballot, node)).or_insert(now);
        *last = now.max(*last);
    }

    /// Number of followers of a ballot since this round began; `None`: the round was never sent.
    pub(super) fn since(&self, ballot: Ballot, round: u64) -> Option<usize> {
        let begun = self.begun.get(&(ballot, round))?;
        let last = self.last.range((ballot, NodeId(0))..=(ballot, NodeId(u16::MAX)));
        Some(last.filter(|((_, node), at)| *node != ballot.node && *at >= begun).count())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_must_include_replies_that_were_sent_before_in_any_order_of_their_reports() {
        let ms = Time::from_millis;
        let mut acknowledged = Acknowledged::default();
        acknowledged.note(Slot(7), ms(30));
        acknowledged.note(Slot(5), ms(10));
        acknowledged.note(Slot(4), ms(20));
        let by = [0, 10, 29, 30].map(|at| acknowledged.by(ms(at)).0);
        assert_eq!(by, [0, 5, 5, 7]);
        acknowledged.note(Slot(9), ms(10));
        assert_eq!((acknowledged.by(ms(10)), acknowledged.by(ms(40))), (Slot(9), Slot(9)));
    }
}
