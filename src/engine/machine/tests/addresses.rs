//! `advertised-address-needs-proof`: what views show, and which addresses a leader stores.

use super::cluster::Cluster;
use super::upgrade::others;
use crate::machine::Settings;
use std::time::Duration;
use synod_paxos::{MemberRole, NodeId};
use synod_proto::wire::members::NewMember;
use synod_proto::wire::{MembersOp, MembersRequest, MembersView, Outcome, RequestOp, Served};

const ALL: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const FIRST: [&str; 3] = ["node-1:7001", "node-2:7001", "node-3:7001"];
const LONG: Duration = Duration::from_secs(5);

fn ask(cluster: &mut Cluster, op: MembersOp) -> Result<MembersView, String> {
    let leader = cluster.leader();
    let config = cluster.machine(leader).state().configurations().number();
    let request = cluster.request(leader, RequestOp::Members(Box::new(MembersRequest { config, op })));
    cluster.deliver();
    match &cluster.reply(request).expect("it is answered").outcome {
        Outcome::Done(Served::Members(view)) => Ok((**view).clone()),
        outcome => Err(format!("{outcome:?}")),
    }
}

fn shown(cluster: &mut Cluster) -> Vec<String> {
    let view = ask(cluster, MembersOp::List).expect("any node lists the members");
    view.members.into_iter().map(|member| member.address).collect()
}

/// The number of the leader's configuration, and the addresses in it.
fn stored(cluster: &mut Cluster) -> (u64, Vec<String>) {
    let leader = cluster.leader();
    let configurations = cluster.machine(leader).state().configurations();
    let members = configurations.current().into_iter().flat_map(|current| &current.members);
    let addresses = members.map(|member| member.address.clone());
    (configurations.number(), addresses.collect())
}

fn add(node: NodeId, address: &str) -> MembersOp {
    let (address, role) = (address.into(), MemberRole::Voter);
    MembersOp::Change { add: vec![NewMember { node, address, role }], remove: Vec::new() }
}

fn founded() -> Cluster {
    let mut cluster = Cluster::start(&[3, 3, 3]);
    cluster.run(LONG);
    cluster
}

/// A cluster in configuration 2, which has the first addresses.
fn configured() -> Cluster {
    let mut cluster = founded();
    ask(&mut cluster, MembersOp::Prefer(ALL.to_vec())).expect("all are voters");
    cluster.run(LONG);
    cluster
}

fn restart(cluster: &mut Cluster, ids: &[NodeId], adjust: fn(&mut Settings)) {
    cluster.adjust = adjust;
    ids.iter().for_each(|id| cluster.stop_node(*id));
    ids.iter().for_each(|id| cluster.start_node(*id, 3));
    cluster.run(LONG);
}

fn moved(settings: &mut Settings) {
    settings.advertise = format!("new-{}:7001", settings.node.0);
    settings.addresses = ALL.map(|id| (id, format!("new-{}:7001", id.0))).into();
}

/// Restarts all nodes. They stay at their first addresses, whatever they advertise.
fn restart_in_place(cluster: &mut Cluster, adjust: fn(&mut Settings)) {
    cluster.reached_at = ALL.into_iter().zip(FIRST.map(String::from)).collect();
    restart(cluster, &ALL, adjust);
}

fn bad_name(settings: &mut Settings) {
    settings.nodes.clear();
    settings.advertise = format!("bad-{}:7001", settings.node.0);
}

#[test]
fn an_address_that_no_dial_has_reached_is_noted_but_not_stored() {
    let mut cluster = configured();
    restart_in_place(&mut cluster, bad_name);
    assert_eq!(stored(&mut cluster), (2, FIRST.map(String::from).to_vec()));
    for (id, address) in ALL.into_iter().zip(FIRST) {
        let view = ask(&mut cluster, add(id, address)).expect("a request can be repeated");
        let member = &view.members[usize::from(id.0) - 1];
        assert_eq!((view.config, &member.address[..]), (2, address));
        assert_eq!(member.problem, format!("advertises bad-{}:7001", id.0));
    }
}

