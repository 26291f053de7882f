//! Which cluster a list of endpoints leads to. A client without a pin asks this before its first request.
//!
//! Every address of every endpoint is greeted at once. A cluster wins as soon as more than half of all listed addresses
//! belong to it, so one silent node of three costs nothing, and one foreign node stops nobody. Otherwise the census waits
//! for the other answers, and fails if they show two clusters: the larger part may be an old cluster, while most nodes of
//! the right one are away. The result does not depend on the order of the endpoints or of the answers.
//!
//! Not here: its sockets (`pool::census`), and what a client does with the result (`binding`).

use super::cluster_id::ClusterId;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use synod_paxos::time::Time;

/// Most addresses of one name that are asked.
pub(super) const ADDRESSES_MAX: usize = 32;

/// The result of a census.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// There is only one address, so there is nothing to compare.
    OneAddress,
    /// No founded node has answered.
    Nobody,
    /// No founded node has answered, but a name is still being looked up. Another census must follow.
    Unresolved,
    /// This cluster wins. Its nodes have answered at these addresses, each with the index of its endpoint.
    Cluster(ClusterId, Vec<(usize, SocketAddr)>),
    /// No cluster wins; with a description.
    Split(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    Awaited,
    /// The connection failed, or the node is not founded.
    NoCluster,
    Cluster(ClusterId),
}

/// One census.
#[derive(Debug)]
pub(super) struct Census {
    /// With the index of the first endpoint that has the address.
    answers: BTreeMap<SocketAddr, (usize, Answer)>,
    endpoints: usize,
    /// Number of endpoints whose addresses are not known yet.
    unresolved: usize,
    /// Number of endpoints whose lookup has failed.
    unknown: usize,
    /// When the last addresses were dialled. `None`: a HELLO has arrived since.
    dialled: Option<Time>,
    timeout: Duration,
    patience: Duration,
    deadline: Time,
}

impl Census {
    /// Waits `timeout` for the first HELLO, and then for `patience`, or as long again as that one took. Lookups count
    /// towards neither.
    pub(super) fn new(now: Time, endpoints: usize, patience: Duration, timeout: Duration) -> Census {
        Census {
            answers: BTreeMap::new(),
            endpoints,
            unresolved: endpoints,
            unknown: 0,
            dialled: Some(now),
            timeout,
            patience,
            deadline: now + timeout,
        }
    }

    /// Takes the addresses of an endpoint, which are none if its lookup failed. Returns those that must be greeted.
    pub(super) fn on_resolved(
        &mut self,
        now: Time,
        endpoint: usize,
        mut addresses: Vec<SocketAddr>,
    ) -> Vec<SocketAddr> {
        self.unresolved -= 1;
        self.unknown += usize::from(addresses.is_empty());

        // Name servers rotate their answers, and all clients must ask the same addresses.
        addresses.sort();
        addresses.dedup();
        addresses.truncate(ADDRESSES_MAX);
        addresses.retain(|address| !self.answers.contains_key(address));

        let awaited = addresses.iter().map(|address| (*address, (endpoint, Answer::Awaited)));
        self.answers.extend(awaited);
        if !addresses.is_empty() {
            // The new addresses need time to answer: the full timeout while no HELLO has arrived (`dialled` is set),
            // and otherwise only `patience`.
            self.deadline = match &mut self.dialled {
                Some(dialled) => {
                    *dialled = now;
                    now + self.timeout
                }
                None => self.deadline.max(now + self.patience),
            };
        }

        // With only one address there is nothing to compare, so nobody is greeted.
        if self.has_one_address() { Vec::new() } else { addresses }
    }

    /// A node has sent its HELLO. `cluster`: `None` unless it is founded.
    pub(super) fn on_hello(&mut self, now: Time, address: SocketAddr, cluster: Option<ClusterId>) {
        if let Some(dialled) = self.dialled.take() {
            self.deadline = self.deadline.min(now + self.patience.max(now.since(dialled)));
        }
        self.set(address, cluster.map_or(Answer::NoCluster, Answer::Cluster));
    }

    /// No node answers at this address.
    pub(super) fn on_failed(&mut self, address: SocketAddr) {
        self.set(address, Answer::NoCluster);
    }

    /// When the missing answers are given up.
    pub(super) fn deadline(&self) -> Time {
        self.deadline
    }

