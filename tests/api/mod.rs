//! The HTTP API at real nodes. Every exchange is also checked against the OpenAPI file.
//!
//! A test fails if that file has a parameter, field or successful response that no exchange has shown.

mod browsing;
mod channel;
mod client;
mod generated;
mod history;
mod locks;
mod schema;
mod tickets;

use crate::support::run::Run;
use crate::support::{TestCluster, http_get, start_cluster};
use client::{Api, without_times};
use schema::Document;
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::TcpStream;
use synod_cluster::local::{API_ADDRESS, REDIS_ADDRESS};

const FLAGS: [&str; 4] = ["--api-listen", API_ADDRESS, "--redis-listen", REDIS_ADDRESS];

#[test]
fn the_server_does_all_that_the_openapi_file_describes_and_nothing_else() {
    let cluster = start_cluster(1, &[&FLAGS[..], &["--history-bytes", "1MiB"]].concat());
    let document = Document::new();
    let connect = || Api::connect(cluster.api_address(1), &document);
    let api = &mut connect();
    keys(api);
    assert_eq!(api.get("/v1/openapi.json").ok(), document.root);
    assert_eq!(api.get("/v1").ok()["readable"], json!([{ "prefix": "", "write": true }]));
    conditions(api);
    collections(api, &cluster);
    browsing::elements(api, &cluster);
    browsing::sizes(api, &cluster);
    browsing::searches(api);
    history::old_reads(api);
    history::old_elements(api, &cluster);
    history::times(api, connect);
    lists(api);
    transactions(api);
    failed_writes(api);
    tickets::single_actions(api);
    leases(api);
    watches(api, connect);
    whole_prefixes(api, connect);
    locks::at_one_node(api);
    locks::seats(api);
    locks::fenced_writes(api);
    let members = cluster.synod(["--output", "json", "members"]).run().json();
    assert_eq!(api.get("/v1/members").ok()["members"], members["members"]);
    let absolute = http_get(cluster.debug_address(1), "http://localhost/v1/keys/color?raw", "localhost");
    assert_eq!(absolute, (200, "red".into()));
    // The debug port also serves the API, for the web UI. The API port also has a health check, for load balancers.
    assert_eq!(http_get(cluster.debug_address(1), "/v1/keys/color?raw", "localhost").1, "red");
    assert_eq!(http_get(cluster.api_address(1), "/readyz", "localhost").0, 200);
    api.send("DELETE /v1/keys?all", &[], "").ok();
    assert_eq!(api.get("/v1/keys?count_only").ok()["count"], 0);
    history::large_writes(api, &cluster, connect);
    history::compacted(api, connect);
    // This cluster has no users.
    assert_eq!(document.unseen(), ["Entry.user", "Key.user", "Change.user"]);
}

