//! `synod history`, and reads at an old revision.

use crate::support::redis::Redis;
use crate::support::run::{Run, with_path};
use crate::support::{PATIENCE, TLS, client, start_cluster};
use synod::kv::Range;
use synod::kv::command::VALUE_BYTES_MAX;
use synod_cluster::local::REDIS_ADDRESS;

#[test]
fn the_recipe_of_the_manual_undoes_a_delete() {
    let cluster = start_cluster(3, &["--redis-listen", REDIS_ADDRESS]);
    let run = |line: &str| with_path("bash").args(["-eo", "pipefail", "-c", line]).envs(cluster.variables()).run();
    run("synod put app/a 1; synod put app/b 2; synod put app/a 3").ok();
    Redis::connect(cluster.redis_address(1)).must("SADD app/set x");
    let before = run("synod export app/").ok().stdout;
    run("synod del --prefix app/ --yes; synod put other 1").ok();

    let (_, section) = include_str!("../../docs/history.md").split_once("## Undo").expect("the section");
    let recipe = Vec::from_iter(section.lines().filter_map(|line| line.trim_start().strip_prefix("$ ")).take(2));
    let history = run(recipe[0].trim_end_matches(" --long")).reports(0, "7 changes after revision 0, up to 6").stdout;
    assert!(history.ends_with("4\twas\tapp/set\t\t(set)\n5\tdel\tapp/set\n"), "{history}");
    let undo = recipe[1].replace("1042", "5");
    run(&format!("{undo} --dry-run")).reports(0, "would change 3 keys");
    run(&undo).reports(0, "changed 3 keys");
    assert_eq!(run("synod export app/").ok().stdout, before);

    for (words, code, output) in [
        ("get app/a --at 0", 1, ""),
        ("get app/a --at 2 --stale", 0, "1\n"),
        ("get app/a app/b --at 1", 1, "app/a\t1\n"),
        ("get app/set --at 4", 3, ""),
        ("get app/a --at 1h", 1, ""),
        ("get app/a --at 0s --stale", 0, "3\n"),
        ("get app/a --at yesterday", 2, ""),
        ("watch app/a --from 1h -- sh -c 'echo $SYNOD_VALUE $SYNOD_CHANGE_CAUSE; exit 9'", 9, "1 write\n"),
        ("list --at 4 --count", 0, "3\n"),
        ("list --at 4 --reverse --limit 2", 0, "app/set\napp/b\n"),
        ("list --at 4 --delimiter /", 0, "app/\n"),
        ("history app/a --from 99", 2, ""),
        ("watch app/a --from 4 --prev -- sh -c 'synod get $SYNOD_KEY --at $SYNOD_PREVIOUS_VERSION; exit 9'", 9, "3\n"),
    ] {
        let ran = run(&format!("synod {words}"));
        assert_eq!((ran.code, &*ran.stdout), (Some(code), output), "{words}: {}", ran.text());
    }
    run("synod list --at 99").reports(3, "revision 99 is in the future: the store is at revision 8");
}

#[test]
fn the_history_holds_the_largest_value_and_is_rebuilt_within_its_limit() {
    let mut cluster = start_cluster(1, &["--history-bytes", "17MiB"]);
    let mut client = client(&cluster.addresses(), PATIENCE);
    for bytes in [2 << 20, VALUE_BYTES_MAX, VALUE_BYTES_MAX] {
        client.put("k", vec![1; bytes]).expect("it is written");
    }
    let change = client.watch(Range::of_key("k").with_previous(), Some(2)).expect("a watch").next();
    let previous = change.and_then(|change| change.ok()?.transition()?.previous).expect("both values fit a list");
    assert_eq!(previous.value.version, 2);
    cluster.kill_all();
    cluster.start_node(1).expect("it can be run");
    assert_eq!(client.get_at("k", 2).expect("it is kept").map(|found| found.value.len()), Some(VALUE_BYTES_MAX));
    cluster.wait_for_status(1, |status| status["oldest_revision"] == 2);
    for line in ["get k --at 1", "export --at 1", "history k --from 1", "watch k --prev --from 1"] {
        cluster.synod(line.split(' ')).run().reports(3, "after revision 2");
    }
    cluster.synod(["history", "other"]).run().reports(0, "0 changes after revision 2, up to 3");
}

#[test]
fn every_node_names_the_same_time_and_user_also_after_a_failover() {
    let place = crate::support::directory();
    let users = place.path().join("users");
    std::fs::write(&users, "admin no-secret admin\n").expect("written");
    let mut cluster = start_cluster(3, &[TLS, "--users", users.to_str().expect("text")]);
    let leader = cluster.wait_for_leader();
    let synod = |cluster: &crate::support::TestCluster, line: &str| cluster.synod(line.split(' ')).run().ok();
    synod(&cluster, "put k 1 --ttl 100ms");
    while cluster.synod(["get", "k"]).run().code == Some(0) {}
    synod(&cluster, "put k 2");
    let before = synod(&cluster, "history k --long").stdout;
    let rows = Vec::from_iter(before.lines().map(|line| Vec::from_iter(line.split('\t'))));
    let kinds = Vec::from_iter(rows.iter().map(|row| row[2..4].join(" ")));
    assert_eq!(kinds, ["admin put", "admin was", "(expiry) del", "admin put"]);
    cluster.kill_node(leader);
    cluster.wait_for_leader();
    assert_eq!(synod(&cluster, "history k --long").stdout, before);
    assert!(synod(&cluster, "stat k").stdout.ends_with(&format!("changed {}\nuser admin\n", rows[3][1])));
    assert_eq!(synod(&cluster, &format!("get k --at {}", rows[0][1])).stdout, "1\n");
    assert_eq!(synod(&cluster, "--output json stat k").json()["user"], "admin");
}

/// The `sudo` of Ubuntu ignores `-E`.
#[test]
fn sudo_in_the_manual_names_its_variables() {
    let page = include_str!("../../docs/history.md");
    let commands = Vec::from_iter(page.lines().filter(|line| line.starts_with("sudo ")));
    assert!(!commands.is_empty());
    for command in commands {
        let kept = "sudo --preserve-env=SYNOD_ENDPOINTS,SYNOD_TLS_CA,SYNOD_TLS_CERT,SYNOD_TLS_KEY,SYNOD_SECRET,SYNOD_SECRET_FILE,SYNOD_CLUSTER_ID ";
        assert!(command.starts_with(kept), "{command}");
    }
}
