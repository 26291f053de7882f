//! Three exchanges on a network that loses, repeats and reorders frames.

use super::*;
use fastrand::Rng;
use synod_redis::subscribers::Kind;

const TIMEOUT: Duration = Duration::from_millis(1500);

/// Node 0 leads.
struct Network {
    nodes: Vec<Exchange>,
    frames: Vec<(usize, usize, SubscriberReport)>,
    loss_percent: u8,
    sent: usize,
    now: Time,
    rng: Rng,
}

fn start(node: usize, run: u64) -> Exchange {
    let others = (0..3).filter(|other| usize::from(*other) != node);
    let peers = Peers {
        own: NodeId(node as u16),
        leader: Some(NodeId(0)),
        voters: (0..3).map(NodeId).collect(),
        links: others.map(|other| (NodeId(other), Link::Open(other.into()))).collect(),
    };
    Exchange { run, peers, ..Exchange::default() }
}

fn channel(name: impl ToString) -> Topic {
    Topic { kind: Kind::Channel, name: name.to_string().into() }
}

impl Network {
    fn new(seed: u64, loss_percent: u8) -> Network {
        let nodes = (0..3).map(|node| start(node, 1)).collect();
        Network { nodes, frames: Vec::new(), loss_percent, sent: 0, now: Time::ZERO, rng: Rng::with_seed(seed) }
    }

    fn tick(&mut self) {
        self.now = self.now + Duration::from_millis(10);
        self.rng.shuffle(&mut self.frames);
        for (from, to, report) in std::mem::take(&mut self.frames) {
            if self.rng.u8(..100) < self.loss_percent {
                self.frames.push((from, to, report.clone()));
            }
            if self.rng.u8(..100) >= self.loss_percent {
                self.nodes[to].on_report(NodeId(from as u16), report, self.now);
            }
        }
        for (from, node) in self.nodes.iter_mut().enumerate().filter(|(_, node)| node.is_due(self.now)) {
            assert!(!node.step(self.now, TIMEOUT).has_lost_lease);
            self.sent += node.outbox.len();
            self.frames.extend(node.outbox.drain(..).map(|(to, report)| (from, to as usize, report)));
        }
    }

    fn link(&mut self, one: u16, other: u16, link: Link) {
        self.nodes[usize::from(one)].peers.links.insert(NodeId(other), link);
        self.nodes[usize::from(other)].peers.links.insert(NodeId(one), link);
    }

    fn verdict(&mut self, node: usize) -> Verdict {
        let verdict = (0..1_000).find_map(|_| {
            self.tick();
            self.nodes[node].take_verdict(1)
        });
        verdict.expect("every wait ends")
    }

    fn confirm(&mut self, node: usize) {
        self.nodes[node].await_counted(1, false, self.now);
        assert_eq!(self.verdict(node), Verdict::Done);
    }

    fn ask(&mut self, node: usize) -> Verdict {
        self.nodes[node].await_current(1, self.now);
        self.verdict(node)
    }

    fn count(&self, node: usize, topic: &Topic) -> usize {
        self.nodes[node].totals.count(topic.kind, &topic.name)
    }
}

#[test]
fn confirmed_counts_are_seen_at_every_node_despite_lost_frames_and_restarts() {
    for seed in 0..20 {
        let mut network = Network::new(seed, 15);
        let mut model = [[0; 4]; 3];
        for step in 2..100 {
            let node = network.rng.usize(..3);
            let name = network.rng.usize(..4);
            let count = network.rng.usize(..3);
            if step % 20 == 0 {
                network.frames.retain(|(from, to, _)| ![*from, *to].contains(&node));
                network.nodes[node] = start(node, step);
                model[node] = [0; 4];
                for _ in 0..300 {
                    network.tick();
                }
            }
            model[node][name] = count;
            network.nodes[node].set(&channel(name), count);
            network.confirm(node);
            let expected: usize = model.iter().map(|counts| counts[name]).sum();
            assert!(network.count(0, &channel(name)) >= count, "seed {seed}, step {step}: at the leader");
            let reader = network.rng.usize(..3);
            assert_eq!(network.ask(reader), Verdict::Done, "seed {seed}, step {step}");
            assert!(network.count(reader, &channel(name)) >= expected, "seed {seed}, step {step}");
        }
        network.loss_percent = 0;
        for _ in 0..100 {
            network.tick();
        }
        for (node, name) in (0..3).flat_map(|node| (0..4).map(move |name| (node, name))) {
            let expected: usize = model.iter().map(|counts| counts[name]).sum();
            assert_eq!(network.count(node, &channel(name)), expected, "seed {seed}");
        }
    }
}

