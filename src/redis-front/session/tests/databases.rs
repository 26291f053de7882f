//! SELECT, and commands on all keys of one database.

use super::*;

#[test]
fn each_database_has_its_own_keys() {
    let script = [
        ("MSET A 0 z 0", "+OK"),
        ("SELECT 1", "+OK"),
        ("GET z", "$-1"),
        ("SET k 1 EX 100", "+OK"),
        ("COPY k k DB 15", ":1"),
        ("RPUSH l 1", ":1"),
        ("KEYS *", "*2 $1 k $1 l"),
        ("SCAN 0 TYPE list", "*2 $1 0 *1 $1 l"),
        ("DBSIZE", ":2"),
        ("SELECT 16", "-ERR DB index is out of range"),
        ("SELECT 0", "+OK"),
        ("GET __db1__:k", "$-1"),
        ("KEYS *", "*2 $1 A $1 z"),
        ("DBSIZE", ":2"),
        ("MOVE z 1", ":1"),
        ("RANDOMKEY", "$1 A"),
        ("FLUSHDB", "+OK"),
        ("DBSIZE", ":0"),
        ("SELECT 1", "+OK"),
        ("DBSIZE", ":3"),
        ("FLUSHDB", "+OK"),
        ("SELECT 15", "+OK"),
        ("TTL k", ":100"),
        ("FLUSHALL", "+OK"),
        ("DBSIZE", ":0"),
    ];
    check(&script);
}

#[test]
fn no_name_leads_out_of_database_0() {
    let mut store = Store::new();
    let mut owner = Client::numbered(2);
    let mut visitor = Client::new();
    owner.talk(&mut store, "SELECT 1 | SET session secret | RPUSH jobs a");

    let refusal = format!("-{}", crate::error::KEY_NAME.0);
    for (line, reply) in [
        ("GET __db1__:session", "$-1"),
        ("EVAL \"return redis.call('get', KEYS[1])\" 1 __db1__:session", "$-1"),
        ("RPUSH ids session | SORT ids BY nosort GET __db1__:*", ":1 *1 $-1"),
        ("DEL __db1__:session", ":0"),
        ("SET __db1__:session forged", &refusal),
        ("RENAME ids __db15__:ids", &refusal),
        ("SET __db16__:k v | SELECT 2 | SET __db1__:session own | SELECT 0", "+OK +OK +OK +OK"),
        ("WATCH __db1__:session", "+OK"),
    ] {
        assert_eq!(visitor.talk(&mut store, line), reply, "{line}");
    }
    assert_eq!(owner.talk(&mut store, "GETSET session new"), "$6 secret");
    assert_eq!(visitor.talk(&mut store, "MULTI | LLEN ids | EXEC"), "+OK +QUEUED *1 :1");

    let writes = store.writes;
    assert_eq!(visitor.talk(&mut store, "BLPOP __db1__:jobs 0"), "");
    assert_eq!(store.writes, writes, "the other database's element causes no attempt");
}

#[test]
fn only_function_commands_change_the_libraries() {
    let mut store = Store::new();
    let mut client = Client::new();
    let library =
        "#!lua name=lib\nredis.register_function('run', function(_, args) return redis.call(unpack(args)) end)";
    assert_eq!(client.send(&mut store, &resp(&["FUNCTION", "LOAD", library])), b"$3\r\nlib\r\n");

    for line in ["SET KEY v", "DEL KEY", "HSET KEY f v", "EXPIRE KEY 1", "RENAME KEY k", "FCALL run 0 DEL KEY"] {
        let reply = client.talk(&mut store, &line.replace("KEY", "__db__:functions"));
        assert!(reply.contains("is reserved"), "{line}: {reply}");
    }
    assert_eq!(client.talk(&mut store, "FCALL run 0 EXISTS __db__:functions k | FUNCTION DELETE lib"), ":1 +OK");
}

#[test]
fn a_scan_of_database_0_skips_the_others() {
    let mut store = Store::new();
    let mut client = Client::new();
    let many: String = (0..500).map(|number| format!(" k{number} v")).collect();
    client.talk(&mut store, &format!("MSET A 0 B 0 z 0 | SELECT 1 | MSET{many} | SELECT 12 | SET k v EX 9 | RESET"));
    let mut cursor = "0".to_string();
    let mut keys = Vec::new();
    let before = store.requests;
    while keys.is_empty() || cursor != "0" {
        let reply = client.talk(&mut store, &format!("SCAN {cursor} COUNT 1"));
        let words: Vec<&str> = reply.split(' ').collect();
        cursor = words[2].into();
        keys.extend(words.get(5).map(ToString::to_string));
    }
    assert_eq!(keys, ["A", "B", "z"]);
    assert!(store.requests - before < 10);
    let counts = "db0:keys=3,expires=0,avg_ttl=0 db1:keys=500,expires=0,avg_ttl=0 db12:keys=1,expires=1,avg_ttl=0";
    assert!(client.talk(&mut store, "INFO keyspace").ends_with(counts));
}

