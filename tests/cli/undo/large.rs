//! `synod undo` of a write that takes several revisions, and of a prefix delete.

use super::Site;
use crate::support::redis::{REDIS_FLAGS, Redis};
use crate::support::run::Run;
use crate::support::secured::Secured;
use crate::support::start_cluster;

#[test]
fn any_revision_takes_back_its_whole_write() {
    let mut site = Site::start(&[]);
    let before = site.fill("old:", 1_100, 4);
    let rename = "for n = 0, 1099 do redis.call('rename', 'old:' .. n, 'new:' .. n) end";
    site.redis.must_call(&["EVAL", rename, "0"]);
    let last = site.revision();
    assert!(last > before + 2);

    for source in [String::new(), site.data_dir()] {
        let undo = |words: String| site.run(&format!("synod undo {words} --dry-run {source}"));
        for revision in [before + 1, before + 2, last] {
            undo(revision.to_string()).reports(0, "would change 2200 keys");
        }
        // The other side of this key is in another revision. A point within a write stands for its end.
        undo(format!("{} --key new:0", before + 1)).shows(1, "also changed a key");
        undo(format!("--to {} --prefix ''", before + 1)).reports(0, "nothing to undo");
    }
    site.run(&format!("synod undo {last}")).ok();
    assert_eq!([site.count("old:"), site.count("new:")], [1_100, 0]);
}

#[test]
fn prefix_delete_is_taken_back_by_its_revision() {
    let mut site = Site::start(&[]);
    site.fill("app/", 2_500, 4);
    let deleted = site.write(&["RPUSH app/queue a b", "SET other 1"]) + 1;
    let said = site.run("synod del --prefix app/ --yes").ok().stderr;
    let (_, printed) = said.trim().split_once("to take it back: ").expect("it prints a command");
    assert!(printed.starts_with(&format!("synod undo {deleted} ")), "{printed}");
    let last = site.revision();
    site.write(&["SET app/new 1", "DEL app/new other"]);

    for source in [String::new(), site.data_dir()] {
        let undo = |words: String| site.run(&format!("synod undo {words} --dry-run {source}"));
        undo(deleted.to_string()).reports(0, "would change 2501 keys");
        undo(format!("{deleted} --key app/queue")).reports(0, "would change 1 key");
        undo(last.to_string()).reports(1, &format!("`synod undo {deleted}`"));
        undo(format!("--to {deleted} --prefix app/")).reports(0, "nothing to undo");
        undo("--flush".into()).reports(1, "no flush is known");
    }
    site.run(printed).reports(0, "changed 2501 keys");
    assert_eq!([site.count(""), site.count("app/new")], [2_501, 0]);
}

#[test]
fn prefix_delete_beyond_the_history_comes_from_files() {
    let site = Site::start(&["--history-bytes", "1MiB"]);
    let deleted = site.fill("app/", 3_000, 600) + 1;
    site.run("synod del --prefix app/ --yes").reports(0, "does not hold this whole change");

    for flag in ["", "--partial"] {
        site.run(&format!("synod undo {deleted} {flag}")).reports(3, "--data-dir");
    }
    assert_eq!(site.count(""), 0);
    site.run(&format!("synod undo {deleted} {}", site.data_dir())).reports(0, "changed 3000 keys");
}

#[test]
fn prefix_delete_is_whole_or_refused_for_the_user_of_a_prefix() {
    let secured = Secured::start(1, &["owner write", "shop write=shop/"], &[]);
    let mut owner = secured.redis("owner", 1);
    owner.must_call(&["EVAL", "for key = 1, 1500 do redis.call('set', 'shop/' .. key, '') end", "0"]);
    let delete_and_undo = |user: &str, prefix: &str| {
        let said = secured.synod(user, &format!("del --prefix {prefix} --yes")).run().ok().stderr;
        let revision = said.split_once("synod undo ").and_then(|(_, rest)| rest.split(' ').next());
        secured.synod("shop", &format!("undo {} --prefix shop/", revision.expect("a command"))).run()
    };

    delete_and_undo("shop", "shop/").reports(0, "changed 1500 keys");
    delete_and_undo("owner", "sh").reports(1, "a prefix that you may not read");
}

