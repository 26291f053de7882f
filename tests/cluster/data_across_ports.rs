//! Data means the same in every interface. `tests/api` has the HTTP cases.

use crate::support::process::Process;
use crate::support::run::{Run, lines_of};
use crate::support::{PATIENCE, RawClient, TestCluster, client, start_cluster};
use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use synod::client::Cause;
use synod::client::blocking::{self, Cas};
use synod::kv::{Action, Answer, Condition, Entry, Expect, Op, Range, SessionRef, Test, Ttl, Txn, TypedValue, Writer};
use synod::paxos::LogTime;
use synod::wire::{Code, Outcome, RequestOp, Served};
use synod_cluster::local::REDIS_ADDRESS;

/// The first `count` lines that `synod` prints.
fn synod(cluster: &TestCluster, words: &[&str], count: usize) -> Vec<String> {
    let mut child = Process(cluster.synod(["--timeout", "30s"]).args(words).start());
    lines_of(child.0.stdout.take().unwrap()).iter().take(count).collect()
}

/// The first `count` lines that a port answers.
fn talk(address: SocketAddr, text: &str, count: usize) -> Vec<String> {
    let mut stream = crate::support::connect(address);
    stream.write_all(text.as_bytes()).unwrap();
    BufReader::new(stream).lines().take(count).map(Result::unwrap).collect()
}

