//! One address of a node: the state of its connection, its backoff and its keepalive.
//!
//! Not here: which endpoint gets the next attempt ([`Links`](super::Links)).

use super::trouble::Trouble;
use crate::backoff::full_jitter;
use crate::keepalive::Keepalive;
use crate::options::{FAULT_RETRY, LINK_IDLE_MAX, Options, TLS_TIMEOUT};
use fastrand::Rng;
use std::time::Duration;
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::wire::hello::{NodeHello, PROTOCOL_VERSION_MAX};

/// The state of the connection to an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Link {
    /// There is no connection.
    Down,
    /// Being dialled. The handshake must end by this time.
    Dialling(Time),
    /// Connected; waits for the HELLO of the node until this time.
    Greeting(Time),
    /// The handshake has ended.
    Up,
}

/// How the client knows of an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    Configured,
    /// From a member list or a leader hint.
    Learned,
    /// It was learned, and the member list lacks it. An open connection is still used, but it is not dialled again.
    /// Effects name endpoints by index, so it keeps its place until another address needs it.
    Retired,
}

/// An address at which a node answers.
#[derive(Clone, Debug)]
pub(crate) struct Endpoint {
    pub(crate) address: String,
    /// The node that answered last, and the address of its debug port.
    pub(crate) node: Option<(NodeId, String)>,
    /// The cluster id in its last HELLO; 0: not founded at that time, or no HELLO yet.
    pub(super) cluster_id: u64,
    /// The highest version of the protocol in its last HELLO.
    pub(super) version_max: u16,
    link: Link,
    /// During a handshake with TLS: when another endpoint is tried as well.
    slow_at: Option<Time>,
    pub(super) source: Source,
    /// Failed dials and connections since the last success.
    failures: u32,
    /// The endpoint is not dialled before this time.
    retry_at: Time,
    /// Why the last connection or dial ended; `None` after a successful handshake.
    failure: Option<Trouble>,
    /// When the last frame was received.
    pub(crate) heard: Time,
    /// When an attempt was last answered, or a part of a long frame was sent or received.
    progressed: Time,
    /// The latest time at which an answered attempt was sent.
    answered_up_to: Time,
    /// When a frame was last sent or received.
    used: Time,
    /// Attempts without an answer.
    in_flight: usize,
    /// The node could not serve the last request. Other endpoints are dialled before this one is asked again, even if
    /// it is connected.
    pub(super) has_refused: bool,
    /// The node has served a request on this connection.
    has_served: bool,
    /// Set from the time a watch is sent until no attempt is left on the connection.
    keepalive: Option<Keepalive>,
    /// Set if the node that answered last belongs to another cluster than this client.
    pub(super) foreign: Option<Foreign>,
}

/// What it means for this client that a node of another cluster has answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Foreign {
    /// This client's cluster has not served since the node appeared, and may have been replaced.
    Successor,
    /// This client's cluster has served since the node appeared. The node is in the wrong place, or the address is wrong.
    Stray,
}

impl Endpoint {
    pub(super) fn new(address: String, source: Source) -> Endpoint {
        Endpoint {
            address,
            node: None,
            cluster_id: 0,
            version_max: 1,
            link: Link::Down,
            slow_at: None,
            source,
            failures: 0,
            retry_at: Time::ZERO,
            failure: None,
            heard: Time::ZERO,
            progressed: Time::ZERO,
            answered_up_to: Time::ZERO,
            used: Time::ZERO,
            in_flight: 0,
            has_refused: false,
            has_served: false,
            keepalive: None,
            foreign: None,
        }
    }

    pub(super) fn may_dial(&self, now: Time) -> bool {
        self.link == Link::Down && self.retry_at <= now && self.source != Source::Retired
    }

    /// Whether it is neither used nor dialled any more.
    pub(super) fn is_vacant(&self) -> bool {
        self.source == Source::Retired && self.link == Link::Down
    }

    /// Whether it was learned and has never answered. Behind NAT, no advertised address does.
    pub(super) fn is_unproven(&self) -> bool {
        self.source != Source::Configured && self.node.is_none()
    }
}

/// The connection.
impl Endpoint {
    pub(super) fn is_up(&self) -> bool {
        self.link == Link::Up
    }

    /// Whether it is connected or being dialled.
    pub(super) fn is_open(&self) -> bool {
        self.link != Link::Down
    }

    /// Whether the client waits for the node's HELLO.
    pub(super) fn is_greeting(&self) -> bool {
        matches!(self.link, Link::Greeting(_))
    }

    /// When the dial or handshake in progress times out.
    pub(super) fn handshake_deadline(&self) -> Option<Time> {
        match self.link {
            Link::Dialling(until) | Link::Greeting(until) => Some(until),
            Link::Down | Link::Up => None,
        }
    }

    /// The earliest timer of the handshake and the keepalive.
    pub(super) fn deadline(&self) -> Option<Time> {
        [self.handshake_deadline(), self.slow_at, self.keepalive.map(Keepalive::deadline)].into_iter().flatten().min()
    }

    /// Connects to the node of this process, which needs no handshake.
    pub(super) fn connect_within_node(&mut self) {
        self.link = Link::Up;
        self.cluster_id = 1;
        self.version_max = PROTOCOL_VERSION_MAX;
    }

    /// Begins a dial, or begins it again at another IP address.
    pub(super) fn dial(&mut self, now: Time, options: &Options) {
        self.link = Link::Dialling(now + options.connect_timeout);
        self.slow_at = None;
    }

