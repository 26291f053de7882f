//! Events that a search must have seen. Without them its checks had nothing to check.

use super::node::{Envelope, Node, Step};
use super::world::is_own;
use std::collections::BTreeSet;
use synod_paxos::{Ballot, EntryKind, Message, Role, Slot, Write};

/// The events that occurred.
pub(crate) type Coverage = BTreeSet<Event>;

/// An event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Event {
    /// A crash loses a promise that was not synced.
    CrashLosesPromise,
    /// A crash loses a vote that was not synced.
    CrashLosesAcceptance,
    /// A restarted node refuses a ballot because of a promise from before the restart.
    RefusesAfterRestart,
    /// A leader proposes an entry that was accepted at a lower ballot.
    Recovers,
    /// A leader fills a gap with a no-op.
    FillsGap,
    /// A leader or candidate yields to a higher ballot.
    GivesWay,
    /// A follower learns a chosen entry by a watermark.
    LearnsByWatermark,
    /// A watermark covers a slot that its receiver accepted at another ballot, so it proves nothing.
    WatermarkProvesNothing,
    /// A node learns a fetched entry.
    LearnsByFetching,
    /// All slots are chosen.
    AllChosen,
    /// A value is chosen at a higher ballot than the one that proposed it first.
    ChosenAtHigherBallot,
    /// A value is chosen at two ballots.
    ChosenTwice,
    /// The voters after a change of members choose a value.
    ChosenByNewVoters,
    /// A node that lost its disk votes again.
    RecoversLostDisk,
}

impl Event {
    /// All of them.
    pub(crate) const ALL: [Event; 14] = [
        Event::CrashLosesPromise,
        Event::CrashLosesAcceptance,
        Event::RefusesAfterRestart,
        Event::Recovers,
        Event::FillsGap,
        Event::GivesWay,
        Event::LearnsByWatermark,
        Event::WatermarkProvesNothing,
        Event::LearnsByFetching,
        Event::AllChosen,
        Event::ChosenAtHigherBallot,
        Event::ChosenTwice,
        Event::ChosenByNewVoters,
        Event::RecoversLostDisk,
    ];
}

/// Adds the events of one step of one node.
pub(crate) fn observe(
    before: &Node,
    step: Step,
    got: Option<&Message>,
    after: &Node,
    said: &[Envelope],
    met: &mut Coverage,
) {
    if step == Step::Crash {
        met.extend(before.pending.iter().filter_map(|write| match write {
            Write::Promised(_) => Some(Event::CrashLosesPromise),
            Write::Accepted { .. } => Some(Event::CrashLosesAcceptance),
            Write::Used(_)
            | Write::Learned { .. }
            | Write::ChosenUpto(_)
            | Write::Copied { .. }
            | Write::Recovered { .. } => None,
        }));
    }
    if after.replica.recovered_in().is_some() {
        met.insert(Event::RecoversLostDisk);
    }
    met.extend(said.iter().filter_map(|envelope| match &envelope.message {
        // The promise is the one on disk, and this process has not promised anything itself.
        Message::Nack { promised, .. } if before.crashes > 0 && before.promised == *promised => {
            Some(Event::RefusesAfterRestart)
        }
        Message::Accept { entry, .. } if entry.kind == EntryKind::Noop => Some(Event::FillsGap),
        Message::Accept { ballot, entry, .. } if entry.kind == EntryKind::Batch && !is_own(*ballot, entry) => {
            Some(Event::Recovers)
        }
        _ => None,
    }));
    met.extend(got.and_then(|message| event_of(before, message, after)));
}

/// The event of a received message.
fn event_of(before: &Node, message: &Message, after: &Node) -> Option<Event> {
    let gives_way = before.replica.role() != Role::Follower && after.replica.role() == Role::Follower;
    let learns = after.replica.learner().highest() > before.replica.learner().highest();
    match message {
        _ if gives_way => Some(Event::GivesWay),
        Message::Chosen { .. } if learns => Some(Event::LearnsByFetching),
        Message::Heartbeat(_) | Message::Accept { .. } if learns => Some(Event::LearnsByWatermark),
        Message::Heartbeat(heartbeat) if holds_older(before, heartbeat.ballot, heartbeat.chosen_upto) => {
            Some(Event::WatermarkProvesNothing)
        }
        _ => None,
    }
}

/// Whether `node` accepted a slot up to `upto` at another ballot.
fn holds_older(node: &Node, ballot: Ballot, upto: Slot) -> bool {
    let votes = node.replica.acceptor().into_iter().flat_map(|acceptor| acceptor.votes_from(Slot(1)));
    votes.into_iter().any(|(slot, vote)| slot <= upto && vote.ballot != ballot)
}
