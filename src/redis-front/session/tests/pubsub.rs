//! Subscriptions.

use super::*;

fn subscriber(store: &mut Store, id: u64, line: &str) -> Client {
    let mut client = Client::numbered(id);
    client.talk(store, line);
    client
}

/// The last word of each message.
pub(super) fn messages(client: &mut Client, store: &mut Store) -> String {
    let output = client.listen(store);
    let contents = output.split('*').filter_map(|message| message.split_whitespace().last());
    contents.collect::<Vec<_>>().join(" ")
}

#[test]
fn a_message_reaches_the_subscribers_that_were_there_before_it() {
    let mut store = Store::new();
    let mut publisher = Client::new();
    let mut client = Client::numbered(2);
    publisher.talk(&mut store, "PUBLISH news early");
    let replies = client.talk(&mut store, "SUBSCRIBE news | PSUBSCRIBE n?ws");
    assert_eq!(replies, "*3 $9 subscribe $4 news :1 *3 $10 psubscribe $4 n?ws :2");
    assert_eq!(publisher.talk(&mut store, "PUBLISH news a | PUBLISH other a"), ":2 :0");
    assert_eq!(client.listen(&mut store), "*3 $7 message $4 news $1 a *4 $8 pmessage $4 n?ws $4 news $1 a");
    let refusal = "-ERR Can't execute 'get': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in \
                   this context";
    assert_eq!(client.talk(&mut store, "GET a | PING"), format!("{refusal} *2 $4 pong $0"));
    assert_eq!(client.talk(&mut store, "PUNSUBSCRIBE"), "*3 $12 punsubscribe $4 n?ws :1");

    let script = "EVAL \"return redis.call('publish', 'news', 'c')\" 0";
    let replies = publisher.talk(&mut store, &format!("MULTI | PUBLISH news b | {script} | EXEC"));
    assert_eq!(replies, "+OK +QUEUED +QUEUED *2 :1 :1");
    publisher.talk(&mut store, "WATCH k | SET k 1 | MULTI | PUBLISH news aborted | EXEC");
    assert_eq!(messages(&mut client, &mut store), "b c");

    let replies = client.talk(&mut store, "UNSUBSCRIBE | UNSUBSCRIBE | GET a");
    assert_eq!(replies, "*3 $11 unsubscribe $4 news :0 *3 $11 unsubscribe $-1 :0 $-1");
    assert_eq!(publisher.talk(&mut store, "PUBLISH news d"), ":0");
}

#[test]
fn full_buffers_leave_a_client_only_a_few_subscriptions() {
    let mut store = Store::new();
    let mut client = Client::new();
    client.node.spare_reply_bytes = Some(0);
    let names = Vec::from_iter((0..40).map(|number| format!("c{number}")));
    let replies = client.talk(&mut store, &format!("SUBSCRIBE {}", names.join(" ")));
    assert!(replies.contains("c30 :31 -ERR too many subscriptions"), "{replies}");
}

#[test]
fn shard_channels_have_names_of_their_own() {
    let mut store = Store::new();
    let mut publisher = Client::new();
    let mut client = Client::numbered(2);
    let replies = client.talk(&mut store, "PSUBSCRIBE n* | SSUBSCRIBE news");
    assert_eq!(replies, "*3 $10 psubscribe $2 n* :1 *3 $10 ssubscribe $4 news :1");
    let replies =
        publisher.talk(&mut store, "SPUBLISH news a | PUBLISH news b | PUBSUB SHARDNUMSUB news | PUBSUB CHANNELS");
    assert_eq!(replies, ":1 :1 *2 $4 news :1 *0");
    assert_eq!(client.listen(&mut store), "*3 $8 smessage $4 news $1 a *4 $8 pmessage $2 n* $4 news $1 b");
    assert_eq!(client.talk(&mut store, "SUNSUBSCRIBE"), "*3 $12 sunsubscribe $4 news :0");
    assert_eq!(publisher.talk(&mut store, "SPUBLISH news c | PUBSUB SHARDCHANNELS"), ":0 *0");
}

#[test]
fn a_node_that_is_behind_delivers_no_message_from_before_the_subscription() {
    let mut store = Store::new();
    store.plan = [Some(store.forwarded_read(0))].into();
    let mut client = subscriber(&mut store, 2, "SUBSCRIBE news");
    for message in ["old", "new"] {
        Client::new().talk(&mut store, &format!("PUBLISH news {message}"));
    }
    assert_eq!(messages(&mut client, &mut store), "new");
}

