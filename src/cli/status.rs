//! `synod status`: one row for each endpoint, and one for each member that is not among them. Below is the diagnosis.

use super::diagnosis::{self, Finding, STATUS_TIMEOUT, check};
use super::quota::Usage;
use super::table::table;
use super::{CliResult, Exit, Global, Output, cache, sick_nodes};
use serde_json::{Value, json};
use std::fmt::Display;
use std::io;
use std::time::Duration;
use synod_client::probe::{NoStatus, NodeStatus};
use synod_client::status::StatusView;
use synod_command::console::{counted, print};
use synod_command::text::escape;

/// The columns that fit a terminal of 80 characters; `--output json` has everything.
const COLUMNS: [&str; 9] = ["id", "address", "role", "leader", "ballot", "applied", "lag", "peers", "note"];

/// By default, the delays between nodes cover 1.6 s. So a single stall no longer shows after this time.
const SECOND_LOOK_AFTER: Duration = Duration::from_secs(2);

/// The reply of one node.
pub(super) type Answer = Result<StatusView, NoStatus>;

/// Prints the table and the diagnosis. The exit code tells whether the cluster has a quorum.
pub(super) fn execute(global: &Global) -> CliResult {
    let nodes = global.survey(STATUS_TIMEOUT)?.statuses()?;
    let own = nodes.iter().filter(|node| node.stray.is_none());
    let answers: Vec<Answer> = own.map(NodeStatus::view).collect();
    let diagnosis = diagnosis::of(global, &nodes)?;
    let sick = lastingly_sick(global, &nodes)?;

    let text = match global.output {
        Output::Json => {
            let mut object = as_json(&nodes);
            object["slow_nodes"] = sick.iter().filter_map(|found| found.node).collect();
            escape::json_line(diagnosis::added_to(object, diagnosis.as_ref()))
        }
        Output::Text => {
            let sick_lines = sick.iter().map(|found| format!("n{}: {}", cell(found.node), found.lines()));
            let lines = [
                cluster_id(&answers),
                no_quorum(&answers),
                upgrade(&answers),
                tls(&answers),
                cache::eviction(answers.iter().flatten()).map(|found| found.lines()),
                quota(&answers),
                Some(sick_lines.collect()),
            ];
            table(&rows(&nodes))
                + &lines.into_iter().flatten().collect::<String>()
                + &diagnosis::text(diagnosis.as_ref())
        }
    };
    print(text.as_bytes())?;

    Ok(if nodes.iter().all(|node| node.answer.is_err()) {
        Exit::Unreachable
    } else if has_quorum(&answers) {
        Exit::Done
    } else {
        Exit::No
    })
}

/// The nodes that seem sick in this survey, and again in a later one.
fn lastingly_sick(global: &Global, nodes: &[NodeStatus]) -> io::Result<Vec<Finding>> {
    let find = |nodes: &[NodeStatus]| {
        let statuses = Vec::from_iter(nodes.iter().filter(|node| node.stray.is_none()).flat_map(NodeStatus::view));
        sick_nodes::find(&Vec::from_iter(&statuses))
    };
    let mut sick = find(nodes);
    if !sick.is_empty() {
        std::thread::sleep(SECOND_LOOK_AFTER.min(global.timeout));
        let later = find(&global.survey(STATUS_TIMEOUT)?.statuses()?);
        sick.retain(|found| later.iter().any(|again| again.node == found.node));
    }
    Ok(sick)
}

fn as_json(nodes: &[NodeStatus]) -> Value {
    let nodes = nodes.iter().map(|node| {
        let mut object = json!({ "endpoint": node.address, "id": node.id.map(|id| id.0) });
        match &node.answer {
            Ok(status) => object["status"] = status.clone(),
            Err(error) => object["error"] = error.to_string().into(),
        }
        if let Some((via, error)) = &node.via {
            object["via"] = via.0.into();
            object["error"] = error.to_string().into();
        }
        if let Some(stray) = &node.stray {
            object["not_a_member"] = stray.reason.as_str().into();
        }
        object
    });
    json!({ "nodes": nodes.collect::<Vec<_>>() })
}

