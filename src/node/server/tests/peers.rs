//! Connections between nodes. The test plays one of the peers.

use super::*;
use crate::limits::{PEER_UNSENT_BYTES_MAX, PeerOutput, UNSENT_BYTES_MAX};
use synod_engine::env::Environment;
use synod_engine::event::{FrameSummary, Place};
use synod_gateway::limits::TRACE_TIMEOUT;
use synod_paxos::message::{AcceptedEntry, Promise};
use synod_paxos::{Ballot, Entry, EntryKind, Incarnation, LogTime, Message, Voter};
use synod_proto::wire::Transfer;

/// Starts node 1 of three. The test plays node 2 and listens at its address. Nothing listens at the address of node 3.
fn node_with_a_played_peer() -> (OneNode, std::net::TcpListener) {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let others = [(2, listener.local_addr().unwrap().to_string()), (3, "127.0.0.1:1".into())];
    let others = others.map(|(node, address)| Member { node: NodeId(node), address });
    (OneNode::start_among(100, others.into()), listener)
}

/// Accepts the connection that the node opens to node 2, and completes its handshake.
fn take_dialled(node: &OneNode, listener: &std::net::TcpListener) -> Client {
    let mut link = Client::new(listener.accept().unwrap().0);
    assert!(matches!(link.receive(), Some((_, Frame::Hello(_)))), "the dialler speaks first");
    link.send(0, &Frame::Hello(node.hello_of(2)));
    wait_for("the link is up", || node.ask(|node| node.server().connections.peers()[&NodeId(2)].is_up()));
    link
}

fn happened(node: &OneNode, what: Event) -> bool {
    places_of(node, what).next().is_some()
}

/// The `place` of each logged frame that matches the event `what`. Places are ignored in the comparison.
fn places_of(node: &OneNode, what: Event) -> impl Iterator<Item = Option<Place>> {
    let places = node.ask(move |node| {
        let event_log = &node.server_mut().gateway.monitor().event_log;
        let (_, events) = event_log.since(event_log.last(1000));
        let places = events.filter_map(|logged| {
            let mut event = logged.event.clone();
            let place = match &mut event {
                Event::Received(_, summary) | Event::Sent(_, summary) => summary.place.take(),
                _ => None,
            };
            (event == what).then_some(place)
        });
        places.collect::<Vec<Option<Place>>>()
    });
    places.into_iter()
}

#[test]
fn both_sides_give_a_frame_the_same_number() {
    let (node, listener) = node_with_a_played_peer();
    let mut dialled = take_dialled(&node, &listener);
    let [ballot, promised] = [1, 2].map(|round| Ballot { round, node: NodeId(2) });
    let answer = Frame::Paxos(Message::Nack { ballot, promised });
    // HELLO was the first frame in both directions.
    dialled.send(0, &answer);
    dialled.send(0, &answer);
    dialled.send(0, &Frame::Ping { nonce: 5 });
    while dialled.receive().expect("a PONG").1 != (Frame::Pong { nonce: 5 }) {}
    let received = Event::Received(NodeId(2), FrameSummary::of(&answer, 0));
    let places: Vec<Option<Place>> = places_of(&node, received).collect();
    let expected = [2, 3].map(|number| Some(Place { dialled_by: NodeId(1), number }));
    assert_eq!(places, expected);
}

#[test]
fn a_peers_newer_connection_replaces_its_older_one() {
    let (node, _listener) = node_with_a_played_peer();
    let older = node.greet(node.hello_of(2));
    let mut newer = node.greet(node.hello_of(2));
    assert_eq!(older.error(), Some(ErrorCode::Replaced));
    newer.send(0, &Frame::Ping { nonce: 77 });
    assert_eq!(newer.receive_past_pings(), Some((0, Frame::Pong { nonce: 77 })), "pong on the same connection");
}

