//! The users in the cluster's table: a removal holds at every node, and a users file only founds them.

use crate::support::http::{Request, Response};
use crate::support::redis::Redis;
use crate::support::run::Run;
use crate::support::secured::{Secured, edit_users};
use crate::support::{PATIENCE, SMALL, TLS, connect, prepare, start_cluster};
use rustix::process::Signal;
use std::fs;
use std::io::{BufReader, Read, Write};
use synod::client::blocking::Client;
use synod::client::{Options, Security};
use synod::paxos::NodeId;
use synod_client::probe::Stream;
use synod_cluster::local::{API_ADDRESS, REDIS_ADDRESS};
use synod_gateway::access::{Reuse, User, UserTable};
use synod_node::certs::Holder;

/// The exit code of a command that was certainly not carried out.
const NOT_DONE: i32 = 3;

fn admin(name: &str) -> User {
    User::new(name.into(), None, vec!["admin".parse().expect("a right")]).expect("a user")
}

/// The node returns with the founding file, in which the user still is.
#[test]
fn removal_holds_at_a_node_that_was_down() {
    let mut secured = Secured::start(3, &["bob own=shop/", "ann own=shop/"], &[]);
    secured.synod("bob", "put shop/card old").run().ok();
    let leader = secured.cluster.wait_for_leader();
    let down = leader % 3 + 1;
    assert!(secured.cluster.kill_node(down));

    let mut subscriber = connect(secured.cluster.redis_address(leader));
    let commands = format!("AUTH {}\r\nSUBSCRIBE shop/news\r\n", secured.secret("bob"));
    subscriber.write_all(commands.as_bytes()).expect("the node reads");
    let mut bystander = secured.redis("ann", leader);
    secured.cluster.wait_for("bob subscribes", |_| bystander.ask("PUBLISH shop/news early") == ":1");

    edit_users(&mut secured.cluster, |users| users.remove("bob"));
    bystander.must("SET shop/card new");
    bystander.must("PUBLISH shop/news late");
    let mut received = String::new();
    subscriber.read_to_string(&mut received).expect("the node closes the connection");
    assert!(received.contains("early") && !received.contains("late"), "{received}");

    secured.cluster.start_node(down).expect("it starts");
    let at_returned = format!("--endpoints {} --timeout 2s", secured.cluster.address(down));
    secured.cluster.wait_for_line(&[&format!("n{down} "), "listening on"]);
    for line in ["get shop/card", "put shop/card stolen"] {
        let ran = secured.synod("bob", &format!("{at_returned} {line}")).run();
        assert!(ran.code != Some(0) && ran.stdout.is_empty(), "{ran:?}");
    }
    secured.cluster.wait_until_settled();
    secured.synod("bob", &format!("{at_returned} get shop/card")).run().shows(NOT_DONE, "no user of this node");
    secured.synod("ann", &format!("{at_returned} get shop/card")).run().shows(0, "new");
    assert_eq!(secured.cluster.status(down).expect("it answers")["users_problem"], serde_json::Value::Null);
}

#[test]
fn edited_file_is_reported_until_it_is_applied() {
    let mut secured = Secured::start(1, &["bob write", "ann write"], &[]);
    let text = fs::read_to_string(&secured.users_file).expect("it exists");
    let edited: String = text.split_inclusive('\n').filter(|line| !line.starts_with("bob ")).collect();
    fs::write(&secured.users_file, &edited).expect("it can be written");
    assert!(secured.cluster.signal(1, Signal::HUP));

    secured.cluster.wait_for_line(&["was not applied", "(bob)", "synod user apply"]);
    secured.synod("bob", "get key").run().shows(NOT_DONE, "this node refuses bob");
    secured.synod("ann", "put key 1").run().ok();
    let status = secured.cluster.status(1).expect("it answers");
    assert!(status["users_problem"].to_string().contains("synod user apply"), "{status}");

    edit_users(&mut secured.cluster, |users| users.apply(&edited, Reuse::Refuse));
    assert!(secured.cluster.status(1).expect("it answers")["users_problem"].is_null());
    secured.synod("bob", "get key").run().shows(NOT_DONE, "no user of this node");
}

#[test]
fn node_with_users_needs_tls_but_no_file() {
    let mut secured = Secured::start(1, &["shop own=shop/"], &[]);
    secured.cluster.synod(["put", "password", "hunter"]).run().ok();
    let restart_with = |secured: &mut Secured, flags: &[&str]| {
        secured.cluster.kill_node(1);
        secured.cluster.set_flags(SMALL.iter().chain(flags).map(|flag| (*flag).into()).collect());
        secured.cluster.start_node(1).expect("it can be run");
    };

    for flags in [&[][..], &["--users=off"]] {
        restart_with(&mut secured, flags);
        secured.synod("shop", "put shop/key 1 --timeout 30s").run().ok();
        secured.synod("shop", "get password").run().shows(NOT_DONE, "shop may not read");
    }
    secured.cluster.wait_for_line(&["--users off has no effect"]);

    restart_with(&mut secured, &["--tls-mode=allow"]);
    assert_eq!(secured.cluster.wait_for_end(1).code(), Some(2));
    secured.cluster.wait_for_line(&["must require TLS", "synod user remove --all"]);
}

