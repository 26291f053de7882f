//! Fairness between the blocked clients of different nodes.
//!
//! The leader applies a push first, so its waiters would get every element. A node whose waiter was passed over therefore
//! sends its peers a *claim*: the queue, and how long the waiter has waited.
//!
//! `waiters-take-turns`: A node leaves one element of a queue to each peer with an older claim, until the peer withdraws it
//! or [`HOLD_MAX`] has passed. Claims are only hints: one that is lost or stale delays a waiter, and the leader still decides
//! who gets an element.

use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use synod_paxos::NodeId;
use synod_paxos::membership::MEMBERS_MAX;
use synod_paxos::time::Time;

/// How long an element is left to a peer. The peer hears of it with the next heartbeat at the latest.
const HOLD_MAX: Duration = Duration::from_millis(100);
/// Shortest time between two messages that add claims.
const ADD_EVERY: Duration = Duration::from_millis(20);
/// The claims of one node, as many as fit into a question.
const CLAIMS_MAX: usize = 256;

/// A hash of a key and of what its waiters take from it.
pub(super) type Queue = u32;

/// All claims of one node. They replace its earlier ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimList {
    pub(super) node: NodeId,
    /// Each queue with the milliseconds that its oldest waiter has waited.
    pub(super) claims: Vec<(Queue, u32)>,
}

/// This node's claims, and those of its peers.
#[derive(Debug, Default)]
pub(super) struct WaiterClaims {
    /// The ticket of the waiter, and since when it waits.
    own: BTreeMap<Queue, (u64, Time)>,
    /// Those of waiters that were passed over since claims were last added.
    new: BTreeMap<Queue, (u64, Time)>,
    has_withdrawn: bool,
    add_at: Time,
    peers: BTreeMap<NodeId, BTreeMap<Queue, Time>>,
    /// The claims for which an element is left, and until when.
    holds: BTreeMap<(NodeId, Queue), Time>,
    /// Whether one of them has ended since [`WaiterClaims::take_released`].
    is_released: bool,
    /// The holds that have run out. No list renews their claims before the waiters have been tried.
    lapsed: BTreeSet<(NodeId, Queue)>,
    now: Time,
}

impl ClaimList {
    pub(super) fn encode(&self) -> Bytes {
        let claims = self.claims.iter().flat_map(|(queue, ms)| [queue, ms]).flat_map(|number| number.to_be_bytes());
        self.node.0.to_be_bytes().into_iter().chain(claims).collect()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<ClaimList> {
        let (node, rest) = bytes.split_first_chunk()?;
        let pairs = rest.as_chunks::<4>().0.as_chunks::<2>().0.iter().take(CLAIMS_MAX);
        let claims = pairs.map(|[queue, ms]| (u32::from_be_bytes(*queue), u32::from_be_bytes(*ms))).collect();
        Some(ClaimList { node: NodeId(u16::from_be_bytes(*node)), claims })
    }
}

impl WaiterClaims {
    /// Sets the time, and drops the claims that were not followed up in time.
    pub(super) fn on_time(&mut self, now: Time) {
        self.now = now;
        self.holds.retain(|(node, queue), until| {
            if now >= *until {
                self.peers.entry(*node).or_default().remove(queue);
                self.lapsed.insert((*node, *queue));
                self.is_released = true;
            }
            now < *until
        });
    }

    /// When the next hold runs out.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.holds.values().min().copied()
    }

    /// No waiter is left to be tried.
    pub(super) fn on_waiters_tried(&mut self) {
        self.lapsed.clear();
    }

    /// The oldest waiter of a queue has seen its key change, and has got nothing.
    pub(super) fn add(&mut self, queue: Queue, ticket: u64, since: Time) {
        if self.own.len() + self.new.len() < CLAIMS_MAX {
            self.new.insert(queue, (ticket, since));
        }
    }

    /// A waiter has been served, or is gone.
    pub(super) fn withdraw(&mut self, ticket: u64) {
        let before = self.own.len();
        for claims in [&mut self.own, &mut self.new] {
            claims.retain(|_, (claimant, _)| *claimant != ticket);
        }
        self.has_withdrawn |= self.own.len() < before;
    }

    /// The list to send, if the peers should get one now.
    pub(super) fn take_list(&mut self, node: NodeId) -> Option<ClaimList> {
        let adds = !self.new.is_empty() && self.now >= self.add_at;
        if adds {
            self.own.append(&mut self.new);
            self.add_at = self.now + ADD_EVERY;
        }
        let waited_ms = |since: Time| u32::try_from(self.now.since(since).as_millis()).unwrap_or(u32::MAX);
        let claims = self.own.iter().map(|(queue, (_, since))| (*queue, waited_ms(*since)));
        (std::mem::take(&mut self.has_withdrawn) || adds).then(|| ClaimList { node, claims: claims.collect() })
    }

    /// The delay of the message makes a claim look younger, so two nodes never leave an element to each other.
    pub(super) fn on_list(&mut self, list: &ClaimList) {
        if self.peers.len() > MEMBERS_MAX {
            self.peers.clear();
        }
        let since = |ms: u32| self.now - Duration::from_millis(ms.into());
        let valid = list.claims.iter().filter(|(queue, _)| !self.lapsed.contains(&(list.node, *queue)));
        self.peers.insert(list.node, valid.map(|(queue, ms)| (*queue, since(*ms))).collect());
        // An element that is still to be left is held again.
        self.is_released |= self.holds.keys().any(|(node, _)| *node == list.node);
        let claims = &self.peers[&list.node];
        self.holds.retain(|(node, queue), _| *node != list.node || claims.contains_key(queue));
    }

    /// Leaves an element to a claim on one of `queues` that is older than `since`, and not yet among those `served`.
    /// Returns `false` if there is none.
    pub(super) fn leave_element(&mut self, queues: &[Queue], since: Time, served: &mut Vec<(NodeId, Queue)>) -> bool {
        let older = self.peers.iter().find_map(|(node, claims)| {
            let is_older = |queue: &&Queue| claims.get(*queue).is_some_and(|claimed| *claimed < since);
            queues.iter().filter(is_older).map(|queue| (*node, *queue)).find(|claim| !served.contains(claim))
        });
        let Some(claim) = older else { return false };
        served.push(claim);
        self.holds.entry(claim).or_insert(self.now + HOLD_MAX);
        true
    }

    /// Whether waiters that have left an element should be tried again.
    pub(super) fn take_released(&mut self) -> bool {
        std::mem::take(&mut self.is_released)
    }
}