fn keys(api: &mut Api<'_>) {
    let version = api.put("/v1/keys/color", "blue").ok()["version"].clone();
    let got = api.get("/v1/keys/color");
    let expected = json!({
        "key": "color", "type": "string", "value": "blue", "version": version, "created": version, "revision": version
    });
    assert_eq!((without_times(got.ok()), &got.headers["etag"]), (expected, &format!("\"{version}\"")));
    assert_eq!(api.get("/v1/keys/color?stale").ok()["value"], "blue");
    assert_eq!(api.get("/v1/keys/colour").error(), "404 not_found");

    api.put("/v1/keys/%FF/a+b%20c", b"\xff<html>").ok();
    let binary = api.get("/v1/keys/%ff%2Fa%2Bb%20c").ok();
    assert_eq!([&binary["key_base64"], &binary["value_base64"]], ["/y9hK2IgYw==", "/zxodG1sPg=="]);
    let raw = api.get("/v1/keys/%FF/a+b%20c?raw");
    assert_eq!(raw.body, b"\xff<html>");
    assert_eq!(raw.headers["content-type"], "application/octet-stream");

    let state = "/v1/keys/state?raw";
    api.put(state, r#"{"serial":1}"#).ok();
    assert_eq!(api.get(state).body, br#"{"serial":1}"#);
    assert_eq!(api.put("/v1/keys/state?raw=yes", "").error(), "400 bad_request");
    api.send(&format!("DELETE {state}"), &[], "").ok();
    assert_eq!(api.get(state).error(), "404 not_found");

    api.put("/v1/keys/brief?ttl_ms=600000", "").ok();
    api.put("/v1/keys/brief?keep_ttl", vec![0; 1 << 20]).ok();
    assert!(api.get("/v1/keys/brief").ok()["ttl_ms"].as_u64().unwrap() > 500_000);
    assert_eq!(api.put("/v1/keys/brief?ttl_ms=0", "").error(), "400 bad_request");
    assert_eq!(api.put(&format!("/v1/keys/{}", "k".repeat(1025)), "").error(), "413 too_large");
    let mut delete = |headers| api.send("DELETE /v1/keys/brief", headers, "");
    assert_eq!(delete(&["Idempotency-Key: d"]).ok(), delete(&["Idempotency-Key: d"]).ok());
    assert_eq!(delete(&[]).error(), "404 not_found");
}

fn conditions(api: &mut Api<'_>) {
    let tag = api.get("/v1/keys/color").headers["etag"].clone();
    let matches = format!("If-Match: {tag}");
    let differs = format!("If-None-Match: W/{tag}");
    let weak = format!("If-Match: W/{tag}");
    let matches = matches.as_str();
    let differs = differs.as_str();
    for (line, header, value, status) in [
        ("GET /v1/keys/color", differs, "", 304),
        ("GET /v1/keys/color", matches, "", 200),
        ("GET /v1/keys/color", &weak, "", 200),
        ("GET /v1/keys/color", &format!("If-Match: , ,{tag},"), "", 200),
        ("GET /v1/keys/color", "If-Match: ,", "", 400),
        ("PUT /v1/keys/color", "If-Match: W/\"999999\"", "green", 412),
        ("PUT /v1/keys/color", "If-None-Match: *", "green", 412),
        ("PUT /v1/keys/color", &weak, "red", 200),
        ("PUT /v1/keys/color", &weak, "green", 412),
        ("PUT /v1/keys/color", matches, "green", 412),
        ("DELETE /v1/keys/color", matches, "", 412),
        ("GET /v1/keys/color", matches, "", 412),
        ("GET /v1/keys/color", differs, "", 200),
        ("PUT /v1/keys/new", "If-Match: *", "", 412),
        ("PUT /v1/keys/new", "If-None-Match: *", "", 200),
        ("DELETE /v1/keys/new", "If-None-Match: *", "", 412),
        ("DELETE /v1/keys/new", "If-Match: *", "", 200),
        ("DELETE /v1/keys/new", "If-Match: *", "", 412),
        ("DELETE /v1/keys/new", "If-None-Match: *", "", 404),
    ] {
        assert_eq!(api.send(line, &[header], value).status, status, "{line} {header}");
    }
    let txn =
        json!({ "if": [{ "key": "zero", "version": 0 }], "then": [{ "op": "put", "key": "zero", "value": "v" }] });
    assert_eq!(api.post("/v1/txn", &[], &txn).ok()["held"], true);
    assert_eq!(api.post("/v1/txn", &[], &txn).ok()["held"], false);
    api.send("DELETE /v1/keys/zero", &[], "").ok();
    assert_eq!(api.send("PUT /v1/keys/zero", &["If-Match: \"0\""], "v").status, 200);
    assert_eq!(api.send("PUT /v1/keys/zero", &["If-Match: \"0\""], "v").status, 412);
    api.send("DELETE /v1/keys/zero", &[], "").ok();
    let version = api.put("/v1/keys/once?if_version=0", "").ok()["version"].take();
    assert_eq!(api.put("/v1/keys/once?if_version=0", "").error(), "412 precondition_failed");
    api.send(&format!("DELETE /v1/keys/once?if_version={version}"), &[], "").ok();
    let version = api.put("/v1/keys/listed", "").ok()["version"].take();
    let one = format!("If-None-Match: \"{version}\"");
    let both = format!("If-Match: \"999999\", \"{version}\"");
    assert_eq!(api.send("GET /v1/keys/listed", &["If-None-Match: \"999999\"", &one], "").status, 304);
    let mut put =
        |name: &str| api.send("PUT /v1/keys/listed", &[&both, &format!("Idempotency-Key: {name}")], "").status;
    assert_eq!(["first", "first", "second"].map(&mut put), [200, 200, 412]);
    let mut changed_tag = |line: &str, name: &str| api.send(line, &[&format!("{name}: \"1-gzip, a\"")], "");
    assert!(changed_tag("GET /v1/keys/color", "If-None-Match").headers["date"].ends_with(" GMT"));
    assert_eq!(changed_tag("GET /v1/keys/color", "If-None-Match").status, 200);
    assert_eq!(changed_tag("PUT /v1/keys/color", "If-Match").error(), "412 precondition_failed");
    let mut create = |value| api.send("PUT /v1/keys/new", &["If-None-Match: *", "Idempotency-Key: c"], value);
    assert_eq!(create("a").ok(), create("a").ok());
    assert_eq!(create("b").error(), "422 idempotency_key_reused");
}

fn collections(api: &mut Api<'_>, cluster: &TestCluster) {
    let mut redis = TcpStream::connect(cluster.redis_address(1)).unwrap();
    redis.write_all(b"RPUSH jobs a\r\n").unwrap();
    redis.read_exact(&mut [0; 4]).unwrap();
    for shown in [&api.get("/v1/keys/jobs").ok(), &api.get("/v1/keys?prefix=j").ok()["entries"][0]] {
        assert_eq!((&shown["type"], shown.get("value")), (&json!("list"), None));
    }
    assert_eq!(api.get("/v1/keys/jobs?raw").error(), "409 wrong_type");
}

/// The sorted keys and prefixes of each page. `bound` is the parameter that takes `next`.
fn pages(api: &mut Api<'_>, query: &str, bound: &str) -> Vec<String> {
    let mut pages = Vec::new();
    let mut next = Some(String::new());
    while let Some(from) = next {
        let page = api.get(&format!("/v1/keys?{query}&{bound}={from}")).ok();
        let all = |list: &str, name: &'static str| {
            let items = page[list].as_array().into_iter().flatten();
            items.map(move |item| item[name].as_str().unwrap())
        };
        pages.push(all("entries", "key").chain(all("prefixes", "prefix")).collect::<Vec<_>>().join(" "));
        next = page["next"].as_str().map(String::from);
    }
    pages
}

fn lists(api: &mut Api<'_>) {
    let many = (0..100).map(|number| format!("t/b/{number}"));
    let keys = many.chain(["t/a", "t/c/d/e", "t/c/f", "t/g", "t/h/"].map(String::from));
    let puts = keys.map(|key| json!({ "op": "put", "key": key, "value": "v", "ttl_ms": 600_000 }));
    api.post("/v1/txn", &[], &json!({ "then": puts.collect::<Value>() })).ok();
    for (query, bound, expected) in [
        ("prefix=t/&delimiter=/", "start", &["t/a t/g t/b/ t/c/ t/h/"][..]),
        ("prefix=t/&delimiter=/&limit=2", "start", &["t/a t/b/", "t/g t/c/", "t/h/"]),
        ("prefix=t/c/&delimiter=/&keys_only", "start", &["t/c/f t/c/d/"]),
        ("prefix=t/b&delimiter=/&stale", "start", &["t/b/"]),
        ("prefix=t/c&limit=1", "start", &["t/c/d/e", "t/c/f"]),
        ("prefix=t/&start=t/c&limit=3&reverse", "end", &["t/h/ t/g t/c/f", "t/c/d/e"]),
        ("prefix=t/&end=s", "start", &[""]),
    ] {
        assert_eq!(pages(api, query, bound), expected, "{query}");
    }
    assert_eq!(api.get("/v1/keys?prefix=t/&count_only").ok()["count"], 105);
    assert_eq!(api.get("/v1/keys?prefix=t/a").ok()["entries"][0]["value"], "v");
    assert_eq!(api.get("/v1/keys?prefix=t/a&keys_only").ok()["entries"][0].get("value"), None);
}

fn transactions(api: &mut Api<'_>) {
    let version = api.put("/v1/keys/stock?ttl_ms=600000", "1").ok()["version"].clone();
    let sale = json!({
        "if": [
            { "key": "stock", "number": { "gt": 0 } }, { "key": "stock", "version": version },
            { "key": "color", "value": "red" }, { "key": "sold", "exists": false },
        ],
        "then": [
            { "op": "incr", "key": "stock", "by": -1 }, { "op": "append", "key": "sold", "value": "ab" },
            { "op": "put", "key": "stock", "value_base64": "MA==", "keep_ttl": true },
        ],
        "else": [{ "op": "get", "key": "stock" }, { "op": "delete", "key": "absent" }],
    });
    let first = api.post("/v1/txn", &["Idempotency-Key: sale"], &sale).ok();
    let answers = json!([
        { "answer": "number", "number": 0 }, { "answer": "length", "length": 2 },
        { "answer": "done" },
    ]);
    assert_eq!((&first["held"], &first["answers"]), (&json!(true), &answers));
    assert_eq!(api.post("/v1/txn", &["Idempotency-Key: \"sale\""], &sale).ok(), first);
    let second = api.post("/v1/txn", &[], &sale).ok();
    assert_eq!((&second["held"], &second["answers"][0]["value"]), (&json!(false), &json!("0")));
}

fn failed_writes(api: &mut Api<'_>) {
    let removal = json!({ "op": "delete", "key": "stock" });
    let addition = json!({ "op": "incr", "key": "color" });
    let transfer = json!({ "then": [removal, addition] });
    let failed = api.post("/v1/txn", &["Idempotency-Key: transfer"], &transfer);
    assert_eq!(failed.error(), "409 not_a_number");
    assert!(failed.headers.contains_key("synod-ticket"));

    let body = failed.json();
    let message = "then[1] (incr \"color\") failed: the value is not a whole number; the transaction changed nothing";
    let expected = json!({
        "error": "not_a_number", "message": message, "outcome": "not_done", "revision": body["revision"], "held": true, "index": 1
    });
    assert_eq!(body, expected);

    // A repeat gets the same answer, although the write would now succeed.
    api.put("/v1/keys/color", "1").ok();
    assert_eq!(api.post("/v1/txn", &["Idempotency-Key: transfer"], &transfer).json(), expected);
    api.put("/v1/keys/color", "red").ok();

    let leased = json!({ "op": "put", "key": "job", "value": "1", "lease": "gone" });
    let claim = json!({ "if": [{ "key": "stock", "exists": false }], "else": [leased, removal] });
    let failed = api.post("/v1/txn", &[], &claim);
    assert_eq!(failed.error(), "404 no_lease");
    assert_eq!((&failed.json()["held"], &failed.json()["index"]), (&json!(false), &json!(0)));
    assert_eq!(api.get("/v1/keys/stock").ok()["value"], "0");

    let mut run = |actions: Value| api.post("/v1/txn", &[], &json!({ "then": actions }));
    let renewal = json!({ "op": "keep_alive", "lease": "gone" });
    assert_eq!(run(json!([addition])).error(), "409 not_a_number");
    assert_eq!(run(json!([removal, renewal])).error(), "404 no_lease");
    assert_eq!(run(json!([renewal])).ok()["answers"], json!([{ "answer": "failed", "error": "no_lease" }]));
    api.get("/v1/keys/stock").ok();
}

fn leases(api: &mut Api<'_>) {
    let mut grant = |headers| api.post("/v1/leases", headers, &json!({ "ttl_ms": 600_000, "prefix": "svc/" })).ok();
    let first = grant(&["Idempotency-Key: g"]);
    let other = grant(&[]);
    assert_eq!(grant(&["Idempotency-Key: g"]), first);
    let id = first["id"].as_str().unwrap();
    let other = other["id"].as_str().unwrap();
    let page = api.get("/v1/leases?prefix=svc/&start=a&limit=1").ok();
    assert_eq!([&page["leases"][0]["id"], &page["next"]], [id.min(other), id.max(other)]);

    api.put(&format!("/v1/keys/svc/a?lease={id}"), "10.0.0.7").ok();
    assert_eq!(api.get("/v1/keys/svc/a").ok()["lease"], id);
    // More names than one page holds.
    let long =
        (0..1023).map(|number| json!({ "op": "put", "key": format!("{number:x<1000}"), "value": "", "lease": id }));
    let attach = json!({ "if": [{ "lease": id }], "then": long.collect::<Value>() });
    assert_eq!(api.post("/v1/txn", &[], &attach).ok()["held"], true);
    let path = format!("/v1/leases/{id}");
    let next = api.get(&path).ok()["next"].as_str().unwrap().to_string();
    let rest = api.get(&format!("{path}?start={next}")).ok();
    assert_eq!(rest["key_count"], 1024);
    assert_eq!(rest["keys"].as_array().unwrap().last().unwrap()["key"], "svc/a");

    assert_eq!(api.send(&format!("PUT {path}"), &["Idempotency-Key: k"], "").ok()["ttl_ms"], 600_000);
    assert_eq!(api.send(&format!("DELETE {path}"), &["Idempotency-Key: r"], "").ok()["key_count"], 1024);
    assert_eq!(api.get("/v1/keys/svc/a").error(), "404 not_found");
    for line in ["GET /v1/leases/", "PUT /v1/leases/", "DELETE /v1/leases/", "PUT /v1/keys/k?lease="] {
        assert_eq!(api.send(&format!("{line}{id}"), &[], "").error(), "404 no_lease", "{line}");
    }
}

fn watches<'a>(api: &mut Api<'a>, connect: impl Fn() -> Api<'a>) {
    let mut watch = connect();
    assert_eq!(watch.get("/v1/watch?prefix=w/").status, 200);
    let both = [
        json!({ "op": "put", "key": "w/a", "value": "\n\nevent: end" }),
        json!({ "op": "put", "key": "w/b", "value": "" }),
    ];
    let first = api.post("/v1/txn", &[], &json!({ "then": both })).ok()["revision"].as_u64().unwrap();
    api.send("DELETE /v1/keys/w/a", &[], "").ok();
    let written = json!([
        { "change": "put", "key": "w/a", "value": "\n\nevent: end" }, { "change": "put", "key": "w/b", "value": "" },
    ]);
    let deleted = (first + 1, json!([{ "change": "delete", "key": "w/a" }]));
    assert_eq!(watch.changes(2), [(first, written), deleted.clone()]);

    let mut resumed = connect();
    resumed.send("GET /v1/watch?prefix=w/&after=1", &[&format!("Last-Event-ID: {first}")], "");
    assert_eq!(resumed.changes(1), [deleted]);
    let mut one = connect();
    one.get(&format!("/v1/watch?key=w/b&keys_only&after={}", first - 1));
    assert_eq!(one.changes(1), [(first, json!([{ "change": "put", "key": "w/b" }]))]);
    let mut jobs = connect();
    let pushed = api.get("/v1/keys/jobs").ok()["version"].as_u64().unwrap();
    jobs.get(&format!("/v1/watch?key=jobs&after={}", pushed - 1));
    let list = json!([{ "change": "put", "key": "jobs", "value": "", "type": "list" }]);
    assert_eq!(jobs.changes(1), [(pushed, list)]);
    let mut history = connect();
    history.get(&format!("/v1/watch?key=w/a&after={}&prev", first - 1));
    let changes = history.changes(2);
    assert_eq!([&changes[0].1[0]["created"], &changes[1].1[0]["previous"]["version"]], [first; 2]);
    assert_eq!(api.get("/v1/watch?key=k&after=99999999").error(), "410 compacted");
}

