//! Subscriptions, with the reports of watches that a node would pass on.

use super::*;
use bytes::Bytes;
use synod_proto::kv::{KeyChange, KeyChanges, Range, RangeContent};

impl Client {
    /// Passes a report on to the session. Returns what it writes.
    fn report(&mut self, id: u64, outcome: &Outcome, expired: &[u64]) -> String {
        let mut out = Vec::new();
        let mut context = Context {
            now: self.now,
            node: &self.node,
            identity: &mut self.identity,
            shared: &mut Shared::default(),
            unsent_bytes: 0,
            out: &mut out,
            asides: &mut self.asides,
        };
        self.session.on_watch(id, outcome, expired, &mut context);
        String::from_utf8(out)
            .unwrap()
            .split_ascii_whitespace()
            .collect::<Vec<_>>()
            .join(" ")
    }

    fn begun(&mut self) -> (u64, Range) {
        match self.asides.remove(0) {
            Aside {
                id,
                op: RequestOp::Watch { range, after: 7 },
            } => (id, range),
            other => panic!("{other:?}"),
        }
    }
}

fn gone(key: &'static str, revision: u64) -> Outcome {
    let key = Bytes::from_static(key.as_bytes());
    Outcome::Done(Served::Changes(KeyChanges {
        revision,
        age_ms: 0,
        changes: vec![KeyChange {
            revision,
            key,
            value: None,
        }],
    }))
}

#[test]
fn changes_of_keys_are_messages() {
    let (mut store, mut client) = (Store::new(), Client::new());
    let replies = client.talk(
        &mut store,
        "SUBSCRIBE __keyspace@0__:a news | PSUBSCRIBE __keyevent@0__:*",
    );
    let expected = "*3 $9 subscribe $16 __keyspace@0__:a :1 *3 $9 subscribe $4 news :2 \
                    *3 $10 psubscribe $16 __keyevent@0__:* :3";
    assert_eq!(replies, expected);
    let ((one, range), (all, everything)) = (client.begun(), client.begun());
    assert_eq!(
        range,
        Range {
            content: RangeContent::Keys,
            ..Range::of_key("a")
        }
    );
    assert_eq!(
        everything,
        Range {
            content: RangeContent::Keys,
            ..Range::default()
        }
    );
    assert_eq!(client.asides, [], "news never has a message");

    assert_eq!(
        client.report(one, &gone("a", 8), &[]),
        "*3 $7 message $16 __keyspace@0__:a $3 del"
    );
    let message = client.report(all, &gone("a", 9), &[9]);
    assert_eq!(
        message,
        "*4 $8 pmessage $16 __keyevent@0__:* $22 __keyevent@0__:expired $1 a"
    );
    let refusal = "-ERR Can't execute 'get': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in \
                   this context";
    assert_eq!(
        client.talk(&mut store, "GET a | PING"),
        format!("{refusal} *2 $4 pong $0")
    );

    let replies = client.talk(
        &mut store,
        "UNSUBSCRIBE | UNSUBSCRIBE x | PUNSUBSCRIBE | PUNSUBSCRIBE | GET a",
    );
    let expected = "*3 $11 unsubscribe $16 __keyspace@0__:a :2 *3 $11 unsubscribe $4 news :1 \
                    *3 $11 unsubscribe $1 x :1 *3 $12 punsubscribe $16 __keyevent@0__:* :0 *3 $12 punsubscribe $-1 :0 $-1";
    assert_eq!(replies, expected);
    let ended = client.asides.drain(..).map(|aside| aside.op);
    let expected = [one, all].map(|request_id| RequestOp::Unwatch { request_id });
    assert_eq!(ended.collect::<Vec<_>>(), expected);
    assert_eq!(client.report(one, &gone("a", 10), &[]), "", "it may come later");
}

#[test]
fn newer_clients_use_their_connection_for_both() {
    let (mut store, mut client) = (Store::new(), Client::new());
    client.talk(&mut store, "HELLO 3 | CLIENT REPLY OFF");
    let replies = client.talk(
        &mut store,
        "SUBSCRIBE __keyspace@0__:a | CLIENT REPLY ON | GET a | PING",
    );
    assert_eq!(replies, ">3 $9 subscribe $16 __keyspace@0__:a :1 +OK _ +PONG");
    let (id, _) = client.begun();
    assert_eq!(
        client.report(id, &gone("a", 8), &[]),
        ">3 $7 message $16 __keyspace@0__:a $3 del"
    );
    // A client that misses a change must know.
    let ended = client.report(id, &Outcome::Done(Served::Compacted { after: 9 }), &[]);
    assert_eq!(ended, "-ERR the subscription has ended: the client has read too slowly");
    assert!(client.session.has_ended());
}

#[test]
fn a_user_subscribes_only_to_keys_that_it_may_read() {
    let secret = format!("syn_{}", "a".repeat(32));
    let hash = SecretHash::of(&secret.parse().unwrap());
    let (mut store, mut client) = (Store::new(), Client::new());
    client.node.users = Some(format!("app {hash} read=app/").parse().unwrap());
    for (line, reply) in [
        ("SUBSCRIBE news", "-NOAUTH Authentication required."),
        (&format!("AUTH {secret}"), "+OK"),
        ("SUBSCRIBE __keyspace@0__:other", "-NOPERM app may not read \"other\""),
        ("PSUBSCRIBE *", "-NOPERM app may not read all keys"),
        (
            "PSUBSCRIBE __keyspace@0__:app/*",
            "*3 $10 psubscribe $20 __keyspace@0__:app/* :1",
        ),
    ] {
        assert_eq!(client.talk(&mut store, line), reply, "{line}");
    }
    assert_eq!(client.asides.len(), 1);
}

#[test]
fn a_subscriber_is_listed_as_type_pubsub() {
    let (mut store, mut client) = (Store::new(), Client::new());
    client.talk(&mut store, "HELLO 3 | CLIENT SETNAME flags=M");
    for (command, own) in [("SUBSCRIBE news", "pubsub"), ("UNSUBSCRIBE", "normal")] {
        client.talk(&mut store, command);
        for kind in ["normal", "pubsub", "master", "replica"] {
            let list = client.talk(&mut store, &format!("CLIENT LIST TYPE {kind}"));
            assert_eq!(list.contains("name=flags=M"), kind == own, "{kind}: {list}");
        }
    }
}
