//! What nodes ask each other for traces and for the page, at real nodes.

use crate::support::{PATIENCE, TestCluster, http_get, http_post, start_cluster};
use serde_json::Value;

/// All nodes in the trace that node `id` shows, once each of them reports or is in `missing`.
fn nodes_seen_from(cluster: &mut TestCluster, id: u16, missing: &[u16]) -> Vec<Value> {
    let mut nodes = Vec::new();
    let are_seen = cluster.wait_until(PATIENCE, |cluster| {
        let (code, text) = http_get(cluster.debug_address(id), "/trace.json?events=200", "localhost");
        assert_eq!(code, 200, "{text}");
        let mut trace: Value = serde_json::from_str(&text).unwrap();
        assert_eq!(trace["viewpoint"], id);
        let mut messages = trace["messages"].as_array().unwrap().iter();
        let has_heartbeats = messages.any(|message| message["kind"] == "HEARTBEAT");
        nodes = serde_json::from_value(trace["nodes"].take()).unwrap();
        let is_expected = |node: &Value| node["up"] != missing.iter().any(|id| node["id"] == *id);
        has_heartbeats && nodes.iter().all(is_expected)
    });
    assert!(are_seen, "{nodes:?}");
    nodes
}

/// Has the page of node `at` send a command. Returns what the node that it names has replied.
fn send(cluster: &TestCluster, at: u16, command: &str) -> Value {
    let (code, text) = http_post(cluster.nodes.debug_address(at), "/do", command);
    assert_eq!(code, 200, "{command}: {text}");
    serde_json::from_str(&text).unwrap()
}

#[test]
fn every_node_collects_the_reports_of_all_nodes_and_names_those_that_are_missing() {
    let mut cluster = start_cluster(3, &[]);
    for id in 1..=3 {
        let nodes = nodes_seen_from(&mut cluster, id, &[]);
        for (node, place) in nodes.iter().zip(1..) {
            assert_eq!((&node["id"], &node["problem"]), (&place.into(), &Value::Null), "{node}");
            assert_eq!(node["page"], cluster.nodes.debug_address(place).to_string());
        }
        assert_eq!(nodes.len(), 3);
    }
    cluster.nodes.kill_node(3);
    let nodes = nodes_seen_from(&mut cluster, 1, &[3]);
    assert!(nodes[1]["status"].is_object() && nodes[2]["problem"].is_string(), "{nodes:?}");
    assert_eq!(nodes[2]["page"], cluster.nodes.debug_address(3).to_string());
}

#[test]
fn the_page_has_each_node_carry_out_its_commands() {
    let mut cluster = start_cluster(3, &["--allow-faults"]);
    let leader = cluster.wait_for_leader();
    let follower = leader % 3 + 1;
    let is_done = cluster.wait_until(PATIENCE, |nodes| {
        let body = format!("{leader} put color blue");
        http_post(nodes.debug_address(follower), "/do", &body).1.contains("\"code\":null")
    });
    assert!(is_done);
    for node in 1..=3 {
        let found = send(&cluster, follower, &format!("{node} get color"));
        assert_eq!((&found["node"], &found["reply"]["value"]), (&node.into(), &"blue".into()));
    }
    let missing = send(&cluster, leader, &format!("{follower} get nothing"));
    assert_eq!(missing["code"], "not_found");

    // A node that is cut off can still be seen, and be healed.
    let cut = send(&cluster, leader, &format!("{follower} fault isolate 1m"));
    assert!(cut["reply"]["faults"][0].as_str().unwrap().starts_with("isolate"), "{cut}");
    let seen = &nodes_seen_from(&mut cluster, leader, &[])[usize::from(follower) - 1];
    assert!(seen["status"]["faults"][0].as_str().unwrap().starts_with("isolate"), "{seen}");
    let healed = send(&cluster, leader, &format!("{follower} fault clear"));
    assert_eq!(healed["reply"]["faults"], Value::Array(Vec::new()));

    // The connection ends before the node can reply.
    let (code, text) = http_post(cluster.nodes.debug_address(leader), "/do", &format!("{follower} fault crash"));
    assert!(code == 504 && text.contains("closed"), "{text}");
}

#[test]
fn two_nodes_duel_and_the_cluster_recovers() {
    let mut cluster = start_cluster(3, &["--allow-faults"]);
    let round = |nodes: &synod_cluster::local::LocalCluster| {
        let status = nodes.status(3)?;
        status["promised"].as_str()?.split('.').next()?.parse::<u64>().ok()
    };
    let before = round(&cluster.nodes).unwrap_or_default();
    for node in [1, 2] {
        let begun = send(&cluster, node, &format!("{node} fault duel 5m"));
        assert!(begun["reply"]["faults"][0].as_str().unwrap().starts_with("duel"), "{begun}");
    }
    let climbs = cluster.wait_until(PATIENCE, |nodes| round(nodes).is_some_and(|round| round >= before + 5));
    assert!(climbs, "the ballots do not climb");
    for node in [1, 2] {
        send(&cluster, node, &format!("{node} fault clear"));
    }
    let is_done = cluster.wait_until(PATIENCE, |nodes| {
        let is_over = |id| nodes.status(id).is_some_and(|status| status["faults"] == Value::Array(Vec::new()));
        [1, 2].into_iter().all(is_over)
            && http_post(nodes.debug_address(3), "/do", "3 put color blue").1.contains("\"code\":null")
    });
    assert!(is_done, "no write is done after the duel");
    cluster.wait_for_leader();
}
