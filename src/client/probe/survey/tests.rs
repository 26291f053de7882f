use super::*;
use synod_paxos::{Announcement, Incarnation};
use synod_proto::wire::hello::NodeHello;

/// The address, whether it is an endpoint, and the node and cluster id that answer there.
type Answer = (&'static str, bool, Option<(u16, u64)>);

/// A survey of the members 1 to 3 at the addresses `m1` to `m3`.
fn survey(answers: &[Answer]) -> Survey {
    let mut survey = Survey::new(PROBE_TIMEOUT, &Security::default());
    survey.learn(Some(1), members(&[1, 2, 3]));
    let refused = || ContactError::from(io::Error::from(ErrorKind::ConnectionRefused));
    let contact = |(node, id)| Contact {
        hello: NodeHello { founded: true, version: 3, ..NodeHello::new(NodeId(node), Incarnation::default(), "") },
        cluster: Cluster { name: "synod".into(), id },
        source: Err(refused()),
    };
    survey.probes.extend(answers.iter().map(|&(address, is_endpoint, answer)| Probe {
        dial: 0,
        address: address.into(),
        resolved: None,
        is_endpoint,
        is_asked: true,
        contact: answer.map(contact).ok_or_else(refused),
    }));
    survey
}

fn members(ids: &[u16]) -> impl Iterator<Item = (NodeId, String)> {
    ids.iter().map(|id| (NodeId(*id), format!("m{id}")))
}

/// The direct way to a node or the reason against it, and the relays.
fn ways(survey: &Survey, node: u16) -> (String, Vec<String>) {
    let routes = survey.routes(NodeId(node));
    let direct = routes.direct.map_or_else(|error| error.reason, |entry| entry.address);
    (direct, routes.relays.into_iter().map(|entry| entry.address).collect())
}

#[test]
fn a_members_address_counts_only_if_that_node_of_this_cluster_answers() {
    for (answer, expected) in [
        (Some((2, 7)), "m2"),
        (Some((1, 7)), "m2 leads to node 1"),
        (Some((2, 8)), "m2 leads to node 2 of another cluster"),
        (Some((2, 0)), "m2 leads to node 2 of another cluster"),
        (None, "connection refused"),
    ] {
        let (direct, relays) = ways(&survey(&[("tunnel", true, Some((1, 7))), ("m2", false, answer)]), 2);
        assert_eq!(direct.split(" (").next(), Some(expected));
        assert_eq!(relays[0], "tunnel");
    }
}

#[test]
fn a_pin_decides_the_cluster_and_without_one_a_tie_is_a_split() {
    let mut tie = survey(&[("m1", true, Some((1, 8))), ("m2", true, Some((1, 7)))]);
    assert!(tie.split().is_some_and(|words| words.contains("7 at m2; ")));
    let pinned = |id| Security::default().with_cluster_id(ClusterId::new(id).unwrap());
    tie.security = pinned(7);
    assert_eq!((tie.split(), ways(&tie, 1).0), (None, "m2".into()));
    assert!(tie.check_pin().is_ok());
    tie.security = pinned(9);
    assert!(tie.check_pin().is_err() && tie.own().next().is_none());
}

#[test]
fn a_second_cluster_has_a_quarter_of_the_timeout_to_answer() {
    let mut late = survey(&[("m2", true, Some((1, 8)))]);
    let contact = late.probes.remove(0).contact.unwrap();
    let mut survey = survey(&[("m2", true, None), ("m1", true, Some((1, 7)))]);
    survey.pending = 1;
    survey.timeout = Duration::from_secs(400);
    let sender = survey.arrivals.0.clone();
    thread::spawn(move || {
        thread::sleep(Duration::from_millis(200));
        sender.send((0, Ok(vec![(([127, 0, 0, 1], 1).into(), contact)])))
    });
    survey.wait(|survey| survey.probe_of(NodeId(1)).is_some());
    assert!(survey.split().is_some());
}

#[test]
fn the_cluster_is_that_of_most_endpoints() {
    let mixed = survey(&[("m1", true, Some((1, 8))), ("m2", true, Some((2, 7))), ("m3", true, Some((3, 7)))]);
    assert!(mixed.stray_endpoints()[0].starts_with("m1: node 1 of another cluster"));
    assert_eq!(ways(&mixed, 2), ("m2".into(), vec!["m3".into()]));

    // Nodes with empty directories have no cluster id yet.
    let wiped = survey(&[("m1", true, Some((1, 0))), ("m2", true, Some((2, 0))), ("m3", true, Some((3, 7)))]);
    assert_eq!(wiped.cluster().map(|cluster| cluster.id), Some(7));
    assert!(wiped.stray_endpoints().is_empty());
}

#[test]
fn the_newest_configuration_names_the_members() {
    let mut survey = survey(&[("m1", true, Some((1, 7)))]);
    survey.learn(Some(3), [(NodeId(2), String::new()), (NodeId(40), "m40".into())].into_iter());
    survey.learn(Some(2), members(&[1, 2, 9]));
    survey.learn(Some(3), members(&[2, 40]));
    assert_eq!(survey.members, members(&[2, 40]).collect());
    assert_eq!(survey.stray_endpoints(), ["m1: node 1 is not a member"]);
    assert!(matches!(survey.open(NodeId(3)), Err(DebugError::NoSuchNode { .. })));
}

#[test]
fn without_a_node_list_the_hello_names_the_members() {
    let mut survey = survey(&[("m1", true, Some((1, 7)))]);
    survey.config = None;
    survey.members = BTreeMap::new();
    let hello = &mut survey.probes[0].contact.as_mut().unwrap().hello;
    hello.listed = vec![NodeId(1), NodeId(2)];
    hello.config =
        Some(Announcement { number: 4, voters: vec![NodeId(1)], learners: vec![NodeId(9)], ..Announcement::default() });
    survey.complete().unwrap();
    assert_eq!(survey.members(), [NodeId(1), NodeId(9)]);
}

#[test]
fn endpoints_keep_their_order_and_each_other_member_has_one_row() {
    let survey = survey(&[
        ("nowhere", true, None),
        ("m3", true, None),
        ("tunnel", true, Some((2, 7))),
        ("m1", false, Some((2, 7))),
    ]);
    let rows = survey.rows(vec![Ok(Value::Null); 4]);
    let rows: Vec<_> = rows.iter().map(|row| (row.id.map(|id| id.0), &*row.address)).collect();
    assert_eq!(rows, [(None, "nowhere"), (Some(3), "m3"), (Some(2), "tunnel"), (Some(1), "m1")]);
}
