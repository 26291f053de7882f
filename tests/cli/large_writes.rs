//! Writes that take several revisions, and writes that consist of independent commands.

use crate::support::redis::Redis;
use crate::support::run::{Run, synod};
use crate::support::{PATIENCE, TestCluster, client, start_cluster};
use bytes::BytesMut;
use std::io::{Read, Write};
use std::net::TcpStream;
use synod::kv::{Range, WriteSpan};
use synod::wire::{Frame, Hello, Outcome, Reply, Request, RequestOp, Served, frame};
use synod_cluster::local::REDIS_ADDRESS;

/// A node with one key in revision 1, and 3,000 more in the revisions 2 to 4.
fn after_large_write() -> (TestCluster, Redis) {
    let cluster = start_cluster(1, &["--redis-listen", REDIS_ADDRESS]);
    let mut redis = Redis::connect(cluster.redis_address(1));
    redis.must("SET k2999 old");
    redis.must(&format!("MSET{}", String::from_iter((0..3_000).map(|number| format!(" k{number:04} new")))));
    (cluster, redis)
}

#[test]
fn commands_show_no_part_of_a_large_write() {
    let (mut cluster, _) = after_large_write();
    let history = cluster.synod(["history", "k2999", "--from", "1"]).run().reports(0, "revisions 2 to 4 are one write");
    assert_eq!(history.stdout, "1\twas\tk2999\told\n4\tput\tk2999\tnew\n");
    cluster.synod(["history", "--prefix", "k", "--from", "2"]).run().reports(0, "0 changes after revision 4");
    let change = cluster.synod(["--output", "json", "history", "k1500"]).run().json();
    assert_eq!([&change["first_revision"], &change["revision"], &change["last_revision"]], [2, 3, 4]);

    assert_eq!(cluster.synod(["list", "--count", "--at", "2"]).run().ok().stdout, "3000\n");
    let export = cluster.synod(["export", "--at", "3"]).run().reports(0, "--at 1 shows the state before");
    assert_eq!(export.stdout.matches(r#""new""#).count(), 3_000);
    let hook = ["watch", "k0000", "--from", "1", "--", "sh", "-c", "echo $SYNOD_REVISION $SYNOD_LAST_REVISION; exit 9"];
    assert_eq!(cluster.synod(hook).run().stdout, "2 4\n");

    cluster.kill_all();
    let from_files = |words: &[&str]| synod(words).arg("--data-dir").arg(cluster.data_dir(1)).run();
    from_files(&["history", "k1500"]).reports(0, "revisions 2 to 4 are one write");
    from_files(&["history", "--from", "2"]).reports(0, "0 changes");
    let place = tempfile::tempdir().expect("a temporary directory");
    let backup = place.path().join("backup");
    let refusal = from_files(&["salvage", backup.to_str().expect("it is text"), "--at", "3"]);
    assert!(!backup.exists() && refusal.text().contains("are revision 1 ("), "{}", refusal.text());
}

#[test]
fn watch_of_writes_returns_each_as_a_whole() {
    let (cluster, mut redis) = after_large_write();
    redis.must("FLUSHALL");
    redis.must("SET k2998 again");

    let mut client = client(&cluster.addresses(), PATIENCE);
    let writes = client.watch_writes(Range::of_prefix("k"), Some(0)).expect("a watch").take(4);
    let sizes = writes.map(|write| write.map(|write| (write.emptied.len(), write.changes.len())).expect("it goes on"));
    assert_eq!(Vec::from_iter(sizes), [(0, 1), (0, 3_000), (1, 0), (0, 1)]);
}

#[test]
fn independent_commands_are_a_divisible_write() {
    let cluster = start_cluster(1, &["--redis-listen", REDIS_ADDRESS]);
    let mut redis = Redis::connect(cluster.redis_address(1));
    redis.pipeline([&["INCR", "a"], &["INCR", "b"]]);
    redis.pipeline([&["MULTI"], &["INCR", "a"], &["INCR", "b"], &["EXEC"]]);
    redis.pipeline([&["INCR", "b"], &["RENAME", "a", "c"]]);
    cluster.synod(["import", "-"]).run_with("{\"key\":\"a\",\"value\":\"\"}\n{\"key\":\"b\",\"value\":\"\"}").ok();

    let mut watch = client(&cluster.addresses(), PATIENCE).watch(Range::of_key("a"), Some(0)).expect("a watch");
    for (revision, is_divisible) in [(1, true), (2, false), (3, false), (4, true)] {
        let change = watch.next().expect("it goes on").expect("a change");
        assert_eq!(watch.write_of(change.revision), WriteSpan { is_divisible, ..WriteSpan::single(revision) });
    }
}

#[test]
fn client_of_version_8_gets_lists_without_writes() {
    let (cluster, _) = after_large_write();
    for (version_max, writes) in [(8, 0), (9, 1)] {
        let hello = Hello { version_max, ..Hello::of_client(String::new(), 0) };
        let watch = Request::without_session(RequestOp::Watch { range: Range::of_key("k0000"), after: 0 });
        let mut socket = TcpStream::connect(&cluster.addresses()[0]).expect("the node listens");
        socket.set_read_timeout(Some(PATIENCE)).expect("it is not zero");
        for request in [Frame::Hello(hello), Frame::Request(watch)] {
            socket.write_all(&frame::encode_to_bytes(&request, 0)).expect("the connection is open");
        }

        let mut inbox = BytesMut::new();
        let list = loop {
            let Some((header, body)) = frame::next_frame(&mut inbox, usize::MAX).expect("a frame") else {
                let mut byte = [0];
                socket.read_exact(&mut byte).expect("the watch is answered");
                inbox.extend(byte);
                continue;
            };
            if let Frame::Reply(Reply { outcome: Outcome::Done(Served::Changes(list)), .. }) =
                frame::decode(header, body).expect("a node's frame")
            {
                break list;
            }
        };
        assert_eq!((list.changes.len(), list.writes.len()), (1, writes), "version {version_max}");
    }
}

#[test]
fn history_names_the_revision_before_a_large_removal() {
    for is_flush in [false, true] {
        let (cluster, mut redis) = after_large_write();
        if is_flush {
            redis.must("FLUSHALL");
        } else {
            cluster.synod(["del", "--prefix", "k", "--yes"]).run().ok();
        }

        let history = cluster.synod(["history", "k2999", "--from", "4"]).run().reports(0, "took effect in revision 5");
        assert!(history.stdout.starts_with("4\twas\tk2999\tnew\n"), "{}", history.stdout);
        let change = cluster.synod(["--output", "json", "history", "k2999", "--from", "4"]).run().json();
        assert_eq!(change["absent_since"], 5);
    }
}

#[test]
fn watch_of_writes_refuses_previous_values() {
    let cluster = start_cluster(1, &[]);
    let watch = client(&cluster.addresses(), PATIENCE).watch_writes(Range::default().with_previous(), Some(0));
    let error = watch.expect("a watch").next_within(PATIENCE).expect_err("it is refused");
    assert!(error.to_string().contains("previous values"), "{error}");
}
