//! A node that is not founded, and the HELLOs of the clusters before and after a restore.

use super::super::*;
use synod_paxos::Slot;
use synod_paxos::membership::MEMBERS_MAX;
use synod_proto::wire::Hello;
use synod_proto::wire::hello::HelloKind;
use synod_proto::wire::hello::{Base, FEATURE_READ_LEASES, cluster_id};

const OWN: NodeId = NodeId(2);
const BACKUP: Base = Base { slot: Slot(9), digest: 7 };

/// A founded cluster that lists [`OWN`].
#[derive(Clone)]
struct Cluster {
    roster: Vec<RosterEntry>,
    config: Announcement,
    lease_ms: u32,
}

impl Cluster {
    /// Nodes 1 to 3 have founded it, with directories whose token is `token`.
    fn new(token: u64, number: u64, voters: &[u16], learners: &[u16]) -> Cluster {
        let incarnation = Incarnation { generation: 1, token };
        let roster = (1..=3).map(|id| RosterEntry { node: NodeId(id), incarnation, base: BACKUP }).collect();
        let [voters, learners] = [voters, learners].map(|ids| ids.iter().copied().map(NodeId).collect());
        Cluster { roster, config: Announcement { number, first: Slot(1), voters, learners }, lease_ms: 0 }
    }

    fn hello_of(&self, id: u16) -> Hello {
        let mut hello = unfounded(NodeId(id), true).hello_to(Some(OWN));
        let HelloKind::Node(peer) = &mut hello.kind else { unreachable!("it is of a node") };
        peer.founded = true;
        peer.roster = self.roster.clone();
        peer.config = Some(self.config.clone());
        peer.base = BACKUP;
        peer.lease_ms = self.lease_ms;
        hello.features |= if self.lease_ms > 0 { FEATURE_READ_LEASES } else { 0 };
        Hello { cluster_id: cluster_id(&hello.cluster_name, &self.roster), ..hello }
    }

    /// Its node `id` dials `node`. Returns what that one writes.
    fn greet(&self, id: u16, node: &mut Identity) -> Records {
        let hello = self.hello_of(id);
        match node.check_hello(&hello) {
            Ok(()) => node.on_hello(NodeId(id), &hello, true, 0),
            Err(_) => Records::new(),
        }
    }

    /// The same cluster, founded by the directory of `node`.
    fn with_founder(mut self, node: &Identity) -> Cluster {
        self.roster[1].incarnation = node.incarnation();
        self
    }
}

fn unfounded(id: NodeId, has_join: bool) -> Identity {
    let listed = if has_join { Vec::new() } else { (1..=3).map(NodeId).collect() };
    Identity::new(&Settings::new(id, listed))
}

fn orders(count: usize) -> Vec<Vec<usize>> {
    let extend = |order: Vec<usize>| (0..count).map(move |at| [&order[..at], &[count - 1], &order[at..]].concat());
    match count {
        0 => vec![Vec::new()],
        _ => orders(count - 1).into_iter().flat_map(extend).collect(),
    }
}

#[test]
fn an_emptied_node_recovers_in_its_own_cluster_whenever_leftovers_of_the_old_one_connect() {
    let new = Cluster::new(0xb, 2, &[1, 2, 3], &[]);
    // The old cluster, and its nodes that still run.
    let leftovers = [
        (Cluster::new(0xa, 5, &[1, 2, 8], &[7]), [7, 7]),
        (Cluster::new(0xa, 5, &[1, 2, 3], &[7]), [1, 7]),
        (Cluster::new(0xa, 2, &[1, 2, 3], &[]), [3, 3]),
        (Cluster::new(0xa, 5, &[1, 2, 3, 4, 5], &[]), [4, 5]),
        (Cluster::new(0xa, 5, &[1, 3, 4], &[2, 7]), [4, 7]),
        (Cluster { lease_ms: 500, ..Cluster::new(0xa, 5, &[1, 2, 3], &[7]) }, [7, 7]),
    ];
    for (old, [first, second]) in &leftovers {
        let hellos = [(old, *first), (old, *second), (&new, 1), (&new, 3)];
        for (order, has_join) in orders(hellos.len()).iter().flat_map(|order| [(order, false), (order, true)]) {
            let mut node = unfounded(OWN, has_join);
            let written = Vec::from_iter(order.iter().flat_map(|at| hellos[*at].0.greet(hellos[*at].1, &mut node)));
            let case = format!("{:?}, order {order:?}: {written:?}", old.config);
            let [Record::Roster(roster), Record::Founded, Record::Life(_)] = written.as_slice() else {
                panic!("{case}");
            };
            assert_eq!((roster, node.members.newest()), (&new.roster, &new.config), "{case}");
        }
    }
}