#[test]
fn a_short_answer_goes_back_where_the_question_came_from_if_the_peer_takes_it_there() {
    let (node, listener) = node_with_a_played_peer();
    let mut dialled = take_dialled(&node, &listener);
    let promised = |round| {
        let [ballot, promised] = [1, round].map(|round| Ballot { round, node: NodeId(2) });
        Frame::Paxos(Message::Nack { ballot, promised })
    };
    let mut accepted = node.greet(node.hello_of(2));
    let answer = promised(7);
    node.ask(move |node| node.server_mut().send(NodeId(2), 0, answer));
    assert_eq!(accepted.receive_past_pings(), Some((0, promised(7))));

    // On a connection that the node opened, the peer may send answers, but no requests.
    let answer = promised(9);
    let question = Frame::Paxos(Message::Fetch { from: Slot(1), to: Slot(1) });
    dialled.send(0, &answer);
    dialled.send(0, &question);
    assert_eq!(dialled.error(), Some(ErrorCode::NotAllowed));
    assert!(happened(&node, Event::Received(NodeId(2), FrameSummary::of(&answer, 0))));
    assert!(!happened(&node, Event::Received(NodeId(2), FrameSummary::of(&question, 0))));
}

#[test]
fn a_closed_link_is_redialled_at_once_and_a_refused_redial_is_a_death() {
    let (node, listener) = node_with_a_played_peer();
    let link = take_dialled(&node, &listener);
    drop(link);
    let link = take_dialled(&node, &listener);
    assert!(!happened(&node, Event::PeerDied(NodeId(2))), "it was redialled and answered");
    drop(listener);
    drop(link);
    wait_for("the refused redial is noticed", || happened(&node, Event::PeerDied(NodeId(2))));
    assert!(!happened(&node, Event::PeerDied(NodeId(3))), "who was never met cannot die");
}

#[test]
fn a_peer_that_answers_no_ping_is_dialled_anew() {
    let (node, listener) = node_with_a_played_peer();
    let _silent = take_dialled(&node, &listener);
    for _ in 0..5 {
        node.move_clock(Duration::from_secs(1));
        node.ask(|_| ());
    }
    let _again = take_dialled(&node, &listener);
    assert!(happened(&node, Event::LinkDown(NodeId(2))));
    assert!(!happened(&node, Event::PeerDied(NodeId(2))), "silence is no death");
}

#[test]
fn a_dialled_node_that_is_another_or_refuses_does_not_come_up() {
    let (node, listener) = node_with_a_played_peer();
    let mut wrong = Client::new(listener.accept().unwrap().0);
    wrong.send(0, &Frame::Hello(node.hello_of(3)));
    assert_eq!(wrong.error(), Some(ErrorCode::UnknownNode));

    let mut refusing = Client::new(listener.accept().unwrap().0);
    let refusal = Frame::Error { code: ErrorCode::WrongIncarnation, detail: "you have lost your memory".into() };
    let words =
        [frame::encode_to_bytes(&Frame::Hello(node.hello_of(2)), 0), frame::encode_to_bytes(&refusal, 0)].concat();
    refusing.stream.write_all(&words).unwrap();
    let _next = listener.accept().unwrap();
    assert!(!happened(&node, Event::LinkUp(NodeId(2))), "a refused link was taken for up");
}

#[test]
fn a_hundred_large_answers_at_once_go_to_a_peer_one_behind_the_other() {
    let (node, listener) = node_with_a_played_peer();
    let mut link = take_dialled(&node, &listener);
    let reply = Reply {
        outcome: Outcome::Done(Served::Done(Done {
            slot: Slot(9),
            revision: 9,
            answer: Answer::Found(synod_proto::kv::command::Versioned {
                value: Bytes::from(vec![b'v'; 1 << 20]),
                created: 1,
                version: 1,
            }),
        })),
        leader: None,
    };
    let expected = reply.clone();
    // This happens when a hundred clients of node 2 read a value of 1 MiB, and one round confirms all reads.
    node.ask(move |node| {
        for relay in 1..=100 {
            node.server_mut().send(NodeId(2), relay, Frame::ForwardReply(reply.clone()));
        }
    });
    let mut relay = 1;
    while relay <= 100 {
        match link.receive() {
            Some((id, Frame::ForwardReply(reply))) => {
                assert!(id == relay && reply == expected, "answer {id} instead of {relay}");
                relay += 1;
            }
            Some((_, Frame::Ping { nonce })) => link.send(0, &Frame::Pong { nonce }),
            Some(_) => {}
            None => panic!("the link was closed before answer {relay}"),
        }
    }
}