#[test]
fn later_revision_of_a_hidden_prefix_delete_is_only_a_part() {
    let secured = Secured::start(1, &["owner write", "shop write=shop/"], &[]);
    let mut owner = secured.redis("owner", 1);
    let shop = |words: &str| secured.synod("shop", words).run();
    let write = |words: &str| shop(&format!("{words} --output json")).json()["revision"].as_u64().expect("a number");
    owner.must_call(&["EVAL", "for key = 1, 2500 do redis.call('set', 'shop/' .. key, '') end", "0"]);
    let deleted = write("put shop/last 1") + 1;
    secured.synod("owner", "del --prefix sh --yes").run().ok();

    let later = format!("undo {} --prefix shop/", deleted + 1);
    shop(&later).reports(1, "nothing was changed");
    shop(&format!("undo --to {deleted} --prefix shop/ --yes")).reports(1, "a prefix that you may not read");
    shop(&format!("{later} --partial")).reports(1, "takes back only a part");

    // A key that has outlived such a delete is an ordinary one.
    owner.must_call(&["EVAL", "for key = 1, 1500 do redis.call('set', 'other/' .. key, '') end", "0"]);
    write("put shop/kept 1");
    secured.synod("owner", "del --prefix other/ --yes").run().ok();
    shop(&format!("undo {} --prefix shop/", write("del shop/kept"))).reports(0, "changed 1 key");
}

#[test]
fn prefix_delete_is_known_from_the_nodes_that_have_not_restarted() {
    let mut cluster = start_cluster(3, &REDIS_FLAGS);
    let leader = cluster.wait_for_leader();
    let restarted = leader % 3 + 1;
    let fill = "for key = 1, 3000 do redis.call('set', 'app/' .. key, '') end";
    Redis::connect(cluster.redis_address(leader)).must_call(&["EVAL", fill, "0"]);
    let said = cluster.synod(["del", "--prefix", "app/", "--yes"]).run().ok().stderr;
    let revision = said.split_once("synod undo ").and_then(|(_, rest)| rest.split(' ').next()).expect("a command");

    cluster.wait_until_settled();
    cluster.synod(["debug", &restarted.to_string(), "snapshot"]).run().ok();
    cluster.wait_for_status(restarted, |status| status["snapshot_slot"].is_u64());
    cluster.kill_node(restarted);
    cluster.start_node(restarted).expect("it can be run");
    cluster.wait_for("it leads", |cluster| {
        cluster.synod(["members", "leader", &restarted.to_string()]).run().code == Some(0)
    });
    cluster.synod(["undo", revision]).run().reports(0, "changed 3000 keys");
}

#[test]
#[cfg(target_os = "linux")]
fn refills_of_a_list_are_not_kept_in_memory() {
    let mut site = Site::start(&[]);
    site.push_large("queue", 80);
    let deleted = site.revision() + 1;
    site.write(&["RENAME queue kept"]);
    for round in 0..4 {
        site.write(&["COPY kept queue", &format!("LSET queue 0 {round}"), "DEL queue"]);
    }

    let undo = format!("ulimit -d 85000; synod undo {deleted} --key queue --dry-run {}", site.data_dir());
    site.run(&undo).shows(1, "it held elements again");
}

#[test]
#[cfg(target_os = "linux")]
fn small_keys_take_little_memory() {
    let mut site = Site::start(&[]);
    site.fill("rate:user:", 50_000, 1);
    site.write(&["FLUSHALL"]);

    // The keys count 5 MB, and an undo leaves 32 MB free.
    for source in [String::new(), site.data_dir()] {
        let undo = site.run(&format!("ulimit -d 72000; synod undo --flush --dry-run {source} >/dev/null"));
        undo.reports(0, "would change 50000 keys");
    }
}