#[test]
fn a_node_takes_the_read_leases_of_the_cluster_that_it_joins_and_closes_connections_to_the_other() {
    let old = Cluster::new(0xa, 5, &[1, 2, 8], &[7]);
    let new = Cluster { lease_ms: 500, ..Cluster::new(0xb, 2, &[1, 2, 3], &[]) };
    let mut node = unfounded(OWN, true);
    for (cluster, id, unwanted) in [(&old, 7, vec![]), (&new, 1, vec![NodeId(7)]), (&old, 7, vec![NodeId(7)])] {
        assert_eq!(cluster.greet(id, &mut node), []);
        assert_eq!(Vec::from_iter(node.take_unwanted_peers()), unwanted);
    }
    assert_eq!(new.greet(3, &mut node)[..2], [Record::Lease(500), Record::Roster(new.roster)]);
}

#[test]
fn a_slow_founder_joins_its_founding_although_the_old_cluster_has_reported_a_loss() {
    for is_told_in_hello in [true, false] {
        let mut node = unfounded(OWN, true);
        let new = Cluster::new(0xb, 1, &[1, 2, 3], &[]).with_founder(&node);
        node.recover(Record::Roster(new.roster.clone()));
        Cluster::new(0xa, 5, &[1, 2, 3], &[]).greet(3, &mut node);
        assert!(node.lost_state().is_some());
        let written = if is_told_in_hello {
            new.greet(1, &mut node)
        } else {
            node.on_roster(NodeId(1), true, &new.roster, 0)
        };
        assert_eq!((written, node.lost_state()), (vec![Record::Founded], None));
    }
}

#[test]
fn a_node_keeps_a_bounded_number_of_hellos_and_those_of_the_followed_cluster_longest() {
    let new = Cluster::new(0xb, 2, &[1, 2, 3], &[]);
    let mut node = unfounded(OWN, true);
    let crowd = |node: &mut Identity, token| Cluster::new(token, 5, &[1, 2, 3], &[7]).greet(7, node);
    new.greet(1, &mut node);
    for token in 0..10 * MEMBERS_MAX as u64 {
        assert_eq!(crowd(&mut node, 0x100 + token), []);
    }
    assert!(format!("{:?}", node.candidates).matches("NodeHello").count() <= 4 * MEMBERS_MAX);
    assert!(new.greet(3, &mut node).contains(&Record::Roster(new.roster.clone())));
}

#[test]
fn a_restored_directory_joins_only_as_a_founder() {
    let restored = |records: &[Record]| {
        let mut node = unfounded(OWN, true);
        for record in records {
            node.recover(record.clone());
        }
        node.begin_from(Origin::Backup(BACKUP), true).expect("it starts");
        node
    };
    let cluster = Cluster::new(0xa, 2, &[1, 2, 3], &[]);
    let without_founder = Cluster { roster: cluster.roster[..1].to_vec(), ..cluster.clone() };
    for cluster in [&cluster, &without_founder] {
        let mut node = restored(&[]);
        let (_, refusal) = node.check_hello(&cluster.hello_of(1)).expect_err("it would take over later writes");
        assert!(refusal.contains("initialized earlier"), "{refusal}");
        assert_eq!(node.on_roster(NodeId(1), true, &cluster.roster, 0), []);
    }

    let mut slow = restored(&[]);
    assert!(cluster.clone().with_founder(&slow).greet(1, &mut slow).contains(&Record::Founded));

    // A member holds that backup too until its first snapshot: it restarts, and recovers from a damaged log.
    restored(&[Record::Roster(cluster.roster.clone()), Record::Founded]);
    let mut damaged = restored(&[Record::Peer { node: OWN, incarnation: slow.incarnation(), start: Start::default() }]);
    cluster.greet(1, &mut damaged);
    assert!(cluster.greet(3, &mut damaged).contains(&Record::Founded));
}
