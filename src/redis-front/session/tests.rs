//! Sessions with a real store, without sockets.

mod against_redis;
mod blocking;
mod databases;
mod functions;
mod hang_up;
mod harness;
mod large;
mod newer;
mod programs;
mod pubsub;
mod rights;
mod scan;
mod tracking;
mod tracking_model;
mod version;

use super::*;
use crate::tests::resp;
use harness::{Client, Store};
use std::collections::VecDeque;
use std::time::Duration;
use synod_engine::kv::testing::not_done;
use synod_gateway::access::{Identity, SecretHash};
use synod_paxos::time::Time;
use synod_proto::wire::{Code, Outcome};

/// Each line must have this reply, whether the lines come alone, all at once, or in a transaction.
fn check(script: &[(&str, &str)]) {
    let mut store = Store::new();
    let mut client = Client::new();
    for (line, reply) in script {
        assert_eq!(client.talk(&mut store, line), *reply, "{line}");
    }
    let lines: Vec<&str> = script.iter().map(|(line, _)| *line).collect();
    let replies: Vec<&str> = script.iter().map(|(_, reply)| *reply).collect();
    assert_eq!(Client::new().talk(&mut Store::new(), &lines.join(" | ")), replies.join(" "));
    let queued = "+QUEUED ".repeat(lines.len());
    let expected = format!("+OK {queued}*{} {}", lines.len(), replies.join(" "));
    let transaction = format!("MULTI | {} | EXEC", lines.join(" | "));
    assert_eq!(Client::new().talk(&mut Store::new(), &transaction), expected);
}

#[test]
fn strings() {
    check(&[
        ("GET k", "$-1"),
        ("SET k v", "+OK"),
        ("GET k", "$1 v"),
        ("SET k w NX", "$-1"),
        ("SET k w XX GET", "$1 v"),
        ("SET k x IFEQ v", "$-1"),
        ("SET k x IFEQ w", "+OK"),
        ("SET new x XX", "$-1"),
        ("SET new x GET", "$-1"),
        ("SETNX k y", ":0"),
        ("SETNX other y", ":1"),
        ("GETSET k z", "$1 x"),
        ("GETDEL k", "$1 z"),
        ("EXISTS k other other", ":2"),
        ("MSET a 1 b 2", "+OK"),
        ("MSETNX b 3 c 3", ":0"),
        ("MSETNX c 3 d 4", ":1"),
        ("MGET a b c d e", "*5 $1 1 $1 2 $1 3 $1 4 $-1"),
        ("DEL a b b e", ":2"),
        ("DELIFEQ c 4", ":0"),
        ("DELEX c IFEQ 3", ":1"),
        ("TYPE c", "+none"),
        ("TYPE d", "+string"),
    ]);
}

#[test]
fn parts_and_numbers() {
    check(&[
        ("APPEND k Hello", ":5"),
        ("SETRANGE k 6 World", ":11"),
        ("STRLEN k", ":11"),
        ("GETRANGE k 0 4", "$5 Hello"),
        ("GETRANGE k -5 -1", "$5 World"),
        ("GETRANGE k 5 3", "$0"),
        ("GETRANGE k 0 -100", "$1 H"),
        ("SETRANGE none 5 ''", ":0"),
        ("EXISTS none", ":0"),
        ("SETRANGE k 16777216 x", "-ERR string exceeds maximum allowed size (proto-max-bulk-len): the limit is 16 MiB"),
        (
            "SETBIT k 134217728 1",
            "-ERR bit offset is not an integer or out of range: the limit is 16 MiB, or 134217728 bits",
        ),
        ("INCR k", "-ERR value is not an integer or out of range"),
        ("INCR n", ":1"),
        ("DECRBY n 3", ":-2"),
        ("INCRBYFLOAT n 0.5", "$4 -1.5"),
        ("INCR n", "-ERR value is not an integer or out of range"),
        ("SET n 9223372036854775807", "+OK"),
        ("INCR n", "-ERR increment or decrement would overflow"),
        ("OBJECT ENCODING n", "$3 int"),
        ("OBJECT ENCODING none", "$-1"),
    ]);
}

