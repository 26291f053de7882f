//! Boundary values in every numeric argument of every port. Each is refused, or passes through encode, decode, apply and
//! snapshot.

use super::redis::replies;
use super::store::Store;
use super::wire::frames;
use crate::support::{TestCluster, client, start_cluster, start_from_fixture};
use bytes::{Bytes, BytesMut};
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;
use synod::kv::Writer;
use synod::kv::command::VALUE_BYTES_MAX;
use synod::kv::txn::TTL_MS_MAX;
use synod::wire::frame::{self, FRAME_BYTES_MAX};
use synod::wire::{Frame, FrameType, Outcome, Request};
use synod_cluster::local::REDIS_ADDRESS;
use synod_engine::kv::testing::UNIX_MS;

const TIMEOUT: Duration = Duration::from_secs(30);

/// The limits of the integer types, of the formats and of the store, with their neighbours.
fn boundaries() -> Vec<i128> {
    let powers = [31, 32, 53, 62, 63, 64].map(|bits| 1_i128 << bits);
    let limits = [0, -(1 << 63), TTL_MS_MAX.into(), UNIX_MS.into(), VALUE_BYTES_MAX as i128];
    // Seconds that become the highest milliseconds.
    let seconds = [(1 << 62) / 1000, i128::from(i64::MAX) / 1000];
    let all = powers.into_iter().chain(limits).chain(seconds);
    all.flat_map(|limit| [limit - 1, limit, limit + 1]).collect()
}

/// `line` with each of its numbers in turn replaced by each boundary. A unit after the number stays.
fn variants(line: &str) -> Vec<String> {
    let words: Vec<&str> = line.split(' ').collect();
    let mut variants = Vec::new();
    for (index, word) in words.iter().enumerate() {
        let unit = word.trim_start_matches(|c: char| c == '-' || c.is_ascii_digit());
        if word[..word.len() - unit.len()].parse::<i64>().is_ok() {
            variants.extend(boundaries().into_iter().map(|value| {
                let mut words = words.clone();
                let number = format!("{value}{unit}");
                words[index] = &number;
                words.join(" ")
            }));
        }
    }
    variants
}

fn run_case(input: impl std::fmt::Debug, case: impl FnOnce()) {
    assert!(catch_unwind(AssertUnwindSafe(case)).is_ok(), "failed for {input:?}");
}

/// One call of every Redis command, and the numeric options that those calls lack.
fn redis_lines() -> Vec<String> {
    let calls: Vec<(Vec<String>, serde_json::Value)> =
        serde_json::from_str(include_str!("../redis/clients/commands.json")).expect("calls and their replies");
    let calls = calls.into_iter().map(|(words, _)| words);
    let plain = calls.filter(|words| words.iter().all(|word| !word.contains([' ', '\'', '"', '\n'])));
    let mut lines: Vec<String> = plain.map(|words| words.join(" ")).collect();
    for unit in ["EX", "PX", "EXAT", "PXAT"] {
        lines.extend(["SET k v", "SET k v XX GET", "GETEX k"].map(|head| format!("{head} {unit} 1")));
    }
    let more = [
        "EXPIRE k 1 LT",
        "PEXPIRE k 1 GT",
        "EXPIREAT k 1 NX",
        "PEXPIREAT k 1",
        "PEXPIREAT k 1 LT",
        "BITCOUNT k 0 1 BIT",
        "BITPOS k 1 0 1 BIT",
        "BITFIELD k OVERFLOW SAT INCRBY i64 0 1",
        "BITFIELD k SET u8 0 1 GET i8 0",
        "LCS k n IDX MINMATCHLEN 1",
        "SCAN 0 COUNT 1",
    ];
    lines.extend(more.map(String::from));
    lines
}

#[test]
#[ignore = "part of `make test-slow`"]
fn boundary_values_of_the_redis_port_are_applied_or_refused() {
    // What follows reads the result, and stores it again under another key.
    let before = "MSET k 10 n 10 e 10 s hello\nEXPIRE e 100";
    let after = "PEXPIRETIME k\nCOPY k copy\nPING";
    for line in redis_lines().iter().flat_map(|line| variants(line)) {
        let alone = format!("{before}\n{line}\n{after}\n");
        let queued = format!("{before}\nMULTI\n{line}\nCOPY k moved\nEXEC\n{after}\n");
        for input in [alone, queued] {
            run_case(&input, || assert!(replies(input.as_bytes(), input.len()).ends_with(b"PONG\r\n")));
        }
    }
}

/// The data commands of the debug port and the command line that take a number.
const DATA_LINES: [&str; 13] = [
    "put k v --ttl 1ms",
    "put k v --ttl 1s",
    "expire k 1ms",
    "expire k 1days",
    "incr k 1",
    "cas k --version 1 v",
    "cas k --version 1 v --ttl 1ms",
    "get k --stale --at-least 1",
    "get k n --stale --at-least 1",
    "list --limit 1",
    "watch k --from 1",
    "txn if k version 1; incr k 1; else; put n v --ttl 1ms",
    "txn expire k 1s",
];

#[test]
fn boundary_values_of_text_commands_are_applied_or_refused() {
    let op = |line: &str| synod_command::parse_line(line)?.into_request_op();
    for template in DATA_LINES {
        op(template).unwrap_or_else(|error| panic!("{template}: {error}"));
        for line in variants(template) {
            run_case(&line, || {
                let mut store = Store::of_version(2);
                store.serve(op("put k 10").expect("a valid command"));
                if let Ok(op) = op(&line) {
                    store.serve(op);
                }
                store.check_snapshot();
            });
        }
    }
}

