//! Invalid input to real nodes: each kind gets a clear error, closes at most its own connection, and loses no data.

use crate::support::ports::Ports;
use crate::support::run::{Ran, Run};
use crate::support::{RawClient, SYNODD, start_cluster, wait_for};
use bytes::Bytes;
use rustix::process::{Pid, Signal, kill_process};
use std::io::Write;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};
use synod::kv::{Op, SessionRef, Writer};
use synod::paxos::{LogTime, Slot};
use synod::wire::{Code, Frame, Outcome, RequestOp, frame};

#[test]
fn a_damaged_frame_is_logged_with_its_sender_and_counted() {
    let mut cluster = start_cluster(1, &[]);
    let mut bytes = frame::encode_to_bytes(&Frame::Ping { nonce: 1 }, 7).to_vec();
    bytes[4] ^= 1;
    let mut stream = crate::support::connect(cluster.address(1));
    stream.write_all(&bytes).expect("the node reads");
    cluster.wait_for_line(&["bad_checksum", "127.0.0.1:"]);
    assert!(cluster.ask(1, "metrics").expect("the debug port answers").contains("bad_checksum"));
}

#[test]
fn requests_over_their_limits_are_refused_before_they_are_proposed() {
    let cluster = start_cluster(1, &[]);
    let mut raw = RawClient::connect(&cluster.addresses()[0]);
    let get = |key: Vec<u8>| RequestOp::Get { key: Bytes::from(key) };
    let client = |id| Writer::Client { id, valid_until: LogTime(60_000) };
    let session = |id| Writer::from(SessionRef { id, opened: Slot::ZERO });
    let put = |key: Vec<u8>, bytes: usize| {
        let key = Bytes::from(key);
        let value = Bytes::from(vec![b'v'; bytes]);
        let op = Op::Put { key, value, if_absent: false, want_previous: false };
        RequestOp::Write(op)
    };
    // Each request, and the code with which it must be refused.
    let table = [
        ("an empty key", session(0), 0, get(Vec::new()), Code::BadRequest),
        ("a key too long", session(0), 0, get(vec![b'k'; 1025]), Code::TooLarge),
        ("a value too long", client(9), 1, put(vec![b'k'], (16 << 20) + 1), Code::TooLarge),
        ("a write without a client id", client(0), 1, put(vec![b'k'], 1), Code::BadRequest),
        ("a write without a number", client(9), 0, put(vec![b'k'], 1), Code::BadRequest),
        ("a session of version 1", session(9), 0, RequestOp::Write(Op::Open), Code::NotSupported),
    ];
    for (what, writer, number, op, code) in table {
        let outcome = raw.request(writer, number, op);
        assert!(matches!(&outcome, Some(Outcome::NotDone { code: said, .. }) if *said == code), "{what}: {outcome:?}");
    }
    let found = raw.request(SessionRef::default(), 0, get(vec![b'k']));
    assert!(matches!(found, Some(Outcome::Done(_))), "the connection lives on: {found:?}");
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
    let for_all = format!("0.0.0.0:{}", ports.base + 100);
    let on_taken = format!("1=127.0.0.1:{port}");
    std::fs::write(directory.path().join("file"), "no directory").expect("written");
    let fresh = data("fresh");
    let file = data("file");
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
            vec!["--id", "1", "--cluster", list, "--data-dir", &fresh, "--debug-listen", &for_all],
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