fn rows(nodes: &[NodeStatus]) -> Vec<Vec<String>> {
    let applied = |node: &NodeStatus| match node.view() {
        Ok(status) if node.stray.is_none() => Some(status.applied),
        _ => None,
    };
    let furthest = nodes.iter().filter_map(applied).max().unwrap_or(0);

    let mut rows = vec![COLUMNS.map(String::from).to_vec()];
    for node in nodes {
        let id = node.id.map_or("-".into(), |id| id.0.to_string());
        let address = if node.address.is_empty() { "-" } else { &node.address };
        let mut row = vec![id, address.to_owned()];
        match &node.view() {
            Ok(status) => row.extend(cells(node, status, applied(node).map(|applied| furthest - applied))),
            Err(error) => row.push(failure_cell(error)),
        }
        rows.push(row);
    }
    rows
}

fn failure_cell(why: &NoStatus) -> String {
    match why {
        NoStatus::Down(reason) => format!("down: {reason}"),
        other => format!("no answer: {}", other.reason()),
    }
}

/// The cells after the address.
fn cells(node: &NodeStatus, status: &StatusView, lag: Option<u64>) -> [String; 7] {
    let mut notes = check(status).notes;
    notes.extend(node.stray.as_ref().map(|stray| stray.reason.clone()));
    notes.extend(node.via.as_ref().map(|(via, why)| format!("asked through {via} ({})", why.reason())));

    [
        status.role.clone(),
        cell(status.leader),
        cell(&status.ballot),
        status.applied.to_string(),
        cell(lag),
        cell(&status.peers_up),
        if notes.is_empty() { "-".into() } else { notes.join("; ") },
    ]
}

/// Whether a node leads a majority, or hears from such a leader.
fn has_quorum(answers: &[Answer]) -> bool {
    answers.iter().flatten().any(|status| status.has_quorum)
}

/// The line with the id for `--cluster-id`.
fn cluster_id(answers: &[Answer]) -> Option<String> {
    let founded = answers.iter().flatten().find(|status| status.founded)?;
    Some(format!("cluster id: {}\n", founded.cluster_id))
}

/// A line about a cluster that cannot serve.
fn no_quorum(answers: &[Answer]) -> Option<String> {
    let up = answers.iter().flatten().count();
    let all = answers.len();
    let line = format!("no quorum: no node that answers ({up} of {all}) can serve reads or writes\n");
    (up > 0 && !has_quorum(answers)).then_some(line)
}

/// The lines about a quota that is nearly full, or that may be full without this user seeing it.
fn quota(answers: &[Answer]) -> Option<String> {
    if let Some(usage) = Usage::fullest(answers.iter().flatten()) {
        return usage.is_high().then(|| usage.finding().lines());
    }
    let is_hidden = |status: &StatusView| status.quota_bytes.is_some() && status.quota_used_bytes.is_none();
    answers.iter().flatten().any(is_hidden).then(|| "this user may not see how full the memory quota is\n".into())
}

/// A line about the newest version of the protocol, if a node knows it and none uses it yet.
pub(super) fn upgrade(answers: &[Answer]) -> Option<String> {
    let nodes = || answers.iter().flatten().filter(|status| status.founded);
    let newest = nodes().filter_map(|status| status.protocol_version_max).max()?;
    if nodes().any(|status| status.protocol_version == Some(newest)) {
        return None;
    }

    let knows = |status: &&StatusView| status.protocol_version_max == Some(newest);
    let proposed = nodes().find(|status| status.upgrade_proposed);
    // Prefer the leader's obstacle, because the leader decides about the upgrade.
    let node = nodes().filter(knows).max_by_key(|status| status.is_leader())?;
    let words = match (proposed, &node.upgrade_obstacle) {
        (Some(status), _) => format!("is proposed at n{}: run `synod finish-upgrade` until it is done", status.id),
        (None, None) => "is available: see `synod finish-upgrade --help`".into(),
        (None, Some(obstacle)) => format!("is not in use yet: {obstacle}"),
    };
    Some(format!("version {newest} of the protocol {words}\n"))
}

