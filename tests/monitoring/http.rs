//! The HTTP endpoints for monitoring at real nodes, and the Prometheus configuration in `docs/operations.md`.

use super::prometheus::DASHBOARD;
use crate::support::{PATIENCE, TestCluster, http_get as get, start_cluster, start_default_cluster};
use std::collections::BTreeSet;
use std::io::Write;
use std::process::{Command, Stdio};
use synod_cluster::local::LocalCluster;

const MONITORING: &str = include_str!("../../docs/operations.md");
pub(crate) const RULES: &str = include_str!("../../dist/synod-rules.yml");

fn metrics(cluster: &TestCluster, id: u16) -> String {
    let (code, text) = get(cluster.nodes.debug_address(id), "/metrics", "localhost");
    assert_eq!(code, 200, "{text}");
    text
}

/// The names of measurements in a text, without the suffixes of histograms.
fn names(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let names = words.filter(|word| word.starts_with("synod_"));
    names.map(|name| name.strip_suffix("_bucket").unwrap_or(name)).collect()
}

#[test]
fn each_node_shows_what_it_knows_and_whether_it_is_ready() {
    let mut cluster = start_cluster(3, &["--http-host", "db.example"]);
    let ready = |nodes: &LocalCluster, id| get(nodes.debug_address(id), "/readyz", "db.example");
    assert!(cluster.wait_until(PATIENCE, |nodes| (1..=3).all(|id| ready(nodes, id).0 == 200)));
    let leader = cluster.wait_for_leader();
    let has = |text: &str, line: &str| text.lines().any(|other| other == line);
    for id in 1..=3 {
        let text = metrics(&cluster, id);
        let role = format!("synod_role{{role=\"leader\"}} {}", u8::from(id == leader));
        assert!(has(&text, &role) && has(&text, "synod_ready 1"), "{text}");
        assert_eq!(text.matches("\nsynod_peer_connected{").count(), 2, "{text}");
        assert_eq!(text.contains("\nsynod_peer_lag_slots{"), id == leader, "{text}");
        for (place, others) in [("the manual", MONITORING), ("the rules", RULES), ("the dashboard", DASHBOARD)] {
            assert!(names(others).is_subset(&names(&text)), "{place} names others");
        }
    }

    let address = cluster.nodes.debug_address(leader);
    assert_eq!(get(address, "/readyz", "other.example").0, 403);
    for id in (1..=3).filter(|id| *id != leader) {
        cluster.nodes.kill_node(id);
    }
    let mut last = (0, String::new());
    let is_unready = cluster.wait_until(PATIENCE, |nodes| {
        last = ready(nodes, leader);
        last.0 == 503
    });
    assert!(is_unready && last.1.lines().count() == 1 && last.1.len() > 10, "{last:?}");
    assert_eq!(get(address, "/livez", "127.0.0.1").0, 200);
}

/// The block of code in `docs/operations.md` that begins with this comment.
pub(crate) fn block(title: &str) -> &'static str {
    let (_, rest) = MONITORING.split_once(&format!("```yaml\n# {title}\n")).unwrap();
    rest.split_once("```").unwrap().0
}

#[test]
#[ignore = "needs promtool: make test-promtool"]
fn promtool_is_content_with_the_metrics_and_the_documented_configuration() {
    let promtool = std::env::var("PROMTOOL").unwrap_or_else(|_| "promtool".into());
    let directory = tempfile::tempdir().unwrap();
    for (name, text) in [("prometheus.yml", block("prometheus.yml")), ("synod-rules.yml", RULES)] {
        std::fs::write(directory.path().join(name), text).unwrap();
    }
    let run = |words: &[&str], input: &str| {
        let mut command = Command::new(&promtool);
        let command = command.args(words).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap_or_else(|error| panic!("{promtool}: {error}"));
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        let output = child.wait_with_output().unwrap();
        let text = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        assert!(output.status.success(), "promtool {words:?}: {}", text.concat());
        text.concat()
    };
    let config = directory.path().join("prometheus.yml");
    let checked = run(&["check", "config", config.to_str().unwrap()], "");
    let rules = RULES.matches("- alert: ").count();
    assert!(checked.contains(&format!("{rules} rules found")), "{checked}");
    let cluster = start_cluster(1, &["--cluster-name", "a \"name\\\n"]);
    assert_eq!(run(&["check", "metrics"], &metrics(&cluster, 1)), "");
}

#[test]
fn nodes_stay_ready_while_all_disks_are_below_the_reserve() {
    let mut cluster = start_default_cluster(3, &["--disk-reserve", "1000000GiB"]);
    let ready = |nodes: &LocalCluster, id| get(nodes.debug_address(id), "/readyz", "localhost");
    let is_ready_but_full = |(status, reason): (u16, String)| status == 200 && reason.contains("no_space");
    let are_all = cluster.wait_until(PATIENCE, |nodes| (1..=3).all(|id| is_ready_but_full(ready(nodes, id))));
    assert!(are_all, "{:?}", [1, 2, 3].map(|id| ready(&cluster.nodes, id)));
}
