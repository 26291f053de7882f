//! The list of nodes that any node gives to clients.

use super::cluster::Cluster;
use synod_paxos::NodeId;
use synod_proto::wire::nodes::{NodeList, NodeRole};
use synod_proto::wire::{Outcome, RequestOp, Served};

fn list(cluster: &mut Cluster, at: NodeId) -> NodeList {
    let request = cluster.request(at, RequestOp::Nodes);
    cluster.deliver();
    match &cluster.reply(request).expect("it is answered at once").outcome {
        Outcome::Done(Served::Nodes(list)) => list.clone(),
        outcome => panic!("{outcome:?}"),
    }
}

#[test]
fn any_node_lists_the_members_also_without_a_quorum() {
    let mut cluster = Cluster::start(&[2, 2, 2]);
    let leader = cluster.leader();
    cluster.run(std::time::Duration::from_millis(60)); // until the followers have applied the version
    let [one, other] = super::upgrade::others(leader);
    for at in [leader, one] {
        let found = list(&mut cluster, at);
        assert_eq!((found.version, found.config), (2, 1));
        let ids: Vec<u16> = found.nodes.iter().map(|node| node.node.0).collect();
        assert_eq!(ids, [1, 2, 3]);
        for node in &found.nodes {
            assert_eq!(node.role == NodeRole::Leader, node.node == leader);
            assert_eq!(node.advertise, format!("node-{}:7001", node.node.0));
            assert_eq!(node.debug, format!("node-{}:7101", node.node.0));
        }
    }
    cluster.stop_node(leader);
    cluster.stop_node(other);
    cluster.run(std::time::Duration::from_secs(3));
    let found = list(&mut cluster, one);
    assert!(found.nodes.iter().all(|node| node.role != NodeRole::Leader), "{found:?}");
    assert_eq!(found.nodes.len(), 3);
}
