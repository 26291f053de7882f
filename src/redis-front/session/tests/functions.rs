//! Libraries of functions beside the commands that the front runs itself.

use super::*;

const LOAD: &str = "FUNCTION LOAD \"#!lua name=lib\\nredis.register_function{function_name='has', flags={'no-writes'}, \
    callback=function() return redis.call('exists', 'k') end}\"";

#[test]
fn libraries_belong_to_no_database() {
    check(&[
        (LOAD, "$3 lib"),
        ("RANDOMKEY", "$-1"),
        ("SET __db__:functions2 v", "+OK"),
        ("DBSIZE", ":1"),
        ("KEYS *", "*1 $17 __db__:functions2"),
        ("SCAN 0 COUNT 1", "*2 $1 0 *1 $17 __db__:functions2"),
        ("FLUSHDB", "+OK"),
        ("FLUSHALL", "+OK"),
        ("DBSIZE", ":0"),
        ("SELECT 5", "+OK"),
        ("FCALL has 0", ":0"),
    ]);
    let mut store = Store::new();
    let mut client = Client::new();
    client.talk(&mut store, &format!("{LOAD} | SET k v"));
    assert!((0..30).all(|_| client.talk(&mut store, "RANDOMKEY") == "$1 k"));
}

#[test]
fn libraries_cause_no_keyspace_notifications() {
    let mut store = Store::new();
    let mut subscriber = Client::new();
    subscriber.talk(&mut store, "CONFIG SET notify-keyspace-events KAn | PSUBSCRIBE __key*");
    Client::numbered(2).talk(&mut store, &format!("{LOAD} | FUNCTION FLUSH | RPUSH list x"));
    let heard = subscriber.listen(&mut store);
    assert!(heard.contains("list $3 new") && !heard.contains("functions"), "{heard}");
}

#[test]
fn function_tracks_only_the_keys_that_it_reads() {
    for call in ["FCALL", "FCALL_RO"] {
        let mut store = Store::new();
        let mut client = Client::new();
        client.talk(&mut store, &format!("{LOAD} | HELLO 3 | CLIENT TRACKING ON | {call} has 1 declared"));
        Client::numbered(2).talk(&mut store, "FUNCTION FLUSH | MSET declared 1 k 1");
        assert_eq!(client.listen(&mut store), ">2 $10 invalidate *1 $1 k", "{call}");
    }
}

#[test]
fn node_without_scripts_forwards_no_function() {
    let mut store = Store::new();
    let mut client = Client::new();
    store.shared.refuses_scripts = true;
    for line in [LOAD, "FUNCTION RESTORE x", "FCALL has 0", "FCALL_RO has 0"] {
        assert!(client.talk(&mut store, line).contains("--redis-scripts off"), "{line}");
    }
    assert_eq!(client.talk(&mut store, "FUNCTION LIST"), "*0");
    assert!(client.talk(&mut store, "FUNCTION HELP").contains("+RESTORE"));
}