    /// Counts the answers, and returns the result of the census. `None`: the missing answers could still change it.
    pub(super) fn verdict(&self, now: Time) -> Option<Verdict> {
        if self.has_one_address() {
            return Some(Verdict::OneAddress);
        }

        let mut clusters: BTreeMap<ClusterId, Vec<(usize, SocketAddr)>> = BTreeMap::new();
        let mut awaited = 0;
        for (address, (endpoint, answer)) in &self.answers {
            match answer {
                Answer::Awaited => awaited += usize::from(now < self.deadline),
                Answer::NoCluster => {}
                Answer::Cluster(id) => clusters.entry(*id).or_default().push((*endpoint, *address)),
            }
        }

        // A name that is still being looked up may add any number of nodes.
        if self.unresolved > 0 && now < self.deadline {
            return None;
        }

        // A name without addresses stands for one node that is away.
        let addresses = self.answers.iter().map(|(address, (endpoint, _))| (*endpoint, *address));
        let listed = count_nodes(addresses) + self.unresolved + self.unknown;
        let is_unrivalled = awaited == 0 && clusters.len() == 1;
        match clusters.iter().find(|(_, nodes)| is_unrivalled || 2 * count_nodes(nodes.iter().copied()) > listed) {
            Some((id, nodes)) => Some(Verdict::Cluster(*id, nodes.clone())),
            None if awaited > 0 => None,
            None if clusters.is_empty() && self.unresolved > 0 => Some(Verdict::Unresolved),
            None if clusters.is_empty() => Some(Verdict::Nobody),
            None => Some(Verdict::Split(describe_split(
                clusters
                    .iter()
                    .map(|(id, nodes)| (*id, nodes.iter().map(|(_, address)| address.to_string()).collect())),
            ))),
        }
    }

    fn has_one_address(&self) -> bool {
        self.endpoints == 1 && self.answers.len() == 1
    }

    fn set(&mut self, address: SocketAddr, answer: Answer) {
        self.answers.entry(address).and_modify(|(_, known)| *known = answer);
    }
}

/// How many nodes these addresses of endpoints stand for. A name such as `localhost` has each node once for IPv4 and once
/// for IPv6, although the node may listen on only one of them.
fn count_nodes(addresses: impl Iterator<Item = (usize, SocketAddr)>) -> usize {
    let mut families: BTreeMap<usize, [usize; 2]> = BTreeMap::new();
    for (endpoint, address) in addresses {
        families.entry(endpoint).or_default()[usize::from(address.is_ipv6())] += 1;
    }
    families.values().map(|[v4, v6]| *v4.max(v6)).sum()
}