/// A line about the change to TLS, while a node still allows connections without it.
pub(super) fn tls(answers: &[Answer]) -> Option<String> {
    let nodes = || answers.iter().flatten();
    let with_mode = |mode| nodes().find(|status| status.tls_mode.as_deref() == Some(mode));
    with_mode("allow")?;

    let clients: u64 = nodes().map(|status| status.plain_clients).sum();
    let links: u64 = nodes().map(|status| status.plain_links).sum();
    let last = nodes().filter_map(|status| status.plain_seen_ms).min();
    let words = if answers.iter().any(Result::is_err) {
        "perhaps not safe: a node does not answer".into()
    } else if let Some(status) = with_mode("off") {
        format!("not safe yet: n{} has no certificate", status.id)
    } else if clients + links > 0 {
        let clients = counted(clients, "client");
        let links = counted(links, "link");
        format!("not safe yet: {clients} and {links} between nodes do not use TLS")
    } else if let Some(ms) = last {
        let ago = humantime::format_duration(Duration::from_secs(ms / 1000));
        format!("safe if all clients have switched: the last connection without TLS was {ago} ago")
    } else {
        "safe: no client or node has connected without TLS since the nodes started".into()
    };
    Some(format!("--tls-mode require is {words}\n"))
}

/// An optional value or a list as a cell of the table.
pub(super) fn cell(values: impl IntoIterator<Item: Display>) -> String {
    let values = Vec::from_iter(values.into_iter().map(|value| value.to_string()));
    if values.is_empty() { "-".into() } else { values.join(",") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_paxos::NodeId;

    fn answer(status: Value) -> Answer {
        Ok(StatusView::from_json(&status))
    }

    fn node(id: u16, address: &str, answer: Result<Value, NoStatus>) -> NodeStatus {
        NodeStatus { id: Some(NodeId(id)), address: address.into(), answer, via: None, stray: None }
    }

    #[test]
    fn nodes_are_listed_in_a_table_with_the_reason_of_a_silent_one() {
        let status = |id: u16, applied: u64| {
            json!({
                "id": id, "role": "follower", "leader": 1, "ballot": "3.1", "promised": "3.1", "chosen": 12,
                "applied": applied, "revision": 9, "peers_up": [1, 3], "voter": true, "voter_reason": null,
                "faults": [], "has_quorum": true
            })
        };
        let mut faulty = status(2, 10);
        faulty["voter"] = json!(false);
        faulty["voter_reason"] = json!("its acceptor is failed");
        faulty["faults"] = json!(["acceptor down"]);
        let refused = || NoStatus::Down("connection refused".into());
        let nodes = [
            node(1, "a:1", Ok(status(1, 12))),
            node(2, "b:22", Ok(faulty)),
            node(3, "c:3", Err(refused())),
            NodeStatus {
                stray: Some(synod_client::probe::Stray {
                    reason: "of another cluster".into(),
                    is_second_process: false,
                }),
                ..node(1, "d:1", Ok(status(1, 99)))
            },
            NodeStatus { via: Some((NodeId(1), refused())), ..node(7, "e:1", Ok(status(7, 12))) },
        ];
        let expected = "\
id  address  role      leader  ballot  applied  lag  peers  note
1   a:1      follower  1       3.1     12       0    1,3    -
2   b:22     follower  1       3.1     10       2    1,3    does not vote: its acceptor is failed; faults: acceptor down
3   c:3      down: connection refused
1   d:1      follower  1       3.1     99       -    1,3    of another cluster
7   e:1      follower  1       3.1     12       0    1,3    asked through n1 (connection refused)
";
        assert_eq!(table(&rows(&nodes)), expected);
        assert_eq!(as_json(&nodes)["nodes"][2]["error"], "no_endpoint: connection refused");
    }

    #[test]
    fn a_note_says_that_writes_wait_for_a_snapshot() {
        let notes_if = |waits: bool| {
            let status = json!({ "id": 1, "voter": true, "has_quorum": true, "snapshot_delays_writes": waits });
            check(&StatusView::from_json(&status)).notes
        };
        assert_eq!([false, true].map(notes_if), [vec![], vec!["writes wait for a snapshot"]]);
    }

    #[test]
    fn a_line_says_what_is_left_to_do_for_a_newer_version() {
        let status = |role: &str, version: u16, obstacle: Option<&str>, proposed: bool| {
            answer(json!({
                "id": 1, "role": role, "protocol_version": version, "protocol_version_max": 2,
                "upgrade_obstacle": obstacle, "upgrade_proposed": proposed, "founded": true,
            }))
        };
        let older = || answer(json!({ "id": 2, "role": "leader", "founded": true }));
        let obstacle = Some("older builds run on: n2");
        let at_leader = Some("not connected: n3");
        let table = [
            (vec![older(), older()], ""),
            (vec![older(), status("follower", 1, obstacle, false)], "is not in use yet: older builds run on: n2"),
            (
                vec![status("leader", 1, at_leader, false), status("follower", 1, None, false)],
                "is not in use yet: not connected: n3",
            ),
            (vec![status("leader", 1, None, false)], "is available: see `synod finish-upgrade --help`"),
            (vec![status("leader", 1, None, true)], "is proposed at n1: run `synod finish-upgrade` until it is done"),
            (vec![status("leader", 2, None, false), status("follower", 1, None, true)], ""),
        ];
        for (answers, expected) in table {
            let line = upgrade(&answers).unwrap_or_default();
            assert_eq!(line.trim_start_matches("version 2 of the protocol ").trim_end(), expected);
        }
    }

    #[test]
    fn a_line_says_when_tls_can_be_required() {
        let status = |mode: &str, clients: u64, links: u64, seen: Option<u64>| {
            answer(json!({
                "id": 1, "tls_mode": mode, "plain_clients": clients, "plain_links": links, "plain_seen_ms": seen,
            }))
        };
        for (answers, expected) in [
            (vec![status("off", 1, 2, None)], None),
            (vec![status("require", 0, 0, None)], None),
            (vec![status("allow", 0, 0, None), Err(NoStatus::NoAnswer(String::new()))], Some("a node does not answer")),
            (vec![status("allow", 0, 0, None), status("off", 0, 0, None)], Some("n1 has no certificate")),
            (
                vec![status("allow", 1, 0, Some(1)), status("allow", 2, 4, Some(1))],
                Some("not safe yet: 3 clients and 4 links"),
            ),
            (vec![status("allow", 0, 0, Some(90_000)), status("allow", 0, 0, Some(60_500))], Some("was 1m ago")),
            (vec![status("allow", 0, 0, None)], Some("safe: no client or node")),
        ] {
            let line = tls(&answers);
            let fits = |line: &String| expected.is_some_and(|words| line.contains(words));
            assert_eq!(line.as_ref().map(fits), expected.map(|_| true), "{line:?}, not {expected:?}");
        }
    }

    #[test]
    fn large_numbers_fit_80_columns() {
        let status = json!({
            "id": 5, "role": "candidate", "leader": 3, "ballot": "123.3", "applied": 12_345_678, "peers_up": [1, 2, 3, 4],
            "voter": true, "has_quorum": true, "faults": [],
        });
        let text = table(&rows(&[node(5, "192.168.100.10:7001", Ok(status))]));
        assert!(text.lines().all(|line| line.len() <= 80), "{text}");
    }
}