#[test]
fn times_to_live() {
    check(&[
        ("TTL k", ":-2"),
        ("EXPIRE k 10", ":0"),
        ("SET k v EX 10", "+OK"),
        ("TTL k", ":10"),
        ("PTTL k", ":10000"),
        ("EXPIRETIME k", ":1700000010"),
        ("APPEND k w", ":2"),
        ("TTL k", ":10"),
        ("EXPIRE k 5 GT", ":0"),
        ("EXPIRE k 5 LT", ":1"),
        ("EXPIRE k 20 NX", ":0"),
        ("EXPIRE k 20 XX GT", ":1"),
        ("SET k x KEEPTTL", "+OK"),
        ("RENAME k l", "+OK"),
        ("TTL l", ":20"),
        ("COPY l m", ":1"),
        ("COPY l m", ":0"),
        ("PERSIST l", ":1"),
        ("PERSIST l", ":0"),
        ("TTL l", ":-1"),
        ("EXPIRE l 20 GT", ":0"),
        ("PTTL m", ":20000"),
        ("GETEX m EXAT 1700000100", "$1 x"),
        ("TTL m", ":100"),
        ("GETEX m PERSIST", "$1 x"),
        ("TTL m", ":-1"),
        ("GETEX none EX x", "$-1"),
        ("GETEX m EX 0", "-ERR invalid expire time in 'getex' command"),
        ("PEXPIREAT m 1", ":1"),
        ("EXISTS m", ":0"),
        ("EXPIRE l -1", ":1"),
        ("EXISTS l", ":0"),
        ("SET k v PXAT 1", "+OK"),
        ("EXISTS k", ":0"),
        ("RENAME k l", "-ERR no such key"),
        ("RENAMENX k l", "-ERR no such key"),
    ]);
}

#[test]
fn ttl_may_exceed_ten_years() {
    let script = [
        ("SET k v EX 3153600000", "+OK"),
        ("TTL k", ":3153600000"),
        ("EXPIRE k 6307200000 GT", ":1"),
        ("TTL k", ":6307200000"),
    ];
    check(&script);
}

#[test]
fn a_key_that_was_set_with_a_time_to_live_is_gone_after_it() {
    let mut store = Store::new();
    let mut client = Client::new();
    assert_eq!(client.talk(&mut store, "SET k v PX 100"), "+OK");
    store.sleep(101);
    assert_eq!(client.talk(&mut store, "GET k | SET k w NX PX 100"), "$-1 +OK");
}

#[test]
fn a_transaction_runs_completely_or_not_at_all() {
    let mut store = Store::new();
    let mut client = Client::new();
    let script = [
        ("EXEC", "-ERR EXEC without MULTI"),
        ("DISCARD", "-ERR DISCARD without MULTI"),
        ("MULTI", "+OK"),
        ("MULTI", "-ERR MULTI calls can not be nested"),
        ("WATCH k", "-ERR WATCH inside MULTI is not allowed"),
        ("INCR k", "+QUEUED"),
        ("PING", "+QUEUED"),
        ("APPEND k x", "+QUEUED"),
        ("INCR k", "+QUEUED"),
        ("GET k", "+QUEUED"),
        ("EXEC", "*5 :1 +PONG :2 -ERR value is not an integer or out of range $2 1x"),
        ("MULTI", "+OK"),
        ("SET k lost", "+QUEUED"),
        ("DISCARD", "+OK"),
        ("MULTI", "+OK"),
        ("SET k lost", "+QUEUED"),
        (
            "NONSENSE",
            "-ERR unknown command 'NONSENSE', with args beginning with: (COMMAND LIST shows the commands that Synod supports)",
        ),
        ("EXEC", "-EXECABORT Transaction discarded because of previous errors."),
        ("GET k", "$2 1x"),
        ("MULTI", "+OK"),
        ("EXEC", "*0"),
    ];
    for (line, reply) in script {
        assert_eq!(client.talk(&mut store, line), reply, "{line}");
    }
}

