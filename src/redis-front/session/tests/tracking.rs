//! CLIENT TRACKING.

use super::*;

const K: &str = ">2 $10 invalidate *1 $1 k";
const EVERYTHING: &str = ">2 $10 invalidate _";

fn caching(store: &mut Store, options: &str) -> Client {
    let mut client = Client::numbered(2);
    client.talk(store, "HELLO 3");
    assert_eq!(client.talk(store, &format!("CLIENT TRACKING ON {options}")), "+OK");
    client
}

/// What the client hears when another one runs these commands.
fn after(lines: &str, client: &mut Client, store: &mut Store) -> String {
    Client::new().talk(store, lines);
    client.listen(store)
}

#[test]
fn each_change_of_a_key_that_was_read_is_reported_once() {
    let mut store = Store::new();
    let mut client = caching(&mut store, "");
    for (read, change) in [("GET k", "SET k 1"), ("MGET a k", "INCR k"), ("MULTI | PTTL k | EXEC", "DEL k")] {
        client.talk(&mut store, read);
        assert_eq!(after("SET other 1", &mut client, &mut store), "");
        assert_eq!(after(change, &mut client, &mut store), K, "{read}");
        assert_eq!(after("SET k 2", &mut client, &mut store), "", "the client has not read it again");
    }
    client.talk(&mut store, "GET k | CLIENT TRACKING OFF");
    assert_eq!(after("SET k 3", &mut client, &mut store), "");
    assert_eq!(client.session.held_bytes(), 0);
}

#[test]
fn collections_other_databases_and_expiry_are_tracked() {
    let mut store = Store::new();
    let mut client = caching(&mut store, "");
    client.talk(&mut store, "MULTI | SELECT 4 | HGETALL k | EXEC");
    assert_eq!(after("SET k 1", &mut client, &mut store), "");
    assert_eq!(after("SELECT 4 | HSET k f v | PEXPIRE k 50", &mut client, &mut store), K);
    client.talk(&mut store, "HGET k f");
    store.sleep(100);
    assert_eq!(client.listen(&mut store), K);
}

#[test]
fn an_invalidation_does_not_overtake_the_reply_that_it_outdates() {
    let mut store = Store::new();
    let mut client = caching(&mut store, "");
    let ask = client.step(&mut store, |session, _, context| session.receive(&mut "GET k\n".into(), context));
    let Some(Ask::Cluster { op, .. }) = ask else { panic!("{ask:?}") };
    let outcome = store.serve(op);
    Client::new().talk(&mut store, "SET k 1");
    client.step(&mut store, |session, _, context| session.on_notice(context));
    client.step(&mut store, |session, _, context| session.on_outcome(outcome, context));
    assert_eq!(client.listen(&mut store), format!("_ {K}"));
}

#[test]
fn a_client_hears_of_its_own_write_before_its_node_has_applied_it() {
    let mut store = Store::new();
    let mut client = caching(&mut store, "");
    client.talk(&mut store, "GET k");
    let ask = client.step(&mut store, |session, _, context| session.receive(&mut "SET k 1\n".into(), context));
    client.serve(&mut store, ask);
    assert_eq!(client.session.held_bytes(), 0, "the invalidation is written");
    assert_eq!(client.listen(&mut store), format!("+OK {K}"));
}

#[test]
fn client_caching_holds_for_one_command_or_transaction() {
    for (mode, reads, tracked) in [
        ("OPTIN", "GET a | CLIENT CACHING YES | GET k | GET b", K),
        ("OPTIN", "CLIENT CACHING YES | MULTI | PING | GET k | EXEC | GET b", K),
        ("OPTIN", "MULTI | CLIENT CACHING YES | GET k | EXEC | GET b", K),
        ("OPTOUT", "CLIENT CACHING NO | GET a | GET k", K),
        ("OPTOUT", "CLIENT CACHING NO | GET | GET k", K),
        ("OPTOUT", "MULTI | CLIENT CACHING NO | PING | EXEC | GET k", K),
    ] {
        let mut store = Store::new();
        let mut client = caching(&mut store, mode);
        client.talk(&mut store, reads);
        assert_eq!(after("MSET a 1 b 1 k 1", &mut client, &mut store), tracked, "{reads}");
    }
}

