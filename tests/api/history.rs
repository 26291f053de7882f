//! Reads at an old revision, and watches with previous values.

use super::client::Api;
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