#[test]
fn a_transaction_does_not_run_if_a_watched_key_has_changed() {
    let mut store = Store::new();
    let mut client = Client::new();
    let mut other = Client::new();
    for (before, watched, change, expected) in [
        ("SET k 1", "WATCH k", "GET k", "*1 +OK"),
        ("SET k 1", "WATCH k", "SET k 1", "*-1"),
        ("SET k 1", "WATCH k", "DEL k", "*-1"),
        ("DEL k", "WATCH k", "SET k 1", "*-1"),
        ("DEL k", "WATCH j k", "DEL k", "*1 +OK"),
        ("SET k 1", "WATCH k | UNWATCH", "SET k 2", "*1 +OK"),
        ("SET k 1", "WATCH k | MULTI | DISCARD", "SET k 2", "*1 +OK"),
    ] {
        client.talk(&mut store, before);
        client.talk(&mut store, watched);
        other.talk(&mut store, change);
        let replies = client.talk(&mut store, "MULTI | SET l v | EXEC");
        assert_eq!(replies, format!("+OK +QUEUED {expected}"), "{before}, {watched}, {change}");
    }
    // The client has seen a value that is gone again.
    client.talk(&mut store, "DEL k | WATCH k");
    other.talk(&mut store, "SET k 1");
    assert_eq!(client.talk(&mut store, "GET k"), "$1 1");
    other.talk(&mut store, "DEL k");
    assert_eq!(client.talk(&mut store, "MULTI | SET l v | EXEC"), "+OK +QUEUED *-1");
    // A transaction that only reads checks the keys, too.
    client.talk(&mut store, "WATCH k");
    other.talk(&mut store, "SET k 1");
    assert_eq!(client.talk(&mut store, "MULTI | GET l | EXEC"), "+OK +QUEUED *-1");
}

#[test]
fn a_transaction_does_not_run_after_a_failed_watch() {
    let mut store = Store::new();
    let mut client = Client::new();
    let transaction = "MULTI | INCR n | EXEC";
    let many: String = (0..1_100).map(|number| format!(" {number:01000}")).collect();
    let no_leader = || [Some(not_done(Code::NoLeader, ""))].into();
    store.plan = no_leader();
    let too_long = resp(&Vec::from_iter(format!("WATCH{many}").split(' ')));
    for watch in [b"WATCH k\n", &too_long[..]] {
        assert!(client.send(&mut store, watch).starts_with(b"-"));
        let replies = client.talk(&mut store, transaction);
        assert!(replies.starts_with("+OK +QUEUED -EXECABORT "), "{replies}");
    }
    // This WATCH is refused because the command before it has failed.
    store.plan = no_leader();
    assert_eq!(client.talk(&mut store, "GET k | PING | WATCH k").matches("-LOADING").count(), 2);
    assert_eq!(client.talk(&mut store, "WATCH j"), "+OK");
    assert_eq!(client.talk(&mut store, transaction), "+OK +QUEUED *-1");
    assert_eq!(client.talk(&mut store, transaction), "+OK +QUEUED *1 :1");
    client.send(&mut store, &[&too_long[..], b"UNWATCH\n"].concat());
    assert_eq!(client.talk(&mut store, transaction), "+OK +QUEUED *1 :2");
}

#[test]
fn a_pipeline_of_many_commands_takes_few_requests() {
    let mut store = Store::new();
    let mut client = Client::new();
    let lines: Vec<String> = (0..5000).map(|number| format!("SET k{} {number}", number % 100)).collect();
    let out = client.send(&mut store, (lines.join("\r\n") + "\r\n").as_bytes());
    assert_eq!(out, b"+OK\r\n".repeat(5000));
    assert!(store.requests <= 10, "{}", store.requests);
    assert_eq!(client.talk(&mut store, "GET k99 | DBSIZE"), "$4 4999 :100");
}

