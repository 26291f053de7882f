//! Names the nodes that are sick but not dead, from the delays that the voters measure to each other.
//!
//! The metric `synod_peer_delay_seconds` has each voter's delay to every other one. The delay is the mean time by which
//! the round trips of the last 1.6 s exceed the shortest one of their connection. With the default election timeout, it
//! is capped at 160 ms.

use super::diagnosis::Finding;
use std::time::Duration;
use synod_client::status::StatusView;
use synod_proto::units::round_duration;

/// A link on which the first end finds the second one slow. Either end may be the cause.
struct SlowLink {
    ends: [u16; 2],
    delay: Duration,
}

/// Blames the node at the most slow links, until all are explained. Of the two ends of a single link, the leader is the
/// less likely cause, because its other links carry the same entries. The web UI has the same rule in `health.js`.
pub(super) fn find(nodes: &[&StatusView]) -> Vec<Finding> {
    let mut links = Vec::from_iter(nodes.iter().flat_map(|node| slow_links(node)));
    // A node that does not answer has a finding of its own.
    links.retain(|link| nodes.iter().any(|node| node.id == link.ends[1]));

    let mut found = Vec::new();
    loop {
        let links_of = |id: u16| links.iter().filter(move |link| link.ends.contains(&id));
        let suspicion = |node: &&&StatusView| {
            let critics = links_of(node.id).filter(|link| link.ends[1] == node.id);
            (links_of(node.id).count(), node.leader != Some(node.id), critics.count())
        };
        let Some(sick) = nodes.iter().max_by_key(suspicion) else { break };
        let Some(worst) = links_of(sick.id).max_by_key(|link| link.delay) else { break };

        let other = worst.ends[usize::from(worst.ends[0] == sick.id)];
        let delay = round_duration(worst.delay);
        let text =
            format!("it is slower than the others: round trips with node {other} take {delay} longer than usual");
        let advice = format!(
            "look for lost packets, a wrong MTU, and limits on its bandwidth or CPU; if there are none, check node {other}"
        );
        found.push(Finding::hint("slow_node", text, advice).at(sick.id.into()));

        links.retain(|link| !link.ends.contains(&sick.id));
    }
    found
}

fn slow_links(node: &StatusView) -> impl Iterator<Item = SlowLink> {
    let slow = node.peer_delays.iter().filter(|peer| peer.slow);
    slow.map(|peer| SlowLink { ends: [node.id, peer.id], delay: Duration::from_micros(peer.delay_us) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_client::status::PeerDelay;

    /// Node 1 leads five nodes. In each pair, the first node finds the second one slow.
    fn blamed(pairs: &[(u16, u16)]) -> Vec<u64> {
        let nodes = [1, 2, 3, 4, 5].map(|id| {
            let mut status = StatusView::default();
            status.id = id;
            status.leader = Some(1);
            let slow = pairs.iter().filter(|pair| pair.0 == id);
            status.peer_delays = slow.map(|pair| PeerDelay::new(pair.1, 80_000, true)).collect();
            status
        });
        find(&nodes.each_ref()).iter().filter_map(|sick| sick.node).collect()
    }

    #[test]
    fn common_end_of_slow_links_is_blamed() {
        assert_eq!(blamed(&[(2, 1), (3, 1)]), [1]);
        assert_eq!(blamed(&[(1, 2), (2, 1)]), [2]);
        assert_eq!(blamed(&[(3, 2)]), [2]);
        assert_eq!(blamed(&[(1, 4), (2, 4), (3, 4), (1, 5), (2, 5)]), [4, 5]);
        assert!(blamed(&[]).is_empty());
        assert!(blamed(&[(1, 6)]).is_empty(), "node 6 does not answer");
    }
}