#[test]
fn a_broadcast_has_every_change_that_the_user_may_read() {
    let mut store = Store::new();
    let mut client = caching(&mut store, "BCAST PREFIX k PREFIX x");
    client.node.access = synod_gateway::access::Access::Users("shop no-secret read=k".parse().unwrap());
    client.identity = Identity::Certificate("shop".into());
    for change in ["MSET a 1 k 1 x 1", "DEL k"] {
        assert_eq!(after(change, &mut client, &mut store), K);
    }
    assert_eq!(after("SET x 2 | SELECT 1 | SET k 1", &mut client, &mut store), "");
}

#[test]
fn invalidations_can_go_to_another_connection_until_it_closes() {
    let mut store = Store::new();
    let mut target = Client::numbered(3);
    let mut client = Client::numbered(2);
    target.talk(&mut store, "SUBSCRIBE __redis__:invalidate");
    let turn_on = "CLIENT TRACKING ON REDIRECT 3";
    assert_eq!(client.talk(&mut store, turn_on), "-ERR The client ID you want redirect to does not exist");
    client.node.other_clients = vec![target.session.client_info(Time::ZERO, "default", 0)];
    client.talk(&mut store, &format!("HELLO 3 | {turn_on} | MGET a k"));
    assert_eq!(after("SET k 1", &mut client, &mut store), "");
    assert_eq!(target.listen(&mut store), "*3 $7 message $20 __redis__:invalidate *1 $1 k");
    target.session.close(&mut store.shared);
    assert_eq!(after("SET a 1", &mut client, &mut store), ">2 $21 tracking-redir-broken :3");
}

#[test]
fn a_client_drops_its_cache_if_the_node_cannot_track_it() {
    let mut store = Store::new();
    let mut client = caching(&mut store, "");
    client.talk(&mut store, "GET a");
    client.is_memory_full = true;
    assert_eq!(client.talk(&mut store, "GET k"), format!("_ {EVERYTHING}"));
    assert_eq!(client.session.held_bytes(), 0);

    client.is_memory_full = false;
    client.talk(&mut store, "GET k");
    store.shared.end_subscriptions("this node is cut off from the majority");
    assert_eq!(client.listen(&mut store), "");
    assert!(client.session.has_ended());
}

#[test]
fn the_changes_of_one_revision_are_spread_over_turns() {
    let mut store = Store::new();
    let mut clients: Vec<Client> = (2..102).map(Client::numbered).collect();
    for client in &mut clients {
        client.talk(&mut store, "HELLO 3 | CLIENT TRACKING ON BCAST");
    }
    let pairs: String = (0..1_000).map(|number| format!(" key{number} 1")).collect();
    let mut writer = Client::new();
    let ask = writer.step(&mut store, |session, _, context| {
        session.receive(&mut format!("MSET{pairs}\n").as_str().into(), context)
    });
    writer.serve(&mut store, ask);
    store.advance();
    assert!(store.shared.is_due(&store.log.state));
    let heard = [clients[0].listen(&mut store), clients[0].listen(&mut store)].join(" ");
    assert_eq!(heard.matches("key").count(), 1_000);
}

#[test]
fn without_bcast_each_invalidation_names_one_key() {
    let mut store = Store::new();
    let mut client = caching(&mut store, "");
    client.talk(&mut store, "MGET a k");
    assert_eq!(after("MSET a 1 k 1", &mut client, &mut store), format!(">2 $10 invalidate *1 $1 a {K}"));
}