#[test]
fn commands_that_read_much_run_in_small_groups() {
    let mut store = Store::new();
    let mut client = Client::new();
    let value = "v".repeat(1 << 20);
    client.send(&mut store, &resp(&["SET", "a", &value]));
    client.talk(&mut store, "COPY a b | COPY a c | COPY a d | COPY a e | COPY a f");
    let one = format!("${}\r\n{value}\r\n", value.len());
    let out = client.send(&mut store, b"GET a\nGET b\nGET c\nGET d\nGET e\nGET f\nGET g\n");
    assert!(out == format!("{}$-1\r\n", one.repeat(6)).as_bytes());
    assert!(store.held_most <= 8 << 20, "{}", store.held_most);
    // The same value again and again does not fill the memory, either.
    let out = client.send(&mut store, "GET a\n".repeat(100).as_bytes());
    let unread = "-NOTDONE too many replies are unread, nothing was done\r\n";
    assert!(
        out.starts_with(one.repeat(64).as_bytes()) && out.ends_with(unread.repeat(30).as_bytes()),
        "{} bytes",
        out.len()
    );
    let many = "a ".repeat(2000);
    for line in [format!("MGET {many}"), format!("MULTI | MGET {many} | EXEC"), format!("PING | MGET {}", &many[..200])]
    {
        let replies = client.talk(&mut store, &line);
        assert!(replies.len() < 200 && replies.contains("-ERR "), "{} bytes", replies.len());
    }
}

#[test]
fn scan_returns_every_key_once_also_if_another_node_gave_the_cursor() {
    let mut store = Store::new();
    let mut client = Client::new();
    let sets: Vec<String> = (0..95).map(|number| format!("SET k{number} v")).collect();
    client.talk(&mut store, &sets.join(" | "));
    client.talk(&mut store, "SET other v");
    for forgets in [false, true] {
        let mut cursor = "0".to_string();
        let mut keys = vec![];
        let mut pages = 0;
        loop {
            let reply = client.talk(&mut store, &format!("SCAN {cursor} MATCH k* COUNT 10"));
            let words: Vec<&str> = reply.split(' ').collect();
            cursor = words[2].into();
            assert!(cursor.len() <= 14, "a Lua number keeps it");
            keys.extend(words[4..].iter().skip(1).step_by(2).map(ToString::to_string));
            pages += 1;
            if cursor == "0" {
                break;
            }
            if forgets {
                store.shared = Shared::default();
            }
        }
        keys.sort();
        keys.dedup();
        assert_eq!((keys.len(), pages), (95, 10));
    }
    assert_eq!(client.talk(&mut store, "SCAN 0 TYPE list COUNT 100"), "*2 $1 0 *0");
    assert_eq!(client.talk(&mut store, "KEYS o*"), "*1 $5 other");
    assert_eq!(client.talk(&mut store, "FLUSHALL | DBSIZE | RANDOMKEY"), "+OK :0 $-1");
}

