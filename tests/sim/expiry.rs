//! Deadlines move, and then time passes until everything has expired. The checker compares each index of the state with
//! its table on the way (`totals-match-contents`).

use super::open_votes::PATIENCE;
use super::pubsub::ask;
use std::time::Duration;
use synod::paxos::NodeId;
use synod_gateway::Port;
use synod_sim::Scenario;

/// The only node. Without heartbeats, minutes take few events.
const NODE: NodeId = NodeId(1);
const SECOND: Duration = Duration::from_secs(1);
/// Longer than any client record, lease or TTL of these tests lasts.
const ALL_EXPIRED: Duration = Duration::from_secs(120);

fn started(seed: u64) -> Scenario {
    eprintln!("seed {seed}");
    let mut cluster = Scenario::new(1, seed);
    cluster.use_real_limits();
    cluster.run_for(2 * SECOND);
    cluster
}

/// Sends the same transaction under the same idempotency key, and returns the response. It is refused while `gate` is a list.
fn count_visit(cluster: &mut Scenario) -> String {
    let body = r#"{"then": [{"op": "get", "key": "gate"}, {"op": "incr", "key": "visits"}]}"#;
    let head = "POST /v1/txn HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nIdempotency-Key: the-first-visit-of-today";
    let socket = cluster.connect(NODE, Port::Api);
    cluster.send(socket, format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).as_bytes());
    cluster.run_for(SECOND);
    String::from_utf8(cluster.receive(socket)).expect("text")
}

fn assert_everything_expires(cluster: &mut Scenario) {
    cluster.run_for(ALL_EXPIRED);
    let state = cluster.machine(NODE).expect("it runs").state();
    assert_eq!([state.clients().len(), state.leases(), state.expiring_keys()], [0; 3]);
}

/// A refusal leaves a client record, which the later attempts find in the same group of the index, in an earlier one, or expired.
#[test]
fn refused_keyed_write_succeeds_later() {
    for (seed, pause) in (1..).zip([Duration::ZERO, 10 * SECOND, 50 * SECOND, ALL_EXPIRED]) {
        let mut cluster = started(seed);
        assert_eq!(ask(&mut cluster, NODE, "RPUSH gate closed"), ":1");
        for _ in 0..2 {
            let refusal = count_visit(&mut cluster);
            assert!(refusal.contains("wrong_type"), "{refusal}");
            cluster.run_for(pause);
        }
        assert_eq!(ask(&mut cluster, NODE, "DEL gate"), ":1");
        for _ in 0..2 {
            let response = count_visit(&mut cluster);
            assert!(response.contains(r#""number":1"#), "{response}");
            cluster.cut_power(NODE);
            cluster.run_for(2 * SECOND);
        }
        assert_everything_expires(&mut cluster);
        assert_eq!(ask(&mut cluster, NODE, "INCR visits"), ":2");
    }
}

/// Keys move between leases and TTLs of their own, while leases are renewed, revoked and granted again.
#[test]
fn moved_deadlines_all_expire() {
    for seed in 0..3 {
        let mut cluster = started(seed);
        let mut rng = fastrand::Rng::with_seed(seed);
        for step in 0..150 {
            let [key, lease, seconds] = [4, 2, 20].map(|most| rng.u8(1..=most));
            let line = match rng.u8(..10) {
                0 | 1 => format!("lease grant {seconds}s --id l{lease}"),
                2 => format!("lease keep-alive l{lease}"),
                3 => format!("lease revoke l{lease}"),
                4 | 5 => format!("put k{key} {step} --lease l{lease}"),
                6 => format!("put k{key} {step} --ttl {seconds}s"),
                7 => format!("expire k{key} {seconds}s"),
                8 => format!("incr k{key}"),
                _ => format!("del k{key}"),
            };
            let reply = cluster.command(NODE, &line, PATIENCE);
            assert!(
                ["OK", "no_lease", "not_found", "exists"].iter().any(|word| reply.contains(word)),
                "{line}: {reply}"
            );
            cluster.run_for(Duration::from_millis(rng.u64(..1_000)));
        }
        assert_everything_expires(&mut cluster);
    }
}
