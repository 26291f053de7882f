//! Commands that show what a running cluster does.

use crate::support::run::{Ran, Run, SYNOD, at_terminal, read_to};
use crate::support::{PATIENCE, RawClient, TestCluster, client, start_cluster};
use serde_json::Value;
use std::io::Write;
use std::process::Stdio;
use synod_gateway::monitor::event_log::EVENTS_MAX;
use synod_proto::wire::{Frame, Request, RequestOp};

fn synod(cluster: &TestCluster, words: &[&str]) -> Ran {
    cluster.synod(words).run()
}

#[test]
fn top_prints_one_table_into_a_pipe() {
    let mut cluster = start_cluster(3, &[]);
    let leader = cluster.wait_for_leader();
    let shown = synod(&cluster, &["top", "--interval", "100ms"]);
    let text = &shown.stdout;
    assert_eq!(shown.code, Some(0), "{shown:?}");
    assert!(text.starts_with(&format!("node {leader} leads")), "{text}");
    assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
    assert!(!text.contains('\x1b'), "{text:?}");

    let object = synod(&cluster, &["--output", "json", "top", "--interval", "100ms"]).json();
    let nodes = object["nodes"].as_array().expect("a list");
    assert_eq!(nodes.len(), 3);
    assert!(nodes.iter().all(|node| node["requests_per_s"].is_number()), "{object}");

    synod(&cluster, &["--endpoints", "127.0.0.1:1", "top"]).shows(5, "");
}

#[test]
fn top_gives_the_terminal_back_after_q_and_after_ctrl_c() {
    let cluster = start_cluster(1, &[]);
    for (key, code) in [("q", "code 0"), ("\x03", "code 130")] {
        let line = format!("trap : INT; stty -g; {SYNOD} top --interval 50ms; echo code $?; stty -g; echo end");
        let mut child = at_terminal(&line)
            .envs(cluster.variables())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("script runs");
        let mut stdin = child.stdin.take().expect("piped");
        let mut stdout = child.stdout.take().expect("piped");
        let before = read_to("\x1b[?1049h", &mut stdout);
        let modes = before.lines().next().expect("what stty printed").to_owned();
        // The second table has rates.
        for _ in 0..2 {
            read_to("node 1 leads", &mut stdout);
        }
        stdin.write_all(key.as_bytes()).expect("the terminal takes it");
        let rest = read_to("end\r\n", &mut stdout);
        let (picture, after) = rest.split_once("\x1b[?1049l").expect("the first screen is back");
        assert!(picture.ends_with("\x1b[?25h") && after.contains(code), "{rest:?}");
        assert!(after.contains(&modes), "{modes} is not restored: {after:?}");
        drop(stdin);
        assert!(child.wait().expect("it ends").success());
    }
}

#[test]
fn doctor_measures_a_disk_and_leaves_nothing() {
    let cluster = start_cluster(1, &[]);
    let directory = tempfile::tempdir().expect("a directory");
    let data = directory.path().join("not/yet/there").display().to_string();
    let shown = synod(&cluster, &["--output", "json", "doctor", "--data-dir", &data]);
    let findings = findings(&shown);
    let subjects = ["sync", "file_system", "free_space", "open_files", "clock"];
    for subject in subjects {
        assert!(findings.iter().any(|(found, ..)| found == subject), "{subject}: {shown:?}");
    }
    assert_eq!(directory.path().read_dir().expect("it is there").count(), 0);
    let file = directory.path().join("file");
    std::fs::write(&file, "").expect("it can be written");
    let shown = synod(&cluster, &["doctor", "--data-dir", &file.display().to_string()]);
    assert_eq!(shown.code, Some(1), "{shown:?}");
    assert!(shown.stdout.contains("is no directory"), "{shown:?}");
}

#[test]
fn doctor_names_the_node_that_needs_a_change() {
    let mut cluster = start_cluster(3, &["--allow-faults"]);
    findings(&synod(&cluster, &["--output", "json", "doctor"]));
    synod(&cluster, &["debug", "2", "fault", "slow-sync", "1ms", "5m"]).ok();
    let shown = synod(&cluster, &["--output", "json", "doctor"]);
    assert_eq!(shown.code, Some(1));
    assert!(findings(&shown).contains(&("faults".into(), "change".into(), Some(2))), "{shown:?}");
    cluster.nodes.kill_node(3);
    let shown = synod(&cluster, &["doctor"]);
    assert!(shown.stdout.contains("node 3 does not answer"), "{shown:?}");
    synod(&cluster, &["--endpoints", "127.0.0.1:1", "doctor"]).shows(5, "");
}

/// Subject, level and node of each finding, which agree with the exit code.
fn findings(shown: &Ran) -> Vec<(String, String, Option<u64>)> {
    let object = shown.json();
    let text = |value: &Value| value.as_str().expect("text").to_owned();
    let found = object["findings"].as_array().expect("a list").iter();
    let found: Vec<_> =
        found.map(|finding| (text(&finding["subject"]), text(&finding["level"]), finding["node"].as_u64())).collect();
    let is_to_change = found.iter().any(|(_, level, _)| level == "change");
    assert_eq!(shown.code, Some(is_to_change.into()), "{shown:?}");
    found
}

/// Text that could mean something to a terminal, a browser or Mermaid.
const KEY: &str = "<img onerror=\"alert(1)\">\n\x1b[2J;#";

