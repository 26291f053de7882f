//! How late the other voters answer this one, whatever delays them. Only `liveness` depends on this.
//!
//! With each PROGRESS report, a voter sends every other voter a PING, which waits behind its entries and forwarded requests.
//! The *delay* is the round trip less the shortest one of the connection, so distance is no delay. A peer is *slow* if its
//! mean delay is long, and much longer than those of the rest of a quorum.
//!
//! A PING that has waited no longer than this node's own data needs on its link has met *load*, and counts as no delay.
//!
//! A leader that loses packets or lacks CPU still sends heartbeats, so this rule looks only at the result. A rule that
//! matches symptoms, such as gaps between heartbeats, misses a leader that is throttled or policed.
//!
//! Not here: how long that data needs (`own_load`), and what follows for a slow leader (`leadership`).

use super::own_load::OwnLoad;
use crate::machine::applying::Applier;
use crate::machine::clients::Clients;
use crate::machine::consensus::Consensus;
use crate::machine::io::{Directive, Note, Settings};
use crate::machine::pauses::ServiceClock;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_paxos::NodeId;
use synod_paxos::time::Time;

/// The mean covers this many reports.
const SAMPLES: usize = 32;
/// A peer is slow only if its delay is more than this many times that of the others, so a general overload cancels out.
const CONTRAST: u32 = 4;
/// A sample counts as at most this many thresholds.
const SAMPLE_THRESHOLDS_MAX: u32 = 8;
/// A lost connection counts as this many of the longest samples. So a nearby peer is slow if it loses two within the samples.
const LOST_CONNECTION_SAMPLES: usize = 3;
/// For how long a delay is held against a peer. A link that loses few packets is prompt most of the time.
pub(super) const MEMORY: Duration = Duration::from_secs(5);
/// A peer is logged once it was slow in this many reports.
const LOGGED_AFTER: u64 = 16;

/// The delays of the other voters, if this node is a voter.
#[derive(Debug)]
pub struct PeerDelays {
    /// The least mean delay of a slow peer, 20 ms by default. 64 busy clients cause about 1 ms.
    threshold: Duration,
    quorum: usize,
    peers: BTreeMap<NodeId, Peer>,
    own_load: OwnLoad,
}

#[derive(Debug, Default)]
struct Peer {
    ping: Option<Ping>,
    /// The last round trip, without announced pauses, and the load at its beginning.
    last_trip: Duration,
    last_load: Duration,
    /// `None`: the peer has not answered on the current connection.
    shortest_trip: Option<Duration>,
    /// The delay at the last report, even if load explains it.
    last_delay: Duration,
    /// The delays at the last reports, oldest first, and their sum.
    samples: [Duration; SAMPLES],
    sum: Duration,
    /// A sum like `sum` of the waits that load explains. Old ones fade out.
    explained: Duration,
    /// When the peer was last doubtful.
    doubted_at: Option<Time>,
    /// When its delay was last long enough for that, whatever those of the others were.
    late_at: Option<Time>,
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
    /// The time that the entries and forwarded requests before it need on the link.
    load: Duration,
}

impl PeerDelays {
    pub(in crate::machine) fn new(settings: &Settings) -> PeerDelays {
        PeerDelays {
            threshold: settings.delay_scale() / 15,
            quorum: 1,
            peers: BTreeMap::new(),
            own_load: OwnLoad::default(),
        }
    }

    /// The mean delay of each other voter that is connected, or has been.
    pub fn means(&self) -> impl Iterator<Item = (NodeId, Duration)> {
        self.peers.iter().map(|(node, peer)| (*node, peer.sum / SAMPLES as u32))
    }

    /// Whether `node` answers much later than the rest of a quorum.
    pub fn is_slow(&self, node: NodeId) -> bool {
        self.stands_out(node, self.threshold)
    }

    /// Whether `node` is half way to being slow.
    pub(super) fn is_doubtful(&self, node: NodeId) -> bool {
        self.stands_out(node, self.threshold / 2)
    }

    /// Whether `node` is slow, and has been late in both halves of the samples. A brief stall fills only one of them.
    ///
    /// If this node's other links stall too, the `leader` stands out only because its link carries the most packets.
    pub(in crate::machine) fn complains_about(&self, now: Time, node: NodeId, leader: Option<NodeId>) -> bool {
        let is_late = |half: &[Duration]| half.iter().sum::<Duration>() >= self.threshold * SAMPLES as u32 / 4;
        self.is_slow(node)
            && self.peers[&node].samples.chunks(SAMPLES / 2).all(is_late)
            && (leader != Some(node) || self.has_prompt_quorum(now))
    }