/// More values than a page holds, and more keys than a transaction deletes.
fn whole_prefixes<'a>(api: &mut Api<'a>, connect: impl Fn() -> Api<'a>) {
    let mut revision = 0;
    for part in ["a", "b", "c"] {
        let put = |number| json!({ "op": "put", "key": format!("p/{part}{number}"), "value": "v".repeat(1000) });
        let written = api.post("/v1/txn", &[], &json!({ "then": (0..500).map(put).collect::<Value>() })).ok();
        revision = written["revision"].as_u64().unwrap();
    }
    api.put("/v1/keys/p0", "").ok();
    let mut watch = connect();
    let mut resumed = connect();
    watch.get("/v1/watch?prefix=p/&initial");
    let mut events = watch.events();
    while !events.iter().any(|(name, ..)| name == "progress") {
        events.extend(watch.events());
    }
    let (_, exact_at, _) = events.pop().unwrap();
    assert!(exact_at > Some(revision) && events.len() > 1 && events.iter().all(|(_, id, _)| id.is_none()));
    let values = Vec::from_iter(events.iter().flat_map(|(.., data)| data["changes"].as_array().unwrap()));
    assert_eq!(values.len(), 1500);
    assert_eq!(
        without_times(values[1499].clone()),
        json!({ "change": "put", "key": "p/c99", "value": "v".repeat(1000), "version": revision })
    );
    resumed.send("GET /v1/watch?prefix=p/&initial", &[&format!("Last-Event-ID: {revision}")], "");

    let [first, repeat] = [(); 2].map(|()| api.send("DELETE /v1/keys?prefix=p/", &["Idempotency-Key: p"], "").ok());
    assert_eq!((&first["count"], &first), (&json!(1500), &repeat));
    let deleted = watch.changes(2);
    assert_eq!(Vec::from_iter(deleted.iter().map(|(_, changes)| changes.as_array().unwrap().len())), [1024, 476]);
    assert_eq!(resumed.changes(2), deleted);
    assert_eq!(api.send("DELETE /v1/keys?prefix=p/", &[], "").ok()["count"], 0);
    api.get("/v1/keys/p0").ok();
}

