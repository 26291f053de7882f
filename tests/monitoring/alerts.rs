//! When the alerts of `dist/synod-rules.yml` fire, according to `promtool test rules`.

use super::http::RULES;
use crate::support::run::Run;
use crate::support::{http_get, prepare};
use serde_json::{Value, json};
use std::fs;
use std::process::Command;

/// The samples are five minutes apart.
const UP: &str = "1x400";
const DOWN: &str = "1 0x399";
const GONE: &str = "1 stale";

/// A metric with its labels, and its samples in promtool's notation.
fn series(name: &str, job: &str, instance: u16, values: &str) -> Value {
    let (name, labels) = name.split_once(' ').unwrap_or((name, ""));
    json!({ "series": format!(r#"{name}{{job="{job}",instance="{instance}",{labels}}}"#), "values": values })
}

/// Asserts that exactly these alerts fire at this time, each for its job.
fn assert_firing(input: &[Value], time: &str, expected: &[(&str, &str)]) {
    let sample =
        |(name, job): &(&str, &str)| json!({ "labels": format!(r#"{{alertname="{name}",job="{job}"}}"#), "value": 1 });
    let query = json!({
        "expr": r#"max by (alertname, job) (ALERTS{alertstate="firing"})"#,
        "eval_time": time,
        "exp_samples": expected.iter().map(sample).collect::<Vec<_>>(),
    });
    let test = json!({
        "rule_files": ["rules.yml"],
        "evaluation_interval": "5m",
        "tests": [{ "interval": "5m", "input_series": input, "promql_expr_test": [query] }],
    });
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("rules.yml"), RULES).unwrap();
    fs::write(directory.path().join("test.yml"), test.to_string()).unwrap();
    let mut promtool = Command::new(std::env::var("PROMTOOL").unwrap_or_else(|_| "promtool".into()));
    promtool.current_dir(&directory).args(["test", "rules", "test.yml"]);
    promtool.run().ok();
}

#[test]
#[ignore = "needs promtool: make test-promtool"]
fn a_node_that_is_down_is_reported_in_every_cluster_and_in_no_other_job() {
    let input = [("synod", UP), ("synod-eu", DOWN), ("web", DOWN)].map(|(job, values)| series("up", job, 1, values));
    assert_firing(&input, "30m", &[("SynodNodeDown", "synod-eu")]);
}

#[test]
#[ignore = "needs promtool: make test-promtool"]
fn pods_that_are_gone_are_reported_but_not_replaced_or_removed_ones() {
    let with_pod_2_gone = |link: &str| {
        let link = series(r#"synod_peer_connected peer="2""#, "synod", 1, link);
        [series("up", "synod", 1, UP), series("up", "synod", 2, GONE), link]
    };
    assert_firing(&with_pod_2_gone(DOWN), "30m", &[("SynodMemberUnreachable", "synod")]);
    assert_firing(&with_pod_2_gone("1 0 1x9"), "30m", &[]);
    assert_firing(&with_pod_2_gone(GONE), "30m", &[]);

    let all_gone = [series("up", "synod", 1, UP), series("up", "synod-eu", 1, GONE)];
    assert_firing(&all_gone, "30m", &[("SynodClusterGone", "synod-eu")]);
}

#[test]
#[ignore = "needs promtool: make test-promtool"]
fn a_removed_node_that_still_runs_reports_no_member_as_unreachable() {
    let node = |id, removed: &str, configuration: &str, peer: u16, link: &str| {
        [
            series(r#"synod_role role="removed""#, "synod", id, removed),
            series("synod_configuration", "synod", id, configuration),
            series(&format!(r#"synod_peer_connected peer="{peer}""#), "synod", id, link),
        ]
    };
    // It knows of its removal; it has missed it; it is left over from the cluster before a restore.
    for (removed, configuration) in [("1x9", "3x9"), ("0x9", "2x9"), ("1x9", "8x9")] {
        let input = |link| [node(1, "0x9", "3x9", 2, link), node(4, removed, configuration, 1, DOWN)].concat();
        assert_firing(&input(UP), "30m", &[]);
        assert_firing(&input(DOWN), "30m", &[("SynodMemberUnreachable", "synod")]);
    }
}

#[test]
#[ignore = "needs promtool: make test-promtool"]
fn each_prefix_is_compared_with_its_own_limit() {
    let input = |used| {
        [("shop/", used, "100x9"), ("db=2", "500x9", "1000x9")].map(|(scope, used, limit)| {
            let metrics = [("synod_limit_used_bytes", used), ("synod_limit_bytes", limit)];
            metrics.map(|(name, values)| series(&format!(r#"{name} scope="{scope}""#), "synod", 1, values))
        })
    };
    assert_firing(input("81x9").as_flattened(), "30m", &[("SynodPrefixNearLimit", "synod")]);
    assert_firing(input("75x9").as_flattened(), "30m", &[]);
}

#[test]
#[ignore = "needs promtool: make test-promtool"]
fn one_refusal_at_a_limit_is_reported_for_a_while() {
    let input = [series(r#"synod_redis_limit_refusals_total flag="redis-steps""#, "synod", 1, "0x4 1x20")];
    assert_firing(&input, "30m", &[("SynodRedisLimitReached", "synod")]);
    assert_firing(&input, "1h", &[]);
}

#[test]
#[ignore = "needs promtool: make test-promtool"]
fn the_backups_of_one_cluster_do_not_hide_that_another_has_none() {
    let nodes = [("synod", 1, "0+300x400"), ("synod", 2, "0x400"), ("synod-eu", 1, "0x400")];
    let input = nodes.map(|(job, node, times)| series("synod_backup_timestamp_seconds", job, node, times));
    assert_firing(&input, "30h", &[("SynodBackupMissing", "synod-eu")]);
}

#[test]
#[ignore = "needs promtool: make test-promtool"]
fn a_node_that_waits_for_a_cluster_is_reported() {
    let mut cluster = prepare(1, &[]);
    cluster.set_uses_join(true);
    cluster.start_node(1).unwrap();
    cluster.wait_for_line(&["it waits for a cluster"]);
    let (_, metrics) = http_get(cluster.debug_address(1), "/metrics", "localhost");
    let ready = metrics.lines().find_map(|line| line.strip_prefix("synod_ready ")).unwrap();
    let input = [series("synod_ready", "synod", 1, &format!("{ready}x9"))];
    assert_firing(&input, "30m", &[("SynodNotReady", "synod")]);
}

#[test]
#[ignore = "needs promtool: make test-promtool"]
fn a_stalled_archiver_is_reported_but_not_one_that_has_changed_its_node() {
    let nodes = [
        ("synod", 1, "0 300x9"),
        ("synod", 2, "0 0 600+300x9"),
        ("synod-stalled", 1, "0 300x9"),
        ("synod-restarted", 1, "0 300 0x9"),
        ("synod-without", 1, "0x9"),
    ];
    let input = nodes.map(|(job, node, times)| series("synod_archive_timestamp_seconds", job, node, times));
    assert_firing(&input, "30m", &["synod-stalled", "synod-restarted"].map(|job| ("SynodArchiveStalled", job)));
}

#[test]
#[ignore = "needs promtool: make test-promtool"]
fn data_near_the_limit_of_a_disk_is_reported() {
    let input = |used| {
        [series("synod_quota_used_bytes", "synod", 1, used), series("synod_disk_capacity_bytes", "synod", 1, "100x9")]
    };
    assert_firing(&input("81x9"), "30m", &[("SynodDataNearDiskLimit", "synod")]);
    assert_firing(&input("75x9"), "30m", &[]);
}

#[test]
#[ignore = "needs promtool: make test-promtool"]
fn only_a_connected_node_that_stays_slow_is_reported() {
    let input = |slow, link| {
        let metrics =
            [("synod_peer_slow", slow), ("synod_peer_connected", link), ("synod_peer_delay_seconds", "0.1x9")];
        metrics.map(|(name, values)| series(&format!(r#"{name} peer="2""#), "synod", 1, values))
    };
    assert_firing(&input("1x9", UP), "30m", &[("SynodSlowNode", "synod")]);
    assert_firing(&input("0x9", UP), "30m", &[]);
    assert_firing(&input("0x5 1 0", UP), "30m", &[]);
    assert_firing(&input("1x9", DOWN), "30m", &[("SynodMemberUnreachable", "synod")]);
}
