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
    redis.must("SET h old");
    import(&[], &hash.to_string()).reports(0, "\"h\" is written in place");
    assert_eq!(["HLEN h", "DBSIZE"].map(|line| redis.ask(line)), [":600", ":1"]);

    for line in ["HDEL h 1 2", "HSET h 3 live", "RPUSH l live"] {
        redis.must(line);
    }
    let list = json!({ "key": "l", "type": "list", "elements": ["a", "b"] });
    let errors = import(&["--merge", "--list-end", "left"], &format!("{hash}\n{list}")).ok().stderr;
    assert!(errors.contains("left out 1 saved value of \"h\"") && !errors.contains("in place"), "{errors}");
    assert_eq!(["HLEN h", "HSTRLEN h 3", "LPOS l b", "LLEN l"].map(|line| redis.ask(line)), [":600", ":4", ":1", ":3"]);
}

#[test]
fn field_ttls_are_imported_only_after_the_upgrade_of_0_10() {
    let release = Build::release(Release::named("0.10.0"));
    let mut cluster = start_cluster_of(&release.synodd, 1, &[]);
    let dump = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/redis-8.8.rdb");
    let line = r#"{"key":"h","type":"hash","elements":[["f","v",60000]]}"#;
    for build in [&release, &Build::present()] {
        super::restart(&mut cluster, 1, build);
        cluster.synod(["import", dump]).run().reports(2, "synod finish-upgrade").reports(2, "nothing was written");
        cluster.synod(["import", "-"]).run_with(line).reports(2, "synod finish-upgrade");
        cluster.synod(["import", dump, "--skip-unsupported"]).run().reports(0, "left out 2 keys");
    }
    super::succeed(&super::finish_upgrade(&mut cluster, &Build::present()));
    cluster.synod(["import", dump]).run().shows(0, "imported 3 keys");
    super::assert_refused(&release.synod(&cluster.endpoints(), &["export"]), "needs a newer synod");
}
