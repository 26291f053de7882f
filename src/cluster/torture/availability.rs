//! Records which nodes and links were available during a run, and finds the longest time without a write.
//!
//! A *majority is available* while more than half of the nodes are running, not stopped, have a working acceptor, and
//! are connected with each other in both directions. Delays and slow disks do not make a node or link unavailable;
//! message loss does. A node is available from the start of its process, because recovery and elections are the
//! cluster's responsibility.
//!
//! Not here: the schedule of faults ([`super::schedule`]), and the check that no write was lost
//! ([`synod_workload::check`]).

use std::collections::BTreeSet;
use std::time::Duration;

/// A node or link that can be unavailable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Component {
    /// A node.
    Node(u16),
    /// The link between two nodes, in at least one direction.
    Link(u16, u16),
}

/// A time during which a node or link was unavailable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Outage {
    component: Component,
    from: Duration,
    /// `None`: the outage continues.
    to: Option<Duration>,
}

/// All outages of a run.
#[derive(Debug)]
pub(super) struct Availability {
    nodes: Vec<u16>,
    outages: Vec<Outage>,
}

impl Availability {
    /// A record without outages.
    pub(super) fn new(nodes: Vec<u16>) -> Availability {
        Availability { nodes, outages: Vec::new() }
    }

    /// Records an outage. `to`: its end, or `None` if it lasts until [`Availability::end_outages`].
    pub(crate) fn record_outage(&mut self, component: Component, from: Duration, to: Option<Duration>) {
        self.outages.push(Outage { component, from, to });
    }

    /// Ends the open outages of a node.
    pub(crate) fn end_outages(&mut self, node: u16, at: Duration) {
        for outage in &mut self.outages {
            if outage.component == Component::Node(node) && outage.to.is_none() {
                outage.to = Some(at);
            }
        }
    }

    /// Whether a node is unavailable at a time.
    pub(crate) fn is_unavailable(&self, node: u16, at: Duration) -> bool {
        self.at(at).any(|outage| outage.component == Component::Node(node))
    }

    /// The longest time without a write while a majority was available, and its start. `writes`: the times of completed
    /// writes, ascending. `end`: the end of the run.
    pub(crate) fn longest_gap(&self, writes: &[Duration], end: Duration) -> (Duration, Duration) {
        let mut longest = (Duration::ZERO, Duration::ZERO);
        for (from, to) in self.majority_spans(end) {
            let first = writes.partition_point(|write| *write < from);
            let last = writes.partition_point(|write| *write <= to);
            let mut since = from;
            for until in writes[first..last].iter().copied().chain([to]) {
                longest = longest.max((until - since, since));
                since = until;
            }
        }
        longest
    }

    /// The times during which a majority was available, in order.
    fn majority_spans(&self, end: Duration) -> Vec<(Duration, Duration)> {
        let ends = self.outages.iter().filter_map(|outage| outage.to);
        let changes = self.outages.iter().map(|outage| outage.from).chain(ends);
        let mut times: BTreeSet<Duration> = changes.filter(|time| *time < end).collect();
        times.insert(Duration::ZERO);
        let times: Vec<Duration> = times.into_iter().chain([end]).collect();

        // Availability is constant between two of these times. Adjacent spans with a majority are merged.
        let mut spans: Vec<(Duration, Duration)> = Vec::new();
        for pair in times.windows(2) {
            if !self.has_majority(pair[0]) {
                continue;
            }
            match spans.last_mut() {
                Some((_, to)) if *to == pair[0] => *to = pair[1],
                _ => spans.push((pair[0], pair[1])),
            }
        }
        spans
    }

    fn at(&self, time: Duration) -> impl Iterator<Item = &Outage> {
        let is_now = move |outage: &&Outage| outage.from <= time && outage.to.is_none_or(|to| time < to);
        self.outages.iter().filter(is_now)
    }

    /// Whether more than half of the nodes are available and connected with each other just after `time`.
    fn has_majority(&self, time: Duration) -> bool {
        let now: Vec<Component> = self.at(time).map(|outage| outage.component).collect();
        let alive: Vec<u16> =
            self.nodes.iter().copied().filter(|node| !now.contains(&Component::Node(*node))).collect();
        let is_linked = |a: u16, b: u16| !now.contains(&Component::Link(a, b)) && !now.contains(&Component::Link(b, a));
        largest_clique(&alive, &is_linked) > self.nodes.len() / 2
    }
}

/// Size of the largest set of nodes that are all linked with each other. Compares the largest sets with and without the
/// first node.
fn largest_clique(nodes: &[u16], is_linked: &dyn Fn(u16, u16) -> bool) -> usize {
    let Some((first, rest)) = nodes.split_first() else {
        return 0;
    };
    let linked: Vec<u16> = rest.iter().copied().filter(|node| is_linked(*first, *node)).collect();
    let with = 1 + largest_clique(&linked, is_linked);
    // A set without the first node can only be larger if the first node lacks a link.
    if linked.len() == rest.len() {
        return with;
    }
    with.max(largest_clique(rest, is_linked))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn time_without_a_majority_is_on_nobodys_account() {
        let mut availability = Availability::new((1..=3).collect());
        availability.record_outage(Component::Node(1), s(2), Some(s(9)));
        availability.record_outage(Component::Node(2), s(4), Some(s(8)));
        // No majority from 4 to 8. From 8 to 10 there is one, with a write at 9.
        assert_eq!(availability.longest_gap(&[s(1), s(2), s(3), s(9)], s(10)), (s(1), s(9)));
        assert_eq!(availability.longest_gap(&[s(1), s(2), s(3)], s(10)), (s(2), s(8)));
        // The outages are adjacent but do not overlap, so there is always a majority.
        let mut availability = Availability::new((1..=3).collect());
        availability.record_outage(Component::Node(1), s(1), Some(s(4)));
        availability.record_outage(Component::Node(2), s(4), Some(s(8)));
        assert_eq!(availability.longest_gap(&[s(1), s(7)], s(8)), (s(6), s(1)));
    }

    #[test]
    fn a_node_that_does_not_come_back_is_out_until_it_does() {
        let mut availability = Availability::new((1..=3).collect());
        availability.record_outage(Component::Node(1), s(1), None);
        availability.record_outage(Component::Node(3), s(1), None);
        assert_eq!(availability.longest_gap(&[], s(10)), (s(1), s(0)));
        availability.end_outages(1, s(5));
        assert!(!availability.is_unavailable(1, s(6)) && availability.is_unavailable(3, s(6)));
        assert_eq!(availability.longest_gap(&[], s(10)), (s(5), s(5)));
    }

    #[test]
    fn a_majority_must_be_linked_each_with_each() {
        // A ring of five: each node is connected with two others, and no three with each other.
        let mut availability = Availability::new((1..=5).collect());
        for (a, b) in [(1, 3), (2, 4), (3, 5), (4, 1), (5, 2)] {
            availability.record_outage(Component::Link(a, b), s(0), None);
        }
        assert_eq!(availability.longest_gap(&[], s(10)).0, s(0));
        // One broken link leaves two sets of four.
        let mut availability = Availability::new((1..=5).collect());
        availability.record_outage(Component::Link(1, 2), s(0), None);
        assert_eq!(availability.longest_gap(&[], s(10)).0, s(10));
    }
}
