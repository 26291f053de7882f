//! Locks over HTTP, beside those of the Rust client.

use super::client::Api;
use super::schema::Document;
use crate::support::{PATIENCE, client, start_cluster};
use serde_json::json;
use synod::client::blocking::LockOptions;
use synod::kv::Range;

const JOB: &str = "/v1/locks/job";

fn grant(api: &mut Api<'_>, ttl_ms: u64) -> String {
    let granted = api.post("/v1/leases", &[], &json!({ "ttl_ms": ttl_ms, "prefix": "lock/job/" })).ok();
    granted["id"].as_str().unwrap().into()
}

fn revoke(api: &mut Api<'_>, lease: &str) {
    api.send(&format!("DELETE /v1/leases/{lease}"), &[], "").ok();
}

pub(super) fn at_one_node(api: &mut Api<'_>) {
    let [first, gives_up, second] = std::array::from_fn(|_| grant(api, 600_000));
    let claim = |lease: &str| json!({ "lease": lease, "holder": "db1", "wait_ms": 1 });
    let held = api.post(JOB, &[], &claim(&first)).ok();
    let key = api.get("/v1/keys/lock/job").ok();
    assert_eq!([&key["version"], &key["value"], &key["lease"]], [&held["token"], &held["owner"], &json!(first)]);
    assert!(held["owner"].as_str().unwrap().starts_with("db1,id="));
    let joined = [&gives_up, &second, &gives_up].map(|waiter| {
        let waits = api.post(JOB, &[], &claim(waiter)).ok();
        assert_eq!((&waits["held"], waits.get("token")), (&json!(false), None));
        waits["joined"].as_u64().unwrap()
    });
    assert!(joined[0] < joined[1] && joined[0] == joined[2], "{joined:?}");
    assert_eq!(api.post(JOB, &[], &json!({ "lease": first, "holder": "renamed" })).ok()["token"], held["token"]);
    let tries = grant(api, 600_000);
    let attempt = json!({ "lease": tries, "keep_place": false });
    assert_eq!(api.post(JOB, &[], &attempt).ok()["held"], false);
    assert_eq!(api.get("/v1/keys?prefix=lock-queue/job/&count_only").ok()["count"], 2);

    revoke(api, &first);
    assert_eq!(api.post(JOB, &[], &claim(&first)).error(), "404 no_lease");
    assert_eq!(api.post(JOB, &[], &claim(&second)).ok()["held"], false, "the lock is free, and another is ahead");
    assert_eq!(api.post(JOB, &[], &attempt).ok()["held"], false, "a try passes no waiter");
    revoke(api, &gives_up);
    assert!(api.post(JOB, &[], &claim(&second)).ok()["token"].as_u64() > held["token"].as_u64());
    revoke(api, &second);
    assert_eq!(api.post(JOB, &[], &attempt).ok()["held"], true);
    revoke(api, &tries);
    api.post("/v1/txn", &[], &json!({ "then": [{ "op": "grant", "lease": "lock/job/1", "ttl_ms": 2999 }] })).ok();
    let brief = api.post(JOB, &[], &claim("lock/job/1")).error();
    assert!(brief == "400 bad_request" || brief == "404 no_lease", "{brief}");
    assert_eq!(api.get("/v1/keys?prefix=lock&count_only").ok()["count"], 0);
}

pub(super) fn seats(api: &mut Api<'_>) {
    let leases: [String; 3] = std::array::from_fn(|_| grant(api, 600_000));
    let [first, second, third] =
        leases.each_ref().map(|lease| api.post(JOB, &[], &json!({ "lease": lease, "holders": 2 })).ok());
    assert_eq!([&first["seat"], &second["key"], &third["held"]], [&json!(1), &json!("lock/job,seat=2"), &json!(false)]);
    api.put(&format!("/v1/leases/{}", leases[2]), "").ok();
    revoke(api, &leases[2]);

    let [first_path, second_path] =
        [&first, &second].map(|held| format!("/v1/holds/{}", held["hold"].as_str().unwrap()));
    assert_eq!(api.put(&first_path, "").ok()["held"], true);
    assert_eq!(api.put(&format!("/v1/leases/{}", leases[0]), "").error(), "400 bad_request");
    assert_eq!(api.get(&format!("{first_path}?wait_ms=1")).ok()["held"], true);
    api.send("DELETE /v1/keys/lock/job,seat=1", &[], "").ok();
    assert_eq!(api.put(&first_path, "").error(), "409 lost");
    assert_eq!(api.get(&format!("{first_path}?wait_ms=60000")).ok()["held"], false);
    assert_eq!(
        api.post("/v1/renewals", &[], &json!({ "holds": [second["hold"], first["hold"]] })).ok()["lost"],
        json!([1])
    );
    assert_eq!(api.put("/v1/holds/AAAA", "").error(), "400 bad_request");

    assert_eq!(api.send(&format!("DELETE {first_path}"), &[], "").ok()["held"], false);
    assert_eq!(api.send(&format!("DELETE {second_path}"), &["Idempotency-Key: seat"], "").ok()["held"], true);
    assert_eq!(api.get("/v1/keys?prefix=lock&count_only").ok()["count"], 0);

    // Breaking the whole lock leaves the seat's key, and lets a plain holder in.
    let lease = grant(api, 600_000);
    let held = api.post(JOB, &[], &json!({ "lease": lease, "holders": 2 })).ok();
    let fenced = json!({ "if": [{ "hold": held["hold"] }], "then": [{ "op": "get", "key": "state" }] });
    assert_eq!(api.post("/v1/txn", &[], &fenced).ok()["held"], true);
    api.send("DELETE /v1/keys/lock/job", &[], "").ok();
    assert_eq!(api.get("/v1/keys/lock/job,seat=1").ok()["version"], held["token"]);
    assert_eq!(api.post("/v1/txn", &[], &fenced).ok()["held"], false);
    let by_token = format!("/v1/keys/state?lock=job,seat=1&token={}", held["token"]);
    assert_eq!(api.put(&by_token, "").error(), "400 bad_request");
    // The second is the hold of the plain lease `abc`, which says nothing about a lock.
    for hold in ["AAAA", "AAAAAAAAAAAAAAAAAABhYmM"] {
        assert_eq!(api.post("/v1/txn", &[], &json!({ "if": [{ "hold": hold }] })).error(), "400 bad_request");
    }
    revoke(api, &lease);
}