#[test]
fn configuration_2_has_the_addresses_that_work() {
    let mut cluster = founded();
    restart_in_place(&mut cluster, |settings| {
        bad_name(settings);
        settings.addresses = [(settings.node, format!("node-{}:7001", settings.node.0))].into();
    });
    assert_eq!(stored(&mut cluster), (2, FIRST.map(String::from).to_vec()));
}

#[test]
fn a_leader_with_join_stores_its_own_new_address_only_on_request() {
    let mut cluster = configured();
    restart(&mut cluster, &ALL, |settings| {
        moved(settings);
        settings.nodes.clear();
    });
    let leader = cluster.leader();
    let (at, new) = (usize::from(leader.0) - 1, format!("new-{}:7001", leader.0));
    assert_eq!(stored(&mut cluster).1[at], FIRST[at]);
    ask(&mut cluster, add(leader, &new)).expect("it advertises that");
    cluster.run(LONG);
    assert_eq!(stored(&mut cluster).1, ["new-1:7001", "new-2:7001", "new-3:7001"]);
}

#[test]
fn configuration_1_stays_until_a_member_has_no_list_and_a_minority_may_be_down_then() {
    let mut cluster = founded();
    assert_eq!(stored(&mut cluster).0, 1);
    let [one, other] = others(cluster.leader());
    cluster.stop_node(other);
    restart(&mut cluster, &[one], |settings| settings.nodes.clear());
    assert_eq!(stored(&mut cluster), (2, FIRST.map(String::from).to_vec()));
}

#[test]
fn members_that_have_moved_are_shown_and_stored_there_once() {
    let mut cluster = configured();
    restart(&mut cluster, &ALL, moved);
    let new = ["new-1:7001", "new-2:7001", "new-3:7001"];
    assert_eq!(shown(&mut cluster), new);
    let (number, addresses) = stored(&mut cluster);
    assert_eq!(addresses, new);
    cluster.run(4 * LONG);
    assert_eq!(stored(&mut cluster).0, number);
}

#[test]
fn wildcard_loopback_and_shared_addresses_are_neither_shown_nor_stored() {
    let mut cluster = configured();
    let adjustments: [fn(&mut Settings); 5] = [
        |settings| settings.advertise = format!("127.0.0.1:700{}", settings.node.0),
        |settings| settings.advertise = format!("localhost:700{}", settings.node.0),
        |settings| settings.advertise = format!("0.0.0.0:700{}", settings.node.0),
        |settings| settings.advertise = format!("[::]:700{}", settings.node.0),
        |settings| settings.advertise = "balancer:7001".into(),
    ];
    for adjust in adjustments {
        restart(&mut cluster, &ALL, adjust);
        assert_eq!(shown(&mut cluster), FIRST);
        assert_eq!(stored(&mut cluster).0, 2);
    }
}

#[test]
fn a_move_during_a_change_is_shown_at_once_and_stored_with_its_end() {
    let mut cluster = configured();
    ask(&mut cluster, add(NodeId(4), "node-4:7001")).expect("it waits for n4");
    restart(&mut cluster, &[NodeId(2)], moved);
    assert_eq!(shown(&mut cluster)[1], "new-2:7001");
    assert_eq!(stored(&mut cluster).0, 3);
    ask(&mut cluster, MembersOp::Cancel).expect("it still waits");
    cluster.run(LONG);
    let (number, addresses) = stored(&mut cluster);
    assert_eq!((number, &addresses[1][..]), (4, "new-2:7001"));
}

#[test]
fn only_a_member_that_is_down_can_be_given_another_address() {
    let mut cluster = configured();
    let refusal = ask(&mut cluster, add(NodeId(2), "node-5:7001")).expect_err("the id is mistyped");
    assert!(refusal.contains("n2 is running at node-2:7001"), "{refusal}");
    cluster.stop_node(NodeId(2));
    cluster.run(LONG);
    ask(&mut cluster, add(NodeId(2), "node-5:7001")).expect("it may start there");
    cluster.run(LONG);
    assert_eq!(stored(&mut cluster).1[1], "node-5:7001");
    restart(&mut cluster, &[NodeId(2)], |_| {});
    assert_eq!(stored(&mut cluster).1, FIRST, "the address was wrong");
}
