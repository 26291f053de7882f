//! The time that a turn spends on reading clients.

use super::*;

/// With this clock, reading a client takes at least a millisecond.
fn ticking(origin: &Instant) -> Duration {
    clock::advance(Duration::from_millis(1));
    clock::elapsed(origin)
}

fn ping(stream: &mut TcpStream, count: usize) {
    stream.write_all(&b"PING\r\n".repeat(count)).unwrap();
}

fn is_answered(stream: &TcpStream) -> bool {
    stream.peek(&mut [0]).is_ok()
}

/// Runs turns until `is_so`. Returns the most commands that one of them has read.
fn turn_until(node: &mut Node, mut is_so: impl FnMut(&Server) -> bool) -> u64 {
    let mut most = 0;
    wait_for("the clients are served", || {
        let before = node.server().gateway.redis_commands();
        node.turn().unwrap();
        most = most.max(node.server().gateway.redis_commands() - before);
        is_so(node.server())
    });
    most
}

#[test]
fn a_turn_reads_pipelines_for_a_limited_time_and_others_pass_them() {
    const CLIENTS: usize = 120;
    const COMMANDS: usize = 20;
    let node = OneNode::start(1000);
    node.assert_serves();
    node.ask(|node| {
        turn_until(node, |server| server.address(Port::Redis).is_some());
        let address = node.server().address(Port::Redis).unwrap();
        let mut streams: Vec<_> = (0..CLIENTS + 2).map(|_| TcpStream::connect(address).unwrap()).collect();
        for stream in &streams {
            stream.set_nonblocking(true).unwrap();
        }
        turn_until(node, |server| server.gateway.clients(Port::Redis) == CLIENTS + 2);
        let mut newest = streams.pop().unwrap();
        let mut light = streams.pop().unwrap();
        ping(&mut light, 1);
        turn_until(node, |_| light.read(&mut [0; 64]).is_ok());
        node.server_mut().elapsed = ticking;

        // The pipelines are new in the first round, and known to be heavy in the second.
        for bystander in [&mut newest, &mut light] {
            ping(bystander, 1);
            for stream in &mut streams {
                ping(stream, COMMANDS);
            }
            let first = turn_until(node, |_| is_answered(bystander));
            assert!(streams.iter().filter(|stream| is_answered(stream)).count() < CLIENTS / 2);
            let most = first.max(turn_until(node, |_| streams.iter().all(is_answered)));
            assert!(most <= 10 * COMMANDS as u64 + 1, "{most} commands in one turn");
            for stream in &mut streams {
                assert_eq!(stream.read(&mut [0; 1024]).unwrap(), COMMANDS * "+PONG\r\n".len());
            }
        }
    });
}

#[test]
fn a_slow_turn_does_not_count_against_its_reader() {
    let node = OneNode::start(100);
    let _client = node.client();
    let time_to_read = node.ask(|node| {
        let server = node.server_mut();
        let link = server.links.numbers().next().unwrap();
        server.gateway.buffers(link).unwrap().output.push(vec![0; 32 << 20].into());
        server.dirty.note(link);
        clock::advance(SLOW_READER_TIMEOUT);
        synod_engine::env::Environment::flush(server);
        let deadline = server.gateway.buffers(link).unwrap().output_deadline().unwrap();
        deadline.since(server.time())
    });
    assert!(time_to_read > SLOW_READER_TIMEOUT / 2, "{time_to_read:?}");
}