    /// Whether `node` is connected, and the last PING to it has not had to wait.
    pub(in crate::machine) fn is_prompt_now(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.shortest_trip.is_some() && peer.last_delay < self.threshold)
    }

    /// Whether the PINGs to `node` wait, and mostly for this node's own data.
    pub(in crate::machine) fn is_loaded(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.explained > peer.sum.max(self.threshold * SAMPLES as u32 / 2))
    }

    /// Whether `node` has answered about as promptly as the others for the last `span`.
    pub(in crate::machine) fn is_prompt_for(&self, now: Time, node: NodeId, span: Duration) -> bool {
        self.peers.get(&node).and_then(|peer| peer.doubted_at).is_none_or(|at| now.since(at) >= span)
    }

    /// Whether a quorum has had no delay worth mentioning within [`MEMORY`]. This node's own link is then sound.
    pub(in crate::machine) fn has_prompt_quorum(&self, now: Time) -> bool {
        let connected = self.peers.values().filter(|peer| peer.shortest_trip.is_some());
        1 + connected.filter(|peer| peer.late_at.is_none_or(|at| now.since(at) >= MEMORY)).count() >= self.quorum
    }

    /// The shortest round trip to `node` on the current connection.
    pub(in crate::machine) fn distance(&self, node: NodeId) -> Option<Duration> {
        self.peers.get(&node)?.shortest_trip
    }

    /// Whether the last PINGs have hardly waited, not even for this node's own data.
    fn has_no_queue(&self) -> bool {
        let mut connected = self.peers.values().filter(|peer| peer.shortest_trip.is_some());
        connected.all(|peer| peer.sum + peer.explained < self.threshold * SAMPLES as u32 / 4)
    }

    fn stands_out(&self, node: NodeId, threshold: Duration) -> bool {
        let Some(peer) = self.peers.get(&node) else { return false };
        let prompt =
            self.peers.values().filter(|other| other.shortest_trip.is_some() && CONTRAST * other.sum < peer.sum);
        peer.is_late(threshold) && 1 + prompt.count() >= self.quorum
    }

    /// Nonces rise, so a PING that was dropped is answered by the next one that keeps the connection alive.
    pub(in crate::machine) fn on_pong(&mut self, now: Time, clock: ServiceClock, from: NodeId, nonce: u64) {
        let Some(peer) = self.peers.get_mut(&from) else { return };
        let Some(ping) = peer.ping.take_if(|ping| ping.at.0 <= nonce) else { return };
        peer.last_trip = clock.read(now).since(ping.service_at);
        peer.last_load = ping.load;
        peer.shortest_trip = Some(now.since(ping.at).min(peer.shortest_trip.unwrap_or(Duration::MAX)));
    }

    pub(in crate::machine) fn on_link_down(&mut self, node: NodeId) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.ping = None;
            peer.shortest_trip = None;
        }
        self.on_connection_lost(node);
    }

    /// A connection with `node` has closed or was replaced. Losing both at once, as in a restart, counts once.
    pub(in crate::machine) fn on_connection_lost(&mut self, node: NodeId) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.samples[SAMPLES - LOST_CONNECTION_SAMPLES..].fill(SAMPLE_THRESHOLDS_MAX * self.threshold);
            peer.sum = peer.samples.iter().sum();
        }
    }

    /// Takes a sample of each connected voter, and sends the next PINGs. An unanswered PING counts with its age.
    pub(in crate::machine) fn sample(
        &mut self,
        now: Time,
        consensus: &Consensus,
        clients: &Clients,
        applier: &Applier,
        directives: &mut Vec<Directive>,
    ) {
        let members = consensus.replica.membership();
        let connected = consensus.identity.links.connected();
        let is_peer = |node: &NodeId| members.contains(consensus.node) && members.contains(*node);
        let service_now = clients.service_clock().read(now);
        let load = self.own_load.update(now, consensus, clients, applier, self.has_no_queue());

        self.quorum = members.quorum();
        self.peers.retain(|node, _| is_peer(node));
        for to in connected.iter().copied().filter(is_peer) {
            let is_doubted = self.is_doubtful(to);
            let is_slow = is_doubted && self.is_slow(to);
            let peer = self.peers.entry(to).or_default();
            let ping = peer.ping.get_or_insert_with(|| {
                directives.push(Directive::SendPing { to, nonce: now.0 });
                Ping { at: now, service_at: service_now, load }
            });

            let trip = peer.last_trip.max(service_now.since(ping.service_at));
            let delay = trip.saturating_sub(peer.shortest_trip.unwrap_or_default());
            let sample = delay.min(SAMPLE_THRESHOLDS_MAX * self.threshold);
            // A wait that this node's own data explains is load, and does not count as a delay of the peer.
            let explained = if delay <= ping.load.max(peer.last_load) { sample } else { Duration::ZERO };
            peer.last_delay = delay;
            peer.explained = peer.explained - peer.explained / SAMPLES as u32 + explained;
            // Replace the oldest sample by the new one, and keep their sum up to date.
            peer.sum = peer.sum - peer.samples[0] + sample - explained;
            peer.samples[0] = sample - explained;
            peer.samples.rotate_left(1);

            if peer.is_late(self.threshold / 2) {
                peer.late_at = Some(now);
            }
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
    pub(in crate::machine) fn describe(&self) -> String {
        Vec::from_iter(self.means().map(|(node, delay)| format!("{node}={}ms", delay.as_millis()))).join(" ")
    }
}

impl Peer {
    fn is_late(&self, threshold: Duration) -> bool {
        let jitter = self.shortest_trip.unwrap_or_default() / 2; // long links have more of it
        self.sum >= (threshold + jitter) * SAMPLES as u32
    }
}
