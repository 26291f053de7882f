//! Units: atomicity, limits, rights, databases and blocking.

use crate::program::{Body, Outcome, Program, ReceiptRequest, RedisUnit};
use crate::rights::User;
use crate::table;
use crate::testing::{Store, words};
use bytes::Bytes;
use std::time::Duration;
use synod_engine::program::Executor;

fn command(line: &str) -> Body {
    Body::Command(words(line))
}

fn transaction(lines: &[&str]) -> Body {
    Body::Transaction { watched: Vec::new(), commands: lines.iter().map(|line| words(line)).collect() }
}

fn error_of(outcomes: &[Outcome]) -> String {
    match outcomes {
        [Outcome::Reply(bytes)] if bytes.starts_with(b"-") => String::from_utf8_lossy(bytes).into_owned(),
        other => panic!("{other:?} is no error"),
    }
}

#[test]
fn an_ordinary_error_leaves_the_other_commands_of_a_transaction_done() {
    let mut store = Store::default();
    let outcomes = store.run(vec![transaction(&["RPUSH l a", "SADD l b", "RPUSH l c"])]);
    let [Outcome::Committed(replies)] = &outcomes[..] else { panic!("{outcomes:?}") };
    assert!(replies[1].starts_with(b"-WRONGTYPE") && replies[2] == ":2\r\n", "{replies:?}");
}

#[test]
fn a_unit_at_a_limit_has_no_effect_and_names_the_limit() {
    let mut store = Store::default();
    store.ask("SADD s a");
    let outcomes = store.run(vec![transaction(&["RPUSH l a", "SRANDMEMBER s -9000000000000000000", "RPUSH l b"])]);
    assert!(error_of(&outcomes).contains("--redis-steps"));

    let large = Bytes::from(vec![b'x'; 1 << 20]);
    // The stream is created before its entry turns out to be too large.
    let outcomes = store.run(vec![Body::Command([words("XADD l *"), vec![large.clone(); 34]].concat())]);
    assert!(error_of(&outcomes).starts_with("-ERR "), "{}", error_of(&outcomes));
    assert_eq!(store.ask("EXISTS l"), ":0");

    store.call([words("HSET h f"), vec![large]].concat());
    assert!(store.ask("HRANDFIELD h -65 WITHVALUES").contains("exceeds 64 MiB"));
}

#[test]
fn a_slow_pattern_ends_at_the_budget() {
    let mut store = Store::default();
    store.ask(&format!("SADD s {}", "a".repeat(100_000)));
    assert!(store.ask(&format!("SSCAN s 0 MATCH *[{}]b", "a".repeat(100_000))).contains("--redis-steps"));
}

#[test]
fn a_reply_that_the_log_cannot_keep_gets_a_program_of_its_own() {
    let mut store = Store::default();
    for _ in 0..3 {
        store.call([words("RPUSH l"), vec![vec![b'x'; 1 << 20].into()]].concat());
    }
    assert_eq!(store.run(vec![command("INCR n"), command("LPOP l 3")]).len(), 1);
    assert_eq!(store.ask("LLEN l"), ":3");
    assert_eq!(store.run(vec![command("LPOP l 3"), command("INCR n")]).len(), 1);
    assert_eq!(store.ask("GET n"), "$\"1\"");
}

#[test]
fn an_encoded_program_runs_up_to_an_unreadable_unit_and_leaves_nothing_to_the_next() {
    let mut store = Store::default();
    let mut run = |bodies: Vec<Body>, cut_bytes: usize| {
        let units = bodies.into_iter().map(|body| RedisUnit { db: 0, body }).collect();
        let mut program = Program { units, ..Program::default() }.encode();
        program.truncate(program.len() - cut_bytes);
        let reply = store.log.run(|view| store.executor.run(&program, view)).unwrap();
        assert!(program.is_unique(), "the executor keeps a part of the request");
        assert_eq!(reply.capacity(), reply.len());
        Outcome::decode_all(&reply.into()).unwrap()
    };
    for count in [1, 7, 8, 9, 17] {
        let bodies = [vec![transaction(&["SET n 0"])], vec![command("INCRBY n 1"); count]].concat();
        assert_eq!(run(bodies, 1).len(), count, "the last unit is cut off");
        assert_eq!(run(vec![command("INCR n")], 0), [Outcome::Reply(format!(":{count}\r\n").into())]);
    }
    assert!(error_of(&run(vec![command("INCR n")], 1)).contains("cannot read this request"));
    // The replies before a halt are taken back with their unit.
    let halted = transaction(&["SADD s a", "SETRANGE long 99999 x", "GET long", "SRANDMEMBER s -9000000000000000000"]);
    let outcomes = run(vec![command("INCR m"), halted, command("INCR m")], 0);
    assert!(error_of(&outcomes[1..2]).contains("--redis-steps"));
    assert_eq!([&outcomes[0], &outcomes[2]], [&Outcome::Reply(":1\r\n".into()), &Outcome::Reply(":2\r\n".into())]);
}

#[test]
fn rights_are_checked_for_every_key_that_is_touched() {
    let mut store = Store::default();
    for line in ["RPUSH app/l a", "SET secret/a 1", "SADD shared/s a"] {
        store.ask(line);
    }
    let readable = vec!["shared/".into()];
    let writable = vec!["app/".into()];
    store.program.user = Some(User { name: "app".into(), readable, writable });
    for (line, reply) in [
        ("SUNIONSTORE app/s shared/s", ":1"),
        ("SORT shared/s ALPHA", "*[$\"a\" ]"),
        ("SORT app/l BY nosort GET secret/*", "-NOPERM app may not read \"secret/a\""),
        ("SORT app/l ALPHA STORE shared/l", "-NOPERM app may not write \"shared/l\""),
        ("SADD shared/s a", "-NOPERM app may not write \"shared/s\""),
        ("RPOPLPUSH app/l shared/l", "-NOPERM app may not write \"shared/l\""),
        ("ZUNION 2 app/s secret/z", "-NOPERM app may not read \"secret/z\""),
        ("LLEN app/l", ":1"),
    ] {
        assert_eq!(store.ask(line), reply, "{line}");
    }
    store.db = 1;
    assert_eq!(store.ask("LLEN app/l"), "-NOPERM app may not read \"__db1__:app/l\"");
}

