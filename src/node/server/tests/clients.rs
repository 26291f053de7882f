//! Clients that follow the protocol, and clients that do not.

use super::*;
use synod_engine::machine::PROGRESS_EVERY;

#[test]
fn a_client_says_hello_and_is_served() {
    OneNode::start(100).assert_serves();
}

#[test]
fn replies_come_in_any_order_under_their_ids_also_after_the_end_of_input() {
    let node = OneNode::start(100);
    let mut client = node.client();
    let session = client.new_writer();
    for id in 100..110 {
        client.send(id, &Frame::Request(put(session, id - 99, b"key", b"value")));
    }
    client.send(200, &Frame::Request(Request { op: RequestOp::Status, ..get(b"") }));
    client.stream.shutdown(Shutdown::Write).unwrap();
    let mut ids = Vec::new();
    while let Some((id, Frame::Reply(reply))) = client.receive() {
        assert!(matches!(reply.outcome, Outcome::Done(_)), "{reply:?}");
        ids.push(id);
    }
    ids.sort_unstable();
    assert_eq!(ids, [100, 101, 102, 103, 104, 105, 106, 107, 108, 109, 200]);
}

#[test]
fn every_kind_of_bad_bytes_has_its_error_and_hurts_nobody_else() {
    let node = OneNode::start(100);
    let hello = frame::encode_to_bytes(&client_hello("test"), 0);
    let changed = |at: usize, to: u8| {
        let mut bytes = hello.to_vec();
        bytes[at] = to;
        bytes
    };
    // A frame with a changed header and a valid checksum.
    let sealed = |at: usize, to: u8| {
        let mut bytes = changed(at, to);
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(&bytes[..4]);
        hasher.update(&bytes[8..]);
        bytes[4..8].copy_from_slice(&hasher.finalize().to_be_bytes());
        bytes
    };
    let then = |frame: &Frame| [hello.to_vec(), frame::encode_to_bytes(frame, 1).to_vec()].concat();
    let twice = [then(&Frame::Request(get(b"k"))), frame::encode_to_bytes(&Frame::Request(get(b"k")), 1).to_vec()];
    let hand_over = synod_paxos::Message::HandOver { ballot: synod_paxos::Ballot::ZERO };
    let other_version = Hello { version_min: 900, version_max: 901, ..Hello::of_client(String::new(), 0) };
    // sent bytes, expected error
    let table = [
        (vec![0xff; 64], ErrorCode::BadLength),
        (vec![0, 0, 0, 3, 1, 2, 3, 4, 5, 6, 7, 8], ErrorCode::BadLength),
        (vec![0, 0, 0x20, 0, 1, 2, 3, 4], ErrorCode::BadLength),
        (changed(5, 0x55), ErrorCode::BadChecksum),
        (changed(30, 0x55), ErrorCode::BadChecksum),
        (sealed(8, 0x7f), ErrorCode::UnknownType),
        (sealed(9, 0x80), ErrorCode::BadBody),
        (sealed(20, b'X'), ErrorCode::BadMagic),
        (frame::encode_to_bytes(&Frame::Request(get(b"k")), 1).to_vec(), ErrorCode::NotAllowed),
        (frame::encode_to_bytes(&client_hello("other"), 0).to_vec(), ErrorCode::WrongCluster),
        (frame::encode_to_bytes(&Frame::Hello(other_version), 0).to_vec(), ErrorCode::BadVersion),
        ([&hello[..], &[0xff; 16]].concat(), ErrorCode::BadLength),
        ([hello.to_vec(), changed(30, 0x55)].concat(), ErrorCode::BadChecksum),
        (then(&client_hello("test")), ErrorCode::NotAllowed),
        (then(&Frame::Paxos(hand_over)), ErrorCode::NotAllowed),
        (
            then(&Frame::ForwardReply(Reply { outcome: Outcome::Unknown { code: Code::LeaderLost }, leader: None })),
            ErrorCode::NotAllowed,
        ),
        (twice.concat(), ErrorCode::NotAllowed),
    ];
    for (bytes, expected) in table {
        let before = node.errors(expected);
        let mut client = node.connect();
        client.stream.write_all(&bytes).unwrap();
        assert_eq!(client.error(), Some(expected), "{:02x?}", &bytes[..bytes.len().min(40)]);
        assert_eq!(node.errors(expected), before + 1, "{expected} is counted");
    }
    node.assert_serves();
}

