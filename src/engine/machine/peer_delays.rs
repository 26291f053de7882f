//! How late the other voters answer this one, whatever delays them. Only `liveness` depends on this.
//!
//! With each PROGRESS report, a voter sends every other voter a PING, which waits behind its entries and forwarded requests.
//! The *delay* is the round trip less the shortest one of the connection, so distance is no delay. A peer is *slow* if its
//! mean delay is long, and much longer than those of the rest of a quorum.
//!
//! A leader that loses packets or lacks CPU still sends heartbeats, so this rule looks only at the result. A rule that
//! matches symptoms, such as gaps between heartbeats, misses a leader that is throttled or policed.
//!
//! Not here: what follows for a slow leader (`complaints`).

use super::io::{Directive, Note, Settings};
use super::pauses::ServiceClock;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use synod_paxos::time::Time;
use synod_paxos::{Membership, NodeId};

/// The mean covers this many reports. That is less than a leader's patience, so one stall deposes no leader.
const SAMPLES: usize = 32;
/// A peer is slow only if its delay is more than this many times that of the others, so a general overload cancels out.
const CONTRAST: u32 = 4;
/// A sample counts as at most this many thresholds.
const SAMPLE_THRESHOLDS_MAX: u32 = 8;
/// A peer is logged once it was slow in this many reports.
const LOGGED_AFTER: u64 = 16;

/// The delays of the other voters, if this node is a voter.
#[derive(Debug)]
pub struct PeerDelays {
    node: NodeId,
    /// The least mean delay of a slow peer, 20 ms by default. 64 busy clients cause about 1 ms.
    threshold: Duration,
    quorum: usize,
    peers: BTreeMap<NodeId, Peer>,
}

#[derive(Debug, Default)]
struct Peer {
    ping: Option<Ping>,
    /// The last round trip, without announced pauses.
    last_trip: Duration,
    /// `None`: the peer has not answered on the current connection.
    shortest_trip: Option<Duration>,
    /// The delays at the last reports, oldest first, and their sum.
    samples: [Duration; SAMPLES],
    sum: Duration,
    /// When the peer was last unconnected, or half way to being slow.
    doubted_at: Option<Time>,
    /// The reports at which the peer was slow since it was last prompt.
    slow_reports: u64,
}

/// An unanswered PING.
#[derive(Clone, Copy, Debug)]
struct Ping {
    /// When it was sent, which is also its nonce.
    at: Time,
    /// The service clock at that time. An announced pause is no delay.
    service_at: Time,
}

impl PeerDelays {
    pub(super) fn new(settings: &Settings) -> PeerDelays {
        PeerDelays { node: settings.node, threshold: settings.delay_scale() / 15, quorum: 1, peers: BTreeMap::new() }
    }

    /// The mean delay of each other voter that is connected, or has been.
    pub fn means(&self) -> impl Iterator<Item = (NodeId, Duration)> {
        self.peers.iter().map(|(node, peer)| (*node, peer.sum / SAMPLES as u32))
    }

    /// Whether `node` answers much later than the rest of a quorum.
    pub fn is_slow(&self, node: NodeId) -> bool {
        self.stands_out(node, self.threshold)
    }

    /// Whether `node` has answered about as promptly as the others for the last `span`.
    pub(super) fn is_prompt_for(&self, now: Time, node: NodeId, span: Duration) -> bool {
        self.peers.get(&node).and_then(|peer| peer.doubted_at).is_none_or(|at| now.since(at) >= span)
    }

    fn stands_out(&self, node: NodeId, threshold: Duration) -> bool {
        let Some(peer) = self.peers.get(&node) else { return false };
        let jitter = peer.shortest_trip.unwrap_or_default() / 2; // long links have more of it
        let prompt =
            self.peers.values().filter(|other| other.shortest_trip.is_some() && CONTRAST * other.sum < peer.sum);
        peer.sum >= (threshold + jitter) * SAMPLES as u32 && 1 + prompt.count() >= self.quorum
    }

    /// Nonces rise, so a PING that was dropped is settled by the next one that keeps the connection alive.
    pub(super) fn on_pong(&mut self, now: Time, clock: ServiceClock, from: NodeId, nonce: u64) {
        let Some(peer) = self.peers.get_mut(&from) else { return };
        let Some(ping) = peer.ping.take_if(|ping| ping.at.0 <= nonce) else { return };
        peer.last_trip = clock.read(now).since(ping.service_at);
        peer.shortest_trip = Some(now.since(ping.at).min(peer.shortest_trip.unwrap_or(Duration::MAX)));
    }

    pub(super) fn on_link_down(&mut self, now: Time, node: NodeId) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.ping = None;
            peer.shortest_trip = None;
            peer.doubted_at = Some(now);
        }
    }

    /// Takes a sample of each connected voter, and sends the next PINGs. An unanswered PING counts with its age.
    pub(super) fn sample(
        &mut self,
        now: Time,
        clock: ServiceClock,
        members: &Membership,
        connected: &BTreeSet<NodeId>,
        directives: &mut Vec<Directive>,
    ) {
        let is_voter = members.contains(self.node);
        let is_peer = |node: &NodeId| is_voter && members.contains(*node);
        let service_now = clock.read(now);
        self.quorum = members.quorum();
        self.peers.retain(|node, _| is_peer(node));
        for to in connected.iter().copied().filter(is_peer) {
            let is_doubted = self.stands_out(to, self.threshold / 2);
            let is_slow = is_doubted && self.is_slow(to);
            let peer = self.peers.entry(to).or_default();
            let ping = peer.ping.get_or_insert_with(|| {
                directives.push(Directive::SendPing { to, nonce: now.0 });
                Ping { at: now, service_at: service_now }
            });
            let trip = peer.last_trip.max(service_now.since(ping.service_at));
            let delay = trip.saturating_sub(peer.shortest_trip.unwrap_or_default());
            peer.add_sample(delay.min(SAMPLE_THRESHOLDS_MAX * self.threshold));
            if is_doubted {
                peer.doubted_at = Some(now);
                peer.slow_reports += u64::from(is_slow);
            } else {
                peer.slow_reports = 0;
            }
            if is_slow && peer.slow_reports == LOGGED_AFTER {
                directives.push(Directive::Note(Note::SlowPeer { peer: to, delays: self.describe() }));
            }
        }
    }

    /// The mean delays, for the log.
    pub(super) fn describe(&self) -> String {
        Vec::from_iter(self.means().map(|(node, delay)| format!("{node}={}ms", delay.as_millis()))).join(" ")
    }
}

impl Peer {
    fn add_sample(&mut self, delay: Duration) {
        self.sum = self.sum - self.samples[0] + delay;
        self.samples.copy_within(1.., 0);
        self.samples[SAMPLES - 1] = delay;
    }
}
