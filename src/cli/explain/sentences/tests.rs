//! Writes with known times.

use super::*;
use serde_json::{Value, json};
use synod_gateway::trace::joined::{Message, Note, Step};
use synod_gateway::trace::report::{Report, Times};
use synod_paxos::Slot;

fn node(id: u16, sync_us: u64) -> Node {
    let times = |p50| Times { p50: Some(p50), ..Times::default() };
    let status = json!({ "voters": [1, 2, 3] });
    Node { id: NodeId(id), status, sync_us: times(sync_us), write_us: times(2500), ..Node::default() }
}

fn step(at_us: Micros, node: u16, what: Stage) -> Step {
    let node = NodeId(node);
    Step { at_us, node, what }
}

/// A put at node 1, which leads. Node 2 needs `sync_us` to store it, and node 3 is down.
fn slow_write(sync_us: Micros) -> Trace {
    let synced_us = 1400 + sync_us;
    let request = Request {
        node: NodeId(1),
        at_us: 1000,
        took_us: (sync_us + 1000) as u64,
        connection: 7,
        request: 1,
        op: "put".into(),
        key: Some(b"color".to_vec()),
        keys: 1,
        outcome: "done".into(),
        slot: Some(Slot(8)),
        forwarded_to: None,
        steps: vec![
            step(1000, 1, Stage::Received),
            step(1100, 1, Stage::AcceptSent),
            step(1400, 2, Stage::AcceptReceived),
            step(3100, 1, Stage::Synced),
            step(synced_us, 2, Stage::Synced),
            step(synced_us + 200, 2, Stage::VoteReceived),
            step(synced_us + 210, 1, Stage::Chosen),
            step(synced_us + 300, 1, Stage::Applied),
            step(synced_us + 600, 1, Stage::Answered),
        ],
    };
    Trace {
        viewpoint: NodeId(1),
        now_us: 9_000_000,
        nodes: vec![node(1, 2000), node(2, 2000), Node { problem: Some("it is down".into()), ..node(3, 0) }],
        requests: vec![request],
        ..Trace::default()
    }
}

#[test]
fn a_slow_sync_is_named_with_its_median() {
    let lines = explain(&slow_write(1_800_000), Some(b"color"));
    assert_eq!(
        lines,
        [
            "put \"color\" reached node 1 9 s ago, and was answered after 1.8 s; the median of writes there is 2.5 ms.",
            "Node 1 proposed it in slot 8 after 100 µs. 2 of 3 nodes had to store it, which took 1.8 s: the last that was \
             needed was node 2.",
            "Node 2 took 1.8 s to sync, its median is 2 ms.",
            "Node 3 gave no report: it is down.",
        ]
    );
}

#[test]
fn a_vote_that_waits_behind_a_blocking_sync_counts_as_disk_time() {
    let mut trace = slow_write(400_000);
    trace.requests[0].steps[3].at_us = 401_500; // the leader's sync ends just before it reads the vote
    trace.requests[0].steps[4].at_us = 1_600;
    let blocked = "ACCEPTED waited 400 ms for the disk of node 1, which was blocked in a sync.";
    assert_eq!(explain(&trace, None)[2], blocked);

    // A node that reads other messages meanwhile syncs in the background.
    trace.messages = vec![Message {
        from: NodeId(2),
        to: NodeId(1),
        kind: "HEARTBEAT_ACK".into(),
        ballot: None,
        slot: None,
        last_slot: None,
        request: None,
        sent_us: Some(1_000),
        received_us: Some(200_000),
        state: Delivery::Ok,
        reason: None,
        says: None,
    }];
    assert_eq!(explain(&trace, None)[2], "ACCEPTED took 400 ms from node 2 to node 1.");
}