#[test]
fn info_follows_every_change_of_a_database_without_a_walk() {
    let mut store = Store::new();
    let mut client = Client::new();
    for (lines, counts) in [
        ("SELECT 3 | SET a 1 EX 9 | RPUSH b 1", "db3:keys=2,expires=1"),
        ("RPUSH b 2 | EXPIRE b 5 | RPUSH b 3", "db3:keys=2,expires=2"),
        ("SET a 2", "db3:keys=2,expires=1"),
        ("MOVE b 15", "db3:keys=1,expires=0 db15:keys=1,expires=1"),
        ("DEL a", "db15:keys=1,expires=1"),
    ] {
        client.talk(&mut store, lines);
        // A transaction cannot wait for a count.
        let info = client.talk(&mut store, "MULTI | INFO keyspace | EXEC");
        assert!(info.replace(",avg_ttl=0", "").ends_with(&format!("Keyspace {counts}")), "{lines}: {info}");
    }
    store.sleep(5_000);
    assert!(client.talk(&mut store, "INFO keyspace").ends_with("Keyspace"));
}

#[test]
fn select_in_a_transaction_lasts_only_if_it_runs() {
    let mut store = Store::new();
    let mut client = Client::new();
    client.talk(&mut store, "SET k 0 | MULTI | SELECT 2 | DISCARD | WATCH k | SET k 0 | MULTI | SELECT 2 | EXEC");
    assert_eq!(client.talk(&mut store, "GET k"), "$1 0");
    client.talk(&mut store, "MULTI | SELECT 2 | SET k 2 | EXEC");
    assert_eq!(client.talk(&mut store, "GET k"), "$1 2");
}

#[test]
fn dbsize_and_randomkey_read_no_pages_and_draw_every_key_of_their_database() {
    let mut store = Store::new();
    let mut client = Client::new();
    let many: String = (0..500).map(|number| format!(" k{number} v")).collect();
    client.talk(&mut store, &format!("MSET{many} | SELECT 1 | MSET a 1 b 2 c 3 | SELECT 0"));
    assert_eq!(client.talk(&mut store, "DBSIZE"), ":500");
    let mut draw = |db: u8| {
        let draws = (0..60).map(|_| client.talk(&mut store, &format!("SELECT 9 | SET k v | SELECT {db} | RANDOMKEY")));
        std::collections::BTreeSet::from_iter(draws.map(|reply| reply.split(' ').nth(4).unwrap().to_string()))
    };
    assert!(draw(1).iter().eq(["a", "b", "c"]));
    let drawn = draw(0);
    assert!(drawn.len() > 40 && drawn.iter().all(|key| key.starts_with('k')), "{drawn:?}");
    assert_eq!(store.paged_keys, 0);
}

#[test]
fn pipeline_across_databases_is_one_request() {
    let mut store = Store::new();
    let mut client = Client::new();
    let lines = "RPUSH k a | SELECT 1 | SET k b | MULTI | SELECT 2 | INCR k | EXEC | INCR k | SELECT 0 | RPUSH k c";
    assert_eq!(client.talk(&mut store, lines), ":1 +OK +OK +OK +QUEUED +QUEUED *2 +OK :1 :2 +OK :2");
    assert_eq!(store.requests, 1);
    assert_eq!(client.talk(&mut store, "LLEN k | SELECT 1 | GET k | SELECT 2 | GET k"), ":2 +OK $1 b +OK $1 2");
}

/// A transient refusal of the request, and a final one.
fn refusals() -> [Outcome; 2] {
    [not_done(Code::NoLeader, ""), not_done(Code::NoSpace, "")]
}

#[test]
fn refused_transaction_leaves_the_database_as_it_was() {
    for refusal in refusals() {
        let mut store = Store::new();
        let mut client = Client::new();
        store.plan.push_back(Some(refusal));
        let replies = client.talk(&mut store, "SELECT 1 | MULTI | SELECT 2 | SET k 2 | EXEC");
        assert!(replies.ends_with("nothing was done"), "{replies}");
        assert_eq!(client.talk(&mut store, "SET k 1 | SELECT 0 | GET k | SELECT 1 | GET k"), "+OK +OK $-1 +OK $1 1");
    }
}

