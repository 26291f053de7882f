//! Today's `synod import` with nodes of older releases.

use super::builds::{Build, Release};
use super::support::redis::Redis;
use super::support::run::Run;
use super::support::start_cluster_of;
use serde_json::json;
use synod_lab::cluster::local::REDIS_ADDRESS;

#[test]
fn import_works_with_a_node_of_0_8() {
    let release = Build::release(Release::named("0.8.0"));
    let cluster = start_cluster_of(&release.synodd, 1, &["--redis-listen", REDIS_ADDRESS]);
    let mut redis = Redis::connect(cluster.redis_address(1));
    let import =
        |flags: &[&str], lines: &str| cluster.synod(["--timeout", "30s", "import", "-"]).args(flags).run_with(lines);
    let fields = Vec::from_iter((0..600).map(|field| json!([field.to_string(), "x".repeat(1000)])));
    let hash = json!({ "key": "h", "type": "hash", "elements": fields });
    redis.ask("SET h old");
    import(&[], &hash.to_string()).reports(0, "\"h\" is written in place");
    assert_eq!(["HLEN h", "DBSIZE"].map(|line| redis.ask(line)), [":600", ":1"]);

    for line in ["HDEL h 1 2", "HSET h 3 live", "RPUSH l live"] {
        redis.ask(line);
    }
    let list = json!({ "key": "l", "type": "list", "elements": ["a", "b"] });
    let errors = import(&["--merge", "--list-end", "left"], &format!("{hash}\n{list}")).ok().stderr;
    assert!(errors.contains("left out 1 saved value of \"h\"") && !errors.contains("in place"), "{errors}");
    assert_eq!(["HLEN h", "HSTRLEN h 3", "LPOS l b", "LLEN l"].map(|line| redis.ask(line)), [":600", ":4", ":1", ":3"]);
}

#[test]
fn field_ttls_are_imported_only_after_the_upgrade() {
    let release = Build::release(Release::named("0.10.0"));
    let mut cluster = start_cluster_of(&release.synodd, 1, &[]);
    cluster.synod(["put", "h", "old"]).run().ok();
    let hashes = [1, 3000].map(|count| {
        let fields = Vec::from_iter((0..count).map(|field| json!([field.to_string(), "v", 3_600_000])));
        json!({ "key": "h", "type": "hash", "elements": fields }).to_string()
    });
    for build in [&release, &Build::present()] {
        super::restart(&mut cluster, 1, build);
        for hash in &hashes {
            cluster.synod(["import", "-"]).run_with(hash).reports(3, "synod finish-upgrade");
            cluster.synod(["import", "-", "--skip-unsupported"]).run_with(hash).reports(0, "left out \"h\"");
            assert_eq!(cluster.synod(["list", "--values"]).run().stdout, "h\told\n");
        }
    }
    super::succeed(&super::finish_upgrade(&mut cluster, &Build::present()));
    cluster.synod(["import", "-"]).run_with(&hashes[1]).ok();
    super::assert_refused(&release.synod(&cluster.endpoints(), &["export"]), "needs a newer synod");
}
