//! Brings the clocks of several nodes on that of one, by the messages themselves.
//!
//! The *offset* of node B against node A is what B's clock shows less what A's shows at the same moment. A message
//! arrives after it was sent. So each message from A to B gives an upper bound, `received at B − sent at A`, and each
//! from B to A a lower one, `sent at B − received at A`. The middle of the interval is taken as the offset, and half of
//! its width is the error: at most half of the shortest round trip.
//!
//! * A node without messages in both directions to the viewpoint is aligned through others; the errors add up.
//! * Clocks also run at slightly different rates, so in a long trace the bounds may contradict each other. The error then
//!   covers the contradiction: no message arrives earlier than it was sent by more than the errors of its two nodes.
//!
//! Not here: which event at B belongs to which at A ([`messages`](super::messages)).

use super::joined::Micros;
use std::collections::BTreeMap;
use synod_paxos::NodeId;

/// A message with both ends, each on the clock of its node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pair {
    pub(super) from: NodeId,
    pub(super) to: NodeId,
    pub(super) sent_us: Micros,
    pub(super) received_us: Micros,
}

/// The clock of a node against that of the viewpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Clock {
    /// To be taken from a time of the node.
    pub(super) offset_us: Micros,
    /// `None`: no messages connect the node with the viewpoint.
    pub(super) error_us: Option<u64>,
}

/// Upper bounds of offsets: `(a, b)` has the lowest `received at b − sent at a`.
#[derive(Debug, Default)]
pub(super) struct Bounds(BTreeMap<(NodeId, NodeId), Micros>);

impl Bounds {
    pub(super) fn of(pairs: &[Pair]) -> Bounds {
        let mut bounds = BTreeMap::new();
        for pair in pairs {
            let bound = pair.received_us - pair.sent_us;
            let lowest = bounds.entry((pair.from, pair.to)).or_insert(bound);
            *lowest = bound.min(*lowest);
        }
        Bounds(bounds)
    }

    /// The shortest way to a node and back. `None`: not both directions are known.
    pub(super) fn round_trip(&self, a: NodeId, b: NodeId) -> Option<u64> {
        let there = self.0.get(&(a, b))?;
        let back = self.0.get(&(b, a))?;
        Some(u64::try_from(there + back).unwrap_or_default())
    }

    /// The offset of `b` against `a`, and its error.
    fn offset(&self, a: NodeId, b: NodeId) -> Option<(Micros, u64)> {
        let upper = self.0.get(&(a, b))?;
        let lower = -self.0.get(&(b, a))?;
        // Rounded up, so that the interval is covered.
        Some(((upper + lower).div_euclid(2), (upper - lower).unsigned_abs().div_ceil(2)))
    }

    /// Finds the clock of each of `nodes` relative to the viewpoint, along the chain of nodes with the least total
    /// error. `fallback`: the offset of a node that no messages connect.
    pub(super) fn align(
        &self,
        viewpoint: NodeId,
        nodes: &[NodeId],
        fallback: impl Fn(NodeId) -> Micros,
    ) -> BTreeMap<NodeId, Clock> {
        // Dijkstra's algorithm, with the error as the distance.
        let mut clocks = BTreeMap::from([(viewpoint, (0, 0))]);
        loop {
            let ways = clocks.iter().flat_map(|(known, (offset, error))| {
                let open = nodes.iter().filter(|node| !clocks.contains_key(node));
                open.filter_map(move |node| {
                    let (added_offset, added_error) = self.offset(*known, *node)?;
                    Some((error + added_error, *node, offset + added_offset))
                })
            });
            let Some((error, node, offset)) = ways.min() else { break };
            clocks.insert(node, (offset, error));
        }

        let clock = |node: &NodeId| {
            let (offset_us, error_us) = match clocks.get(node) {
                Some((offset, error)) => (*offset, Some(*error)),
                None => (fallback(*node), None),
            };
            (*node, Clock { offset_us, error_us })
        };
        let mut clocks = nodes.iter().map(clock).collect();
        self.cover(viewpoint, &mut clocks);
        clocks
    }

    /// Raises the errors of the clocks until no message seems to arrive before it was sent by more than the errors of
    /// its two nodes. The viewpoint's own error stays 0.
    fn cover(&self, viewpoint: NodeId, clocks: &mut BTreeMap<NodeId, Clock>) {
        for ((from, to), bound) in &self.0 {
            let (Some(a), Some(b)) = (clocks.get(from), clocks.get(to)) else {
                continue;
            };
            let (Some(error), Some(other)) = (a.error_us, b.error_us) else {
                continue;
            };

            // The shortest transit time between the two, on the clock of the viewpoint. Drift can make it negative.
            let way = bound - (b.offset_us - a.offset_us);
            let early = if way < 0 { way.unsigned_abs() } else { 0 };
            let (raised, kept) = if *to == viewpoint { (from, other) } else { (to, error) };
            if early > error + other
                && let Some(clock) = clocks.get_mut(raised)
            {
                clock.error_us = Some(early - kept);
            }
        }
    }
}
