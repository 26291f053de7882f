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
    let (mut store, mut client) = (before_redis_8(), Client::new());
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
    let (mut store, mut client) = (Store::new(), Client::new());
    client.node.is_starting = true;
    assert_eq!(client.talk(&mut store, "HELLO | INFO").matches("8.0.0").count(), 2);
    assert_eq!(store.requests, 0);
}

#[test]
fn upgrade_adds_globals_to_cached_scripts() {
    for script in ["return server.call('incr', 'n')", "local began = os.clock() return os.clock() > began"] {
        let (mut store, mut client) = (before_redis_8(), Client::new());
        let line = format!("EVAL \"{script}\" 0");
        assert!(client.talk(&mut store, &line).contains("nonexistent global variable"));
        store.upgrade();
        assert_eq!(client.talk(&mut store, &line), ":1");
    }
}

#[test]
fn scripts_cannot_call_new_commands_before_the_upgrade() {
    let (mut store, mut client) = (before_redis_8(), Client::new());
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
