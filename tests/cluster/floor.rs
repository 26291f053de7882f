//! Protocol version 8 is the oldest that nodes serve: older data rises to it, and older programs are refused.
//!
//! Not here: faults around that step (`tests/scripts/old_versions`), and the programs of old releases (`tests/upgrade`).

use crate::support::run::Run;
use crate::support::{RawClient, connect, frames_in, hello, prepare, read_hex, start_cluster};
use std::io::{Read, Write};
use synod_proto::kv::SessionRef;
use synod_proto::wire::hello::{PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN};
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Frame, Hello, HelloKind, Outcome, RequestOp, Served, frame};

/// Sends a HELLO, and returns all frames until the node closes the connection.
fn greet(address: std::net::SocketAddr, hello: Hello) -> Vec<Frame> {
    let mut stream = connect(address);
    stream.write_all(&frame::encode_to_bytes(&Frame::Hello(hello), 0)).expect("the node reads");
    stream.shutdown(std::net::Shutdown::Write).expect("it is connected");
    let mut received = Vec::new();
    stream.read_to_end(&mut received).expect("the node closes the connection");
    frames_in(&received)
}

#[test]
fn restored_backup_rises_to_the_newest_version() {
    for version in [1, 2, 5, 8] {
        let mut cluster = prepare(1, &[]);
        let backup = cluster.data_dir(1).with_file_name("backup");
        let bytes = read_hex(&format!("src/engine/storage/tests/golden/snapshot-{version}.hex"));
        std::fs::write(&backup, bytes).expect("it can be written");
        cluster.synod(["restore"]).arg(&backup).arg("--data-dir").arg(cluster.data_dir(1)).run().ok();
        cluster.start_node(1).expect("it can be run");

        cluster.wait_for_leader();
        cluster.synod(["put", "new", "value", "--ttl", "1h"]).run().ok();
        let status = cluster.status(1).expect("it runs");
        assert_eq!(status["protocol_version"], PROTOCOL_VERSION_MAX, "from version {version}");
        assert!(status["keys"].as_u64() > Some(1), "from version {version}: {status}");
    }
}

/// An older program could not decode the node's HELLO, so the reason must come first.
#[test]
fn older_program_gets_only_a_refusal_with_the_way_on() {
    let cluster = start_cluster(1, &[]);
    let older = Hello { version_min: 1, version_max: PROTOCOL_VERSION_MIN - 1, ..hello() };
    let frames = greet(cluster.address(1), older);
    let [Frame::Error { code: ErrorCode::BadVersion, detail }] = &frames[..] else { panic!("{frames:?}") };
    assert!(detail.contains("versions 1 to 7") && detail.contains("through 0.14.0"), "{detail}");

    let oldest = Hello { version_min: 1, version_max: PROTOCOL_VERSION_MIN, ..hello() };
    assert!(matches!(greet(cluster.address(1), oldest)[..], [Frame::Hello(_)]));
}

#[test]
fn clients_hear_of_no_version_below_the_floor() {
    // Without its second founder, the node stays at version 1.
    let mut cluster = prepare(2, &[]);
    cluster.start_node(1).expect("it can be run");
    cluster.wait_for_status(1, |status| status["protocol_version"] == 1);

    let frames = greet(cluster.address(1), hello());
    let [Frame::Hello(Hello { kind: HelloKind::Node(node), .. })] = &frames[..] else { panic!("{frames:?}") };
    assert_eq!(node.version, PROTOCOL_VERSION_MIN);

    let mut client = RawClient::connect(&cluster.address(1).to_string());
    let outcome = client.request(SessionRef::default(), 0, RequestOp::Nodes);
    let Some(Outcome::Done(Served::Nodes(list))) = outcome else { panic!("{outcome:?}") };
    assert_eq!(list.version, PROTOCOL_VERSION_MIN);
}