#[test]
fn a_failed_request_is_an_error_that_no_client_repeats_wrongly() {
    let no_leader = || not_done(Code::NoLeader, "");
    let uncertain = || Outcome::Unknown { code: Code::LeaderLost };
    let mut store = Store::new();
    let mut client = Client::new();
    let loading = "-LOADING no leader at present, nothing was done";
    let not_done = "-NOTDONE no leader at present, nothing was done";
    let unclear = "-UNCERTAIN the write may have been done or not: wait 3 seconds, then read before you try again";
    let after = "-NOTDONE a command before this one is uncertain, nothing was done";
    let table = [
        // Nothing was done: clients may repeat all of it.
        (vec![Some(no_leader())], format!("{loading} +PONG {loading} +PONG {loading}"), "$-1"),
        // The first command was done, and would be repeated with the others.
        (vec![None, Some(no_leader())], format!(":1 +PONG {not_done} +PONG {not_done}"), "$1 1"),
        (vec![None, Some(uncertain())], format!(":2 +PONG {unclear} +PONG {after}"), "$1 2"),
    ];
    for (plan, replies, value) in table {
        store.plan = plan.into();
        assert_eq!(client.talk(&mut store, "INCR n | PING | INCR n | PING | INCR n"), replies);
        assert_eq!(client.talk(&mut store, "GET n"), value);
    }
    store.plan = [Some(no_leader())].into();
    assert_eq!(client.talk(&mut store, "MULTI | INCR n | EXEC"), format!("+OK +QUEUED {loading}"));
    store.plan = [Some(self::not_done(Code::NoQuorum, ""))].into();
    assert_eq!(client.talk(&mut store, "GET n"), "-LOADING the node cannot reach a majority, nothing was done");
    client.node.is_starting = true;
    assert!(client.talk(&mut store, "INFO persistence").contains("loading:1 loading_eta_seconds:1"));
}

#[test]
fn a_web_page_reaches_no_command() {
    let mut store = Store::new();
    assert_eq!(Client::new().send(&mut store, b"POST / HTTP/1.1\r\nHost: localhost\r\n\r\nSET k v\r\n"), b"");
    assert_eq!(store.requests, 0);
}

#[test]
fn a_final_refusal_concerns_only_its_own_command() {
    let cause = Some(synod_proto::wire::RefusalCause::OverQuota);
    let over_quota = Outcome::NotDone { code: Code::NoSpace, cause, retry_after_ms: 0, detail: "memory quota".into() };
    for (refusal, error) in [
        (over_quota, "-OOM nothing was done: memory quota"),
        (not_done(Code::NoSpace, ""), "-MISCONF no space left on the disks, nothing was done"),
        (not_done(Code::Forbidden, "no right"), "-NOPERM no right"),
    ] {
        let mut store = Store::new();
        let mut client = Client::new();
        let refusal = Some(refusal);
        store.plan = [refusal.clone(), None, refusal.clone(), refusal].into();
        let replies = client.talk(&mut store, "SET a 1 | SET big 1 | SET b 1 | PING | MGET a big b");
        assert_eq!(replies, format!("+OK {error} +OK +PONG *3 $1 1 $-1 $1 1"));
    }
}

#[test]
fn the_commands_behind_a_refused_one_share_requests_again() {
    let mut store = Store::new();
    let mut client = Client::new();
    store.plan = vec![Some(not_done(Code::NoSpace, "")); 9].into();
    let replies = client.talk(&mut store, &["SET k v"; 256].join(" | "));
    assert_eq!(replies.matches("+OK").count(), 255);
    assert_eq!(store.writes, 8);
}

#[test]
fn only_a_missing_leader_is_reported_as_one() {
    // A node that shuts down closes the connection instead.
    for code in Code::ALL.into_iter().filter(|code| !code.is_unknown() && *code != Code::ShuttingDown) {
        let mut store = Store::new();
        let mut client = Client::new();
        store.plan = [Some(not_done(code, ""))].into();
        let reply = client.talk(&mut store, "INCR n");
        let is_leaderless = matches!(code, Code::NoLeader | Code::NotLeader);
        assert!(reply.starts_with('-'), "{code:?}: {reply}");
        assert_eq!(reply.contains("no leader"), is_leaderless, "{code:?}: {reply}");
    }
}

#[test]
fn a_pause_within_a_command_does_not_end_the_pipeline() {
    let mut store = Store::new();
    let mut client = Client::new();
    store.plan = [None, Some(not_done(Code::NoLeader, ""))].into();
    assert_eq!(client.send(&mut store, b"INCR n\r\n*2\r\n$4\r\nINCR\r\n"), b":1\r\n");
    let reply = client.send(&mut store, b"$1\r\nn\r\n");
    assert!(reply.starts_with(b"-NOTDONE"), "{}", reply.escape_ascii());
}