#[test]
fn a_peer_of_an_unknown_id_or_with_our_own_id_is_refused() {
    let node = OneNode::start(100);
    for (id, expected) in [(9, ErrorCode::UnknownNode), (1, ErrorCode::OwnId)] {
        let mut client = node.connect();
        client.send(0, &Frame::Hello(node.hello_of(id)));
        assert_eq!(client.error(), Some(expected));
    }
    node.assert_serves();
}

#[test]
fn a_frame_that_ends_with_the_connection_is_counted() {
    let node = OneNode::start(100);
    let mut client = node.client();
    client.stream.write_all(&[0, 0, 0, 90, 1, 2, 3]).unwrap();
    client.stream.shutdown(Shutdown::Write).unwrap();
    assert_eq!(client.receive(), None);
    assert_eq!(node.errors(ErrorCode::BadBody), 1);
}

/// Sends each of `pieces` by itself, then ends the input. Returns the reply.
pub(super) fn say(port: SocketAddr, pieces: &[&[u8]]) -> String {
    let mut client = Client::new(TcpStream::connect(port).unwrap());
    client.stream.set_nodelay(true).unwrap();
    for piece in pieces {
        // The node may have closed the connection already.
        let _ = client.stream.write_all(piece);
        std::thread::sleep(Duration::from_millis(2));
    }
    let _ = client.stream.shutdown(Shutdown::Write);
    client.text()
}

#[test]
fn text_on_the_binary_port_is_told_where_the_debug_port_is() {
    let node = OneNode::start(100);
    for text in ["get x\n", "GET / HTTP/1.1\r\nHost: x\r\n\r\n", "p", "\x16\x03\x01\x02\0\x01"] {
        let answer = say(node.address, &[text.as_bytes()]);
        assert!(answer.contains("binary port") && answer.contains("127.0.0.1:0"), "{answer:?}");
        assert_eq!(answer.starts_with("HTTP/1.1 400 "), text.contains("HTTP"), "{answer:?}");
        assert_eq!(answer.contains("HTTP API"), text.contains("HTTP"), "{answer:?}");
        assert_eq!(answer.contains("no TLS"), text.starts_with('\x16'), "{answer:?}");
    }
    let answer = say(node.address, &[b"*1\r\n$4\r\nPING\r\n"]);
    assert!(answer.starts_with("-ERR this is the binary port") && answer.ends_with("\r\n"), "{answer:?}");
    node.assert_serves();
}

