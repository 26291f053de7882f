//! Brings the clocks of several nodes on that of one, by the messages themselves.
//!
//! The *offset* of node B against node A is what B's clock shows less what A's shows at the same moment. A message
//! arrives after it was sent. So each message from A to B gives an upper bound, `received at B − sent at A`, and each
//! from B to A a lower one, `sent at B − received at A`. The middle of the interval is taken as the offset, and half of
//! its width is the error: at most half of the shortest round trip.
//!
//! * A node without messages in both directions to the viewpoint is aligned through others; the errors add up.
//! * Clocks also run at slightly different rates, so the bounds may contradict each other. The error then covers the
//!   contradiction: no message arrives earlier than it was sent by more than the errors of its two nodes.
//! * A trace can have a write that is hours old. By then the clocks have drifted by much more than a message takes, so
//!   each minute of the trace is aligned by its own messages.
//!
//! Not here: which event at B belongs to which at A ([`messages`](super::messages)).

use super::joined::Micros;
use std::collections::BTreeMap;
use synod_paxos::NodeId;

/// The longest time between two messages of one period.
const PERIOD_US: Micros = 60_000_000;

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

/// The clocks of all nodes, for each period of a trace. Period 0 has the newest message and those of the minute before it.
/// Period 1 ends with the newest of the other messages, and so on.
#[derive(Debug, Default)]
pub(super) struct Clocks {
    /// The alignment by all messages. It finds the period of a moment, and stands in where a period has no messages.
    rough: BTreeMap<NodeId, Clock>,
    /// When each period but the oldest begins, on the clock of the viewpoint. That is halfway to the next older message, so
    /// that the rough clocks find the right period despite their errors.
    starts_us: Vec<Micros>,
    /// The nodes that the messages of each period connect with the viewpoint.
    aligned: BTreeMap<(usize, NodeId), Clock>,
    /// The bounds of period 0.
    pub(super) bounds: Bounds,
}

impl Clocks {
    /// Refines the `rough` clocks by the messages of each period.
    pub(super) fn align(viewpoint: NodeId, rough: BTreeMap<NodeId, Clock>, pairs: &[Pair]) -> Clocks {
        let nodes: Vec<NodeId> = rough.keys().copied().collect();
        let mut clocks = Clocks { rough, ..Clocks::default() };
        let times_us = pairs.iter().map(|pair| clocks.rough_time(pair.from, pair.sent_us));
        clocks.starts_us = starts_of_periods(times_us.collect());

        let mut periods: BTreeMap<usize, Vec<Pair>> = BTreeMap::new();
        for pair in pairs {
            periods.entry(clocks.period(pair.from, pair.sent_us)).or_default().push(*pair);
        }

        for (period, pairs) in periods {
            let bounds = Bounds::of(&pairs);
            for (node, clock) in bounds.align(viewpoint, &nodes, |_| 0) {
                if clock.error_us.is_some() {
                    clocks.aligned.insert((period, node), clock);
                }
            }
            if period > 0 {
                clocks.align_silent_receivers(period, &bounds);
            }
            if period == 0 {
                clocks.bounds = bounds;
            }
        }
        clocks
    }

    /// Aligns the nodes that have only received messages in an earlier period, such as a failed acceptor. Their fastest
    /// message counts as taking no time, which is off by less than the drift since then may be.
    fn align_silent_receivers(&mut self, period: usize, bounds: &Bounds) {
        for ((from, to), bound) in &bounds.0 {
            if let Some(sender) = self.aligned.get(&(period, *from)) {
                let clock = Clock { offset_us: sender.offset_us + bound, error_us: None };
                self.aligned.entry((period, *to)).or_insert(clock);
            }
        }
    }

    /// The clock of a node in the newest period.
    pub(super) fn newest(&self, node: NodeId) -> Option<&Clock> {
        self.of(0, node)
    }

    /// A time of a node on the clock of the viewpoint.
    pub(super) fn time(&self, node: NodeId, at_us: Micros) -> Micros {
        at_us - self.of(self.period(node, at_us), node).map_or(0, |clock| clock.offset_us)
    }

    fn of(&self, period: usize, node: NodeId) -> Option<&Clock> {
        self.aligned.get(&(period, node)).or_else(|| self.rough.get(&node))
    }

    fn period(&self, node: NodeId, at_us: Micros) -> usize {
        let at_us = self.rough_time(node, at_us);
        self.starts_us.partition_point(|start_us| *start_us > at_us)
    }

    fn rough_time(&self, node: NodeId, at_us: Micros) -> Micros {
        at_us - self.rough.get(&node).map_or(0, |clock| clock.offset_us)
    }
}

/// Divides the times of messages into periods. Returns when each but the oldest begins, the newest first.
fn starts_of_periods(mut times_us: Vec<Micros>) -> Vec<Micros> {
    times_us.sort_unstable();
    let mut end_us = times_us.last().copied().unwrap_or_default();

    let mut starts_us = Vec::new();
    for neighbours in times_us.windows(2).rev() {
        let earlier_us = neighbours[0];
        if end_us - earlier_us > PERIOD_US {
            starts_us.push(earlier_us.midpoint(neighbours[1]));
            end_us = earlier_us;
        }
    }
    starts_us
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