/// The error for endpoints that lead to these clusters, each with its addresses.
pub(super) fn describe_split(clusters: impl Iterator<Item = (ClusterId, Vec<String>)>) -> String {
    let clusters: Vec<String> = clusters.map(|(id, at)| format!("{id} at {}", at.join(", "))).collect();
    format!(
        "the endpoints lead to {} clusters ({}): stop the one that is no longer in use, list only the other's nodes, or pin \
         its id (--cluster-id)",
        clusters.len(),
        clusters.join("; ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_millis(250);
    const TIMEOUT: Duration = Duration::from_secs(1);

    fn address(node: usize) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], 1 + node as u16))
    }

    /// Runs a census in which answers arrive in a random order, one per millisecond. `nodes` has a letter for each address:
    /// its cluster, `-` for a refused connection, `u` for an unfounded node, or `?` for silence. Returns the cluster or
    /// another word for the result, and the milliseconds that it took.
    fn run(nodes: &str, is_one_name: bool, rng: &mut fastrand::Rng) -> (String, u128) {
        let mut nodes: Vec<(usize, char)> = nodes.chars().enumerate().collect();
        rng.shuffle(&mut nodes);
        let addresses: Vec<SocketAddr> = nodes.iter().map(|(node, _)| address(*node)).collect();
        let endpoints: Vec<_> = addresses.chunks(if is_one_name { 99 } else { 1 }).collect();
        let mut census = Census::new(Time::ZERO, endpoints.len(), PATIENCE, TIMEOUT);
        for (endpoint, addresses) in endpoints.into_iter().enumerate() {
            census.on_resolved(Time::ZERO, endpoint, addresses.to_vec());
        }
        rng.shuffle(&mut nodes);
        let mut now = Time::ZERO;
        loop {
            let result = match census.verdict(now) {
                Some(Verdict::Cluster(id, _)) => format!("{:x}", id.get()),
                Some(Verdict::Split(_)) => "split".into(),
                Some(other) => format!("{other:?}"),
                None => {
                    now = now + Duration::from_millis(1);
                    match nodes.pop() {
                        None | Some((_, '?')) => {}
                        Some((node, '-')) => census.on_failed(address(node)),
                        Some((node, id)) => {
                            let id = id.to_digit(16).and_then(|id| ClusterId::new(id.into()));
                            census.on_hello(now, address(node), id);
                        }
                    }
                    continue;
                }
            };
            return (result, now.since(Time::ZERO).as_millis());
        }
    }

    #[test]
    fn the_result_depends_on_who_answers_and_not_on_any_order() {
        for (nodes, expected, ms) in [
            ("aaa", "a", 2..=2),
            ("aab", "a", 2..=3),
            ("ab", "split", 2..=2),
            ("aaabbb", "split", 6..=6),
            ("aabc", "split", 4..=4),
            ("ab-", "split", 3..=3),
            ("auu", "a", 3..=3),
            ("a--", "a", 3..=3),
            ("aa?", "a", 2..=3),
            ("aa?---", "a", 251..=255),
            ("aab--", "split", 5..=5),
            ("aab??", "split", 251..=253),
            ("aaabb", "a", 3..=5),
            ("a?", "a", 251..=252),
            ("ab?", "split", 251..=252),
            ("u?", "Nobody", 251..=252),
            ("--", "Nobody", 2..=2),
            ("??", "Nobody", 1_000..=1_000),
        ] {
            for seed in 0..100 {
                let (result, took) = run(nodes, seed % 2 == 0, &mut fastrand::Rng::with_seed(seed));
                assert_eq!(result, expected, "{nodes}, seed {seed}");
                assert!(ms.contains(&took), "{nodes}, seed {seed}: {took} ms");
            }
        }
    }

    #[test]
    fn a_single_address_is_not_asked_and_a_repeated_one_counts_once() {
        let new = |endpoints| Census::new(Time::ZERO, endpoints, PATIENCE, TIMEOUT);
        let mut census = new(1);
        assert_eq!(census.on_resolved(Time::ZERO, 0, vec![address(0), address(0)]), []);
        assert_eq!(census.verdict(Time::ZERO), Some(Verdict::OneAddress));

        let mut census = new(2);
        assert_eq!(census.on_resolved(Time::ZERO, 0, vec![address(0)]), [address(0)]);
        census.on_hello(Time::ZERO, address(0), ClusterId::new(0xa));
        assert_eq!(census.verdict(Time::ZERO), None, "the name may lead anywhere");
        assert_eq!(census.on_resolved(Time::ZERO, 1, vec![address(0), address(1)]), [address(1)]);
        census.on_hello(Time::ZERO, address(1), ClusterId::new(0xb));
        let Some(Verdict::Split(words)) = census.verdict(Time::ZERO) else {
            panic!("one node each");
        };
        assert!(words.contains("(000000000000000a at 127.0.0.1:1; 000000000000000b at 127.0.0.1:2)"));
    }

    /// The third node is silent, or belongs to another cluster.
    #[test]
    fn dual_stack_name_counts_once() {
        for third in [None, ClusterId::new(0xb)] {
            let mut census = Census::new(Time::ZERO, 3, PATIENCE, TIMEOUT);
            for node in 0..3 {
                let refused = SocketAddr::from((std::net::Ipv6Addr::LOCALHOST, address(node).port()));
                census.on_resolved(Time::ZERO, node, vec![address(node), refused]);
                census.on_failed(refused);
            }

            census.on_hello(Time::ZERO, address(0), ClusterId::new(0xa));
            census.on_hello(Time::ZERO, address(1), ClusterId::new(0xa));
            if third.is_some() {
                census.on_hello(Time::ZERO, address(2), third);
            }
            assert!(matches!(census.verdict(Time::ZERO), Some(Verdict::Cluster(id, _)) if id.get() == 0xa));
        }
    }

    #[test]
    fn failed_lookup_counts_as_a_listed_node() {
        let mut census = Census::new(Time::ZERO, 4, PATIENCE, TIMEOUT);
        census.on_resolved(Time::ZERO, 3, Vec::new());
        for (node, cluster) in [0xa, 0xa, 0xb].into_iter().enumerate() {
            census.on_resolved(Time::ZERO, node, vec![address(node)]);
            census.on_hello(Time::ZERO, address(node), ClusterId::new(cluster));
        }
        assert!(matches!(census.verdict(Time::ZERO), Some(Verdict::Split(_))));
    }

    #[test]
    fn a_slow_lookup_takes_no_time_from_the_nodes() {
        let at = Time::from_millis;
        let mut census = Census::new(Time::ZERO, 2, PATIENCE, TIMEOUT);
        census.on_resolved(Time::ZERO, 0, vec![address(0)]);
        census.on_failed(address(0));
        assert_eq!(census.verdict(at(1_000)), Some(Verdict::Unresolved));
        census.on_resolved(at(990), 1, vec![address(1), address(2)]);
        assert_eq!(census.deadline(), at(1_990));
        census.on_hello(at(1_010), address(1), ClusterId::new(0xa));
        assert_eq!(census.deadline(), at(1_260));
    }

    #[test]
    fn a_distant_cluster_gets_more_time() {
        let mut census = Census::new(Time::ZERO, 2, PATIENCE, TIMEOUT);
        census.on_hello(Time::from_millis(400), address(0), ClusterId::new(0xa));
        assert_eq!(census.deadline(), Time::from_millis(800));
    }
}