#[test]
fn a_retry_gets_the_first_answer_after_that_write_has_filled_the_quota() {
    let flags = [&FLAGS[..2], &["--quota", "1MiB"]].concat();
    let cluster = start_cluster(1, &flags);
    let document = Document::new();
    let mut api = Api::connect(cluster.api_address(1), &document);
    let value = "x".repeat(600_000);
    let first = api.send("PUT /v1/keys/a", &["Idempotency-Key: a"], &value).ok();
    let other = api.send("PUT /v1/keys/b", &["Idempotency-Key: b"], &value);
    assert_eq!(other.error(), "507 no_space");
    assert_eq!(api.send("PUT /v1/keys/a", &["Idempotency-Key: a"], &value).ok(), first);
}

#[test]
fn a_retry_and_a_watch_continue_at_another_node_after_the_leader_is_killed() {
    let flags = [&FLAGS[..2], &["--request-timeout", "2s"]].concat();
    let mut cluster = start_cluster(3, &flags);
    let document = Document::new();
    let old = cluster.wait_for_leader();
    let add = |api: &mut Api<'_>, key: &str| {
        let header = format!("Idempotency-Key: {key}");
        api.post("/v1/txn", &[&header], &json!({ "then": [{ "op": "incr", "key": "n" }] }))
    };
    let served = |api: &mut Api<'_>, key: &str| {
        let mut tries = std::iter::repeat_with(|| add(api, key)).take(10);
        tries.find(|response| response.status < 500).unwrap().ok()
    };
    let first = served(&mut Api::connect(cluster.api_address(old), &document), "a");
    cluster.kill_node(old);
    let leader = cluster.wait_for_leader();
    let follower = 6 - old - leader;
    let [mut api, mut watch, mut at_leader] =
        [follower, follower, leader].map(|id| Api::connect(cluster.api_address(id), &document));
    assert_eq!(served(&mut api, "a"), first);
    let second = served(&mut api, "b");
    assert_eq!(second["answers"][0]["number"], 2);
    watch.send("GET /v1/watch?key=n", &[&format!("Last-Event-ID: {}", first["revision"])], "");
    assert_eq!(watch.changes(1)[0].1[0]["value"], "2");

    // Without a quorum, a write that the leader has proposed has an unknown outcome. After the leader has stepped down,
    // it refuses writes without proposing them.
    cluster.kill_node(follower);
    let outcomes = ["c", "d"].map(|key| {
        let response = add(&mut at_leader, key);
        cluster
            .wait_for("it steps down", |nodes| nodes.status(leader).is_some_and(|status| status["role"] != "leader"));
        (response.status, response.json()["outcome"].clone())
    });
    let unknown = (504, json!("unknown"));
    let not_done = (503, json!("not_done"));
    assert!(outcomes[0] == unknown || outcomes[0] == not_done, "{outcomes:?}");
    assert_eq!(outcomes[1], not_done);
}
