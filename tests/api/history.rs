//! Reads at an old revision, and watches with previous values.

use super::client::Api;
use crate::support::TestCluster;
use crate::support::redis::Redis;
use serde_json::json;

pub(super) fn old_reads(api: &mut Api<'_>) {
    let revisions =
        ["a", "d/1", "d/2", "z"].map(|key| api.put(&format!("/v1/keys/old/{key}"), key).ok()["revision"].clone());
    let at = &revisions[3];
    api.send("DELETE /v1/keys?prefix=old/", &[], "").ok();
    api.put("/v1/keys/old/b", "").ok();
    let mut get = |target: &str| api.get(&format!("/v1/keys{target}&at={at}"));
    assert_eq!(get("/old/a?stale").ok()["value"], "a");
    assert_eq!(get("/old/b?raw").error(), "404 not_found");
    assert_eq!(get("/c/hash?").ok()["type"], "hash");
    assert_eq!(get("/c/hash?raw").error(), "409 wrong_type");
    assert_eq!(get("?prefix=old/&count_only").ok()["count"], 4);
    let page = get("?prefix=old/&delimiter=/&limit=2").ok();
    assert_eq!(
        json!([page["prefixes"], page["next"], page["revision"]]),
        json!([[{ "prefix": "old/d/" }], "old/z", at])
    );
    for target in
        ["keys?at=-1", "keys?at=4611686018427387904", "keys/k?at=18446744073709551615", "watch?key=k&prev&initial"]
    {
        assert_eq!(api.get(&format!("/v1/{target}")).error(), "400 bad_request");
    }
}

pub(super) fn old_elements(api: &mut Api<'_>, cluster: &TestCluster) {
    let mut redis = Redis::connect(cluster.redis_address(1));
    for line in ["ZADD e/deleted 2 b 1 a", "ZADD e/replaced 2 b 1 a", "ZADD e/same 2 b 1 a", "SADD e/edited a"] {
        redis.must(line);
    }
    let at = api.put("/v1/keys/e/string", "").ok()["revision"].take();
    for line in ["DEL e/deleted", "SET e/replaced text", "SADD e/edited b", "SADD e/new a"] {
        redis.must(line);
    }

    let mut get = |query: &str| api.get(&format!("/v1/elements?key=e/{query}&at={at}"));
    for name in ["deleted", "replaced", "same"] {
        let page = get(&format!("{name}&start=1")).ok();
        let shown = json!([page["length"], page["elements"], page["revision"]]);
        assert_eq!(shown, json!([2, [{ "value": "b", "score": "2" }], at]), "{name}");
    }
    for (name, error) in [("edited", "410 compacted"), ("new", "404 not_found"), ("string", "409 wrong_type")] {
        assert_eq!(get(name).error(), error);
    }
    assert_eq!(api.get("/v1/elements?key=e/same&at=0s").ok()["length"], 2);
}

pub(super) fn times<'a>(api: &mut Api<'a>, connect: impl Fn() -> Api<'a>) {
    let lease = api.post("/v1/leases", &[], &json!({ "ttl_ms": 600_000 })).ok()["id"].take();
    let lease = lease.as_str().expect("an id");
    let version = api.put(&format!("/v1/keys/timed?lease={lease}"), "a").ok()["version"].take();
    let time = api.get("/v1/keys/timed").ok()["time"].take();
    let time = time.as_str().expect("a time");
    while api.get("/v1/keys/tick").json()["time"].as_str() <= Some(time) {
        api.put("/v1/keys/tick", "").ok();
    }
    api.send(&format!("DELETE /v1/leases/{lease}"), &[], "").ok();
    let old = api.get(&format!("/v1/keys?prefix=timed&at={time}")).ok()["entries"][0].take();
    assert_eq!(json!([old["version"], old["time"], old["lease"], old["ttl_ms"]]), json!([version, time, lease, 0]));
    assert_eq!(api.get(&format!("/v1/keys/timed?raw&stale&at={time}")).body, b"a");
    assert_eq!(api.get("/v1/keys/tick?at=1h").error(), "410 compacted", "a large value has displaced that part");
    for target in ["keys/k?at=soon", "keys?at=2999-01-01T00:00:00Z", "watch?key=k&after=2026-01-31"] {
        assert_eq!(api.get(&format!("/v1/{target}")).error(), "400 bad_request");
    }
    let mut watch = connect();
    watch.get(&format!("/v1/watch?key=timed&prev&after={time}"));
    let mut events = std::iter::repeat_with(|| watch.events()).flatten();
    let change = events.find(|(name, ..)| name == "change").expect("the removal").2["changes"][0].take();
    assert_eq!(json!([change["cause"], change["previous"]["time"]]), json!(["lease_end", time]));
}

/// The node's history is smaller than one value.
pub(super) fn compacted<'a>(api: &mut Api<'a>, connect: impl Fn() -> Api<'a>) {
    api.put("/v1/keys/k", vec![0; 1 << 20]).ok();
    let oldest = api.put("/v1/keys/k", "").ok()["revision"].as_u64().expect("a revision");
    for target in ["keys/k?at", "keys?at", "watch?key=k&prev&after"] {
        let response = connect().get(&format!("/v1/{target}={}", oldest - 1));
        assert_eq!(response.error(), "410 compacted");
        assert_eq!(response.json()["oldest_revision"], oldest);
    }
}

/// A write with three revisions, and a flush. It leaves the store empty.
pub(super) fn large_writes<'a>(api: &mut Api<'a>, cluster: &TestCluster, connect: impl Fn() -> Api<'a>) {
    let mut watches = ["k0", "%fe"].map(|prefix| {
        let mut watch = connect();
        watch.send(&format!("GET /v1/watch?prefix={prefix}"), &["Synod-Emptied: true"], "");
        watch.events();
        watch
    });
    let before = api.get("/v1/keys?count_only").ok()["revision"].as_u64().unwrap();
    let mut redis = Redis::connect(cluster.redis_address(1));
    redis.must(&format!("MSET{}", String::from_iter((0..3_000).map(|number| format!(" k{number:04} v")))));

    let mut events = Vec::new();
    while events.len() < 2 {
        events.extend(watches[0].events());
    }
    assert_eq!(json!([events[0].1, events[0].2["last_revision"]]), json!([before + 1, before + 3]));
    assert_eq!((&*events[1].0, events[1].1), ("progress", Some(before + 3)));
    let page = api.get(&format!("/v1/keys?count_only&at={}", before + 1)).ok();
    assert_eq!(json!([page["count"], page["revision"]]), json!([3_000, before + 3]));

    redis.must("FLUSHALL");
    let [text, bytes] = watches.each_mut().map(|watch| {
        let mut events = std::iter::repeat_with(|| watch.events()).flatten();
        events.find(|(name, ..)| name == "change").unwrap().2
    });
    assert_eq!(text, json!({ "revision": before + 4, "emptied": [{ "start": "k0", "end": "k1" }], "changes": [] }));
    assert_eq!(bytes["emptied"], json!([{ "start_base64": "/g==", "end_base64": "/w==" }]));
    assert_eq!(api.send("GET /v1/watch?key=k&prev", &["Synod-Emptied: true"], "").error(), "400 bad_request");
}