#[test]
fn refused_and_unknown_writes_name_the_next_step() {
    let mut trace = slow_write(1000);
    let first = trace.requests[0].clone();
    for (place, outcome) in ["no_leader", "no_leader", "leader_lost"].into_iter().enumerate() {
        trace.requests[place].outcome = outcome.into();
        let at_us = 1000 + 100_000 * (place as Micros + 1);
        trace.requests.push(Request { at_us, ..first.clone() });
    }
    trace.requests.pop();
    let lines = explain(&trace, None);
    assert_eq!(lines[1], "2 attempts in the 200 ms before ended as no_leader.");
    assert!(lines[2].starts_with("Its outcome is unknown: the leader was lost"), "{lines:#?}");
    assert!(lines[3].contains("synod settle TOKEN"), "{lines:#?}");
    trace.requests.pop();
    let lines = explain(&trace, Some(b"color"));
    assert!(lines[2].starts_with("Nothing was done, because the node knew no leader. Try again"), "{lines:#?}");
}

#[test]
fn every_code_of_an_outcome_is_explained_once() {
    let codes = synod_proto::wire::Code::ALL.iter().filter(|code| **code != synod_proto::wire::Code::Other);
    for code in codes {
        let refusals = REFUSALS.iter().filter(|refusal| refusal.code == code.name()).count();
        let unknown = UNKNOWN.iter().filter(|(unknown, _)| *unknown == code.name()).count();
        assert_eq!((refusals, unknown), if code.is_unknown() { (0, 1) } else { (1, 0) }, "{code:?}");
    }
}

#[test]
fn what_happened_meanwhile_is_told() {
    let mut trace = slow_write(1000);
    trace.nodes[1].status = json!({ "faults": ["slow-sync 50ms 10s, 9s left"] });
    trace.notes = vec![Note { node: NodeId(2), at_us: 1500, text: "follower of n1, ballot=1.1".into() }];
    trace.messages = vec![Message {
        says: None,
        from: NodeId(1),
        to: NodeId(3),
        kind: "ACCEPT".into(),
        ballot: None,
        slot: Some(Slot(8)),
        last_slot: None,
        request: None,
        sent_us: Some(1100),
        received_us: None,
        state: Delivery::Lost,
        reason: Some("no link".into()),
    }];
    let lines = explain(&trace, Some(b"color"));
    for expected in [
        "Node 2 has an injected fault now: slow-sync 50ms 10s, 9s left.",
        "ACCEPT from node 1 to node 3 was lost: no link.",
        "After 500 µs, node 2 reported: follower of n1, ballot=1.1.",
    ] {
        assert!(lines.iter().any(|line| line == expected), "{expected}: {lines:#?}");
    }
}

#[test]
fn an_unknown_key_is_answered_with_how_far_the_trace_reaches() {
    let lines = explain(&slow_write(1000), Some(b"<img onerror=x>"));
    assert_eq!(
        lines,
        [
            "No request for \"<img onerror=x>\" is in the trace, but node 3 did not answer. The oldest that the nodes remember \
          arrived 9 s ago."
        ]
    );
}

#[test]
fn times_have_two_or_three_digits() {
    for (us, text) in [
        (0, "0 µs"),
        (999, "999 µs"),
        (2000, "2 ms"),
        (2140, "2.1 ms"),
        (999_600, "1 s"),
        (1_800_000, "1.8 s"),
        (90_000_000, "90 s"),
        (600_000_000, "10 min"),
        (9_000_000_000, "2.5 h"),
    ] {
        assert_eq!(short_time(us), text);
    }
}

#[test]
fn a_slow_and_a_repeated_write_of_a_real_cluster_are_explained() {
    let all: Value = serde_json::from_str(include_str!("../../../gateway/trace/three_nodes.json")).unwrap();
    let reports = all["reports"].as_array().unwrap().iter();
    let reports: Vec<Report> = reports.map(|report| Report::from_json(report).unwrap()).collect();
    let trace = Trace::join(&reports, NodeId(1));
    let slow = explain(&trace, Some(b"size"));
    let is_reason = |line: &String| line.starts_with("Node 2 took 270 ms to sync, its median is");
    assert!(slow.iter().any(is_reason), "{slow:#?}");
    let repeated = explain(&trace, Some(b"color"));
    assert_eq!(repeated[1], "8 attempts in the 1.5 s before ended as leader_lost, no_leader.", "{repeated:#?}");
}
