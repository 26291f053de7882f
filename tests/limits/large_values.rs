//! Large values and large requests at real nodes, through a follower and on every port.

use crate::support::http;
use crate::support::redis::{bulk, resp};
use crate::support::run::Run;
use crate::support::{PATIENCE, TestCluster, client, connect, exchange, read_some, start_cluster};
use bytes::Bytes;
use std::io::Write;
use std::net::TcpStream;
use synod::kv::command::VALUE_BYTES_MAX;
use synod::kv::{Expect, Range};
use synod_cluster::local::{API_ADDRESS, REDIS_ADDRESS};

/// More than a frame between nodes or an entry can hold.
const LARGE_BYTES: usize = 5 << 20;
/// The longest value brings about a snapshot. The timeouts do not depend on the machine's speed.
const FLAGS: [&str; 10] = [
    "--snapshot-bytes",
    "16MiB",
    "--redis-listen",
    REDIS_ADDRESS,
    "--api-listen",
    API_ADDRESS,
    "--redis-timeout",
    "40s",
    "--request-timeout",
    "40s",
];

/// A cluster, and one of its followers.
fn started() -> (TestCluster, u16) {
    let mut cluster = start_cluster(3, &FLAGS);
    let follower = cluster.wait_for_leader() % 3 + 1;
    (cluster, follower)
}

/// Text in which no two parts are the same.
fn text(bytes: usize) -> String {
    let mut text: String = (0..bytes.div_ceil(1_000)).map(|number| format!("{number:x>1000}")).collect();
    text.truncate(bytes);
    text
}

/// Sends `request`, and compares what arrives with `expected`.
#[track_caller]
fn expect(stream: &mut TcpStream, request: &str, expected: &str) {
    stream.write_all(request.as_bytes()).unwrap();
    let mut rest = expected.as_bytes();
    let mut buffer = vec![0; 1 << 16];
    while !rest.is_empty() {
        let count = read_some(stream, &mut buffer[..rest.len().min(1 << 16)]).unwrap();
        assert!(count > 0 && rest.starts_with(&buffer[..count]), "{}", buffer[..count.min(300)].escape_ascii());
        rest = &rest[count..];
    }
}

fn synod(cluster: &TestCluster, words: &[&str]) -> String {
    cluster.synod(["--timeout", "40s"]).args(words).run().ok().stdout
}

#[test]
fn the_longest_value_is_written_watched_listed_and_kept_in_a_snapshot() {
    let (mut cluster, follower) = started();
    let mut client = client(&cluster.addresses(), 2 * PATIENCE);
    let value = Bytes::from(text(VALUE_BYTES_MAX));
    let mut watch = client.watch(Range::of_prefix("k"), None).unwrap();
    cluster.nodes.kill_node(follower);
    client.put("k1", value.clone()).unwrap();
    assert!(watch.next_within(PATIENCE).unwrap().unwrap().value == Some(value.clone()));
    client.put("k2", "small").unwrap();
    assert!(!client.put_if_absent("k1", "other").unwrap());
    let lengths: Vec<usize> =
        client.entries(Range::of_prefix("k")).map(|entry| entry.unwrap().value.value.len()).collect();
    assert_eq!(lengths, [VALUE_BYTES_MAX, 5]);
    let error = client.put("k1", text(VALUE_BYTES_MAX + 1)).unwrap_err().to_string();
    assert!(error.contains("at most 16777216"), "{error}");

    cluster.wait_for_line(&["snapshot taken"]);
    cluster.nodes.start_node(follower).unwrap();
    let revision = client.revision().unwrap();
    cluster.wait_for("the follower has caught up", |cluster| {
        cluster.nodes.status(follower).is_some_and(|status| status["revision"] == revision)
    });
    // The port opens only once the node is ready.
    cluster.wait_for("its Redis port is open", |cluster| TcpStream::connect(cluster.redis_address(follower)).is_ok());
    let mut redis = connect(cluster.nodes.redis_address(follower));
    expect(&mut redis, "GET k1\r\n", &bulk(std::str::from_utf8(&value).unwrap()));
    client.cas("k1", Expect::Value(value), "replaced").unwrap();
    assert_eq!(client.get("k1").unwrap().unwrap().value, "replaced");
}

#[test]
fn every_port_of_a_follower_takes_a_large_value_and_an_export_has_it() {
    let (cluster, follower) = started();
    let value = text(LARGE_BYTES);
    let [mut redis, mut subscriber] = std::array::from_fn(|_| connect(cluster.nodes.redis_address(follower)));
    expect(&mut subscriber, "SUBSCRIBE c\r\n", "*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n");
    expect(&mut redis, &resp(&["PUBLISH", "c", &value]), ":1\r\n");
    expect(&mut subscriber, "", &resp(&["message", "c", &value]));
    expect(&mut redis, &resp(&["RPUSH", "list", &value, &value]), ":2\r\n");
    expect(&mut redis, "LPOP list\r\n", &bulk(&value));

    let http = |line: &str, headers: &[&str], body: &str| {
        let request = http::Request::new(line).headers(["Connection: close"]).headers(headers).body(body);
        request.send(connect(cluster.nodes.api_address(follower))).unwrap()
    };
    assert!(http("PUT /v1/keys/http", &[], &value).head.starts_with("HTTP/1.1 20"));
    assert!(http("GET /v1/keys/http", &[], "").text().contains(&value));
    assert!(http("PUT /v1/keys/http", &["If-None-Match: *"], "other").head.starts_with("HTTP/1.1 412"));
    // The reply to the second command has the value, and comes from the leader.
    let lines = format!("put debug {value}\ncas debug --old old new\nquit\n");
    assert!(exchange(cluster.nodes.debug_address(follower), &lines).contains(&value));

    let folder = tempfile::tempdir().unwrap();
    let exported = synod(&cluster, &["export"]);
    let file = folder.path().join("export");
    std::fs::write(&file, exported).unwrap();
    expect(&mut redis, "DEL list http debug\r\n", ":3\r\n");
    synod(&cluster, &["import", file.to_str().unwrap()]);
    expect(&mut redis, "LINDEX list 0\r\n", &bulk(&value));
    assert!(synod(&cluster, &["get", "debug"]).starts_with(&value));
    let backup = folder.path().join("backup");
    synod(&cluster, &["backup", backup.to_str().unwrap()]);
    assert!(backup.metadata().unwrap().len() > 3 * LARGE_BYTES as u64);
}

#[test]
fn a_follower_takes_a_transaction_and_a_pipeline_that_exceed_a_frame() {
    const COMMANDS: usize = 600;
    let (cluster, follower) = started();
    let value = text(10_000);
    let mut redis = connect(cluster.nodes.redis_address(follower));
    let pushes = resp(&["RPUSH", "list", &value]).repeat(COMMANDS);
    let lengths = |from: usize| (1..=COMMANDS).map(|length| format!(":{}\r\n", from + length)).collect::<String>();
    let queued = "+QUEUED\r\n".repeat(COMMANDS);
    expect(&mut redis, &format!("MULTI\r\n{pushes}EXEC\r\n"), &format!("+OK\r\n{queued}*{COMMANDS}\r\n{}", lengths(0)));
    expect(&mut redis, &pushes, &lengths(COMMANDS));
}