#[test]
fn many_messages_are_spread_over_turns_and_none_is_lost_or_repeated() {
    let mut store = Store::new();
    let mut writer = Client::new();
    let mut clients: Vec<Client> =
        (2..42).map(|id| subscriber(&mut store, id, "SUBSCRIBE __keyspace@0__:k c")).collect();
    let value = "x".repeat(1 << 16);
    for _ in 0..10 {
        // Nothing is delivered meanwhile.
        for line in ["SET k 1\n".into(), format!("*3\r\n$7\r\nPUBLISH\r\n$1\r\nc\r\n$65536\r\n{value}\r\n")] {
            let ask = writer.step(&mut store, |session, _, context| session.receive(&mut line[..].into(), context));
            writer.serve(&mut store, ask);
        }
    }
    store.advance();
    assert!(store.shared.is_due(&store.log.state));
    for client in clients.iter_mut().rev() {
        let turns: Vec<_> = (0..3).map(|_| messages(client, &mut store).replace(&value, "x")).collect();
        assert_eq!(turns.join(" ").split_whitespace().collect::<Vec<_>>(), ["set", "x"].repeat(10));
    }
}

#[test]
fn notifications_have_the_names_of_redis_once_they_are_configured() {
    let mut store = Store::new();
    let mut writer = Client::new();
    let mut client = subscriber(&mut store, 2, "SUBSCRIBE __keyspace@3__:k");
    writer.talk(&mut store, "SET k other | SELECT 3");
    for (setting, events) in [
        ("PING", "set set set del rpush lpop del set expired"),
        ("CONFIG SET notify-keyspace-events KA", "set incrby expire rename_from rpush lpop del set expire expired"),
        ("CONFIG SET notify-keyspace-events Klx", "rpush lpop expired"),
        ("CONFIG SET notify-keyspace-events Kn$", "new set incrby new new set"),
        ("CONFIG SET notify-keyspace-events EA", ""),
    ] {
        writer.talk(&mut store, setting);
        writer.talk(&mut store, "SET k 1");
        writer.talk(&mut store, "INCR k | EXPIRE k 9 | RENAME k l | RPUSH k x | LPOP k | SET k 1 PX 5");
        store.sleep(6);
        assert_eq!(messages(&mut client, &mut store), events, "{setting}");
    }
    assert_eq!(store.peer.subscribers.flags, store.shared.subscribers.flags);
}

#[test]
fn a_node_that_is_behind_delivers_the_acknowledged_messages_before_it_unsubscribes() {
    let mut store = Store::new();
    let mut client = subscriber(&mut store, 2, "SUBSCRIBE news");
    store.plan = [Some(not_done(Code::NoLeader, "")), Some(store.forwarded_read(0))].into();
    for input in ["UNSUBSCRIBE\n", "", ""] {
        let ask = client.step(&mut store, |session, _, context| session.receive(&mut input.into(), context));
        client.serve(&mut store, ask);
    }
    assert!(client.session.is_waiting());
    Client::new().talk(&mut store, "PUBLISH news a");
    assert_eq!(client.listen(&mut store), "*3 $7 message $4 news $1 a *3 $11 unsubscribe $4 news :0");
}

#[test]
fn a_transaction_queues_ssubscribe_and_runs_without_it() {
    let replies = Client::new().talk(&mut Store::new(), "MULTI | SSUBSCRIBE a | INCR n | EXEC");
    assert_eq!(replies, "+OK +QUEUED +QUEUED *2 -ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client :1");
}

#[test]
fn the_time_for_matching_channels_is_bounded() {
    let mut store = Store::new();
    let mut client = Client::new();
    let name = "a".repeat(4000);
    let pattern = format!("*{}b", "a".repeat(2000));
    let names: String = (0..4).map(|number| format!(" {name}{number}")).collect();
    client.talk(&mut store, &format!("HELLO 3 | SUBSCRIBE{names}"));
    let patterns: String = (0..9).map(|number| format!(" {pattern}{number}")).collect();
    for (line, limit) in [
        (format!("SUBSCRIBE {name}{name}"), "at most 4096 bytes"),
        (format!("PUBSUB CHANNELS {pattern}"), "10 million comparisons"),
        (format!("PSUBSCRIBE{patterns}"), "16 KiB after their first stars"),
    ] {
        assert!(client.talk(&mut store, &line).contains(limit), "{limit}");
    }
}

