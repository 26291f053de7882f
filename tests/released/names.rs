//! A real node still shows every field of the status and every metric that 0.5.0 showed, in the same form.

use crate::support::{http_get, start_cluster};
use serde_json::Value;
use std::mem::discriminant;

/// What the only node of a cluster answered to `json status` and `json metrics`, a line each, and then to `/metrics`.
const RELEASED: &str = include_str!("fixtures/node-0.5.0.txt");
/// These counters are only listed once they have counted something.
const GROUPS: [&str; 2] = ["frames_", "requests_done"];
/// Not every system reports memory, and no client may have connected yet.
const SOMETIMES_NULL: [&str; 4] = ["resident_bytes", "memory_used_bytes", "memory_limit_bytes", "plain_seen_ms"];

/// The names in `object` that `released` has too, in the order of `object`.
fn shared_names<'a>(object: &'a Value, released: &Value) -> Vec<&'a str> {
    let names = object.as_object().unwrap().keys().map(String::as_str);
    names.filter(|name| released.get(name).is_some() && !GROUPS.iter().any(|group| name.starts_with(group))).collect()
}

/// The type of each metric, and each series without its value. The labels of `synod_node_info` name the build.
fn series(page: &str) -> Vec<&str> {
    let lines = page.lines().filter(|line| !line.starts_with("# HELP") && !line.starts_with("synod_node_info"));
    lines.map(|line| if line.starts_with('#') { line } else { line.rsplit_once(' ').unwrap().0 }).collect()
}

#[test]
fn the_status_and_the_metrics_keep_their_released_names() {
    let cluster = start_cluster(1, &[]);
    let (released_status, rest) = RELEASED.split_once('\n').unwrap();
    let (released_metrics, released_page) = rest.split_once('\n').unwrap();

    for (command, released) in [("json status", released_status), ("json metrics", released_metrics)] {
        let released: Value = serde_json::from_str(released).unwrap();
        let answer = cluster.nodes.ask(1, command).unwrap();
        let shown: Value = serde_json::from_str(answer.lines().next().unwrap()).unwrap();
        let names = shared_names(&released, &released);
        assert_eq!(shared_names(&shown, &released), names, "{command}");
        for name in names.into_iter().filter(|name| !SOMETIMES_NULL.contains(name)) {
            assert_eq!(discriminant(&shown[name]), discriminant(&released[name]), "{name} in {shown}");
        }
    }

    let (_, page) = http_get(cluster.nodes.debug_address(1), "/metrics", "localhost");
    let shown = series(&page);
    let mut missing = series(released_page);
    missing.retain(|line| !shown.contains(line) && (cfg!(target_os = "linux") || !line.contains("memory")));
    assert!(missing.is_empty(), "{missing:?} are not in {page}");
}