#[test]
fn a_peer_that_does_not_read_misses_bulk_and_keeps_its_link_and_its_heartbeats() {
    let (node, listener) = node_with_a_played_peer();
    let mut link = take_dialled(&node, &listener);
    let piece = Frame::Transfer(Transfer::chunk(Slot(1), 0, Bytes::from(vec![7; 256 << 10])));
    let (ballot, promised) = Default::default();
    let small = Frame::Paxos(Message::Nack { ballot, promised });
    let last = small.clone();
    node.ask(move |node| {
        for _ in 0..400 {
            node.server_mut().send(NodeId(2), 0, piece.clone());
        }
        node.server_mut().send(NodeId(2), 77, last);
    });
    let waits = node.gauges().output_bytes;
    let limits = node.ask(|node| PeerOutput::within(node.server().config.buffer_bytes));
    assert!(waits <= limits.bulk_bytes + (1 << 20), "{waits} bytes");
    let mut pieces = 0;
    loop {
        match link.receive().expect("the link stays") {
            (77, frame) => break assert_eq!(frame, small),
            (_, Frame::Transfer(_)) => pieces += 1,
            (_, Frame::Ping { nonce }) => link.send(0, &Frame::Pong { nonce }),
            _ => {}
        }
    }
    assert!((1..400).contains(&pieces), "{pieces} pieces came");
}

#[test]
fn learners_that_do_not_read_share_the_output_of_one_peer() {
    let (node, listener) = node_with_a_played_peer();
    let _link = take_dialled(&node, &listener);
    let entries = vec![Entry { kind: EntryKind::Batch, stamp: LogTime(0), body: vec![7; 256 << 10].into(), crc: 0 }];
    let chosen = Frame::Paxos(Message::Chosen { first: Slot(1), entries, chosen_upto: Slot(1) });
    let (waits, limits) = node.ask(move |node| {
        let server = node.server_mut();
        server.learners = (2..10).map(NodeId).collect();
        for _ in 0..400 {
            server.send(NodeId(2), 0, chosen.clone());
        }
        (server.gateway.budget().held().output, PeerOutput::within(server.config.buffer_bytes))
    });
    assert!((1..limits.bulk_bytes / 8 + (512 << 10)).contains(&waits), "{waits} bytes");
}

#[test]
fn a_large_promise_waits_whole_and_unencoded_and_its_repetition_is_dropped_whole() {
    const PARTS: u64 = 40;
    let (node, listener) = node_with_a_played_peer();
    let mut link = take_dialled(&node, &listener);
    let body = Bytes::from(vec![7; 1 << 20]);
    let entry = Entry { kind: EntryKind::Batch, stamp: LogTime(0), crc: crc32fast::hash(&body), body };
    let part = move |slot| Promise {
        ballot: Ballot::default(),
        attempt: 1,
        first: Slot(slot),
        last: Slot(slot),
        is_last: slot == PARTS,
        chosen_upto: Slot(0),
        log_time: LogTime(0),
        voter: Voter { incarnation: Incarnation { generation: 1, token: 1 }, generations: Vec::new().into() },
        accepted: vec![AcceptedEntry {
            slot: Slot(slot),
            ballot: Ballot::default(),
            chosen: false,
            entry: entry.clone(),
        }],
    };
    let queued = node.ask(move |node| {
        let server = node.server_mut();
        let number = server.connections.peers()[&NodeId(2)].outgoing.unwrap();
        let frames = |server: &Server| {
            let link = server.links.get(number).unwrap();
            assert!(link.unsent_bytes() <= PeerOutput::within(server.config.buffer_bytes).bulk_bytes);
            let side = link.peer_side.as_ref().unwrap();
            side.frames_out + side.relayed.len() as u64
        };
        std::array::from_fn::<_, 2, _>(|_| {
            let before = frames(server);
            for slot in 1..=PARTS {
                server.send(NodeId(2), 0, Frame::Paxos(Message::Promise(part(slot))));
            }
            server.send(NodeId(2), 0, Frame::Transfer(Transfer::chunk(Slot(1), 0, Bytes::from_static(b"bulk"))));
            frames(server) - before
        })
    });
    assert_eq!(queued, [PARTS, 0], "other bulk data does not pass the promise");
    let mut slots = Vec::new();
    while slots.len() < PARTS as usize {
        match link.receive().expect("the link stays") {
            (_, Frame::Paxos(Message::Promise(part))) => slots.push(part.first.0),
            (_, Frame::Ping { nonce }) => link.send(0, &Frame::Pong { nonce }),
            _ => {}
        }
    }
    assert_eq!(slots, Vec::from_iter(1..=PARTS));
}