#[test]
fn a_subscriber_that_does_not_read_is_disconnected() {
    let mut store = Store::new();
    let mut client = subscriber(&mut store, 2, "SUBSCRIBE news");
    client.unsent_bytes = 37 << 20;
    Client::new().talk(&mut store, "PUBLISH news a");
    assert_eq!((client.listen(&mut store), store.shared.killed), (String::new(), vec![2]));
}

#[test]
fn the_messages_of_one_unit_do_not_count_towards_the_limit_of_a_subscriber() {
    for (burst_bytes_max, received, killed) in [(1 << 20, "a b c", vec![]), (0, "a", vec![2])] {
        let mut store = Store::new();
        store.shared.burst_bytes_max = burst_bytes_max;
        let mut client = subscriber(&mut store, 2, "SUBSCRIBE news");
        client.unsent_bytes = 36 << 20;
        Client::new().talk(&mut store, "MULTI | PUBLISH news a | PUBLISH news b | PUBLISH news c | EXEC");
        assert_eq!(messages(&mut client, &mut store), received);
        assert_eq!(store.shared.killed, killed);
    }
}

#[test]
fn a_user_subscribes_only_to_keys_that_it_may_read() {
    let secret = format!("syn_{}", "a".repeat(32));
    let hash = SecretHash::of(&secret.parse().unwrap());
    let mut store = Store::new();
    let mut client = Client::new();
    client.node.access = synod_gateway::access::Access::Users(format!("app {hash} read=app/").parse().unwrap());
    for (line, reply) in [
        ("SUBSCRIBE news", "-NOAUTH Authentication required."),
        (&format!("AUTH {secret}"), "+OK"),
        ("SUBSCRIBE __keyspace@0__:other", "-NOPERM app may not read \"other\""),
        ("SUBSCRIBE news", "-NOPERM app may not read \"news\""),
        ("PSUBSCRIBE *", "-NOPERM app may not read all keys"),
        ("PSUBSCRIBE __keyspace@0__:app/*", "*3 $10 psubscribe $20 __keyspace@0__:app/* :1"),
    ] {
        assert_eq!(client.talk(&mut store, line), reply, "{line}");
    }
}

#[test]
fn a_script_sees_the_subscribers_of_the_channels_that_its_user_may_read() {
    let mut store = Store::new();
    let mut client = Client::new();
    let mut subscriber = Client::numbered(2);
    subscriber.talk(&mut store, "SUBSCRIBE app/news other | PSUBSCRIBE a*");
    let pubsub = |arguments: &str| format!("EVAL_RO \"return redis.call('pubsub', unpack(ARGV))\" 0 {arguments}");
    assert_eq!(client.talk(&mut store, &pubsub("numsub other none")), "*4 $5 other :1 $4 none :0");
    assert_eq!(client.talk(&mut store, &pubsub("channels o*")), "*1 $5 other");
    assert_eq!(client.talk(&mut store, &pubsub("numpat")), ":1");
    let secret = format!("syn_{}", "a".repeat(32));
    client.node.access = synod_gateway::access::Access::Users(
        format!("app {} read=app/", SecretHash::of(&secret.parse().unwrap())).parse().unwrap(),
    );
    client.talk(&mut store, &format!("AUTH {secret}"));
    assert_eq!(client.talk(&mut store, &pubsub("channels")), "*1 $8 app/news");
    assert!(client.talk(&mut store, &pubsub("numsub other")).starts_with("-NOPERM"));
}

#[test]
fn a_subscriber_is_listed_as_type_pubsub() {
    let mut store = Store::new();
    let mut client = Client::new();
    client.talk(&mut store, "HELLO 3 | CLIENT SETNAME flags=M");
    for (command, own) in [("SUBSCRIBE news", "pubsub"), ("UNSUBSCRIBE", "normal")] {
        client.talk(&mut store, command);
        for kind in ["normal", "pubsub", "master", "replica"] {
            let list = client.talk(&mut store, &format!("CLIENT LIST TYPE {kind}"));
            assert_eq!(list.contains("name=flags=M"), kind == own, "{kind}: {list}");
        }
    }
}
