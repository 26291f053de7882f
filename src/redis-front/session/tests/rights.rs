//! What users without all rights may do and see.

use super::*;
use crate::command::table;
use crate::command::table::Needs;
use crate::questions::Question;

const USERS: &str = "shop no-secret write=cart/ read=catalog/\nops no-secret admin\nmonitor no-secret read\njobs no-secret write=__db2__:";

fn client_of(identity: Identity) -> Client {
    let mut client = Client::new();
    client.node.access = synod_gateway::access::Access::Users(USERS.parse().unwrap());
    client.identity = identity;
    client
}

fn user(name: &str) -> Client {
    client_of(Identity::Certificate(name.into()))
}

#[test]
fn a_user_may_scan_within_a_prefix_that_it_may_read() {
    let mut store = Store::new();
    let mut shop = user("shop");
    user("ops").talk(&mut store, "MSET cart/a 1 cart/b 2 carts 3 x 4 y 5");
    assert_eq!(shop.talk(&mut store, "KEYS cart/*"), "*2 $6 cart/a $6 cart/b");
    assert_eq!(shop.talk(&mut store, "SCAN 0 MATCH cart/*b"), "*2 $1 0 *1 $6 cart/b");
    assert_eq!(shop.talk(&mut store, "SCAN x"), "-ERR invalid cursor");
    for line in ["KEYS *", "KEYS cart*", "KEYS cart?a", "KEYS cart[/]a", "SCAN 0", "RANDOMKEY"] {
        assert!(shop.talk(&mut store, line).starts_with("-NOPERM "), "{line}");
    }
    // The cursor of another user's scan is as good as an unknown one.
    let page = user("ops").talk(&mut store, "SCAN 0 COUNT 4");
    let cursor = page.split(' ').nth(2).unwrap();
    let reply = shop.talk(&mut store, &format!("SCAN {cursor} MATCH cart/*"));
    assert_eq!(reply, "*2 $1 0 *2 $6 cart/a $6 cart/b");
}

#[test]
fn only_the_script_flush_of_an_admin_removes_scripts() {
    let mut store = Store::new();
    let mut shop = user("shop");
    let mut ops = user("ops");
    ops.talk(&mut store, "SCRIPT LOAD return(1)");
    assert_eq!(shop.talk(&mut store, "SCRIPT FLUSH"), "+OK");
    assert_eq!(store.shared.scripts.usage().0, 1);
    assert_eq!(ops.talk(&mut store, "SCRIPT FLUSH"), "+OK");
    assert_eq!(store.shared.scripts.usage().0, 0);
}

#[test]
fn the_source_of_a_copy_needs_only_to_be_readable() {
    let mut store = Store::new();
    let mut shop = user("shop");
    user("ops").talk(&mut store, "SET catalog/a 1");
    for (line, reply) in [
        ("COPY catalog/a cart/a", ":1"),
        ("BITOP OR cart/b catalog/a cart/a", ":1"),
        ("COPY cart/a catalog/b", "-NOPERM shop may not write \"catalog/b\""),
        ("COPY other cart/c", "-NOPERM shop may not read \"other\""),
        ("BITOP OR catalog/a cart/a", "-NOPERM shop may not write \"catalog/a\""),
        ("BITOP OR cart/b cart/a other", "-NOPERM shop may not read \"other\""),
        ("RENAME catalog/a cart/c", "-NOPERM shop may not write \"catalog/a\""),
    ] {
        assert_eq!(shop.talk(&mut store, line), reply, "{line}");
    }
}

#[test]
fn only_admins_see_the_connections_of_other_users() {
    for (name, is_admin) in [("shop", false), ("ops", true)] {
        let mut store = Store::new();
        let mut client = user(name);
        let other =
            |id, user| CommandProcessor::new(id, "127.0.0.1:9".into(), Time::ZERO).client_info(Time::ZERO, user, 0);
        client.node.other_clients = vec![other(1002, "shop"), other(1003, "shop2")];
        assert_eq!(client.talk(&mut store, "CLIENT KILL ID 1003"), if is_admin { ":1" } else { ":0" });
        let list = client.talk(&mut store, "CLIENT LIST");
        assert!(list.contains("id=1 ") && list.contains("id=1002 "), "{list}");
        assert_eq!(list.contains("id=1003 "), is_admin, "{list}");
        // A peer is asked for the same connections.
        let ask = client.step(&mut store, |session, _, context| session.receive(&mut "CLIENT LIST\n".into(), context));
        let Some(Ask::Peers(question)) = ask else { panic!("{ask:?}") };
        let question = Question::parse(question.line().as_bytes()).unwrap();
        let answer = store.peer.answer_with(&question, || client.node.other_clients.clone());
        assert_eq!(String::from_utf8_lossy(&answer).lines().count(), 1 + usize::from(is_admin));
    }
}