#[test]
fn a_resp2_client_can_redirect_its_invalidations_to_itself() {
    let mut store = Store::new();
    let mut client = Client::numbered(2);
    client.talk(&mut store, "CLIENT TRACKING ON REDIRECT 2 BCAST | SUBSCRIBE __redis__:invalidate");
    assert_eq!(after("SET k 1", &mut client, &mut store), "*3 $7 message $20 __redis__:invalidate *1 $1 k");
}

#[test]
fn every_flush_is_announced_to_tracking_clients_and_to_no_subscriber() {
    let mut store = Store::new();
    let mut subscriber = Client::numbered(3);
    let mut client = caching(&mut store, "");
    subscriber.talk(&mut store, "PSUBSCRIBE *");
    for flush in ["FLUSHALL", "SELECT 2 | FLUSHDB", "MULTI | FLUSHDB | EXEC", "EVAL \"redis.call('flushall')\" 0"] {
        assert_eq!(after(flush, &mut client, &mut store), EVERYTHING, "{flush}");
        assert_eq!(subscriber.listen(&mut store), "");
    }
}

#[test]
fn a_script_tracks_the_keys_that_it_reads_whichever_it_declares() {
    let mut store = Store::new();
    let mut client = caching(&mut store, "");
    for (call, reply) in [
        ("EVAL \"return redis.call('exists', 'k')\" 1 a", ":0"),
        ("EVAL_RO \"return redis.call('exists', 'k')\" 1 a", ":1"),
        ("EVAL \"#!lua flags=no-writes\\nreturn redis.call('exists', 'k')\" 0", ":1"),
        ("EVAL \"redis.call('set', 'k', 1) return redis.call('exists', 'k')\" 1 k", ":1"),
        ("EVAL \"redis.call('get', 'k') return redis.call('setnx', 'k', 2)\" 1 k", ":0"),
        ("MULTI | EVAL \"return redis.call('exists', 'k')\" 0 | PING | EXEC", "+OK +QUEUED +QUEUED *2 :1 +PONG"),
    ] {
        assert_eq!(client.talk(&mut store, call), reply);
        assert_eq!(after("MSET a 1 k 1", &mut client, &mut store), K, "{call}");
    }
    assert_eq!(client.talk(&mut store, "EVAL \"redis.call('get', 'k') redis.call('del', 'k')\" 0"), format!("_ {K}"));
    let many = "EVAL \"for n = 1, 1100 do redis.call('get', string.rep('x', 1000) .. n) end\" 0";
    assert_eq!(client.talk(&mut store, many), format!("_ {EVERYTHING}"));
    assert!(client.talk(&mut store, "synod.report").starts_with("-ERR unknown command"));
}

#[test]
fn with_noloop_a_client_hears_only_of_the_changes_of_others() {
    for options in ["NOLOOP", "NOLOOP BCAST"] {
        let mut store = Store::new();
        let mut client = caching(&mut store, options);
        let renewal = "EVAL \"redis.call('incr', 'k') return redis.call('exists', 'k')\" 0";
        for line in [renewal, renewal, "SET k 5", "MULTI | INCR k | EXEC"] {
            assert!(!client.talk(&mut store, line).contains("invalidate"), "{options}: {line}");
        }
        assert_eq!(after("DEL k", &mut client, &mut store), K);
    }
}

#[test]
fn a_blocked_read_is_tracked() {
    let mut store = Store::new();
    let mut client = caching(&mut store, "");
    Client::new().talk(&mut store, "XADD k * f v");
    client.talk(&mut store, "XREAD BLOCK 0 STREAMS k 0");
    assert_eq!(after("DEL k", &mut client, &mut store), K);
}

#[test]
fn info_and_client_info_show_the_tracking() {
    let mut store = Store::new();
    let mut client = caching(&mut store, "BCAST REDIRECT 2");
    let replies = client.talk(&mut store, "CLIENT INFO | INFO");
    for fact in [" flags=tB ", " redir=2 ", " tracking_clients:1 ", " tracking_total_prefixes:1 ", " os:"] {
        assert!(replies.contains(fact), "{fact}: {replies}");
    }
}
