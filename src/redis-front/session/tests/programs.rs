//! How a session turns its commands into programs.

use super::*;
use crate::error;
use synod_proto::kv::Done;
use synod_redis::lua::sha1_hex;

#[test]
fn a_pipeline_of_commands_and_transactions_is_one_request() {
    let mut store = Store::new();
    let mut client = Client::new();
    let pipeline = ["MULTI | INCR n | EXPIRE n 10 NX | EXEC | GET n"; 20].join(" | ");
    let replies = client.talk(&mut store, &pipeline);
    assert!(replies.starts_with("+OK +QUEUED +QUEUED *2 :1 :1 $1 1 +OK") && replies.ends_with("*2 :20 :0 $2 20"));
    assert_eq!(store.requests, 1);
}

#[test]
fn a_transaction_behind_a_failed_command_does_not_run() {
    let mut store = Store::new();
    let mut client = Client::new();
    let loading = "-LOADING no leader at present, nothing was done";
    store.plan = [Some(not_done(Code::NoLeader, ""))].into();
    let replies = client.talk(&mut store, "INCR n | MULTI | INCR n | EXEC | MULTI | INCR n");
    assert_eq!(replies, format!("{loading} +OK +QUEUED {loading} +OK +QUEUED"));
    assert!(client.session.has_ended(), "a repeat would begin within the open transaction");
    assert_eq!(store.writes, 0);
}

#[test]
fn no_command_of_a_program_whose_reply_was_lost_is_sent_again() {
    for (lines, error, count) in [
        ("LPOP l", "-ERR the command ran", 1),
        ("LPOP l | LPOP l", "-UNCERTAIN", 2),
        ("MULTI | LPOP l | EXEC", "*1 -UNCERTAIN", 1),
    ] {
        let mut store = Store::new();
        let slot = store.log.state.applied();
        let revision = 0;
        let answer = synod_proto::kv::Answer::ReplyLost;
        store.plan = [Some(Outcome::Done(synod_proto::wire::Served::Done(Done { slot, revision, answer })))].into();
        assert_eq!(Client::new().talk(&mut store, lines).matches(error).count(), count);
        assert_eq!(store.requests, 1);
    }
}

#[test]
fn an_uncertain_exec_gets_the_form_that_its_library_raises() {
    let error = "-UNCERTAIN the write may have been done or not: wait 3 seconds, then read before you try again";
    let for_each = format!("*2 {error} {error}");
    for (setup, commands, expected) in [
        ("PING", "INCR n | GET n", &for_each[..]),
        ("WATCH n", "SET n 1 | PING", &for_each),
        ("PING", "SELECT 1 | INCR n", &for_each),
        ("CLIENT SETINFO LIB-NAME phpredis", "INCR n | GET n", &for_each),
        ("CLIENT SETINFO LIB-VER 6.3", "INCR n | GET n", &for_each),
        ("CLIENT SETINFO LIB-NAME ioredis", "INCR n | GET n", error),
    ] {
        let mut store = Store::new();
        let mut client = Client::new();
        client.talk(&mut store, setup);
        client.talk(&mut store, &format!("MULTI | {commands}"));
        store.plan = [Some(Outcome::Unknown { code: Code::LeaderLost })].into();
        assert_eq!(client.talk(&mut store, "EXEC"), expected, "{setup} | {commands}");
    }
}

#[test]
fn a_pop_takes_effect_only_with_memory_for_its_reply() {
    let mut store = Store::new();
    let mut client = Client::new();
    let job = "j".repeat(5_000);
    let busy = || Some(synod_engine::machine::busy_for(Duration::ZERO));
    client.talk(&mut store, &format!("RPUSH l {job} {job} {job}"));
    client.node.spare_reply_bytes = Some(4_096);
    store.plan = [None, busy()].into();
    assert!(client.talk(&mut store, "LPOP l").starts_with("-TRYAGAIN"));
    assert_eq!(client.talk(&mut store, "LLEN l"), ":3");
    assert_eq!(client.talk(&mut store, "INCR n | LPOP l | INCR n | LLEN l"), format!(":1 $5000 {job} :2 :2"));

    store.plan = [None, busy(), None, busy()].into();
    assert_eq!(client.talk(&mut store, "BLPOP l 0"), format!("*2 $1 l $5000 {job}"), "it keeps waiting");
    assert!(store.plan.is_empty());
    assert_eq!(client.talk(&mut store, "LLEN l"), ":1");
}

