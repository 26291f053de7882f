//! Input that ends its connection, and nothing else.

use crate::cluster::{ALL, Cluster, Session, wait_for};
use std::io::{Read, Write};
use synod_paxos::{Ballot, Message};
use synod_proto::wire::{Frame, Hello, Request, RequestOp, frame};

fn bytes_of(frames: &[Frame]) -> Vec<u8> {
    frames.iter().flat_map(|frame| frame::encode_to_bytes(frame, 0)).collect()
}

fn hello(cluster_id: u64) -> Frame {
    Frame::Hello(Hello::of_client(String::new(), cluster_id))
}

#[test]
fn bad_input_ends_only_its_connection() {
    let mut cluster = Cluster::started();
    let (leader, _) = cluster.ask(&ALL, "put color blue");
    let mut bystander = cluster.connect(leader);

    let mut flipped = bytes_of(&[hello(0)]);
    flipped[25] ^= 1;
    let empty_frame = [[0; 4], crc32fast::hash(&[0; 4]).to_be_bytes()].concat();
    let message = Frame::Paxos(Message::PreVote { attempt: 1, highest: Ballot::ZERO });
    for (input, reason) in [
        (flipped, "a frame has a wrong checksum"),
        (empty_frame, "a frame is too short"),
        ([vec![0], vec![255; 5 << 20]].concat(), "longer than 4194312 bytes"),
        (vec![b'x'; 70_000], "longer than 65536 bytes"),
        (bytes_of(&[hello(1 << 40)]), "the client expects another cluster"),
        (bytes_of(&[hello(0), message]), "PREVOTE is not allowed here"),
        (bytes_of(&[hello(0), hello(0)]), "HELLO is not allowed here"),
    ] {
        let Session(mut connection) = cluster.connect(leader);
        let _ = connection.get_mut().write_all(&input); // the node may close it before the end
        let end = connection.read_to_end(&mut Vec::new()).map_err(|error| error.kind());
        assert!(matches!(end, Ok(_) | Err(std::io::ErrorKind::ConnectionReset)), "{reason}: {end:?}");
        assert!(cluster.output(leader).contains(reason), "{reason}");
    }

    bystander.0.get_mut().write_all(b"get \xff\n").unwrap();
    assert!(bystander.receive().starts_with("commands:"));
    assert_eq!(cluster.answer("get color"), "value blue");
    cluster.kill(&ALL);
}

#[test]
fn client_that_never_reads_is_closed() {
    let cluster = Cluster::started();
    let get = Frame::Request(Request::without_session(RequestOp::Get { key: "long".into() }));
    let input = [bytes_of(&[hello(0)]), bytes_of(&[get]).repeat(1000)].concat();

    // The leader may change before it has answered enough of them.
    let mut sessions = Vec::new();
    wait_for("a leader closes it", || {
        let (leader, _) = cluster.ask(&ALL, &format!("put long {}", "x".repeat(60_000)));
        let mut session = cluster.connect(leader);
        let _ = session.0.get_mut().write_all(&input); // the node may close it before the end
        sessions.push(session);
        assert!(sessions.len() < 20, "no leader closes it");
        assert_eq!(cluster.answer("get short"), "not found");
        cluster.output(leader).contains("the other side does not read")
    });
}

#[test]
fn idle_clients_lock_no_peer_out() {
    let mut cluster = Cluster::started();
    cluster.kill(&[2, 3]);
    let mut sessions = Vec::new();
    for _ in 0..210 {
        let mut session = cluster.connect(1);
        session.ask("help");
        sessions.push(session);
    }
    assert_eq!(sessions[0].receive(), "error: there are too many connections");

    cluster.start(&[2]);
    assert!(cluster.ask(&[1, 2], "put color blue").1.starts_with("ok"));
}
