//! Invalid input to real nodes: each kind gets a clear error, closes at most its own connection, and loses no data.

use crate::support::ports::Ports;
use crate::support::run::{Ran, Run};
use crate::support::{PATIENCE, RawClient, SYNODD, client, hello, start_cluster, wait_for};
use bytes::Bytes;
use rustix::process::{Pid, Signal, kill_process};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener};
use std::path::Path;
use std::process::{Command, Stdio};
use synod::kv::{Op, SessionRef};
use synod::paxos::{Ballot, Message, NodeId, Slot};
use synod::wire::message::ErrorCode;
use synod::wire::{Code, Frame, Outcome, Request, RequestOp, frame};

/// Sends bytes on a new connection, closes the sending side, and reads the whole reply.
fn send_bytes(address: &str, bytes: &[u8]) -> Vec<u8> {
    let mut stream = crate::support::connect(address);
    // The node may close the connection before it has read everything.
    let _ = stream.write_all(bytes);
    let _ = stream.shutdown(Shutdown::Write);
    let mut answer = Vec::new();
    let _ = stream.read_to_end(&mut answer);
    answer
}

/// The code of the ERROR frame in a reply.
fn error_code(answer: &[u8]) -> Option<ErrorCode> {
    crate::support::frames_in(answer).into_iter().find_map(|frame| match frame {
        Frame::Error { code, .. } => Some(code),
        _ => None,
    })
}

fn bytes_of(frames: &[Frame]) -> Vec<u8> {
    let mut bytes = Vec::new();
    frames.iter().for_each(|frame| frame::encode(frame, 7, &mut bytes));
    bytes
}

#[test]
fn invalid_bytes_get_an_error_and_do_not_affect_other_clients() {
    let mut cluster = start_cluster(3, &[]);
    let leader = cluster.wait_for_leader();
    let (address, debug) = (cluster.address(leader).to_string(), cluster.debug_address(leader).to_string());
    let mut client = client(&cluster.addresses(), PATIENCE);
    client.put("good", "0").expect("written");

    let said_hello = bytes_of(&[Frame::Hello(hello())]);
    let mut wrong_crc = bytes_of(&[Frame::Ping { nonce: 1 }]);
    *wrong_crc.last_mut().expect("not empty") ^= 1;
    let mut too_long = said_hello.clone();
    too_long.extend([0xff; 16]);
    let mut too_short = said_hello.clone();
    too_short.extend([0, 0, 0, 1, 0, 0, 0, 0, 0]);
    let mut other_version = hello();
    (other_version.version_min, other_version.version_max) = (900, 901);
    let mut other_cluster = hello();
    other_cluster.cluster_name = "elsewhere".into();
    let prepare = Message::Prepare {
        ballot: Ballot { round: 1 << 40, node: NodeId(2) },
        attempt: 1,
        config: 1,
        from_slot: Slot(1),
    };
    let after_hello = |bytes: Vec<u8>| [said_hello.clone(), bytes].concat();
    let table: Vec<(&str, Vec<u8>, ErrorCode)> = vec![
        ("zeros", vec![0; 64], ErrorCode::BadLength),
        ("a length over the limit", too_long, ErrorCode::BadLength),
        ("a length that is too short", too_short, ErrorCode::BadLength),
        ("a flipped bit", after_hello(wrong_crc), ErrorCode::BadChecksum),
        ("another version", bytes_of(&[Frame::Hello(other_version)]), ErrorCode::BadVersion),
        ("another cluster", bytes_of(&[Frame::Hello(other_cluster)]), ErrorCode::WrongCluster),
        ("no HELLO first", bytes_of(&[Frame::Ping { nonce: 1 }]), ErrorCode::NotAllowed),
        ("a client that prepares", after_hello(bytes_of(&[Frame::Paxos(prepare)])), ErrorCode::NotAllowed),
    ];
    for (number, (what, bytes, code)) in table.into_iter().enumerate() {
        let answer = send_bytes(&address, &bytes);
        assert_eq!(error_code(&answer), Some(code), "{what}");
        client.put("good", number.to_string()).expect("meanwhile all is served");
    }
    let text = String::from_utf8(send_bytes(&address, b"GET / HTTP/1.1\r\n\r\n")).expect("text");
    assert!(text.starts_with("HTTP/1.1 400 ") && text.contains("binary") && text.contains(&debug), "{text:?}");

    // Random bytes, sent to both ports.
    let mut dice = fastrand::Rng::with_seed(7);
    for _ in 0..60 {
        let bytes: Vec<u8> = (0..dice.usize(1..3000)).map(|_| dice.u8(..)).collect();
        send_bytes(if dice.bool() { &address } else { &debug }, &bytes);
        client.put("good", "still").expect("meanwhile all is served");
    }
    assert!(cluster.ids().into_iter().all(|id| cluster.is_running(id)));
    cluster.wait_for_line(&["bad_checksum", "127.0.0.1:"]);
    let metrics = cluster.ask(leader, "metrics").expect("the debug port answers");
    assert!(metrics.contains("bad_checksum"), "{metrics}");
    assert_eq!(client.get("good").expect("served").expect("there").value, b"still"[..]);
}

