//! The Redis version that clients see, and what `synod finish-upgrade` adds with it.

use super::*;
use synod_proto::versions::Capability::Redis8;

fn before_redis_8() -> Store {
    let mut store = Store::version2();
    store.log.upgrade(Redis8.version() - 1);
    store
}

#[test]
fn reported_version_follows_the_upgrade() {
    let mut store = before_redis_8();
    let mut client = Client::new();
    for (version, number) in [("7.2.4", 0x07_02_04), ("8.0.0", 0x08_00_00)] {
        for line in ["HELLO", "INFO", "EVAL return(redis.REDIS_VERSION) 0", "EVAL \"return redis.call('info')\" 0"] {
            assert!(client.talk(&mut store, line).contains(version), "{line}");
        }
        assert_eq!(client.talk(&mut store, "EVAL return(redis.REDIS_VERSION_NUM) 0"), format!(":{number}"));
        store.upgrade();
    }
}

#[test]
fn new_cluster_reports_redis_8_without_a_leader() {
    let mut store = Store::new();
    let mut client = Client::new();
    client.node.is_starting = true;
    assert_eq!(client.talk(&mut store, "HELLO | INFO").matches("8.0.0").count(), 2);
    assert_eq!(store.requests, 0);
}

#[test]
fn upgrade_adds_globals_to_cached_scripts() {
    for script in ["return server.call('incr', 'n')", "local began = os.clock() return os.clock() > began"] {
        let mut store = before_redis_8();
        let mut client = Client::new();
        let line = format!("EVAL \"{script}\" 0");
        assert!(client.talk(&mut store, &line).contains("nonexistent global variable"));
        store.upgrade();
        assert_eq!(client.talk(&mut store, &line), ":1");
    }
}

#[test]
fn scripts_cannot_call_new_commands_before_the_upgrade() {
    let mut store = before_redis_8();
    let mut client = Client::new();
    let new = synod_redis::table::all().filter(|spec| spec.needs(0) == Redis8 && spec.is_allowed_in_scripts());
    let lines = Vec::from_iter(new.map(|spec| {
        let arguments = " 1".repeat(usize::from(spec.arity.unsigned_abs()) - 1);
        format!("EVAL return(redis.call(unpack(ARGV))) 0 {}{arguments}", spec.name)
    }));
    assert!(!lines.is_empty());
    for is_refused in [true, false] {
        for line in &lines {
            assert_eq!(client.talk(&mut store, line).contains("finish-upgrade"), is_refused, "{line}");
        }
        store.upgrade();
    }
}

#[test]
fn new_requests_need_the_upgrade() {
    for line in ["XREAD STREAMS s +", "CLIENT KILL MAXAGE 1", "FUNCTION FLUSH", "FCALL f 0"] {
        assert!(Client::new().talk(&mut before_redis_8(), line).contains("finish-upgrade"), "{line}");
    }
}

#[test]
fn xread_plus_returns_the_newest_remaining_entry() {
    let mut store = Store::new();
    let mut reader = Client::new();
    assert_eq!(reader.talk(&mut store, "XREAD STREAMS s + | XREAD BLOCK 0 STREAMS s +"), "*-1");
    Client::numbered(2).talk(&mut store, "XADD s 1 f a | XADD s 2 f b | XADD s 3 f c | XDEL s 3");
    let newest = "*1 *2 $1 s *1 *2 $3 2-0 *2 $1 f $1 b";
    assert!(reader.listen(&mut store).contains("1-0"), "a waiting reader misses no entry");
    assert_eq!(reader.talk(&mut store, "XREAD COUNT 5 STREAMS s absent + +"), newest);
    let reply = reader.talk(&mut store, "XGROUP CREATE s g 0 | XREADGROUP GROUP g c STREAMS s +");
    assert!(reply.contains("The + ID is meaningless"), "{reply}");
}

#[test]
fn client_kill_maxage_spares_younger_connections() {
    let mut store = Store::new();
    let mut client = Client::new();
    let aged = |seconds| Client::numbered(seconds).session.client_info(Time::from_millis(1000 * seconds), "default", 0);
    client.node.other_clients = [9, 10, 11].map(aged).into();
    assert_eq!(client.talk(&mut store, "CLIENT KILL MAXAGE 0"), "-ERR maxage should be greater than 0");
    assert_eq!(client.talk(&mut store, "CLIENT KILL MAXAGE 10"), ":2");
    assert_eq!(store.shared.killed, [10, 11]);
}