#[test]
fn nothing_that_a_browser_can_send_runs_as_a_command() {
    let node = OneNode::start(100);
    let commands: &[u8] = b"put hacked yes\nput hacked yes\r\n";
    let long = [b"POST /", &[b'a'; 100_000][..]].concat();
    let first_lines: [&[&[u8]]; 10] = [
        &[b"POST / HTTP/1.1\r\nHost: x\r\n\r\n"],
        &[b"PO", b"ST / HTT", b"P/1.1", b"\r", b"\n"],
        &[b"put / HTTP/1.1\r\n"],
        &[b"\r\nPOST / HTTP/1.0\n"],
        &[&long, b" HTTP/1.1\r\n"],
        &[b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"],
        &[b"Host: 127.0.0.1\r\n"],
        &[b"\x16\x03\x01\x02\0\x01\n"],
        &[b"\0\x03\0\x20\x21\x12\xa4\x42\n"],
        &[b"\0"],
    ];
    for first_line in first_lines {
        // The commands follow the first line, once in the packet with its end and once in a packet of their own.
        let (last, before) = first_line.split_last().unwrap();
        let together = [last, commands].concat();
        say(node.debug, &[before, &[&together]].concat());
        say(node.debug, &[first_line, &[commands]].concat());
    }
    let answer = say(node.debug, &[b"GET / HTTP/1.1\r\n\r\n"]);
    assert!(answer.starts_with("HTTP/1.1 400 "), "{answer:?}");
    let answer = say(node.debug, &[b"\n# x\r\nget hacked"]);
    assert!(answer.ends_with("\nERR not_found\n"), "{answer:?}");
}

#[test]
fn who_says_no_hello_or_finishes_no_frame_is_closed_in_time() {
    let node = OneNode::start(100);
    let silent = node.connect();
    node.ask(|_| ());
    node.move_clock(HELLO_TIMEOUT);
    assert_eq!(silent.error(), Some(ErrorCode::TooSlow));

    let mut slow = node.client();
    let idle = node.client();
    slow.stream.write_all(&[0, 0, 0, 90, 1]).unwrap();
    wait_for("the node has read it", || node.gauges().input_bytes > 0);
    node.move_clock(FRAME_TIMEOUT);
    assert_eq!(slow.error(), Some(ErrorCode::TooSlow));
    assert_eq!(node.gauges().clients, 1, "who is idle between frames may stay");
    drop(idle);
}

#[test]
fn a_client_that_does_not_read_is_not_read_and_then_closed() {
    let node = OneNode::start(100);
    let mut client = node.client();
    let session = client.new_writer();
    let value = vec![7; 1 << 20];
    client.ask(1, put(session, 1, b"big", &value));
    for id in 2..40 {
        client.send(id, &Frame::Request(get(b"big")));
    }
    // Requests that were read before are answered. The node reads no more while their replies wait.
    while node.gauges().output_bytes <= CLIENT_OUTPUT_HIGH_BYTES {
        client.send(fastrand::u64(1000..), &Frame::Ping { nonce: 1 });
        std::thread::sleep(Duration::from_millis(1));
    }
    assert!(node.gauges().output_bytes <= CLIENT_OUTPUT_HIGH_BYTES + (2 << 20));
    node.assert_serves();
    node.move_clock(SLOW_READER_TIMEOUT);
    wait_for("it is refused", || node.errors(ErrorCode::SlowReader) > 0);
    node.move_clock(LINGER);
    wait_for("its output is dropped", || node.gauges().output_bytes == 0);
    node.assert_serves();
}

#[test]
fn a_client_that_reads_at_last_gets_every_answer() {
    let node = OneNode::start(100);
    let mut client = node.client();
    let session = client.new_writer();
    let value = vec![7; 1 << 20];
    client.ask(1, put(session, 1, b"big", &value));
    let mut writer = client.stream.try_clone().unwrap();
    let sender = std::thread::spawn(move || {
        for id in 2..200 {
            let request = frame::encode_to_bytes(&Frame::Request(get(b"big")), id);
            writer.write_all(&request).unwrap();
            // The pause limits the number of open requests, as the window of a real client does.
            std::thread::sleep(Duration::from_millis(1));
        }
    });
    let mut answered: Vec<u64> = (2..200).map(|_| client.receive().unwrap().0).collect();
    sender.join().unwrap();
    answered.sort_unstable();
    assert_eq!(answered, (2..200).collect::<Vec<u64>>());
}

#[test]
fn when_all_connections_together_hold_too_much_clients_wait_and_each_gets_its_answer() {
    let node = OneNode::start(100);
    let held = || {
        let gauges = node.gauges();
        (gauges.input_bytes, gauges.stalled)
    };
    // Each frame lacks only its last byte, and together they exceed the limit for all connections. The clients begin
    // one after another: each waits until the node has read the frame before, or has paused its client.
    let mut clients: Vec<Client> = Vec::new();
    let mut writers = Vec::new();
    for _ in 0..=BUFFER_BYTES >> 20 {
        let mut client = node.client();
        let session = client.new_writer();
        let request = Frame::Request(put(session, 1, b"key", &vec![7; 1 << 20]));
        let mut stream = client.stream.try_clone().unwrap();
        let bytes = frame::encode_to_bytes(&request, 9);
        let (input, stalled) = held();
        writers.push(std::thread::spawn(move || stream.write_all(&bytes[..bytes.len() - 1]).unwrap()));
        clients.push(client);
        wait_for("it is read or paused", || held().0 >= input + (1 << 20) || held().1 > stalled);
    }
    // Small requests are served meanwhile.
    let (input, stalled) = held();
    assert!(input <= BUFFER_BYTES && stalled > 0, "{input} bytes, {stalled} clients wait");
    node.assert_serves();
    // One client after another may finish its frame, which frees memory. A client that has not begun yet comes after
    // those that have.
    let finishers: Vec<_> = clients
        .iter()
        .map(|client| client.stream.try_clone().unwrap())
        .zip(writers)
        .map(|(mut stream, writer)| {
            std::thread::spawn(move || {
                writer.join().unwrap();
                stream.write_all(&[7]).unwrap();
            })
        })
        .collect();
    for client in &mut clients {
        let (id, frame) = client.receive().unwrap();
        assert!(id == 9 && matches!(frame, Frame::Reply(_)), "{frame:?}");
    }
    for finisher in finishers {
        finisher.join().unwrap();
    }
    assert_eq!(held(), (0, 0));
    node.assert_serves();
}

/// A node that stores a value of 1 MiB under the key `big`.
fn node_with_a_large_value() -> OneNode {
    let node = OneNode::start(1000);
    let mut client = node.client();
    let session = client.new_writer();
    client.ask(1, put(session, 1, b"big", &vec![7; 1 << 20]));
    node
}

/// Bytes that all connections of a node hold.
fn held_bytes(node: &OneNode) -> usize {
    node.ask(|node| {
        let held = node.server_mut().gateway.budget().held();
        held.output + held.input + held.answers
    })
}

#[test]
fn new_clients_that_ask_for_much_at_once_and_read_nothing_stay_within_the_bound_and_hinder_nobody() {
    let node = node_with_a_large_value();
    let greeting =
        [frame::encode_to_bytes(&client_hello("test"), 0), frame::encode_to_bytes(&Frame::Request(get(b"big")), 1)]
            .concat();
    let mut clients: Vec<Client> = (0..200).map(|_| node.connect()).collect();
    for client in &mut clients {
        client.stream.write_all(&greeting).unwrap();
    }
    while node.gauges().clients < clients.len() {
        assert!(held_bytes(&node) <= BUFFER_BYTES);
    }
    assert!(held_bytes(&node) <= BUFFER_BYTES);
    node.assert_serves();
    // Once the clients read, each gets its value or a refusal. A refused client succeeds later, when the others have
    // read.
    let mut refused = Vec::new();
    for mut client in clients {
        assert!(matches!(client.receive(), Some((0, Frame::Hello(_)))));
        match client.receive() {
            Some((1, Frame::Reply(reply))) => match reply.outcome {
                Outcome::Done(_) => {}
                Outcome::NotDone { .. } => refused.push(client),
                Outcome::Unknown { .. } => panic!("{reply:?} to a read"),
            },
            other => panic!("{other:?} instead of a reply"),
        }
    }
    assert!((100..200).contains(&refused.len()), "{} were refused", refused.len());
    let is_found = |client: &mut Client| matches!(client.ask(2, get(b"big")).outcome, Outcome::Done(_));
    wait_for("a refused client is served", || is_found(&mut refused[0]));
}

#[test]
fn a_client_that_reads_slowly_is_served_to_the_end() {
    let node = node_with_a_large_value();
    let mut client = node.client();
    // One write sends all requests, because the node refuses a request that waits too long, by its clock, to be read.
    let requests = (1..=4).map(|id| frame::encode_to_bytes(&Frame::Request(get(b"big")), id));
    client.stream.write_all(&requests.collect::<Vec<_>>().concat()).unwrap();
    // The client reads 100 KB per second, by the node's clock.
    let mut chunk = vec![0; 100_000];
    let mut left = 4 << 20;
    while left > 0 {
        chunk.truncate(left);
        client.stream.read_exact(&mut chunk).unwrap();
        left -= chunk.len();
        node.move_clock(Duration::from_secs(1));
    }
    assert_eq!(node.errors(ErrorCode::SlowReader), 0);
}

#[test]
fn a_burst_of_clients_has_places_in_the_queue_of_a_busy_node() {
    let node = OneNode::start(1000);
    let longest =
        std::fs::read_to_string("/proc/sys/net/core/somaxconn").map_or(128, |text| text.trim().parse().unwrap());
    let address = node.address;
    let debug = node.debug;
    let count = 400.min(longest);
    // The closure keeps the node's thread busy, so the node accepts no connection meanwhile.
    node.ask(move |_| {
        for port in [address, debug] {
            let streams: Vec<_> = (0..count).map(|_| mio::net::TcpStream::connect(port).unwrap()).collect();
            wait_for("all are connected", || streams.iter().all(|stream| stream.peer_addr().is_ok()));
        }
    });
}

#[test]
fn without_descriptors_the_loop_rests_and_then_accepts_again() {
    let node = OneNode::start(100);
    let exhaust = |node: &mut Node| {
        let server = node.server_mut();
        server.listeners.note_ready(0);
        let now = server.read_clock();
        server.pause_accepting(&io::Error::from_raw_os_error(rustix::io::Errno::MFILE.raw_os_error()), now);
        // Other work of this turn would reduce the wait to zero.
        server.ready = PendingIds::default();
        (server.wait(None), server.listeners.resumes_at().map(|at| at.since(now)))
    };
    // So does a timer that happens to be due.
    wait_for("the loop rests", || {
        let (wait, pause) = node.ask(exhaust);
        assert!(wait.is_some() && wait <= pause, "the poll waits {wait:?}, the pause is {pause:?}");
        wait > Some(Duration::ZERO)
    });
    node.assert_serves();
}

#[test]
fn above_the_limit_clients_are_refused_politely_and_peers_keep_their_reserve() {
    let node = OneNode::start(3);
    let mut clients: Vec<Client> = (0..3).map(|_| node.client()).collect();
    let mut fourth = node.connect();
    fourth.send(0, &client_hello("test"));
    assert_eq!(fourth.error(), Some(ErrorCode::TooManyConnections));
    // Connections that send no HELLO take no places from clients.
    let silent: Vec<Client> = (0..RESERVED_CONNECTIONS + 5).map(|_| node.connect()).collect();
    clients.pop();
    wait_for("a place is free", || node.gauges().clients <= 2);
    node.assert_serves();
    assert!(node.errors(ErrorCode::TooManyConnections) >= 2);
    drop(silent);
}

/// Sends `request` on a new connection, and returns that if the reply begins with `welcome`.
fn admitted(port: SocketAddr, request: &[u8], welcome: &[u8]) -> Option<Client> {
    let mut client = Client::new(TcpStream::connect(port).unwrap());
    let mut reply = vec![0; welcome.len()];
    client.stream.write_all(request).ok()?;
    client.stream.read_exact(&mut reply).ok()?;
    (reply == welcome).then_some(client)
}

#[test]
fn clients_of_all_ports_leave_descriptors_for_peers_and_probes() {
    const SOCKETS: usize = 64;
    let peer = Member { node: NodeId(2), address: "127.0.0.1:2".into() };
    let node = OneNode::start_with(SOCKETS, vec![peer], |config| config.api_listen = Some("127.0.0.1:0".into()));
    let api = node.ask(|node| {
        node.server_mut().sockets_max = SOCKETS;
        node.server().address(Port::Api).unwrap()
    });
    let greeted = || {
        let mut client = node.connect();
        client.send(0, &client_hello("test"));
        client.send(0, &Frame::Ping { nonce: 1 });
        client.receive();
        matches!(client.receive(), Some((_, Frame::Pong { .. }))).then_some(client)
    };
    let get = |port, path| {
        admitted(port, format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n").as_bytes(), b"HTTP/1.1 200")
    };
    let applications = Vec::from_iter(std::iter::from_fn(|| get(api, "/v1")));
    let tools = Vec::from_iter(std::iter::from_fn(greeted));
    let sessions = Vec::from_iter(std::iter::from_fn(|| admitted(node.debug, b"ping\n", b"OK")));
    assert!(applications.len() > SOCKETS / 2 && !tools.is_empty() && !sessions.is_empty());
    let _silent = Vec::from_iter((0..SOCKETS).map(|_| node.connect()));
    let _peer = node.greet(node.hello_of(2));
    assert!(get(node.http, "/livez").is_some());
}

#[test]
fn refused_redis_and_http_clients_are_counted() {
    let node = OneNode::start_with(1, Vec::new(), |config| config.api_listen = Some("127.0.0.1:0".into()));
    let [redis, api] = node.ask(|node| [Port::Redis, Port::Api].map(|port| node.server().address(port).unwrap()));
    node.assert_serves();
    let http = b"GET /v1 HTTP/1.1\r\nHost: localhost\r\n\r\n";
    for (port, request, welcome) in [(redis, &b"PING\r\n"[..], &b"+PONG"[..]), (api, http, b"HTTP/1.1 200")] {
        let before = node.errors(ErrorCode::TooManyConnections);
        let _first = admitted(port, request, welcome).unwrap();
        assert!(admitted(port, request, welcome).is_none());
        assert_eq!(node.errors(ErrorCode::TooManyConnections), before + 1);
    }
}

#[test]
fn the_debug_port_answers_lines_also_after_the_end_of_input() {
    let node = OneNode::start(100);
    let mut client = Client::new(TcpStream::connect(node.debug).unwrap());
    client.stream.write_all(b"ping\r\nnonsense\nping").unwrap();
    client.stream.shutdown(Shutdown::Write).unwrap();
    let text = client.text();
    let starts: Vec<&str> = text.lines().map(|line| line.split(' ').next().unwrap()).collect();
    assert_eq!(starts, ["OK", "ERR", "OK"], "{text:?}");
}

#[test]
fn a_slow_reader_receives_every_change_and_an_ended_watch_leaves_nothing_in_flight() {
    const CHANGES: u64 = 24;
    let node = OneNode::start(8);
    let mut writer = node.client();
    let mut watcher = node.client();
    let session = writer.new_writer();
    let range = Range::of_prefix("");
    let watch = || Frame::Request(Request::without_session(RequestOp::Watch { range: range.clone(), after: 0 }));
    watcher.send(1, &watch());
    for number in 1..=CHANGES {
        let reply = writer.ask(number, put(session, number, b"key", &vec![b'v'; 900_000]));
        assert!(matches!(reply.outcome, Outcome::Done(_)), "put {number}: {reply:?}");
    }
    let mut revisions = Vec::new();
    while revisions.len() < CHANGES as usize {
        let received = watcher.receive();
        let Some((1, Frame::Reply(Reply { outcome: Outcome::Done(Served::Changes(list)), .. }))) = received else {
            panic!("{received:?}")
        };
        revisions.extend(list.changes.iter().map(|change| change.revision));
    }
    assert_eq!(revisions, (1..=CHANGES).collect::<Vec<_>>());
    // Now a progress report comes before the reply.
    node.move_clock(PROGRESS_EVERY);
    node.ask(|_| ());
    let unwatch = Request::without_session(RequestOp::Unwatch { request_id: 1 });
    assert_eq!(watcher.ask(2, unwatch).outcome, Outcome::Done(Served::Unwatched));
    let watches = node.ask(|node| node.machine().status(Time::ZERO).watches);
    assert_eq!((watches, node.gauges().in_flight), (0, 0));
}

#[test]
#[cfg(target_os = "linux")]
fn only_a_small_node_limits_receive_buffers() {
    for (buffer_bytes, expected) in [(32 << 20, 2), (128 << 20, 0)] {
        let node = OneNode::start_with(100, Vec::new(), |config| config.buffer_bytes = buffer_bytes);
        let _binary = node.client();
        let _redis = TcpStream::connect(node.ask(|node| node.server().address(Port::Redis).unwrap())).unwrap();
        let _possible_peer = TcpStream::connect(node.address).unwrap();
        wait_for("all are accepted", || node.ask(|node| node.server().links.len()) == 3);
        let limited = node.ask(|node| {
            let links = &mut node.server_mut().links;
            let mut numbers = Vec::from_iter(links.numbers());
            numbers.retain(|number| {
                let stream = links.get_mut(*number).unwrap().connection.stream();
                socket2::SockRef::from(&*stream).recv_buffer_size().unwrap() == 256 << 10
            });
            numbers.len()
        });
        assert_eq!(limited, expected, "{buffer_bytes} bytes of buffers");
    }
}