/// Writes each boundary over every four and eight bytes of every request in `protocol.md`, so no field is left out.
#[test]
#[ignore = "part of `make test-slow`"]
fn boundary_values_of_the_binary_port_are_applied_or_refused() {
    let mut applied = 0;
    for bytes in frames() {
        let framed = frame::next_frame(&mut BytesMut::from(&bytes[..]), FRAME_BYTES_MAX);
        let (header, body) = framed.expect("a valid frame").expect("a whole frame");
        if header.frame_type != FrameType::Request {
            continue;
        }
        let decode = |body| match frame::decode(header, body) {
            Ok(Frame::Request(request)) => Some(request),
            _ => None,
        };
        let original = decode(body.clone()).expect("the example decodes");
        for (width, value) in [4, 8].into_iter().flat_map(|width| boundaries().into_iter().map(move |v| (width, v))) {
            for at in 0..=body.len() - width {
                let mut changed = body.to_vec();
                changed[at..at + width].copy_from_slice(&value.to_be_bytes()[16 - width..]);
                let Some(request) = decode(Bytes::from(changed)) else {
                    continue;
                };
                run_case(request.clone(), || {
                    applied += u32::from(serve_binary(request, &original));
                });
            }
        }
    }
    assert!(applied > 1_000, "only {applied} writes were applied");
}

/// Returns whether `request` was a write that ran. The time of the example becomes a valid one, unless the boundary
/// changed it.
fn serve_binary(mut request: Request, original: &Request) -> bool {
    let mut store = Store::of_version(2);
    if let Writer::Client { valid_until, .. } = &mut request.writer
        && Some(*valid_until) == original.writer.valid_until()
    {
        *valid_until = store.log.now;
    }
    let is_write = request.op.write().is_some();
    let outcome = store.request(request);
    if is_write {
        store.check_snapshot();
    }
    is_write && matches!(outcome, Outcome::Done(_))
}

/// Sends `lines` and `quit` to a text port, and returns all replies.
fn exchange(address: SocketAddr, lines: &[String]) -> String {
    crate::support::exchange(address, &format!("{}\nquit\n", lines.join("\n")))
}

fn get(cluster: &TestCluster, key: &'static str) -> Option<Bytes> {
    let found = client(&cluster.addresses(), TIMEOUT).get(key);
    found.expect("the cluster serves").map(|found| found.value)
}

/// The commands that only a real node has, at the leader and through a follower.
#[test]
fn a_cluster_serves_and_restarts_after_boundary_values() {
    let mut cluster = start_cluster(3, &["--redis-listen", REDIS_ADDRESS]);
    let leader = cluster.wait_for_leader();
    client(&cluster.addresses(), TIMEOUT).put("k", "v").expect("a write");
    let status = cluster.status(leader).expect("a status");
    let id = status["cluster_id"].as_str().expect("the cluster's id");
    let views = ["slots 1 1", "digests 1 1", "entries 1 1", "sessions 1", "tail 1", "report 1"];
    let views: Vec<String> = views.into_iter().flat_map(variants).collect();
    let mut settles = Vec::new();
    for (client, value) in (1_u128..).zip(boundaries()) {
        settles.push(format!("settle {id}-{client:032x}-{value:x}-1000"));
    }
    let too_high = |lines: &[String]| lines.iter().filter(|line| line.contains("-4000000000000001-")).count();
    assert_eq!(too_high(&settles), 1);
    for node in [leader, leader % 3 + 1] {
        for lines in views.chunks(50) {
            exchange(cluster.debug_address(node), lines);
        }
        let replies = exchange(cluster.debug_address(node), &settles);
        assert!(replies.contains("is above the limit of 2^62"), "{replies}");
        let never = [format!("PEXPIREAT k {}", i64::MAX)];
        assert_eq!(exchange(cluster.redis_address(node), &never), ":1\r\n+OK\r\n");
    }
    cluster.ask(leader, "snapshot").expect("the node replies");
    let has_snapshot = |nodes: &synod_cluster::local::LocalCluster| {
        let files = std::fs::read_dir(nodes.data_dir(leader)).expect("the data directory");
        let mut names = files.flatten().map(|file| file.file_name());
        names.any(|name| synod_engine::storage::snapshot::snapshot_of(&name.to_string_lossy()).is_some())
    };
    assert!(cluster.wait_until(TIMEOUT, has_snapshot));
    cluster.kill_all();
    for node in cluster.ids() {
        cluster.start_node(node).expect("the node starts");
    }
    assert_eq!(get(&cluster, "k"), Some("v".into()));
    cluster.rest(Duration::from_millis(1)); // fails if a node has ended
}

#[test]
fn a_released_directory_with_a_date_above_the_limit_starts() {
    // `put k v`, then `PEXPIREAT k 9223372036854775807`.
    let cluster = start_from_fixture("date-above-limit");
    assert_eq!(get(&cluster, "k"), Some("v".into()));
    let reply = exchange(cluster.debug_address(1), &["ttl k".into()]);
    assert!(reply.contains("ttl_ms 900"), "the entry was applied: {reply}");
}

#[test]
fn a_released_directory_with_a_write_number_above_the_limit_starts() {
    // `settle` on the debug port, of write 2^64 - 1.
    let cluster = start_from_fixture("number-above-limit");
    assert_eq!(get(&cluster, "k"), None);
}