#[test]
fn a_single_node_has_no_election_to_trace() {
    let cluster = start_cluster(1, &[]);
    synod(&cluster, &["trace", "--election"]).reports(1, "remember no election");
    synod(&cluster, &["trace", "--election", "color"]).reports(2, "cannot be used with");
}

/// What `synod trace` prints for these arguments, in each of its formats.
fn trace_in_every_format(cluster: &TestCluster, arguments: &[&str]) -> [String; 4] {
    let formats: [&[&str]; 4] = [&[], &["--mermaid"], &["--svg", "-"], &["--output", "json"]];
    formats.map(|format| synod(cluster, &[&["trace"], arguments, format].concat()).ok().stdout)
}

#[test]
fn only_later_writes_displace_the_votes_of_a_write() {
    let cluster = start_cluster(3, &[]);
    synod(&cluster, &["put", "color", "blue"]).ok();

    // Requests for the status fill the ring of events, as heartbeats do in half a minute.
    for address in cluster.addresses() {
        let mut client = RawClient::connect(&address);
        for id in 1..=EVENTS_MAX as u64 / 2 {
            client.send(id, &Frame::Request(Request::without_session(RequestOp::Status)));
            client.receive().expect("the node answers");
        }
    }
    for picture in trace_in_every_format(&cluster, &["color"]) {
        assert!(picture.contains("ACCEPTED") && !picture.contains("Incomplete"), "{picture}");
    }
    for picture in trace_in_every_format(&cluster, &["--last", "1h"]) {
        assert!(picture.contains("ACCEPTED") && picture.contains("Incomplete"), "{picture}");
    }

    let mut client = client(&cluster.addresses(), PATIENCE);
    for number in 0..800 {
        client.put("other", number.to_string()).expect("it is written");
    }
    for picture in trace_in_every_format(&cluster, &["color"]) {
        assert!(!picture.contains("ACCEPTED") && picture.contains("Incomplete"), "{picture}");
    }
    for picture in trace_in_every_format(&cluster, &["other"]) {
        assert!(picture.contains("ACCEPTED") && !picture.contains("Incomplete"), "{picture}");
    }
}

#[test]
fn a_write_is_followed_in_the_cluster_and_in_a_bundle() {
    let cluster = start_cluster(3, &[]);
    synod(&cluster, &["put", KEY, "secret value"]).ok();
    let shown = synod(&cluster, &["trace", KEY]);
    let text = &shown.stdout;
    for part in ["put \"<img", "ACCEPT ", "ACCEPTED ", "synced in", "done after", "reaches back"] {
        assert!(text.contains(part), "{part}: {shown:?}");
    }
    assert!(!text.contains('\x1b') && !text.contains("HEARTBEAT"), "{text:?}");
    let reasons = synod(&cluster, &["trace", KEY, "--why"]);
    assert!(reasons.stdout.contains("\nACCEPTED: Node "), "{reasons:?}");
    let explained = synod(&cluster, &["explain", KEY]);
    let text = &explained.stdout;
    assert!(text.starts_with("put \"<img onerror") && text.contains("of 3 nodes"), "{explained:?}");
    assert!(!text.contains('\x1b'), "{text:?}");
    assert_eq!(synod(&cluster, &["explain", "nothing"]).code, Some(1));
    let diagram = synod(&cluster, &["trace", KEY, "--mermaid"]);
    assert!(diagram.stdout.starts_with("sequenceDiagram\n"), "{diagram:?}");
    let trace = synod(&cluster, &["--output", "json", "trace", "--all"]).json();
    let mut kinds = trace["messages"].as_array().expect("a list").iter().map(|message| &message["kind"]);
    assert!(kinds.any(|kind| kind == "HEARTBEAT"), "{trace}");

    let directory = tempfile::tempdir().expect("a directory");
    let path = |name: &str| directory.path().join(name).display().to_string();
    let picture = path("trace.svg");
    let bundle = path("bundle.json");
    synod(&cluster, &["trace", KEY, "--svg", &picture]).ok();
    let picture = std::fs::read_to_string(picture).expect("it is written");
    assert!(picture.contains("&lt;img") && !picture.contains("<img"), "{picture}");

    let written = synod(&cluster, &["bundle", &bundle]).reports(0, "addresses and log lines");
    assert!(written.stdout.contains("3 reports"), "{written:?}");
    assert_eq!(synod(&cluster, &["bundle", &bundle]).code, Some(3), "it exists");
    let text = std::fs::read_to_string(&bundle).expect("it is written");
    assert!(!text.contains("onerror") && !text.contains("secret value"), "{text}");
    let nowhere = ["--endpoints", "127.0.0.1:1"];
    let read = synod(&cluster, &[&nowhere[..], &["trace", "key-1", "--from", &bundle]].concat());
    assert!(read.stdout.contains("put \"key-1\""), "{read:?}");

    assert_eq!(synod(&cluster, &["trace", "nothing"]).code, Some(1));
    assert_eq!(synod(&cluster, &[&nowhere[..], &["trace"]].concat()).code, Some(5));
    let far = r#"{"reports":[{"node":1,"now_us":9223372036854775807}]}"#;
    for (text, code, part) in [("{}", 2, "not a bundle"), (far, 6, "now_us is not")] {
        std::fs::write(&bundle, text).expect("it can be written");
        synod(&cluster, &["trace", "--from", &bundle]).reports(code, part);
    }
}