#[test]
fn lists_and_watches_name_the_type_of_a_collection_and_go_on() {
    let cluster = start_cluster(1, &["--redis-listen", REDIS_ADDRESS]);
    let mut client = client(&cluster.addresses(), PATIENCE);
    client.put("c/a", "").unwrap();
    assert_eq!(talk(cluster.redis_address(1), "HSET c/b f v\r\n", 1), [":1"]);
    client.put("c/c", "\x01\x01").unwrap();

    let rows = ["c/a\t", "c/b\t\t(hash)", "c/c\t\"\\x01\\x01\""];
    assert_eq!(synod(&cluster, &["list", "c/", "--values"], 3), rows);
    assert_eq!(synod(&cluster, &["list", "c/", "--values", "--limit", "3"], 3), rows);
    let json = synod(&cluster, &["--output", "json", "list", "c/", "--values"], 1);
    assert!(json[0].contains(r#"{"key":"c/b","type":"hash","version":2,"#), "{json:?}");
    let changes = [1, 2, 3].map(|revision| format!("{revision}\tput\t{}", rows[revision - 1]));
    assert_eq!(synod(&cluster, &["watch", "--prefix", "c/", "--initial"], 3), changes);
    assert_eq!(synod(&cluster, &["watch", "--prefix", "c/", "--from", "0"], 3), changes);
    let json = synod(&cluster, &["--output", "json", "watch", "c/b", "--from", "0"], 1);
    assert!(json[0].starts_with(r#"{"revision":2,"change":"put","key":"c/b","value":"","type":"hash","#), "{json:?}");
    let hook = "echo $SYNOD_TYPE:$SYNOD_VALUE; test $SYNOD_KEY != c/c";
    assert_eq!(
        synod(&cluster, &["watch", "--prefix", "c/", "--initial", "--", "sh", "-c", hook], 3),
        ["string:", "hash:", "string:\x01\x01"]
    );

    let debug = |line, count| talk(cluster.debug_address(1), line, count);
    let entries = [r#"entry "c/a" value="" version=1 created=1"#, r#"entry "c/b" type=hash version=2 created=2"#];
    assert_eq!(debug("list c/ --values\n", 2), entries);
    assert!(debug("json list c/ --values\n", 1)[0].contains(r#"{"key":"c/b","type":"hash","#));
    assert_eq!(debug("watch c/b --from 0\n", 1), [r#"put "c/b" value="" revision=2 type=hash"#]);
    let json = [r#"{"revision":2,"change":"put","key":"c/b","value":"","type":"hash"}"#];
    assert_eq!(debug("json watch c/b --from 0\n", 1), json);

    let string = |value: &'static str| TypedValue::String(value.into());
    let values = [string(""), TypedValue::Collection("hash"), string("\x01\x01")];
    let plain = Range::of_prefix("c/");
    let range = Range::of_prefix("c/").with_types();
    let typed = |entries: Vec<Entry>| entries.iter().map(Entry::typed_value).collect::<Vec<_>>();
    assert_eq!(typed(client.scan(range.clone()).unwrap().entries), values);
    let watch = client.watch(range.clone(), Some(0)).unwrap().take(3);
    let watched: Vec<_> = watch.flat_map(|change| change.unwrap().typed_value()).collect();
    assert_eq!(watched, values);

    // The export of 0.3.0 finds collections by this refusal, and its watch cannot read tags.
    let refused = client.scan(plain.clone());
    assert!(matches!(refused, Err(blocking::Error::NotDone(it)) if it.cause == Cause::Code(Code::WrongType)));
    let pushed = client.watch(plain, Some(1)).unwrap().next().unwrap().unwrap();
    assert_eq!(pushed.value, Some("".into()));
}

#[test]
fn version_zero_means_absent() {
    let cluster = start_cluster(1, &[]);
    let mut client = client(&cluster.addresses(), PATIENCE);
    for is_new in [true, false] {
        let swapped = |cas| matches!(cas, Ok(Cas::Swapped { .. }));
        assert_eq!(swapped(client.cas("a", Expect::Version(0), "v")), is_new);
        let ttl = Ttl::After(3_600_000);
        assert_eq!(swapped(client.cas_with_ttl("b", Expect::Version(0), "v", ttl)), is_new);
        let key = "c".into();
        let test = Test::Version(0);
        let txn = Txn::when([Condition { key, test }]).then([Action::put("c", "v")]);
        assert_eq!(client.txn(txn).unwrap().held, is_new);

        let answer = if is_new { r#""answer":"written""# } else { r#""answer":"cas_failed""# };
        for line in ["cas d --version 0 v", "cas e --version 0 v --ttl 1h"] {
            let words: Vec<&str> = ["--output", "json"].into_iter().chain(line.split(' ')).collect();
            assert!(synod(&cluster, &words, 1)[0].contains(answer), "{line}");
        }
        assert!(talk(cluster.debug_address(1), "json cas f --version 0 v\n", 1)[0].contains(answer));
    }
    a_cas_of_a_released_client_is_never_answered_as_a_put(&cluster);
}

fn a_cas_of_a_released_client_is_never_answered_as_a_put(cluster: &TestCluster) {
    let mut raw = RawClient::connect(&cluster.addresses()[0]);
    let Some(Outcome::Done(Served::Nodes(nodes))) = raw.request(SessionRef::default(), 0, RequestOp::Nodes) else {
        panic!("no log time");
    };
    let mut answer = |writer: Writer, number, op| match raw.request(writer, number, RequestOp::Write(op)).unwrap() {
        Outcome::Done(Served::Done(done)) => Ok(done.answer),
        Outcome::NotDone { code, .. } => Err(code),
        other => panic!("{other:?}"),
    };
    let cas = |key: &'static str, version| Op::Cas {
        key: key.into(),
        expect: Expect::Version(version),
        value: "v".into(),
        want_previous: false,
    };
    let client = Writer::Client { id: 1, valid_until: LogTime(nodes.log_time.0 + 60_000) };
    for op in [cas("g", 0), cas("g", 0), Op::Settle] {
        assert!(matches!(answer(client, 1, op), Ok(Answer::Written { .. })));
    }
    for op in [cas("g", 0), cas("g", 0), Op::Settle] {
        assert!(matches!(answer(client, 2, op), Ok(Answer::CasFailed { current: Some(_) })));
    }
    // The node has turned the cas of version 0 into a put. Another cas under its number must not get the put's answer.
    assert_eq!(answer(client, 2, cas("g", 1)), Err(Code::NumberReused));
}