#[test]
fn requests_over_their_limits_are_refused_before_they_are_proposed() {
    let cluster = start_cluster(1, &[]);
    let mut raw = RawClient::connect(&cluster.addresses()[0]);
    let get = |key: Vec<u8>| RequestOp::Get { key: Bytes::from(key) };
    let session = SessionRef { id: 9, opened: Slot(1) };
    let put = |key: Vec<u8>, bytes: usize| {
        let (key, value) = (Bytes::from(key), Bytes::from(vec![b'v'; bytes]));
        RequestOp::Write(Op::Put { key, value, if_absent: false, want_previous: false })
    };
    // Each request, and the code with which it must be refused.
    let table = [
        ("an empty key", SessionRef::default(), 0, get(Vec::new()), Code::BadRequest),
        ("a key too long", SessionRef::default(), 0, get(vec![b'k'; 1025]), Code::TooLarge),
        ("a value too long", session, 1, put(vec![b'k'], (16 << 20) + 1), Code::TooLarge),
        ("a write without a session", SessionRef::default(), 1, put(vec![b'k'], 1), Code::BadRequest),
        ("a write without a number", session, 0, put(vec![b'k'], 1), Code::BadRequest),
        ("a session that was never opened", session, 1, put(vec![b'k'], 1), Code::SessionExpired),
    ];
    for (what, session, number, op, code) in table {
        let outcome = raw.request(session, number, op);
        assert!(matches!(&outcome, Some(Outcome::NotDone { code: said, .. }) if *said == code), "{what}: {outcome:?}");
    }
    let found = raw.request(SessionRef::default(), 0, get(vec![b'k']));
    assert!(matches!(found, Some(Outcome::Done(_))), "the connection lives on: {found:?}");
}

#[test]
fn pipelined_requests_are_answered_with_their_ids() {
    let cluster = start_cluster(3, &[]);
    let mut raw = RawClient::connect(&cluster.addresses()[0]);
    for id in 1..=500 {
        let op = RequestOp::Get { key: Bytes::from(format!("key-{id}")) };
        let request = Request { deadline_ms: 10_000, session: SessionRef::default(), number: 0, low: 0, op };
        raw.send(id, &Frame::Request(request));
    }
    let mut answered = std::collections::BTreeSet::new();
    while answered.len() < 500 {
        if let (id, Frame::Reply(_)) = raw.receive().expect("the node answers") {
            assert!(answered.insert(id), "{id} was answered twice");
        }
    }
}

fn synodd(arguments: &[&str]) -> Ran {
    Command::new(SYNODD).args(arguments).run()
}

#[test]
fn a_failed_start_prints_its_reason_and_has_the_documented_exit_code() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let data = |name: &str| directory.path().join(name).display().to_string();
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = taken.local_addr().expect("bound").port();
    let ports = Ports::reserve();
    let list = &ports.members(3);
    let on_taken = format!("1=127.0.0.1:{port}");
    std::fs::write(directory.path().join("file"), "no directory").expect("written");
    let (fresh, file) = (data("fresh"), data("file"));
    let table: [(&str, Vec<&str>, i32, &str); 6] = [
        ("own id not in the list", vec!["--id", "9", "--cluster", list, "--data-dir", &fresh], 2, "9"),
        ("duplicate ids", vec!["--id", "1", "--cluster", "1=a:1,1=b:2", "--data-dir", &fresh], 2, "1"),
        (
            "heartbeat too long",
            vec!["--id", "1", "--cluster", list, "--data-dir", &fresh, "--heartbeat", "200ms"],
            2,
            "election-timeout",
        ),
        (
            "debug port for all",
            vec!["--id", "1", "--cluster", list, "--data-dir", &fresh, "--debug-listen", "0.0.0.0:29101"],
            2,
            "debug-allow-remote",
        ),
        (
            "a port in use",
            vec!["--id", "1", "--cluster", &on_taken, "--data-dir", &fresh, "--debug-listen", "off"],
            4,
            "in use",
        ),
        ("a file for a directory", vec!["--id", "1", "--cluster", list, "--data-dir", &file], 3, "file"),
    ];
    for (what, arguments, code, word) in table {
        let error = synodd(&arguments).reports(code, word).stderr;
        assert!(code != 2 || error.trim().lines().count() == 1, "{what}: {error}");
    }
}

#[test]
fn a_directory_of_another_node_is_named_and_refused() {
    let mut cluster = start_cluster(1, &[]);
    let directory = cluster.data_dir(1).display().to_string();
    let ports = Ports::reserve();
    let list = &ports.members(3);
    synodd(&["--id", "1", "--cluster", &ports.members(1), "--data-dir", &directory])
        .reports(3, "in use by another process");
    cluster.kill_node(1);
    synodd(&["--id", "2", "--cluster", list, "--data-dir", &directory]).reports(3, "1").reports(3, "2");
    assert!(Path::new(&directory).exists());
}

#[test]
fn a_signal_ends_a_starting_node() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    // The start hangs: another process holds the lock, and the file that should name its owner is a pipe without a
    // writer.
    let lock = directory.path().join("LOCK");
    let mode = rustix::fs::Mode::from_raw_mode(0o600);
    rustix::fs::mkfifoat(rustix::fs::CWD, &lock, mode).expect("a pipe");
    let held = std::fs::File::options().read(true).write(true).open(&lock).expect("opened");
    held.lock().expect("locked");
    let ports = Ports::reserve();
    for signal in [Signal::TERM, Signal::INT] {
        let mut command = Command::new(SYNODD);
        command.args(["--id", "1", "--cluster", &ports.members(1), "--debug-listen", "off", "--data-dir"]);
        let mut node = command.arg(directory.path()).stderr(Stdio::null()).spawn().expect("synodd runs");
        let files = format!("/proc/{}/fd", node.id());
        let has_opened = || {
            let files = std::fs::read_dir(&files).expect("linux").flatten();
            files.filter(|file| std::fs::read_link(file.path()).is_ok_and(|to| to == lock)).count() > 0
        };
        wait_for("the start hangs", has_opened);
        let pid = Pid::from_child(&node);
        kill_process(pid, signal).expect("it runs");
        let mut status = None;
        wait_for("it ends", || {
            status = node.try_wait().expect("our child");
            status.is_some()
        });
        assert_eq!(status.and_then(|status| status.code()), Some(0), "{signal:?}");
    }
}