#[test]
fn connection_commands_need_no_cluster() {
    let mut store = Store::new();
    let mut client = Client::new();
    let script = [
        ("PING", "+PONG"),
        ("PING a", "$1 a"),
        ("ECHO b", "$1 b"),
        ("SELECT 0", "+OK"),
        ("CLIENT GETNAME", "$-1"),
        ("CLIENT SETNAME me", "+OK"),
        ("CLIENT GETNAME", "$2 me"),
        ("CLIENT ID", ":1"),
        ("CLIENT SETINFO LIB-NAME x", "+OK"),
        ("ROLE", "*3 $6 master :0 *0"),
        ("WAIT 1 0", ":1"),
        ("TIME", "*2 $10 1700000000 $1 0"),
        ("CONFIG GET data*", "*2 $9 databases $2 16"),
        (
            "HELLO 3",
            "%7 $6 server $5 redis $7 version $5 8.0.0 $5 proto :3 $2 id :1 $4 mode $10 standalone $4 role $6 master $7 modules *0",
        ),
        ("CONFIG GET data*", "%1 $9 databases $2 16"),
        ("CLIENT REPLY SKIP | PING | PING", "+PONG"),
        ("CLIENT REPLY OFF | PING | CLIENT REPLY ON", "+OK"),
        ("RESET", "+RESET"),
        ("CLIENT GETNAME", "$-1"),
        ("AUTH default x", "+OK"),
        ("AUTH me x", "-WRONGPASS invalid username-password pair or user is disabled."),
        ("QUIT | PING", "+OK"),
    ];
    for (line, reply) in script {
        assert_eq!(client.talk(&mut store, line), reply, "{line}");
    }
    assert!(client.session.has_ended());
    assert_eq!(store.requests, 0);
}

#[test]
fn a_user_gets_no_further_than_its_rights() {
    let secret = format!("syn_{}", "a".repeat(32));
    let hash = SecretHash::of(&secret.parse().unwrap());
    let file = format!("app {hash} write=app/ read=shared/\nother no-secret admin");
    let mut store = Store::new();
    let mut client = Client::new();
    client.node.access = synod_gateway::access::Access::Users(file.parse().unwrap());
    let no_login = "-NOAUTH Authentication required.";
    let wrong = "-WRONGPASS invalid username-password pair or user is disabled.";
    let script = [
        ("GET app/a", no_login),
        ("DBSIZE", no_login),
        ("INFO", no_login),
        ("PING", "+PONG"),
        ("AUTH x", wrong),
        ("AUTH other SECRET", wrong),
        ("AUTH SECRET", "+OK"),
        ("RESET", "+RESET"),
        ("GET app/a", no_login),
        ("AUTH app SECRET", "+OK"),
        ("SET app/a 1", "+OK"),
        ("GET shared/a", "$-1"),
        ("SET shared/a 1", "-NOPERM app may not write \"shared/a\""),
        ("MGET app/a other", "-NOPERM app may not read \"other\""),
        ("GET app/a | GET other | GET app/a", "$1 1 -NOPERM app may not read \"other\" $1 1"),
        ("DBSIZE", "-NOPERM app may not read all keys"),
        ("FLUSHALL", "-NOPERM app may not write \"\""),
        (
            "MULTI | GET other | EXEC",
            "+OK -NOPERM app may not read \"other\" -EXECABORT Transaction discarded because of previous errors.",
        ),
    ];
    for (line, reply) in script {
        let line = line.replace("SECRET", &secret);
        assert_eq!(client.talk(&mut store, &line), reply, "{line}");
    }
    let reply = client.talk(&mut store, "RESET | HELLO 3");
    assert!(reply.starts_with("+RESET -NOAUTH HELLO must be called"), "{reply}");
    let reply = client.talk(&mut store, &format!("HELLO 3 AUTH default {secret} | GET app/a"));
    assert!(reply.starts_with("%7 ") && reply.ends_with("$1 1"), "{reply}");
    // More words than a stranger may send end the connection.
    let reply = client.send(&mut store, b"RESET\r\n*11\r\n");
    assert_eq!(reply, b"+RESET\r\n-ERR Protocol error: unauthenticated multibulk length\r\n");
    assert!(client.session.has_ended());
}

