//! Finds the two ends of each message in the events of its sender and of its receiver.
//!
//! Both sides number the frames of a connection, so the n-th frame that was sent is the n-th that was received. Kind,
//! ballot, slot and request number must agree, too. After a new connection the numbers begin again: then the frame whose
//! time fits is taken.
//!
//! * A message is *lost* only if that is certain: a fault or a full queue dropped it, or its connection broke and the
//!   receiver, whose events reach back that far, does not have it.
//! * Any other message with one end is *unmatched*: it was on its way when a report was made, or a report does not reach
//!   back to it.
//!
//! Not here: the offsets of the clocks ([`clock`](super::clock)).

use super::clock::{Bounds, Clock, Clocks, Pair};
use super::event::{Frame, ProtocolEvent};
use super::joined::{Delivery, Message, Micros};
use super::json::Name;
use super::report::Report;
use std::borrow::Cow;
use std::collections::BTreeMap;
use synod_engine::event::Place;
use synod_paxos::{Ballot, NodeId, Slot};

/// A frame may seem to arrive this much too early although it fits: clocks run at different rates.
const SLACK_US: Micros = 20_000;

/// One end of a message, with the time on the clock of its node.
#[derive(Clone, Copy, Debug)]
struct End<'a> {
    at_us: Micros,
    frame: &'a Frame,
    /// Why the receiver discarded it.
    dropped: Option<&'a Name>,
    /// The connection broke later, as far as the node knows.
    broke: bool,
}

/// What both ends of a message have in common.
type Identity<'a> = (NodeId, NodeId, Place, &'a str, Option<Ballot>, Option<Slot>, u64);

/// The ends of all messages with one identity, in the order of their times.
#[derive(Debug, Default)]
struct Ends<'a> {
    sent: Vec<End<'a>>,
    received: Vec<End<'a>>,
}

/// The ends of all messages.
#[derive(Debug)]
pub(super) struct Messages<'a> {
    ends: BTreeMap<Identity<'a>, Ends<'a>>,
    /// Frames that their sender dropped.
    dropped: Vec<(NodeId, Micros, &'a Frame, &'a Name)>,
}