#[test]
fn a_long_pipeline_of_pops_reserves_more_and_more() {
    let mut store = Store::new();
    let mut client = Client::new();
    for _ in 0..100 {
        client.talk(&mut store, &format!("RPUSH l {}", "j".repeat(10_000)));
    }
    store.requests = 0;
    assert_eq!(client.talk(&mut store, &["LPOP l"; 100].join(" | ")).matches("$10000").count(), 100);
    assert!(store.requests <= 6, "{} requests", store.requests);
}

#[test]
fn watch_notices_a_key_that_came_and_went() {
    let mut store = Store::new();
    let mut client = Client::new();
    client.talk(&mut store, "WATCH k");
    Client::numbered(2).talk(&mut store, "SET k 1 | DEL k");
    assert_eq!(client.talk(&mut store, "MULTI | SET k 2 | EXEC"), "+OK +QUEUED *-1");
}

#[test]
fn a_command_may_name_thousands_of_keys() {
    let words = |count: usize, value: &str| (0..count).map(|number| format!(" k{number}{value}")).collect::<String>();
    let mut store = Store::new();
    let mut client = Client::new();
    let resp = |line: String| resp(&Vec::from_iter(line.split(' ')));
    assert_eq!(client.send(&mut store, &resp(format!("MSET{}", words(10_000, " v")))), b"+OK\r\n");
    assert_eq!(store.requests, 1);
    assert_eq!(client.send(&mut store, &resp(format!("DEL{}", words(20_000, "")))), b":10000\r\n");
    let replies = client.talk(&mut store, &format!("WATCH{0} | MGET{0} | UNWATCH", words(600, "")));
    assert!(replies.starts_with("+OK *600 "), "{replies}");
}

#[test]
fn get_of_a_collection_is_an_error_also_in_a_pipeline() {
    let mut store = Store::new();
    let mut client = Client::new();
    client.talk(&mut store, "SET a 1 | SADD s x");
    let wrong = format!("-{}", error::WRONG_TYPE.0);
    assert_eq!(client.talk(&mut store, "GET s"), wrong);
    assert_eq!(client.talk(&mut store, "GET a | GET s"), format!("$1 1 {wrong}"));
}

#[test]
fn a_script_travels_only_to_a_node_that_lacks_it() {
    let mut store = Store::new();
    let mut client = Client::new();
    let text = b"return redis.call('incr', 'n')";
    let hash = sha1_hex(b"return redis.call('incr', 'n')");
    store.peer.scripts.insert(hash.as_bytes(), text);
    let call = format!("EVALSHA {} 0", hash.to_uppercase());
    assert_eq!(client.talk(&mut store, &format!("INCR n | {call} | INCR n")), ":1 :2 :3");
    let before = store.requests;
    assert_eq!((client.talk(&mut store, &call), store.requests), (":4".into(), before + 1));
    store.executor = store.shared.executor(None); // another leader
    assert_eq!(client.talk(&mut store, &format!("INCR n | MULTI | {call} | EXEC")), ":5 +OK +QUEUED *1 :6");
    assert!(client.talk(&mut store, &format!("SCRIPT FLUSH | {call}")).starts_with("+OK -NOSCRIPT "));
}

#[test]
fn scripts_can_be_turned_off_at_the_client_and_at_the_leader() {
    let mut store = Store::new();
    let mut client = Client::new();
    store.peer.refuses_scripts = true;
    store.executor = store.peer.executor(None);
    assert!(client.talk(&mut store, "EVAL 'return 1' 0").contains("--redis-scripts"));
    store.shared.refuses_scripts = true;
    let before = store.requests;
    assert_eq!(
        client.talk(&mut store, "EVAL 'return 1' 0 | SCRIPT LOAD 'return 2'").matches("--redis-scripts").count(),
        2
    );
    assert_eq!(store.requests, before);
}

