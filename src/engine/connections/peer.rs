//! The two links between this node and one peer: when to dial, and which link carries a frame.
//!
//! Each node dials every peer and sends on the connection that it dialled. It receives on the connection that the peer
//! dialled, and sends short answers there, too ([`Peer::link_for`]). So there is no tie to
//! break: two connections exist, and a peer's newer connection replaces its older one. When a connection closes, both
//! sides dial at once. Only a dial that is refused after such a close shows that the peer's process has ended. A
//! refusal before the first contact, a timeout or silence shows nothing.
//!
//! A short answer carries the TCP acknowledgement of its request, which saves two packets on a single read. Everything
//! that relies on order, such as watermarks, stays on the sender's own connection.

use super::ConnectionId;
use crate::limits::{DIAL_BACKOFF_BASE, DIAL_BACKOFF_MAX, LINK_STABLE};
use std::time::Duration;
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::wire::Frame;
use synod_proto::wire::frame::FrameType;

/// The links with one peer.
#[derive(Debug)]
pub struct Peer {
    /// The peer.
    pub node: NodeId,
    /// The connection that the peer dialled, after its handshake.
    pub incoming: Option<ConnectionId>,
    /// The connection that this node dialled, in any state.
    pub outgoing: Option<ConnectionId>,
    /// When the handshake on `outgoing` was completed.
    pub up_since: Option<Time>,
    /// Whether the last dial was refused.
    was_refused: bool,
    /// Whether this node dials it. Otherwise the peer is forgotten once its connections have closed.
    pub(super) is_wanted: bool,
    /// `None` while `outgoing` exists.
    dial_at: Option<Time>,
    /// Consecutive failures.
    failed_dials: u32,
    /// Consecutive links that closed within `LINK_STABLE`.
    short_links: u32,
    /// A connection with this peer has closed, and no handshake has succeeded since.
    has_closed: bool,
}

/// Why a dial failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DialFailure {
    /// No process listens at the address where the peer was.
    Refused,
    /// No route, no reply in time, or a handshake that failed.
    Other,
}

impl Peer {
    /// A peer that this node has not met; the first dial is due now.
    pub(super) fn new(node: NodeId, now: Time) -> Peer {
        Peer {
            node,
            incoming: None,
            outgoing: None,
            up_since: None,
            was_refused: false,
            is_wanted: true,
            dial_at: Some(now),
            failed_dials: 0,
            short_links: 0,
            has_closed: false,
        }
    }

    /// A peer that has connected, and that this node does not dial yet.
    pub(super) fn unwanted(node: NodeId, now: Time) -> Peer {
        Peer { is_wanted: false, ..Peer::new(node, now) }
    }

    /// When the next dial is due.
    pub fn dial_at(&self) -> Option<Time> {
        if self.is_wanted { self.dial_at } else { None }
    }

    /// How many dials have failed since the last handshake.
    pub fn failed_dials(&self) -> u32 {
        self.failed_dials
    }

    /// Whether frames can be sent to the peer.
    pub fn is_up(&self) -> bool {
        self.up_since.is_some()
    }

    /// Whether the peer's address refuses connections, and the peer has none with this node.
    pub fn is_absent(&self) -> bool {
        self.was_refused && self.incoming.is_none()
    }

    /// The connection for a frame to the peer, if there is one.
    ///
    /// A short answer leaves on the connection of its question, so that one packet carries both the answer and the TCP
    /// acknowledgement. But nothing is sent unless this node's own connection to the peer is up. Otherwise a follower
    /// would keep supporting a leader to which it cannot forward requests.
    pub fn link_for(&self, frame: &Frame) -> Option<ConnectionId> {
        let own = self.own_link()?;
        let is_answer = FrameType::of(frame).is_short_answer();
        match self.incoming {
            Some(incoming) if is_answer => Some(incoming),
            _ => Some(own),
        }
    }

    /// The connection that this node has dialled, if the link is up.
    fn own_link(&self) -> Option<ConnectionId> {
        if self.is_up() { self.outgoing } else { None }
    }