pub(super) fn fenced_writes(api: &mut Api<'_>) {
    let take = |api: &mut Api<'_>| {
        let lease = grant(api, 600_000);
        let token = api.post(JOB, &[], &json!({ "lease": lease })).ok()["token"].take();
        (lease, format!("/v1/keys/state?lock=job&token={token}"))
    };
    let (lease, former) = take(api);
    api.put(&former, "first").ok();
    revoke(api, &lease);
    assert_eq!(api.put(&former, "late").error(), "412 precondition_failed");

    let (lease, current) = take(api);
    api.put(&current, "second").ok();
    assert_eq!(api.put(&former, "late").error(), "412 precondition_failed");
    assert_eq!(api.send(&format!("DELETE {former}"), &[], "").error(), "412 precondition_failed");
    for query in ["lock=job", "token=1", "lock=free&token=0", "lock=job&token=", "lock=&token=1"] {
        assert_eq!(api.put(&format!("/v1/keys/state?{query}"), "").error(), "400 bad_request", "{query}");
    }
    assert_eq!(api.get(&former).ok()["value"], "second");

    api.send(&format!("DELETE {current}"), &[], "").ok();
    revoke(api, &lease);
}

#[test]
fn lease_of_a_seat_needs_the_exact_prefix() {
    let cluster = start_cluster(1, &super::FLAGS[..2]);
    let document = Document::new();
    let api = &mut Api::connect(cluster.api_address(1), &document);
    let lease = api.post("/v1/leases", &[], &json!({ "ttl_ms": 600_000, "prefix": "lock/job/db1/" })).ok()["id"].take();

    assert_eq!(api.post(JOB, &[], &json!({ "lease": lease, "holders": 2 })).error(), "400 bad_request");
    assert_eq!(api.post(JOB, &[], &json!({ "lease": lease })).ok()["held"], true);
}

#[test]
fn lagging_node_renews_no_seat_by_its_lease() {
    let mut cluster = start_cluster(3, &[&super::FLAGS[..2], &["--allow-faults"]].concat());
    let document = Document::new();
    let leader = cluster.wait_for_leader();
    let follower = leader % 3 + 1;
    let [mut current, mut lagging] = [leader, follower].map(|node| Api::connect(cluster.api_address(node), &document));
    let lease = grant(&mut lagging, 600_000);
    cluster.ask(follower, &format!("fault delay {leader} 200ms 2m")).expect("it runs");

    assert_eq!(current.post(JOB, &[], &json!({ "lease": lease, "holders": 2 })).ok()["held"], true);
    assert_eq!(lagging.put(&format!("/v1/leases/{lease}"), "").error(), "400 bad_request");
}

#[test]
fn http_and_rust_clients_share_one_queue_that_outlasts_the_node_of_a_waiter() {
    let mut cluster = start_cluster(3, &super::FLAGS[..2]);
    let document = Document::new();
    let leader = cluster.wait_for_leader();
    let addresses = cluster.addresses();
    let mut api = Api::connect(cluster.api_address(leader), &document);
    let [holder, early, late] = std::array::from_fn(|_| grant(&mut api, 600_000));
    let mut join = |lease: &str| api.post(JOB, &[], &json!({ "lease": lease })).ok()["token"].as_u64();
    let first = join(&holder);
    assert_eq!(join(&early), None);
    let mut reader = client(&addresses, PATIENCE);
    let between = std::thread::spawn(move || {
        let options = LockOptions { wait: 2 * PATIENCE, ttl: PATIENCE, ..LockOptions::default() };
        client(&addresses, PATIENCE).lock("job", &options).unwrap().unwrap().token()
    });
    cluster.wait_for("it joins", |_| reader.count(Range::of_prefix("lock-queue/")).unwrap() == 2);
    assert_eq!(join(&late), None);

    cluster.kill_node(leader);
    let follower = 6 - leader - cluster.wait_for_leader();
    let address = cluster.api_address(follower);
    let wait_for = |lease: String| {
        std::thread::spawn(move || {
            let document = Document::new();
            let claim = json!({ "lease": lease, "wait_ms": 10_000 });
            let mut api = Api::connect(address, &document);
            let responses = std::iter::repeat_with(|| api.post(JOB, &[], &claim)).take(10);
            let token = responses.map(|it| it.json()).find_map(|body| body["token"].as_u64());
            revoke(&mut api, &lease);
            token
        })
    };
    let late = wait_for(late);
    let early = wait_for(early);
    reader.revoke_lease(holder).unwrap();
    let tokens = [first, early.join().unwrap(), Some(between.join().unwrap()), late.join().unwrap()];
    assert!(first.is_some() && tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
}