#[test]
fn a_host_name_that_no_server_answers_for_hinders_nobody() {
    let (node, listener) = node_with_a_played_peer();
    let link = take_dialled(&node, &listener);
    let (questions, asked) = mpsc::channel();
    let (answers, answer) = mpsc::channel::<io::Result<Vec<SocketAddr>>>();
    node.ask(move |node| {
        let server = node.server_mut();
        let answer = std::sync::Mutex::new(answer);
        server.resolver.look_up = Arc::new(move |name| {
            questions.send(name.to_owned()).unwrap();
            answer.lock().unwrap().recv().unwrap_or_else(|_| Err(io::Error::other("the test is over")))
        });
        server.addresses.entry(NodeId(3)).or_default().set(&["three.test:7003".into()]);
        server.connections.hurry_dial(server.clock, NodeId(3));
    });
    assert_eq!(asked.recv_timeout(PATIENCE).unwrap(), "three.test:7003");
    // The lookup blocks from now on. Other peers can still connect.
    drop(link);
    let _link = take_dialled(&node, &listener);
    let three = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    answers.send(Ok(vec![three.local_addr().unwrap()])).unwrap();
    let mut dialled = Client::new(three.accept().unwrap().0);
    assert!(matches!(dialled.receive(), Some((_, Frame::Hello(_)))));
}

#[test]
fn a_peer_whose_name_is_out_of_date_is_dialled_where_it_has_connected_from() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let real = listener.local_addr().unwrap();
    let stale = SocketAddr::from(([127, 0, 0, 1], 1));
    let node = OneNode::start_among(100, vec![Member { node: NodeId(2), address: stale.to_string() }]);
    wait_for("it dials", || node.ask(|node| node.server().addresses.contains_key(&NodeId(2))));
    node.ask(move |node| {
        let server = node.server_mut();
        server.resolver.look_up = Arc::new(move |_| Ok(vec![stale]));
        server.addresses.entry(NodeId(2)).or_default().set(&[format!("two.test:{}", real.port()).into()]);
    });
    let _incoming = node.greet(node.hello_of(2));
    let _link = take_dialled(&node, &listener);
    // Other nodes learn the address from the answer to a probe.
    let address = || node.ask(|node| node.machine().identity().peer_addresses().next().unwrap().1);
    wait_for("the link's address is passed on", || address() == real.to_string());

    node.ask(move |node| {
        let server = node.server_mut();
        let name = format!("two.test:{}", real.port());
        server.resolver.look_up = Arc::new(move |_| Ok(vec![real]));
        server.addresses.entry(NodeId(2)).or_default().found(server.clock, &name, &Ok(vec![real]));
    });
    node.move_clock(synod_engine::limits::PING_EVERY);
    wait_for("the name has followed", || address().starts_with("two.test:"));
}

#[test]
fn the_system_looks_after_machines_that_vanish_on_every_connection() {
    let (node, listener) = node_with_a_played_peer();
    let _dialled = take_dialled(&node, &listener);
    let _client = node.client();
    let _debug = TcpStream::connect(node.debug).unwrap();
    wait_for("it is accepted", || node.gauges().debug > 0);
    let options = node.ask(|node| {
        let server = node.server_mut();
        let numbers = FIRST_CONNECTION..server.links.next_number();
        let of = |number| {
            let link = server.links.get_mut(number)?;
            let is_peer = link.peer_side.is_some();
            let socket = socket2::SockRef::from(&*link.connection.stream());
            let is_kept_alive = socket.keepalive().unwrap();
            // Without the limit, a slow reader looks for a long time like one that hangs.
            let is_limited = match socket.tcp_notsent_lowat().unwrap() {
                PEER_UNSENT_BYTES_MAX => is_peer,
                bytes => bytes == UNSENT_BYTES_MAX,
            };
            Some((is_kept_alive, is_limited && socket.tcp_user_timeout().unwrap().is_some() == is_peer))
        };
        numbers.filter_map(of).collect::<Vec<(bool, bool)>>()
    });
    assert!(options.len() >= 3 && options.iter().all(|has| *has == (true, true)), "{options:?}");
}

