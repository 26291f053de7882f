//! Tests of one identity with hand-made records and HELLOs.

mod two_clusters;

use super::*;
use synod_proto::wire::Hello;
use synod_proto::wire::hello::Base;
use synod_proto::wire::hello::HelloKind;
use synod_proto::wire::message::ErrorCode;

const LENGTH: Duration = Duration::from_millis(646);
const OWN: NodeId = NodeId(1);
const PEER: NodeId = NodeId(2);
const ALL: [NodeId; 3] = [OWN, PEER, NodeId(3)];

/// A node of three, started with leases, after the recovery of these records.
fn recovered(read_back: impl IntoIterator<Item = Record>) -> Identity {
    let mut identity = identity_of(OWN);
    for record in read_back {
        identity.recover(record);
    }
    identity
}

fn identity_of(node: NodeId) -> Identity {
    let mut settings = Settings::new(node, ALL.to_vec());
    settings.read_lease = LENGTH;
    Identity::new(&settings)
}

/// The HELLO of a peer that knows the cluster as initialized with an older incarnation of this node.
fn hello_of_founded_peer() -> Hello {
    let roster = ALL.map(|node| RosterEntry {
        node,
        incarnation: Incarnation { generation: 0, token: 100 + u64::from(node.0) },
        base: Base::default(),
    });
    let mut peer = identity_of(PEER);
    for record in [Record::Lease(646), Record::Roster(roster.to_vec()), Record::Founded] {
        peer.recover(record);
    }
    peer.hello_to(Some(OWN))
}

/// Older builds write the length of leases when they meet the first founded peer, and the roster later, with the new
/// incarnation. A checkpoint between the two must repeat the length: otherwise the next start takes the cluster for one
/// without leases.
#[test]
fn a_checkpoint_between_the_length_of_leases_and_the_roster_carries_the_length() {
    let hello = hello_of_founded_peer();
    let HelloKind::Node(peer) = &hello.kind else { unreachable!("it is of a node") };
    assert!(peer.founded && peer.lease_ms == 646);

    let carried = recovered([Record::Lease(646)]).carried(None);
    let behind_it = [Record::Roster(peer.roster.clone()), Record::Founded];
    let again = recovered(carried.into_iter().chain(behind_it));
    assert_eq!(again.check_options(), Ok(()));
    assert_eq!(again.read_lease_length(), LENGTH);
}

#[test]
fn a_hello_that_was_meant_for_another_node_is_refused() {
    let HelloKind::Node(founded) = hello_of_founded_peer().kind else { unreachable!("it is of a node") };
    let meant = NodeId(3);
    let incarnation = founded.roster[2].incarnation;
    let start = Start::default();
    let records = [Record::Lease(646), Record::Roster(founded.roster), Record::Founded];
    let mut peer = identity_of(PEER);
    let met = Record::Peer { node: meant, incarnation, start };
    for record in records.iter().cloned().chain([met]) {
        peer.recover(record);
    }
    let refusal = (ErrorCode::UnknownNode, "n1 answers at the address that n2 has for n3".into());
    assert_eq!(recovered(records).check_hello(&peer.hello_to(Some(meant))), Err(refusal));
}

#[test]
fn a_length_that_stands_behind_the_roster_is_the_length() {
    let roster = Record::Roster(Vec::new());
    assert_eq!(recovered([roster.clone()]).read_lease_length(), Duration::ZERO);
    assert_eq!(recovered([roster.clone(), Record::Lease(646), roster]).read_lease_length(), LENGTH);
}

#[test]
fn a_node_of_another_cluster_does_not_replace_the_address_of_a_peer() {
    let mut identity = identity_of(OWN);
    let advertising = |address: &str| {
        let mut hello = identity_of(PEER).hello_to(Some(OWN));
        if let HelloKind::Node(node) = &mut hello.kind {
            node.advertise = address.into();
        }
        hello
    };
    identity.on_hello(PEER, &advertising("peer:7001"), false, 0);
    let other = Hello { cluster_name: "other".into(), ..advertising("stranger:7001") };
    identity.on_hello(PEER, &other, false, 0);
    assert_eq!(&*identity.address_of(PEER), "peer:7001");
}