#[test]
fn a_lock_is_taken_renewed_and_released_by_scripts() {
    let mut store = Store::new();
    let mut client = Client::new();
    let renew =
        "if redis.call('get',KEYS[1]) == ARGV[1] then return redis.call('pexpire',KEYS[1],ARGV[2]) else return 0 end";
    let release = "if redis.call('get',KEYS[1]) == ARGV[1] then return redis.call('del',KEYS[1]) else return 0 end";
    let name = synod_redis::lua::sha1_hex(release.as_bytes());
    let script = [
        ("SET lock me NX PX 1000", "+OK"),
        ("EVAL RENEW 1 lock other 5000", ":0"),
        ("EVAL RENEW 1 lock me 5000", ":1"),
        ("PTTL lock", ":5000"),
        ("EVALSHA NAME 1 lock me", "-NOSCRIPT No matching script. Please use EVAL."),
        ("SCRIPT LOAD RELEASE", "$40 NAME"),
        ("SCRIPT EXISTS NAME x", "*2 :1 :0"),
        ("EVALSHA NAME 1 lock other", ":0"),
        ("MULTI | EVALSHA NAME 1 lock me | EXEC", "+OK +QUEUED *1 :1"),
        ("EXISTS lock", ":0"),
        ("EVAL 'return 1' 0", ":1"),
        ("EVAL RENEW 2 lock", "-ERR Number of keys can't be greater than number of args"),
    ];
    for (line, reply) in script {
        let line = line.replace("RENEW", &format!("\"{renew}\"")).replace("RELEASE", &format!("\"{release}\""));
        let reply = reply.replace("NAME", &name);
        assert_eq!(client.talk(&mut store, &line.replace("NAME", &name)), reply, "{line}");
    }
}

#[test]
fn command_on_very_many_keys_is_atomic() {
    let mut store = Store::new();
    let mut client = Client::new();
    let keys = Vec::from_iter((0..20_000).map(|number| format!("k{number}")));
    let mut call = |store: &mut Store, name: &str| {
        let words = Vec::from_iter([name].into_iter().chain(keys.iter().map(String::as_str)));
        String::from_utf8(client.send(store, &resp(&words))).unwrap()
    };
    Client::numbered(2).talk(&mut store, "SET k0 a | SET k19999 b");

    store.requests = 0;
    assert_eq!(call(&mut store, "EXISTS"), ":2\r\n");
    let values = call(&mut store, "MGET");
    assert!(values.starts_with("*20000\r\n$1\r\na\r\n$-1") && values.ends_with("$-1\r\n$1\r\nb\r\n"));
    assert_eq!(call(&mut store, "DEL"), ":2\r\n");
    assert_eq!(store.requests, 3);
}

#[test]
fn a_transaction_of_long_replies_stays_within_the_limit_of_output() {
    let mut store = Store::new();
    let mut client = Client::new();
    client.talk(&mut store, &format!("CLIENT SETNAME {}", "n".repeat(60_000)));
    let count = OUTPUT_BYTES_MAX / 60_000 + 100;
    let transaction = format!("MULTI\r\n{}EXEC\r\n", "CLIENT GETNAME\r\n".repeat(count));
    let replies = client.send(&mut store, transaction.as_bytes());
    assert!(replies.len() < OUTPUT_BYTES_MAX + (1 << 20), "{} bytes", replies.len());
    assert!(replies.ends_with(b"64 MiB: ask for less at once\r\n"));
}