/// The problems of the other nodes in the trace that the node shows now.
fn problems(trace: &str) -> Vec<Option<String>> {
    let trace: serde_json::Value = serde_json::from_str(trace.strip_suffix("\nOK\n").unwrap()).unwrap();
    let reports = trace["reports"].as_array().unwrap();
    assert_eq!(reports.len(), 3, "{trace}");
    let problem = |report: &serde_json::Value| report["problem"].as_str().map(String::from);
    reports[1..].iter().map(problem).collect()
}

/// The next DEBUG on a connection, with its request id.
fn next_question(link: &mut Client) -> (u64, Bytes) {
    loop {
        match link.receive() {
            Some((question, Frame::Debug { line, .. })) => return (question, line),
            Some((_, Frame::Ping { .. })) => {}
            other => panic!("{other:?} is no question"),
        }
    }
}

#[test]
fn trace_names_who_did_not_report() {
    let (node, listener) = node_with_a_played_peer();
    let debug = node.debug;
    let trace = || std::thread::spawn(move || clients::say(debug, &[b"json trace 5\n"]));
    let no_connection = || Some("no connection".to_string());

    let mut link = take_dialled(&node, &listener);
    let asked = trace();
    let (question, line) = next_question(&mut link);
    assert!(line.starts_with(b"json "), "{line:?}");
    let text = Bytes::from_static(b"ERR busy try again\n");
    // The second answer is for a question that was never asked.
    link.send(question, &Frame::DebugReply { text: text.clone() });
    link.send(question + 9, &Frame::DebugReply { text });
    assert_eq!(problems(&asked.join().unwrap()), [Some("ERR busy try again".into()), no_connection()]);

    let asked = trace();
    next_question(&mut link);
    node.move_clock(TRACE_TIMEOUT);
    let found = problems(&asked.join().unwrap());
    assert_eq!(found[0], Some("no answer within 1s".into()));
    let asked = trace();
    next_question(&mut link);
    drop(link);
    let found = problems(&asked.join().unwrap());
    assert!(found[0].as_ref().is_some_and(|why| why.contains("closed")), "{found:?}");
}

#[test]
fn a_peer_may_ask_for_a_few_commands_only() {
    let (node, _listener) = node_with_a_played_peer();
    let mut link = node.greet(node.hello_of(2));
    for (line, end) in [
        ("json status", "}\nOK\n"),
        ("slots", "slots none\nOK\n"),
        ("fault isolate", "ERR faults_off"),
        ("config", "\nOK\n"),
        ("tail -f", "ERR forbidden"),
        ("on 1 status", "ERR forbidden"),
        ("watch key", "ERR forbidden"),
        ("digests", "\nOK\n"),
        ("quit", "ERR forbidden"),
        ("nonsense", "ERR unknown_command"),
        ("", "ERR bad_request"),
    ] {
        let question = Bytes::from_static(line.as_bytes());
        link.send(7, &Frame::Debug { line: question, users_slot: Slot::ZERO });
        let Some((7, Frame::DebugReply { text })) = link.receive() else { panic!("{line}: no reply") };
        let text = String::from_utf8(text.to_vec()).unwrap();
        assert!(text.contains(end), "{line}: {text}");
    }
}

#[test]
fn a_report_for_another_node_has_as_much_as_fits() {
    let (node, _listener) = node_with_a_played_peer();
    let mut client = node.client();
    let key = Bytes::from(vec![0xff; 1024]);
    for request in 0..1000 {
        let op = RequestOp::Get { key: key.clone() };
        client.ask(request, Request { op, ..get(b"") });
    }
    let mut link = node.greet(node.hello_of(2));
    let line = Bytes::from_static(b"json report 4096");
    link.send(7, &Frame::Debug { line, users_slot: Slot::ZERO });
    let Some((7, Frame::DebugReply { text })) = link.receive() else { panic!("no reply") };
    assert!(text.ends_with(b"}\nOK\n") && text.len() > 1 << 19, "{} bytes", text.len());
}