    /// The dial has succeeded. Returns false if the connection was closed meanwhile. `grace`: more time for a HELLO
    /// without TLS.
    pub(super) fn connected(&mut self, is_tls: bool, grace: Duration) -> bool {
        let Link::Dialling(until) = self.link else {
            return false;
        };
        if is_tls {
            self.slow_at = Some(until);
            self.link = Link::Greeting(until + TLS_TIMEOUT);
        } else {
            self.link = Link::Greeting(until + grace);
        }
        true
    }

    /// Ends the handshake with what the node's HELLO says.
    pub(super) fn greeted(&mut self, node: &NodeHello, cluster_id: u64, version_max: u16, now: Time) {
        self.version_max = version_max;
        self.node = Some((node.node, node.debug.clone()));
        self.cluster_id = cluster_id;
        self.link = Link::Up;
        self.slow_at = None;
        self.failures = 0;
        self.failure = None;
        self.foreign = None;
        self.heard = now;
        self.used = now;
    }

    /// Whether a TLS handshake is in progress that has not been reported as slow.
    pub(super) fn may_become_slow(&self) -> bool {
        self.slow_at.is_some()
    }

    /// Returns true once for a TLS handshake that takes longer than a dial may.
    pub(super) fn take_slow(&mut self, now: Time) -> bool {
        self.slow_at.take_if(|slow_at| *slow_at <= now).is_some()
    }

    /// Closes the connection without a backoff.
    pub(super) fn close(&mut self) {
        self.link = Link::Down;
        self.slow_at = None;
        self.keepalive = None;
    }

    /// Closes the connection if it has been idle for [`LINK_IDLE_MAX`]. Returns whether it did.
    pub(super) fn close_if_idle(&mut self, now: Time) -> bool {
        let is_idle = self.is_up() && self.in_flight == 0 && now.since(self.used) >= LINK_IDLE_MAX;
        if is_idle {
            self.link = Link::Down;
        }
        is_idle
    }
}

/// Failures and backoff.
impl Endpoint {
    /// The connection or the dial has failed. The next dial waits for a backoff.
    pub(super) fn fail(&mut self, trouble: Trouble, now: Time, options: &Options, rng: &mut Rng) {
        let wait = if trouble.lasting {
            FAULT_RETRY
        } else {
            full_jitter(rng, options.backoff_base, options.backoff_max, self.failures)
        };

        self.close();
        self.failures = self.failures.saturating_add(1);
        self.retry_at = now + wait;
        self.in_flight = 0;
        self.has_refused = false;
        self.has_served = false;

        if trouble.is_foreign {
            self.foreign.get_or_insert(Foreign::Successor);
        }
        self.failure = Some(trouble);
    }

    pub(super) fn failure(&self) -> Option<&Trouble> {
        self.failure.as_ref()
    }

    pub(super) fn retry_at(&self) -> Time {
        self.retry_at
    }

    /// Whether it has failed, and no handshake has succeeded since.
    pub(super) fn is_unreachable(&self) -> bool {
        self.failures > 0 && !self.is_up()
    }

    /// Whether a dial is likely to lead to a node that serves.
    pub(super) fn is_promising(&self, now: Time) -> bool {
        let has_failed = self.failures > 0 && now.since(self.retry_at) < FAULT_RETRY;
        !self.is_unproven() && !self.has_refused && !has_failed
    }
}

/// Attempts and the keepalive.
impl Endpoint {
    pub(super) fn sent(&mut self, now: Time) {
        self.used = now;
        self.in_flight += 1;
    }

    pub(super) fn answered(&mut self) {
        self.in_flight = self.in_flight.saturating_sub(1);
        if self.in_flight == 0 {
            self.keepalive = None;
        }
    }

    pub(super) fn on_progress(&mut self, now: Time) {
        self.progressed = now;
    }

    /// The reply to the attempt that was sent at `sent` has arrived.
    pub(super) fn on_reply(&mut self, sent: Time, now: Time) {
        self.progressed = now;
        self.answered_up_to = self.answered_up_to.max(sent);
    }

    /// When the connection last made progress towards the answer to an attempt that was sent at `sent`. `None`: it has made
    /// none, or a later attempt was answered, which shows that this one does not wait for the link.
    pub(crate) fn progress_since(&self, sent: Time) -> Option<Time> {
        (self.progressed > sent && self.answered_up_to <= sent).then_some(self.progressed)
    }

    /// Gives up the attempts in flight, and keeps the connection.
    pub(super) fn forget_attempts(&mut self) {
        self.in_flight = 0;
    }

    pub(super) fn served(&mut self) {
        self.has_refused = false;
        self.has_served = true;
    }

    pub(super) fn has_served(&self) -> bool {
        self.has_served
    }

    /// A frame was received.
    pub(super) fn received(&mut self, now: Time) {
        self.heard = now;
        self.used = now;
        self.keep_alive(now);
    }

    pub(super) fn keepalive(&self) -> Option<Keepalive> {
        self.keepalive
    }

    pub(super) fn start_keepalive(&mut self, now: Time) {
        self.keepalive.get_or_insert(Keepalive::Quiet(now));
    }

    /// Restarts the keepalive timer, if there is one.
    pub(super) fn keep_alive(&mut self, now: Time) {
        if let Some(keepalive) = &mut self.keepalive {
            *keepalive = Keepalive::Quiet(now);
        }
    }

    pub(super) fn pinged(&mut self, now: Time, options: &Options) {
        self.keepalive = Some(Keepalive::pinged(now, options.attempt_timeout));
    }
}
