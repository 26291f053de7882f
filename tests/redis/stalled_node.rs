//! A real node that stands still while thousands of clients write. `sim::stalls` has the other cases of a stall.

mod slow {
    use crate::redis::Redis;
    use crate::support::start_cluster;
    use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};
    use std::time::Duration;
    use synod_cluster::local::REDIS_ADDRESS;

    /// Nearly as many as a node accepts by default, and many times the events of one poll.
    const CLIENTS: usize = 9_000;
    const REFUSAL: &str = "-LOADING this node stood still";

    #[test]
    #[ignore = "needs 9,000 sockets: make test-slow"]
    fn old_writes_of_all_connections_are_refused() {
        let files = getrlimit(Resource::Nofile);
        setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files }).unwrap();
        let mut cluster = start_cluster(1, &["--redis-listen", REDIS_ADDRESS, "--redis-timeout", "1500ms"]);
        let node = cluster.wait_for_leader();
        let mut clients = Vec::new();
        for _ in 0..CLIENTS {
            let mut client = Redis::connect(cluster.nodes.redis_address(node));
            client.send("PING\r\n");
            assert_eq!(client.read(7), "+PONG\r\n");
            clients.push(client);
        }

        assert!(cluster.signal(node, Signal::STOP));
        std::thread::sleep(Duration::from_millis(500)); // until the signal has taken effect
        for client in &mut clients {
            // The reply to the ECHO makes even an answer of "+OK" as long as the refusal.
            client.send(&format!("SET key old\r\nECHO \"{REFUSAL}\"\r\n"));
        }
        std::thread::sleep(Duration::from_secs(3)); // twice the timeout of a command
        assert!(cluster.signal(node, Signal::CONT));

        let refused = clients.iter_mut().map(|client| client.read(REFUSAL.len())).filter(|reply| reply == REFUSAL);
        assert_eq!(refused.count(), CLIENTS);
    }
}
