//! The elements of collections, their sizes, and the search for names.

use super::client::Api;
use crate::support::TestCluster;
use crate::support::redis::Redis;
use crate::support::run::Run;
use serde_json::{Value, json};

pub(super) fn elements(api: &mut Api<'_>, cluster: &TestCluster) {
    let mut redis = Redis::connect(cluster.redis_address(1));
    for line in [
        "HSET c/hash b 2 a 1",
        "SADD c/set b a",
        "LPUSH c/list a b",
        "ZADD c/zset inf a -1.5 b",
        "XADD c/stream 1-1 f v g w",
        "XADD c/stream 2-0 f x",
        "XGROUP CREATE c/stream group 0",
        "XREADGROUP GROUP group consumer STREAMS c/stream >",
    ] {
        redis.must(line);
    }
    let field = |field, value| json!({ "field": field, "value": value });
    let entry = |id, fields: &[Value]| json!({ "id": id, "fields": fields });
    for (kind, expected) in [
        ("hash", [field("a", "1"), field("b", "2")]),
        ("set", [json!({ "value": "a" }), json!({ "value": "b" })]),
        ("list", [json!({ "value": "b" }), json!({ "value": "a" })]),
        ("zset", [json!({ "value": "b", "score": "-1.5" }), json!({ "value": "a", "score": "inf" })]),
        ("stream", [entry("1-1", &[field("f", "v"), field("g", "w")]), entry("2-0", &[field("f", "x")])]),
    ] {
        for (query, elements, next) in [
            ("", &expected[..], None),
            ("&limit=1", &expected[..1], Some(1)),
            ("&start=1", &expected[1..], None),
            ("&start=2", &[], None),
            ("&start=18446744073709551615", &[], None),
        ] {
            let page = api.get(&format!("/v1/elements?key=c/{kind}{query}")).ok();
            let shown = json!([page["type"], page["length"], page["elements"], page["next"]]);
            assert_eq!(shown, json!([kind, 2, elements, next]), "{kind}{query}");
        }
    }
    assert_eq!(api.get("/v1/elements?key=color").error(), "409 wrong_type");
    assert_eq!(api.get("/v1/elements?key=colour").error(), "404 not_found");

    redis.must("HEXPIRE c/hash 3600 FIELDS 1 b");
    let page = api.get("/v1/elements?key=c/hash").ok();
    let ttl_ms = page["elements"][1]["ttl_ms"].as_u64().unwrap();
    assert!((3_000_000..=3_600_000).contains(&ttl_ms), "{page}");
    let expected = json!(["hash", 2, [field("a", "1"), { "field": "b", "value": "2", "ttl_ms": ttl_ms }]]);
    assert_eq!(json!([page["type"], page["length"], page["elements"]]), expected);

    // Each takes several reads. The stream's pending entries are more than its tail.
    let fill = "local pad = string.rep('.', 4000) for i = ARGV[1] + 1, ARGV[1] + 20 do \
                redis.call('ZADD', KEYS[1], -i, i .. pad) redis.call('XADD', KEYS[2], (i + 2) .. '-0', 'f', pad) end";
    // On a busy machine, one script for all elements would exceed its time limit.
    for done in (0..600).step_by(20) {
        redis.must_call(&["EVAL", fill, "2", "c/zset", "c/stream", &done.to_string()]);
    }
    redis.must("XREADGROUP GROUP group consumer STREAMS c/stream >");
    let scores = (2..=600).rev().map(|n| format!("-{n}")).chain(["-1.5", "-1", "inf"].map(String::from));
    let ids = ["1-1".into()].into_iter().chain((2..=602).map(|n| format!("{n}-0")));
    for (kind, name, expected) in [("zset", "score", Vec::from_iter(scores)), ("stream", "id", Vec::from_iter(ids))] {
        let mut all = Vec::new();
        let mut next = Some(0);
        while let Some(start) = next {
            let page = api.get(&format!("/v1/elements?key=c/{kind}&start={start}")).ok();
            assert_eq!(page["length"], 602);
            all.extend(page["elements"].as_array().unwrap().iter().map(|element| element[name].clone()));
            next = page["next"].as_u64();
        }
        assert_eq!(all, expected, "{kind}");
    }
}

pub(super) fn sizes(api: &mut Api<'_>, cluster: &TestCluster) {
    cluster.synod(["settings", "set", "limit=c/:1GiB"]).run().ok();
    let first = api.get("/v1/sizes?prefix=c/&limit=1").ok();
    assert_eq!(json!([first["limits"][0]["scope"], first["limits"][0]["limit_bytes"]]), json!(["c/", 1 << 30]));
    assert_eq!(
        json!([first["keys"][0]["key"], first["keys"][0]["length"], first["next"]]),
        json!(["c/hash", 2, "c/list"])
    );
    let last = api.get("/v1/sizes?start=c/zset&limit=1").ok();
    assert_eq!(
        json!([last["folders"][0]["prefix"], last["folders"][0]["bytes"]]),
        json!(["c/", last["keys"][0]["bytes"]])
    );
    assert_eq!(api.get(&format!("/v1/sizes?prefix={}", "x".repeat(1025))).error(), "413 too_large");
}

pub(super) fn searches(api: &mut Api<'_>) {
    for thousand in 0..3 {
        let put = |n| json!({ "op": "put", "key": format!("s/{thousand}{n:03}"), "value": "v" });
        api.post("/v1/txn", &[], &json!({ "then": (0..1000).map(put).collect::<Value>() })).ok();
    }
    let sizes = api.get("/v1/sizes?prefix=s/&limit=10").ok();
    assert_eq!(json!([sizes["groups"][0]["prefix"], sizes["example"]]), json!(["s/0000", "s/0005"]));
    for key in ["s/%C3%84rger", "s/%FFBytes"] {
        api.put(&format!("/v1/keys/{key}"), "v").ok();
    }
    for (part, limit, count) in [
        ("999", 1, 3),
        ("000", 1000, 12),
        ("S/2", 70, 1000),
        ("%C3%A4RG", 5, 1),
        ("%FFb", 5, 1),
        ("%FEb", 5, 0),
        ("v", 5, 0),
    ] {
        let mut found = 0;
        let mut searched = 0;
        let mut next = Some(String::new());
        while let Some(start) = next {
            let page = api.get(&format!("/v1/keys?prefix=s/&contains={part}&limit={limit}&start={start}")).ok();
            let entries = page["entries"].as_array().unwrap();
            assert!(entries.len() <= limit && entries.iter().all(|entry| entry["value"] == "v"), "{page}");
            found += entries.len();
            searched += page["searched"].as_u64().unwrap();
            next = page["next"].as_str().map(|next| next.replace('Ä', "%C3%84"));
        }
        assert_eq!((found, searched), (count, 3002), "{part}");
    }
    assert_eq!(api.get("/v1/keys?contains=c/ZSET").ok()["entries"][0]["type"], "zset");
}
