//! What an operator sees of a node that answers late.

use crate::support::run::Run;
use crate::support::{http_get, start_cluster, start_default_cluster, wait_for};
use serde_json::json;

#[test]
fn slow_follower_is_named() {
    let mut cluster = start_cluster(3, &["--allow-faults"]);
    let leader = cluster.wait_for_leader();
    let slow = leader % 3 + 1;
    cluster.wait_for_status(leader, |status| status["peer_delays"][1].is_object());
    for peer in [leader, slow % 3 + 1] {
        let answer = cluster.ask(slow, &format!("fault delay {peer} 500ms 2m")).expect("it runs");
        assert!(answer.contains("delay"), "{answer}");
    }
    cluster.wait_for_line(&[&format!("n{slow} answers later than the other voters, delays: n")]);

    let named = format!("node {slow}: it is slower than the others");
    cluster.wait_for("doctor names it", |cluster| cluster.synod(["doctor"]).run().stdout.contains(&named));
    let named = format!("n{slow}: it is slower than the others");
    cluster.wait_for("status names it", |cluster| cluster.synod(["status"]).run().stdout.contains(&named));
    let series = format!("synod_peer_slow{{peer=\"{slow}\"}} 1");
    cluster.wait_for(&series, |cluster| {
        http_get(cluster.debug_address(leader), "/metrics", "localhost").1.contains(&series)
    });
    let (_, metrics) = http_get(cluster.nodes.debug_address(leader), "/metrics", "localhost");
    let name = format!("synod_peer_delay_seconds{{peer=\"{slow}\"}} ");
    let seconds = metrics.lines().find_map(|line| line.strip_prefix(&name)?.parse::<f64>().ok());
    assert!(seconds.is_some_and(|seconds| (0.1..2.0).contains(&seconds)), "{metrics}");
    let events = cluster.ask(slow, "tail 500").expect("it runs");
    assert!(events.contains("HEARTBEAT") && !events.contains("PING") && !events.contains("PONG"), "{events}");
}

#[test]
fn status_ignores_a_delay_that_has_ended() {
    let mut cluster = start_default_cluster(3, &["--allow-faults"]);
    let leader = cluster.wait_for_leader();
    let slow = leader % 3 + 1;
    let critic = slow % 3 + 1;
    cluster.wait_for_status(critic, |status| status["peer_delays"][1].is_object());
    let finds_slow = |status: &serde_json::Value| (0..2).any(|at| status["peer_delays"][at]["slow"] == true);
    // A loaded machine can delay the first look, or cause another delay.
    cluster.wait_for("only the first look finds it slow", |cluster| {
        cluster.ask(slow, &format!("fault delay {critic} 150ms 2m")).expect("it runs");
        wait_for("it is slow", || cluster.status(critic).as_ref().is_some_and(finds_slow));
        cluster.ask(slow, "fault clear").expect("it runs");
        let shown = cluster.synod(["--output", "json", "status"]).run().json();
        (0..3).any(|at| finds_slow(&shown["nodes"][at]["status"])) && shown["slow_nodes"] == json!([])
    });
}
