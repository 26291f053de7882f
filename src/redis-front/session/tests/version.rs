//! The Redis version that clients see, and commands that came with it.

use super::*;

#[test]
fn redis_8_is_reported_everywhere() {
    let mut store = Store::new();
    let mut client = Client::new();
    for line in ["HELLO", "INFO", "EVAL return(redis.REDIS_VERSION) 0", "EVAL \"return redis.call('info')\" 0"] {
        assert!(client.talk(&mut store, line).contains("8.0.0"), "{line}");
    }
    assert_eq!(client.talk(&mut store, "EVAL return(redis.REDIS_VERSION_NUM) 0"), format!(":{}", 0x08_00_00));
}

#[test]
fn scripts_have_the_globals_of_redis_8() {
    for script in ["return server.call('incr', 'n')", "local began = os.clock() return os.clock() > began"] {
        assert_eq!(Client::new().talk(&mut Store::new(), &format!("EVAL \"{script}\" 0")), ":1");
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
