//! A node that starts or wakes up does nothing for Redis clients that may have left meanwhile.

use super::*;
use crate::limits::{TURN_LIGHT_READ_TIME, TURN_READ_TIME};

fn connect(node: &Node) -> TcpStream {
    let stream = TcpStream::connect(node.server().address(Port::Redis).unwrap()).unwrap();
    stream.set_nonblocking(true).unwrap();
    stream
}

fn turn_until(node: &mut Node, mut is_so: impl FnMut(&Server) -> bool) {
    wait_for("the node gets there", || {
        node.turn().unwrap();
        is_so(node.server())
    });
}

/// Runs turns until a reply of one line has arrived.
fn reply(node: &mut Node, stream: &mut TcpStream) -> String {
    let mut line = Vec::new();
    turn_until(node, |_| stream.read_to_end(&mut line).is_ok() || line.ends_with(b"\r\n"));
    String::from_utf8_lossy(&line).trim_end().into()
}

#[test]
fn a_write_that_has_waited_through_a_slow_start_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let config = Config {
        data_dir: directory.path().into(),
        listen: "127.0.0.1:0".into(),
        debug: DebugListen::At("127.0.0.1:0".into()),
        redis_listen: Some("127.0.0.1:0".into()),
        ..Config::new(NodeId(1), vec![Member { node: NodeId(1), address: "127.0.0.1:1".into() }])
    };
    let mut node = Node::open(config).unwrap();
    let mut stream = connect(&node);
    stream.write_all(b"SET price old\r\n").unwrap();
    node.server_mut().elapsed = clock::elapsed;
    node.server_mut().read_clock();
    clock::advance(Duration::from_secs(9));
    let refusal = reply(&mut node, &mut stream);
    assert!(refusal.starts_with("-LOADING") && refusal.contains("stood still"), "{refusal}");
}

#[test]
fn no_job_is_popped_for_a_worker_whose_close_is_not_read_yet() {
    const WORKERS: usize = 60;
    /// With this clock, a turn has the time to read only one client of a class.
    fn crawling(origin: &Instant) -> Duration {
        clock::advance(TURN_LIGHT_READ_TIME.max(TURN_READ_TIME));
        clock::elapsed(origin)
    }
    let node = OneNode::start(1000);
    node.assert_serves();
    node.ask(|node| {
        let mut workers: Vec<_> = (0..WORKERS).map(|_| connect(node)).collect();
        for worker in &mut workers {
            worker.write_all(b"BRPOP jobs 0\r\n").unwrap();
        }
        let began = node.server().clock;
        turn_until(node, |server| server.gateway.redis_commands() == WORKERS as u64);
        turn_until(node, |server| server.clock > began + Duration::from_millis(200));
        let mut producer = connect(node);
        let revision = node.machine().state().revision();
        producer.write_all(format!("LPUSH jobs{}\r\n", " job".repeat(WORKERS)).as_bytes()).unwrap();
        wait_for("the jobs are applied", || !node.turn().unwrap() && node.machine().state().revision() > revision);

        // The next turn finds both the jobs and the closes.
        drop(workers);
        node.server_mut().elapsed = crawling;
        node.turn().unwrap();
        node.server_mut().elapsed = clock::elapsed;
        assert_eq!(reply(node, &mut producer), format!(":{WORKERS}"));
        turn_until(node, |server| server.gateway.clients(Port::Redis) == 1);
        producer.write_all(b"LLEN jobs\r\n").unwrap();
        assert_eq!(reply(node, &mut producer), format!(":{WORKERS}"));
    });
}