#[test]
fn secrets_and_plaintext_follow_the_table() {
    let mut cluster = start_cluster(1, &[TLS, "--redis-listen", REDIS_ADDRESS, "--redis-plaintext"]);
    let secret = format!("syn_{}", "a".repeat(32));
    let hash = synod_gateway::access::SecretHash::of(&secret.parse().expect("a secret"));
    let put = |cluster: &crate::support::TestCluster| {
        let mut command = cluster.synod(["put", "key", "1", "--timeout", "2s"]);
        command.env_remove("SYNOD_TLS_CERT").env_remove("SYNOD_TLS_KEY").env("SYNOD_SECRET", &secret).run()
    };
    let address = cluster.redis_address(1);
    let log_in = || Redis::connect(address).call(&["AUTH", "default", &secret]);

    for _ in 0..2 {
        assert!(put(&cluster).text().contains("need the certificate of a user"));
        assert!(log_in().contains("admits nobody"));

        let file = format!("admin no-secret admin\nshop {hash} write\n");
        edit_users(&mut cluster, |users| users.apply(&file, Reuse::Refuse));
        put(&cluster).ok();
        assert_eq!(log_in(), "+OK");

        edit_users(&mut cluster, |users| {
            users.remove_all();
            Ok(())
        });
    }
}

#[test]
fn voter_lets_a_locked_out_operator_back_in() {
    let mut secured = Secured::start(1, &[], &[]);
    let files = secured.cluster.certificates().expect("it has some").files(&Holder::Node(NodeId(1)));
    let security = Security::tls(files.ca, files.own).expect("the files fit");
    let options = Options { timeout: PATIENCE, ..Options::random().expect("randomness") };
    let mut voter = Client::connect_with(&secured.cluster.addresses(), options, security).expect("a client");
    assert!(voter.cluster_config(false).is_err());
    assert!(voter.get("key").is_err());

    let stored = voter.cluster_config(true).expect("a voter may read the table");
    let mut config = stored.config.clone();
    let mut users = UserTable::new(&config.users, &config.users_history).expect("it is valid");
    users.add(&admin("rescue"), Reuse::Refuse).expect("the name is free");
    config.users = users.text().into();
    voter.replace_cluster_config(stored.slot, config, true).expect("and change it");
    secured.cluster.wait_for_line(&["the certificate of voter n1", "added rescue"]);
}

#[test]
fn owner_needs_no_other_right() {
    let secured = Secured::start(1, &["shop own=shop/"], &[]);
    let shop = |line: &str| secured.synod("shop", line).run();

    shop("lock shop/job -- true").ok();
    shop("lock shop/job --holders 2 -- true").ok();
    shop("lease run 10s -- printenv SYNOD_LEASE").shows(0, "shop/");
    let lease = shop("lease grant 1h").ok().stdout.trim_end().to_owned();
    shop(&format!("put shop/web-1 up --lease {lease}")).ok();
    shop(&format!("lease revoke {lease}")).ok();
    shop("lock job -- true").shows(NOT_DONE, "own=");

    let grant = secured.request("shop", "POST /v1/leases").headers(["Content-Type: application/json"]);
    let response =
        grant.body(r#"{"ttl_ms": 10000}"#).send(connect(secured.cluster.debug_address(1))).expect("it answers");
    assert!(response.json()["id"].as_str().is_some_and(|id| id.starts_with("shop/")), "{}", response.text());
}

#[test]
fn diagnostics_show_no_user() {
    let mut secured = Secured::start(1, &["bob read"], &[]);
    edit_users(&mut secured.cluster, |users| users.add(&admin("carol"), Reuse::Refuse));
    for line in ["trace 1000", "json report 1000", "tail 1000", "json slots 1 100"] {
        let shown = secured.cluster.ask(1, line).expect("it answers");
        assert!(!shown.starts_with("ERR") && !shown.contains("carol") && !shown.contains("sha256"), "{line}: {shown}");
    }
}

#[test]
fn keyed_write_runs_once_while_users_are_turned_on_and_off() {
    let mut cluster = start_cluster(1, &[TLS, "--api-listen", API_ADDRESS]);
    let security = cluster.security().expect("it has certificates");
    let address = cluster.debug_address(1).to_string();
    let increment = |key: &str| {
        let headers = [&format!("Idempotency-Key: {key}"), "Content-Type: application/json"];
        let request = Request::new("POST /v1/txn").headers(headers).body(r#"{"then":[{"op":"incr","key":"n"}]}"#);
        let mut stream = Stream::dial(&address, PATIENCE, &security).expect("the node accepts");
        stream.write_all(&request.encode()).expect("the node reads");
        Response::read(&mut BufReader::new(stream)).expect("the node answers").ok()["answers"][0]["number"].clone()
    };

    assert_eq!(increment("before"), 1);
    edit_users(&mut cluster, |users| users.add(&admin("admin"), Reuse::Refuse));
    assert_eq!([increment("before"), increment("between")], [1, 2]);
    edit_users(&mut cluster, |users| {
        users.remove_all();
        Ok(())
    });
    assert_eq!([increment("before"), increment("between"), increment("after")], [1, 2, 3]);
}

#[test]
fn node_without_a_cluster_says_so_although_it_knows_no_users() {
    let mut cluster = prepare(3, &[TLS]);
    cluster.start_node(1).expect("it starts");
    cluster.wait_for_line(&["listening on"]);
    let line = ["--endpoints", &cluster.address(1).to_string(), "--timeout=2s", "get", "color"];
    cluster.synod(line).run().reports(NOT_DONE, "not_founded");
}