#[test]
fn write_behind_a_refused_select_never_reaches_the_previous_database() {
    // The first write joins the batch of the transaction. The second one waits behind that batch.
    for rest in ["SET k 2", "PING | SET k 2"] {
        for refusal in refusals() {
            let mut store = Store::new();
            let mut client = Client::new();
            store.plan.extend([Some(refusal.clone()), Some(refusal)]);
            let replies = client.talk(&mut store, &format!("MULTI | SELECT 2 | INCR n | EXEC | {rest}"));
            assert!(replies.contains("nothing was done") && client.session.has_ended(), "{rest}: {replies}");

            store.plan.clear();
            assert_eq!(Client::numbered(2).talk(&mut store, "EXISTS k n"), ":0", "{rest}: {replies}");
        }
    }
}

/// A client whose transaction selects database 2 and is refused, after it has sent `rest` behind the EXEC. The node has
/// not yet seen a gap in its input.
fn refuse_select(store: &mut Store, setup: &str, queued: &[u8], rest: &[u8]) -> Client {
    let mut client = Client::new();
    client.talk(store, setup);
    // A refused batch of two units is tried again with the first one alone.
    store.plan.extend(vec![Some(not_done(Code::NoSpace, "")); 2]);
    client.input.extend_from_slice(&[b"MULTI\nSELECT 2\nINCR n\n", queued, b"EXEC\n", rest].concat());
    while let ask @ Some(_) = client.step(store, |session, input, context| session.receive(input, context)) {
        client.serve(store, ask);
        store.plan.clear();
    }
    let replies = String::from_utf8(std::mem::take(&mut client.out)).unwrap();
    assert!(replies.contains("-MISCONF "), "{setup}: {replies}");
    client
}

/// What precedes a transaction, and what it contains: nothing special, and each thing that ends its batch.
fn kinds_of_transactions() -> [(&'static str, Vec<u8>); 5] {
    let value = "x".repeat(1_100_000);
    [
        ("", Vec::new()),
        ("", format!("*3\r\n$3\r\nSET\r\n$3\r\nbig\r\n${}\r\n{value}\r\n", value.len()).into()),
        ("", "CLIENT ID\n".into()),
        ("WATCH w", Vec::new()),
        ("HELLO 3 | CLIENT TRACKING ON", "GET n\n".into()),
    ]
}

#[test]
fn write_that_is_read_after_a_refused_select_never_reaches_the_previous_database() {
    let write = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\n2\r\n";
    let mut wrong = Vec::new();
    for (kind, (setup, queued)) in kinds_of_transactions().into_iter().enumerate() {
        // The read that has the EXEC ends before the write, within it, or after it.
        for cut in [0, 1, 10, write.len()] {
            let mut store = Store::new();
            let mut client = refuse_select(&mut store, setup, &queued, &write[..cut]);
            if cut > 0 {
                client.session.on_pause();
            }
            client.send(&mut store, &write[cut..]);
            if Client::numbered(2).talk(&mut store, "EXISTS k n") != ":0" || !client.session.has_ended() {
                wrong.push(format!("kind {kind}, cut {cut}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:?}");
}

#[test]
fn client_that_waits_for_the_refusal_of_its_select_keeps_its_connection() {
    for (setup, queued) in kinds_of_transactions() {
        let mut store = Store::new();
        let mut client = refuse_select(&mut store, setup, &queued, b"");
        client.session.on_pause();
        assert_eq!(client.talk(&mut store, "SET k 0"), "+OK", "{setup}");
        assert_eq!(Client::numbered(2).talk(&mut store, "GET k"), "$1 0", "{setup}");
    }
}

#[test]
fn pipeline_goes_on_behind_a_refused_transaction_that_would_have_returned_to_its_database() {
    for (setup, queued) in kinds_of_transactions() {
        let mut store = Store::new();
        let mut client = refuse_select(&mut store, setup, &[&queued[..], b"SELECT 0\n"].concat(), b"PING\n");
        assert_eq!(client.talk(&mut store, "SET k 0"), "+OK", "{setup}");
        assert_eq!(Client::numbered(2).talk(&mut store, "GET k"), "$1 0", "{setup}");
    }
}

#[test]
fn pipeline_goes_on_in_its_database_if_redis_would_drop_the_select_too() {
    for (setup, queued, reply) in [("", "INCR", "previous errors."), ("WATCH w | SET w 1", "INCR n", "*-1")] {
        let mut store = Store::new();
        let mut client = Client::new();
        client.talk(&mut store, setup);
        let replies =
            client.talk(&mut store, &format!("MULTI | SELECT 2 | {queued} | EXEC | SET k 0 | SELECT 0 | GET k"));
        assert!(replies.ends_with(&format!("{reply} +OK +OK $1 0")), "{replies}");
    }
}