#[test]
fn the_exchange_comes_to_rest_without_subscribers() {
    let mut network = Network::new(1, 0);
    for count in [1, 0] {
        network.nodes[1].set(&channel("a"), count);
        network.confirm(1);
    }
    assert_eq!(network.ask(2), Verdict::Done);
    network.tick();
    let sent = network.sent;
    for _ in 0..2_100 {
        network.tick();
    }
    assert_eq!(network.sent, sent);
    assert!(network.nodes.iter().all(|node| node.deadline().is_none()));
}

#[test]
fn names_beyond_the_limit_of_a_table_are_not_counted_as_absent() {
    let mut network = Network::new(1, 0);
    let topics: Vec<Topic> = (0..800).map(|number| channel(format!("{number:4096}"))).collect();
    for topic in &topics {
        network.nodes[1].set(topic, 2);
    }
    network.confirm(1);
    assert_eq!([&topics[0], &topics[799]].map(|topic| network.count(0, topic)), [2, 0]);
    assert_eq!(network.nodes[0].totals.receivers(Kind::Channel, &topics[799].name), 1);
    assert_eq!(network.ask(2), Verdict::AskPeers);
    network.nodes[1].prefer(&topics[798]);
    network.confirm(1);
    assert_eq!(network.count(0, &topics[798]), 2);
    for topic in &topics[..799] {
        network.nodes[1].set(topic, 0);
    }
    network.confirm(1);
    assert_eq!(network.ask(2), Verdict::Done);
    assert_eq!(network.nodes[2].totals.names(Kind::Channel), [topics[799].name.clone()]);
}

#[test]
fn a_node_that_refuses_only_this_one_is_not_taken_for_dead() {
    let mut network = Network::new(1, 0);
    network.link(1, 2, Link::Absent);
    network.nodes[1].set(&channel("a"), 1);
    network.confirm(1);
    assert_eq!(network.ask(2), Verdict::Unreachable(NodeId(1)));
    network.link(1, 0, Link::Absent);
    assert_eq!(network.ask(2), Verdict::Done);
}

#[test]
fn a_node_that_has_just_started_vouches_for_no_silent_peer() {
    for reader in [0, 2] {
        let mut network = Network::new(1, 0);
        assert_eq!(network.ask(2), Verdict::Done);
        network.link(1, 2, Link::Down);
        network.nodes[1].set(&channel("a"), 1);
        network.confirm(1);
        // Node 1 pauses, and the only other node that knows its subscriber starts again.
        network.nodes[0] = start(0, 2);
        network.nodes[1].step_at = None;
        network.frames.clear();
        network.link(1, 0, Link::Down);
        assert_eq!(network.ask(reader), Verdict::Unreachable(NodeId(1)));
        for _ in 0..1_125 {
            network.tick();
        }
        assert_eq!(network.ask(reader), Verdict::Done);
    }
}

#[test]
fn a_silent_read_replica_delays_no_subscription_and_no_count() {
    let mut network = Network::new(1, 0);
    for node in &mut network.nodes {
        node.peers.voters.truncate(2);
    }
    network.nodes[2].set(&channel("a"), 1);
    network.confirm(2);
    assert_eq!((network.ask(1), network.count(1, &channel("a"))), (Verdict::Done, 1));
    network.nodes[2].set(&channel("a"), 0);
    network.confirm(2);
    assert_eq!((network.ask(1), network.count(1, &channel("a"))), (Verdict::Done, 0));

    for link in network.nodes[2].peers.links.values_mut() {
        *link = Link::Down;
    }
    let began = network.now;
    network.nodes[1].set(&channel("b"), 1);
    network.confirm(1);
    assert_eq!(network.ask(1), Verdict::Done);
    assert!(network.now.since(began) < RENEW_EVERY / 2);
}