    /// The connection for a DEBUG to the peer, or the reason why there is none.
    pub fn debug_link(&self) -> Result<ConnectionId, &'static str> {
        self.own_link().ok_or("no connection")
    }

    /// The peer completed a handshake on a connection that it dialled. Returns the connection
    /// that this one replaces.
    pub(super) fn accepted(&mut self, connection: ConnectionId) -> Option<ConnectionId> {
        self.was_refused = false;
        self.incoming.replace(connection)
    }

    pub(super) fn dialled(&mut self, connection: ConnectionId) {
        self.outgoing = Some(connection);
        self.dial_at = None;
    }

    /// The handshake on the dialled connection succeeded.
    pub(super) fn came_up(&mut self, now: Time) {
        self.up_since = Some(now);
        self.was_refused = false;
        self.failed_dials = 0;
        self.has_closed = false;
    }

    /// A dial failed. Returns whether that shows that the peer's process has ended.
    pub(super) fn dial_failed(&mut self, now: Time, failure: DialFailure, rng: &mut fastrand::Rng) -> bool {
        self.outgoing = None;
        self.up_since = None;
        self.dial_at = Some(now + backoff(self.failed_dials, rng));
        self.failed_dials = self.failed_dials.saturating_add(1);
        self.was_refused = failure == DialFailure::Refused;
        failure == DialFailure::Refused && std::mem::take(&mut self.has_closed)
    }

    /// Makes a scheduled dial due now, because the reason for the backoff no longer applies.
    pub(super) fn hurry(&mut self, now: Time) {
        if self.dial_at.is_some() {
            self.dial_at = Some(now);
        }
    }

    /// The dialled connection closed after its handshake. The next dial is due at once, unless links keep closing
    /// early.
    pub(super) fn outgoing_closed(&mut self, now: Time, rng: &mut fastrand::Rng) {
        let is_stable = self.up_since.is_some_and(|since| now.since(since) >= LINK_STABLE);
        self.short_links = if is_stable { 0 } else { self.short_links.saturating_add(1) };
        self.outgoing = None;
        self.up_since = None;
        self.has_closed = true;
        self.dial_at = match self.short_links {
            0 | 1 => Some(now),
            short_links => Some(now + backoff(short_links, rng)),
        };
    }

    /// The connection that the peer dialled closed: the next dial shows at once whether its process has ended.
    pub(super) fn incoming_closed(&mut self, now: Time) {
        self.incoming = None;
        self.has_closed = true;
        self.hurry(now);
    }
}

/// `base · 2^tries`, capped, with full jitter: nodes that lost each other at one moment do not all dial at one moment.
fn backoff(tries: u32, rng: &mut fastrand::Rng) -> Duration {
    let cap = DIAL_BACKOFF_BASE.saturating_mul(1 << tries.min(16)).min(DIAL_BACKOFF_MAX);
    Duration::from_micros(rng.u64(0..=u64::try_from(cap.as_micros()).unwrap_or(u64::MAX)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_paxos::{Message, Slot};

    fn peer() -> (Peer, fastrand::Rng) {
        (Peer::new(NodeId(2), Time::ZERO), fastrand::Rng::with_seed(1))
    }

    #[test]
    fn only_a_refused_dial_after_a_close_shows_that_the_process_has_ended() {
        let (mut peer, mut rng) = peer();
        assert!(!peer.dial_failed(Time::ZERO, DialFailure::Refused, &mut rng), "never met");
        peer.dialled(7);
        peer.came_up(Time::from_millis(10));
        peer.outgoing_closed(Time::from_millis(5000), &mut rng);
        assert_eq!(peer.dial_at(), Some(Time::from_millis(5000)), "at once");
        assert!(!peer.dial_failed(Time::from_millis(5001), DialFailure::Other, &mut rng));
        assert!(peer.dial_failed(Time::from_millis(5002), DialFailure::Refused, &mut rng));
        assert!(!peer.dial_failed(Time::from_millis(5003), DialFailure::Refused, &mut rng), "reported once");
    }

    #[test]
    fn short_answers_leave_on_the_accepted_connection() {
        let (mut peer, _) = peer();
        let (ballot, promised) = Default::default();
        let answer = Frame::Paxos(Message::Nack { ballot, promised });
        let question = Frame::Paxos(Message::Fetch { from: Slot(1), to: Slot(1) });
        assert_eq!(peer.link_for(&answer), None);
        assert_eq!(peer.accepted(1), None);
        peer.dialled(2);
        assert_eq!(peer.link_for(&question), None, "not before its handshake");
        assert_eq!(peer.link_for(&answer), None, "no answer to a peer that cannot be dialled");
        peer.came_up(Time::ZERO);
        assert_eq!((peer.link_for(&answer), peer.link_for(&question)), (Some(1), Some(2)));
        assert_eq!(peer.accepted(3), Some(1));
        assert_eq!(peer.link_for(&answer), Some(3), "the newer one");
        peer.incoming_closed(Time::ZERO);
        assert_eq!(peer.link_for(&answer), Some(2), "the question's connection is closed");
    }

    #[test]
    fn a_closed_accepted_connection_hurries_the_dial() {
        let (mut peer, mut rng) = peer();
        for _ in 0..20 {
            peer.dial_failed(Time::ZERO, DialFailure::Other, &mut rng);
        }
        peer.accepted(3);
        peer.incoming_closed(Time::from_millis(1));
        assert_eq!(peer.dial_at(), Some(Time::from_millis(1)));
        assert!(peer.dial_failed(Time::from_millis(2), DialFailure::Refused, &mut rng));
    }

    #[test]
    fn the_backoff_grows_to_its_cap_and_applies_to_links_that_close_early() {
        let (mut peer, mut rng) = peer();
        let mut longest = Duration::ZERO;
        for _ in 0..200 {
            peer.dial_failed(Time::ZERO, DialFailure::Other, &mut rng);
            longest = longest.max(peer.dial_at().unwrap().since(Time::ZERO));
        }
        assert!(longest > DIAL_BACKOFF_MAX / 2 && longest <= DIAL_BACKOFF_MAX, "{longest:?}");
        for _ in 0..20 {
            peer.dialled(1);
            peer.came_up(Time::from_millis(50));
            peer.outgoing_closed(Time::from_millis(60), &mut rng);
        }
        assert!(peer.dial_at() > Some(Time::from_millis(60)), "{:?}", peer.dial_at());
    }
}