impl<'a> Messages<'a> {
    pub(super) fn of(reports: &[&'a Report]) -> Messages<'a> {
        let mut messages = Messages { ends: BTreeMap::new(), dropped: Vec::new() };
        for report in reports {
            messages.add(report);
        }
        messages
    }

    /// Adds the events of a node. It goes from the newest to the oldest, so that it knows of each frame whether its
    /// connection broke later.
    fn add(&mut self, report: &'a Report) {
        let mut open = Connections::default();
        for event in report.events.iter().rev() {
            let at_us = event.at_us as Micros;
            let (frame, is_sent, dropped) = match &event.what {
                ProtocolEvent::Sent(frame) => (frame, true, None),
                ProtocolEvent::Received(frame) => (frame, false, None),
                // A dropped frame with a place on a connection was dropped on arrival. One without a place was never
                // sent.
                ProtocolEvent::Dropped(frame, reason) if frame.place.is_some() => (frame, false, Some(reason)),
                ProtocolEvent::Dropped(frame, reason) => {
                    self.dropped.push((report.node, at_us, frame, reason));
                    continue;
                }
                ProtocolEvent::LinkDown(peer) => {
                    open.broke(report.node, *peer);
                    continue;
                }
                _ => continue,
            };

            let Some(place) = frame.place else { continue };
            let (from, to) = if is_sent { (report.node, frame.peer) } else { (frame.peer, report.node) };
            let end = End { at_us, frame, dropped, broke: is_sent && open.has_broken(frame.peer, place) };
            let identity = (from, to, place, &*frame.kind, frame.ballot, frame.slot, frame.request);
            let ends = self.ends.entry(identity).or_default();
            if is_sent {
                ends.sent.push(end);
            } else {
                ends.received.push(end);
            }
        }
    }

    /// The clocks of `nodes` on that of `viewpoint`.
    pub(super) fn clocks(
        &self,
        viewpoint: NodeId,
        nodes: &[NodeId],
        fallback: impl Fn(NodeId) -> Micros + Copy,
    ) -> Clocks {
        let rough = Bounds::of(&plausible(self.unique()));
        let clocks = rough.align(viewpoint, nodes, fallback);
        let pairs = self.ends.iter().flat_map(|(identity, ends)| {
            let pairs = fit(identity, ends, clocks.get(&identity.0), clocks.get(&identity.1));
            pairs.into_iter().filter_map(|(sent, received)| Some(pair(identity, sent?, received?)))
        });
        let pairs: Vec<Pair> = pairs.collect();
        Clocks::align(viewpoint, Bounds::of(&pairs).align(viewpoint, nodes, fallback), &pairs)
    }

    /// Messages whose identity no other message has.
    fn unique(&self) -> Vec<Pair> {
        let pairs = self.ends.iter().filter_map(|(identity, ends)| match (&ends.sent[..], &ends.received[..]) {
            ([sent], [received]) => Some(pair(identity, *sent, *received)),
            _ => None,
        });
        pairs.collect()
    }

    /// All messages, on the clock of the viewpoint. `covered_from`: how far back the events of a node reach.
    pub(super) fn join(&self, clocks: &Clocks, covered_from: &BTreeMap<NodeId, Micros>) -> Vec<Message> {
        let time = |node: &NodeId, at_us: Micros| clocks.time(*node, at_us);

        let mut messages = Vec::new();
        for (identity, ends) in &self.ends {
            let (from, to, ..) = identity;
            for (sent, received) in fit(identity, ends, clocks.newest(*from), clocks.newest(*to)) {
                let Some(frame) = sent.or(received).map(|end| end.frame) else {
                    continue;
                };
                let sent_us = sent.map(|end| time(from, end.at_us) - end.frame.delayed_us as Micros);
                let received_us = received.map(|end| time(to, end.at_us) + end.frame.delayed_us as Micros);

                let dropped = received.and_then(|end| end.dropped);
                // If the receiver's events reach back to the sending, they would show that the message has arrived.
                let is_covered = sent_us.zip(covered_from.get(to)).is_some_and(|(at, from)| at >= *from);
                let has_broken = received.is_none() && is_covered && sent.is_some_and(|end| end.broke);
                let (state, reason) = if dropped.is_some() {
                    (Delivery::Lost, dropped.cloned())
                } else if sent.is_some() && received.is_some() {
                    (Delivery::Ok, None)
                } else if has_broken {
                    (Delivery::Lost, Some(Cow::Borrowed("the connection broke")))
                } else {
                    (Delivery::Unmatched, None)
                };

                messages.push(Message {
                    sent_us,
                    received_us: if state == Delivery::Lost { None } else { received_us },
                    state,
                    reason,
                    ..message(*from, *to, frame)
                });
            }
        }

        for (from, at_us, frame, reason) in &self.dropped {
            messages.push(Message {
                sent_us: Some(time(from, *at_us)),
                state: Delivery::Lost,
                reason: Some((*reason).clone()),
                ..message(*from, frame.peer, frame)
            });
        }

        messages.sort_by_key(Message::at_us);
        messages
    }
}

fn message(from: NodeId, to: NodeId, frame: &Frame) -> Message {
    Message {
        from,
        to,
        kind: frame.kind.clone(),
        ballot: frame.ballot,
        slot: frame.slot,
        last_slot: frame.last_slot,
        request: Some(frame.request).filter(|request| *request != 0),
        sent_us: None,
        received_us: None,
        state: Delivery::Unmatched,
        reason: None,
        says: frame.says,
    }
}

fn pair((from, to, ..): &Identity<'_>, sent: End<'_>, received: End<'_>) -> Pair {
    Pair { from: *from, to: *to, sent_us: sent.at_us, received_us: received.at_us }
}

/// The connections of a node with its peers, seen from the present back.
#[derive(Debug, Default)]
struct Connections {
    /// The lowest number of a later frame to a peer, by the node that dialled the connection.
    next: BTreeMap<(NodeId, NodeId), u64>,
    /// Connections that broke later.
    broken: BTreeMap<(NodeId, NodeId), ()>,
}

impl Connections {
    /// The connection that `node` dialled to `peer` broke.
    fn broke(&mut self, node: NodeId, peer: NodeId) {
        self.broken.insert((peer, node), ());
        self.next.remove(&(peer, node));
    }

    /// Whether the connection of this frame broke: a later one has begun to count again.
    fn has_broken(&mut self, peer: NodeId, place: Place) -> bool {
        let connection = (peer, place.dialled_by);
        let next = self.next.insert(connection, place.number);
        if next.is_some_and(|next| next <= place.number) {
            self.broken.insert(connection, ());
        }
        self.broken.contains_key(&connection)
    }
}

/// Leaves out pairs whose ends belong to different connections. They seem to arrive long before they were sent.
fn plausible(pairs: Vec<Pair>) -> Vec<Pair> {
    let mut ways: BTreeMap<(NodeId, NodeId), Vec<Micros>> = BTreeMap::new();
    for pair in &pairs {
        let way = pair.received_us - pair.sent_us;
        ways.entry((pair.from, pair.to)).or_default().push(way);
    }
    let medians: BTreeMap<(NodeId, NodeId), Micros> = ways
        .into_iter()
        .map(|(direction, mut ways)| {
            let middle = ways.len() / 2;
            (direction, *ways.select_nth_unstable(middle).1)
        })
        .collect();

    let is_plausible = |pair: &Pair| {
        let there = medians.get(&(pair.from, pair.to));
        let back = medians.get(&(pair.to, pair.from));
        // Half of a typical round trip is the most that the median may be above the offset.
        there.zip(back).is_none_or(|(there, back)| {
            let offset = (there - back) / 2;
            pair.received_us - pair.sent_us >= offset - (there + back).abs() / 2 - SLACK_US
        })
    };
    pairs.into_iter().filter(is_plausible).collect()
}

/// Pairs the ends of the messages that share one identity. Each receipt is matched with the last sending before it. An
/// end without a match is paired with `None`.
fn fit<'a>(
    identity: &Identity<'_>,
    ends: &Ends<'a>,
    from: Option<&Clock>,
    to: Option<&Clock>,
) -> Vec<(Option<End<'a>>, Option<End<'a>>)> {
    // A message of a write names its slot or its request, so its ends need no clocks. Those may have drifted for hours.
    let (_, _, _, kind, ..) = *identity;
    if let ([sent], [received]) = (&ends.sent[..], &ends.received[..])
        && matches!(kind, "ACCEPT" | "ACCEPTED" | "FORWARD" | "FORWARD_REPLY")
    {
        return vec![(Some(*sent), Some(*received))];
    }

    let offset = |clock: Option<&Clock>| clock.map_or(0, |clock| clock.offset_us);
    let error = |clock: Option<&Clock>| clock.and_then(|clock| clock.error_us).map(|error| error as Micros);
    let slack = error(from).zip(error(to)).map(|(from, to)| from + to + SLACK_US);

    let mut fitted = Vec::with_capacity(ends.sent.len().max(ends.received.len()));
    // Both lists have the newest first.
    let mut sent = ends.sent.iter().copied().peekable();
    for received in &ends.received {
        let at_us = received.at_us - offset(to);
        let is_later = |end: &End<'_>| slack.is_some_and(|slack| end.at_us - offset(from) > at_us + slack);
        while let Some(unanswered) = sent.next_if(is_later) {
            fitted.push((Some(unanswered), None));
        }
        fitted.push((sent.next(), Some(*received)));
    }
    fitted.extend(sent.map(|unanswered| (Some(unanswered), None)));
    fitted
}