#[test]
fn without_a_user_only_commands_on_the_connection_run() {
    let open = table::TABLE.iter().filter(|spec| spec.needs == Needs::Nothing);
    let open: Vec<&str> = open.map(|spec| spec.name).filter(|name| !name.starts_with("client|")).collect();
    assert_eq!(
        open.join(" "),
        "auth discard echo exec hello multi ping punsubscribe quit reset select sunsubscribe unsubscribe unwatch"
    );
    for line in ["CONFIG GET *", "ROLE", "TIME", "WAIT 1 0", "COMMAND", "SCRIPT LOAD x", "EVAL x 0"] {
        let reply = client_of(Identity::Nobody).talk(&mut Store::new(), line);
        assert_eq!(reply, "-NOAUTH Authentication required.", "{line}");
    }
}

#[test]
fn a_script_has_the_rights_of_its_user_for_keys_that_it_does_not_declare() {
    let mut store = Store::new();
    let mut shop = user("shop");
    for (call, reply) in [
        ("'set', 'cart/a', 1", "+OK"),
        ("'get', 'other'", "-NOPERM shop may not read"),
        ("'set', 'catalog/a', 1", "-NOPERM shop may not write"),
        ("'keys', '*'", "-NOPERM shop may not read all keys"),
        ("'flushall'", "-NOPERM shop may not write"),
        ("'publish', 'cart/news', 1", ":0"),
        ("'publish', 'news', 1", "-NOPERM shop may not write"),
    ] {
        let found = shop.talk(&mut store, &format!("EVAL \"return redis.call({call})\" 0"));
        assert!(found.starts_with(reply), "{call}: {found}");
    }
    assert!(shop.talk(&mut store, "SELECT 1 | GET cart/a").starts_with("+OK -NOPERM "));
}

#[test]
fn each_user_chooses_its_own_keyspace_events() {
    let mut store = Store::new();
    let mut listeners = [(2, "shop"), (3, "monitor"), (4, "ops")].map(|(id, name)| {
        let mut client = Client { session: Client::numbered(id).session, ..user(name) };
        client.talk(&mut store, "SUBSCRIBE __keyspace@0__:cart/n");
        client
    });
    for (name, flags, heard) in [
        ("shop", "gK", ["del", "set del", "set del"]),
        ("ops", "$K", ["del", "incrby", "incrby"]),
        ("shop", "AnK", ["new incrby del", "incrby", "incrby"]),
        ("monitor", "AnK", ["new incrby del", "new incrby del", "incrby"]),
        ("shop", "xE", ["", "new incrby del", "incrby"]),
    ] {
        assert_eq!(user(name).talk(&mut store, &format!("CONFIG SET notify-keyspace-events {flags}")), "+OK");
        let shown = user(name).talk(&mut store, "CONFIG GET notify-keyspace-events");
        assert!(shown.ends_with(flags), "{shown}");
        user("ops").talk(&mut store, "INCR cart/n | DEL cart/n");
        assert_eq!(listeners.each_mut().map(|client| pubsub::messages(client, &mut store)), heard, "{name} {flags}");
        assert_eq!(store.peer.subscribers.flags, store.shared.subscribers.flags);
    }
}

#[test]
fn info_counts_what_the_user_may_read() {
    let mut store = Store::new();
    user("ops").talk(&mut store, "SET cart/a 1 | SELECT 2 | SET b 1");
    for (name, expected) in [
        ("ops", [true, true, true, false]),
        ("monitor", [true, true, true, false]),
        ("jobs", [false, true, false, true]),
        ("shop", [false, false, false, true]),
    ] {
        let info = user(name).talk(&mut store, "INFO");
        let shown = ["db0:keys=1", "db2:keys=1", "used_memory:", "synod_hidden:"].map(|part| info.contains(part));
        assert_eq!(shown, expected, "{name}");
    }
}