#[test]
fn wrong_arguments_have_the_errors_of_redis() {
    check(&[
        ("SET a b NX XX", "-ERR syntax error"),
        ("SET a b EX", "-ERR syntax error"),
        ("SET a b EX 1 PX 1", "-ERR syntax error"),
        ("SET a b KEEPTTL EX 1", "-ERR syntax error"),
        ("SET a b EX 0", "-ERR invalid expire time in 'set' command"),
        ("SET a b EX 9223372036854775807", "-ERR invalid expire time in 'set' command"),
        ("SETEX a -1 b", "-ERR invalid expire time in 'setex' command"),
        ("MSET a b c", "-ERR wrong number of arguments for 'mset' command"),
        ("GETEX a PERSIST EX 1", "-ERR syntax error"),
        ("EXPIRE a 1 NX GT", "-ERR NX and XX, GT or LT options at the same time are not compatible"),
        ("EXPIRE a 1 YY", "-ERR Unsupported option YY"),
        ("DECRBY a -9223372036854775808", "-ERR decrement would overflow"),
        ("INCRBYFLOAT a nan", "-ERR value is not a valid float"),
        ("INCRBYFLOAT a inf", "-ERR increment would produce NaN or Infinity"),
        ("SETRANGE a -1 b", "-ERR offset is out of range"),
        ("COPY a a", "-ERR source and destination objects are the same"),
        ("SET '' v", &format!("-{}", error::KEY_NAME.0)),
        ("HELLO 4", "-NOPROTO unsupported protocol version"),
        ("CONFIG SET hash-max-listpack-entries 1 list-max-ziplist-size -2", "+OK"),
    ]);
    for (line, error) in [
        ("get a b", "-ERR wrong number of arguments for 'get' command"),
        ("CLIENT", "-ERR wrong number of arguments for 'client' command"),
        ("CLIENT FOO", "-ERR unknown subcommand 'FOO'. Try CLIENT HELP."),
        ("CLIENT SETNAME", "-ERR wrong number of arguments for 'client|setname' command"),
        ("client|id x", "-ERR unknown command 'client|id', with args beginning with: 'x' (COMMAND LIST"),
        ("SCAN x", "-ERR invalid cursor"),
        ("SCAN 0 COUNT 0", "-ERR syntax error"),
    ] {
        let reply = Client::new().talk(&mut Store::new(), line);
        assert!(reply.starts_with(error), "{line}: {reply}");
    }
}

#[test]
fn hello_in_a_transaction_changes_the_encoding_of_the_replies_after_it() {
    let mut store = Store::new();
    let lines = "MULTI | GET k | HELLO 3 AUTH nobody x | GET k | HELLO 3 | GET k | SET l 1 | HELLO 2 | GET k | EXEC";
    let replies = Client::new().talk(&mut store, lines);
    let words = replies.split(' ').filter(|word| ["$-1", "_", "%7", "*14", "-WRONGPASS"].contains(word));
    assert_eq!(words.collect::<Vec<_>>(), ["$-1", "-WRONGPASS", "$-1", "%7", "_", "*14", "$-1"]);

    let requests = store.requests;
    assert!(Client::new().talk(&mut store, "MULTI | HELLO 3 | EXEC").contains("*1 %7"));
    assert_eq!(store.requests, requests, "it needs no leader");
}

#[test]
fn a_key_that_cannot_exist_is_absent() {
    for name in ["''".into(), "k".repeat(2_000)] {
        let mut store = Store::new();
        let lines =
            format!("SET a 1 | GET {name} | EXISTS {name} a | MGET a {name} | TTL {name} | DEL {name} | WATCH {name}");
        assert_eq!(Client::new().talk(&mut store, &lines), "+OK $-1 :1 *2 $1 1 $-1 :-2 :0 +OK");
    }
}

#[test]
fn a_refusal_at_a_limit_names_its_own_unit_of_a_pipeline() {
    let mut store = Store::new();
    let mut client = Client::new();
    let script = "return(('a'):rep(2^20):find('['..('b'):rep(2^20)..'a]*c'))";
    client.talk(&mut store, &format!("FOO --redis-steps | INCR | EVAL \"{script}\" 0 | INCR n"));
    let lines: Vec<String> = store.shared.refusals.iter().map(|refusal| refusal.line()).collect();
    let hash = sha1_hex(script.as_bytes());
    let error = "ERR nothing was done: it exceeds the limit of 10000000 steps (--redis-steps)";
    assert_eq!(lines, [format!("script {hash} of user default was refused: {error}")]);
}

#[test]
fn slowlog_merges_and_resets_the_logs_of_all_nodes() {
    let mut store = Store::new();
    let mut client = Client::new();
    for (shared, unix_ms, user) in [(&store.shared, 1_000, ""), (&store.peer, 2_000, "jobs")] {
        let user = user.into();
        let words = vec!["SORT".into(), "k".into()];
        let client = "10.0.0.7:4000".parse().ok();
        shared.slow_log.push(synod_redis::slow_log::SlowEntry { unix_ms, took_us: 70, user, client, words });
    }
    let newest = "*1 *6 :2000 :2 :70 *2 $4 SORT $1 k $13 10.0.0.7:4000 $4 jobs";
    assert_eq!(client.talk(&mut store, "CONFIG GET slowlog-max-len"), "*2 $15 slowlog-max-len $3 128");
    assert_eq!(client.talk(&mut store, "SLOWLOG LEN | SLOWLOG GET 1"), format!(":2 {newest}"));
    assert_eq!(client.talk(&mut store, "SLOWLOG RESET | SLOWLOG GET -1"), "+OK *0");
}
