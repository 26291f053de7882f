//! What an operator sees of a node that answers late.

use crate::support::run::Run;
use crate::support::{http_get, start_cluster};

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
    let (_, metrics) = http_get(cluster.nodes.debug_address(leader), "/metrics", "localhost");
    let name = format!("synod_peer_delay_seconds{{peer=\"{slow}\"}} ");
    let seconds = metrics.lines().find_map(|line| line.strip_prefix(&name)?.parse::<f64>().ok());
    assert!(seconds.is_some_and(|seconds| (0.1..2.0).contains(&seconds)), "{metrics}");
    let events = cluster.ask(slow, "tail 500").expect("it runs");
    assert!(events.contains("HEARTBEAT") && !events.contains("PING") && !events.contains("PONG"), "{events}");
}