#[test]
fn databases_do_not_see_each_other() {
    let mut store = Store::default();
    for (db, line) in [(0, "SADD _ a"), (0, "SADD z a"), (1, "RPUSH l 1"), (10, "RPUSH l 10")] {
        store.db = db;
        store.ask(line);
    }
    assert_eq!(store.ask("BLPOP l 0"), "*[$\"l\" $\"10\" ]");
    store.db = 0;
    assert_eq!(store.ask("KEYS *"), "*[$\"_\" $\"z\" ]");
    assert_eq!(store.ask("LLEN __db1__:l"), ":1");
}

#[test]
fn a_blocked_command_ends_the_program_with_its_position_resolved() {
    let mut store = Store::default();
    store.ask("XADD x 5-1 f v");
    let outcomes = store.run(vec![command("XREAD BLOCK 10 STREAMS x y $ $"), command("INCR n")]);
    assert_eq!(outcomes, [Outcome::Blocked(words("XREAD BLOCK 10 STREAMS x y 5-1 0-0"))]);
    let outcomes = store.run(vec![transaction(&["BLPOP l 0"]), command("XREAD STREAMS x $")]);
    assert_eq!(outcomes, [Outcome::Committed(vec!["*-1\r\n".into()]), Outcome::Reply("*-1\r\n".into())]);
}

#[test]
fn scripts_cannot_ask_to_wait() {
    for request in ["BLPOP l 0", "XREAD BLOCK 0 STREAMS x $", "XREADGROUP GROUP g c BLOCK 0 STREAMS x >"] {
        let mut store = Store::default();
        store.ask("XGROUP CREATE x g $ MKSTREAM");
        let script = ["EVAL", "return redis.pcall(unpack(ARGV))", "0"].map(Bytes::from);
        assert_eq!(store.call([&script[..], &words(request)].concat()).to_string(), "$-1");
    }
}

#[test]
fn the_table_finds_the_keys_and_the_timeout_of_a_request() {
    // Keys that are written have an exclamation mark.
    for (line, keys, timeout_ms) in [
        ("BRPOP a b 1.5", "a! b!", Some(1500)),
        ("BLMOVE a b LEFT LEFT 0", "a! b!", None),
        ("BZMPOP 0.0001 2 a b MIN COUNT 3", "a! b!", Some(1)),
        ("XREAD COUNT 1 BLOCK 7 STREAMS a b 0 0", "a b", Some(7)),
        ("XREADGROUP GROUP streams block BLOCK 9 STREAMS a >", "a!", Some(9)),
        ("ZUNIONSTORE a 2 b c WEIGHTS 1 2", "a! b c", None),
        ("ZINTER 9 a", "", None),
        ("SORT a GET store STORE b", "a b!", None),
        ("XGROUP CREATE a g $", "a!", None),
    ] {
        let request = words(line);
        let spec = table::find(&request).unwrap();
        let shown = |named: &crate::spec::NamedKey<'_>| {
            format!("{}{}", named.key.escape_ascii(), if named.is_written { "!" } else { "" })
        };
        assert_eq!(spec.keys(&request).iter().map(shown).collect::<Vec<_>>().join(" "), keys, "{line}");
        if spec.is_blocking() {
            assert_eq!(spec.timeout(&request), timeout_ms.map(Duration::from_millis), "{line}");
        }
    }
}

#[test]
fn a_feature_that_synod_lacks_is_named() {
    let mut store = Store::default();
    assert_eq!(store.ask("MODULE LIST"), "-ERR unknown command 'module': Synod does not support Redis modules");
}

#[test]
fn newer_options_are_named() {
    for (request, option) in [
        ("SET k v ifne a", "IFNE"),
        ("DELEX k IFDEQ a", "IFDEQ"),
        ("BITOP DIFF k a b", "DIFF"),
        ("ZUNION 1 k AGGREGATE COUNT", "COUNT"),
        ("XADD k IDMPAUTO p * a 1", "IDMPAUTO"),
        ("XTRIM k MAXLEN 1 ACKED", "ACKED"),
        ("XREADGROUP GROUP g c CLAIM 1 STREAMS k >", "CLAIM"),
    ] {
        let expected =
            format!("-ERR syntax error: Synod does not support {option} here, which is newer than Redis 8.0");
        assert_eq!(Store::default().ask(request), expected);
    }
}

#[test]
fn receipt_request_keeps_its_released_bytes() {
    let id = crate::receipts::id(1, 2);
    let request = ReceiptRequest { list: b"jobs", id: id.as_bytes(), due_after_ms: 25_000 };
    assert_eq!(request.encode(), ("receipt:jobs".into(), "0000000000000001000000000000000225000".into()));
    let program =
        Program { scripts: vec![("hash".into(), "1".repeat(40).into()), request.encode()], ..Program::default() };
    assert_eq!(Vec::from_iter(program.receipt_requests()), [request]);
}

#[test]
fn lcs_names_its_limit() {
    let mut store = Store::default();
    store.ask("SETRANGE a 510 x");
    assert_eq!(store.ask("LCS a a LEN"), ":511");
    store.ask("SETRANGE b 511 x");
    assert!(store.ask("LCS a b LEN").ends_with("at most 262144, as with 511 bytes each"));
}
