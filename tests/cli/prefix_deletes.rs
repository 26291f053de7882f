//! `del --prefix` as one write, and transactions that a failed action fails.

use crate::support::redis::Redis;
use crate::support::run::Run;
use crate::support::secured::Secured;
use crate::support::start_cluster;
use serde_json::json;
use synod_cluster::local::REDIS_ADDRESS;

fn lines(prefix: &str, keys: usize) -> String {
    String::from_iter((0..keys).map(|key| format!("{}\n", json!({ "key": format!("{prefix}{key}"), "value": "v" }))))
}

#[test]
fn large_delete_is_one_revision_and_no_flush() {
    let cluster = start_cluster(1, &["--redis-listen", REDIS_ADDRESS, "--redis-flush", "off"]);
    cluster.synod(["import", "-"]).run_with(lines("a/", 3_000)).ok();
    let before =
        cluster.synod(["--output", "json", "put", "b", "1"]).run().json()["revision"].as_u64().expect("a number");

    let deleted = cluster.synod(["del", "--prefix", "a/", "--yes"]).run();
    assert_eq!(deleted.reports(0, &format!("synod undo {} --prefix a/", before + 1)).stdout, "removed 3000 keys\n");
    for (revision, count) in [(before, "3001\n"), (before + 1, "1\n")] {
        assert_eq!(cluster.synod(["list", "--count", "--at", &revision.to_string()]).run().ok().stdout, count);
    }
    cluster.synod(["undo", "--flush"]).run().reports(1, "no flush");
}

#[test]
fn user_deletes_only_within_their_prefix() {
    let secured = Secured::start(1, &["shop write=shop/"], &[]);
    let shop = |line: &str| secured.synod("shop", &format!("--timeout 30s {line}"));
    shop("import -").run_with(lines("shop/", 1_500)).ok();

    shop("del --prefix shop --yes").run().reports(3, "forbidden");
    assert_eq!(shop("del --prefix shop/ --yes").run().ok().stdout, "removed 1500 keys\n");
}

#[test]
fn flush_within_a_transaction_is_the_last_flush() {
    let cluster = start_cluster(1, &["--redis-listen", REDIS_ADDRESS]);
    let mut redis = Redis::connect(cluster.redis_address(1));
    for command in ["SET revoked 1", "FLUSHDB", "SET order 1", "MULTI", "FLUSHDB", "EXEC"] {
        redis.must(command);
    }

    cluster.synod(["undo", "--flush"]).run().ok();
    assert_eq!(cluster.synod(["list"]).run().ok().stdout, "order\n");
}

#[test]
fn worker_cannot_commit_after_its_lease() {
    let cluster = start_cluster(1, &[]);
    let txn = |lines: &str| cluster.synod(["txn", "-"]).run_with(lines);
    txn("lease keep-alive gone\nput result 1").reports(1, r#"then[0] (keep_alive "gone") failed"#);
    assert_eq!(cluster.synod(["list"]).run().ok().stdout, "");

    txn("lease keep-alive gone\nlease keep-alive also-gone").ok();
}
