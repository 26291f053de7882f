//! `synod undo --flush`, and the three ways on from a conflict.

use super::{Site, actions};
use crate::support::redis::{REDIS_FLAGS, Redis};
use crate::support::run::Run;
use crate::support::secured::Secured;
use crate::support::{start_cluster, wait_for};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

#[test]
fn flush_is_found_beside_a_live_writer() {
    let mut site = Site::start(&[]);
    site.fill("job:", 2_500, 4);
    site.write(&["RPUSH saved a b"]);

    // The writer creates keys that stay, and others that it deletes on purpose.
    let is_stopped = AtomicBool::new(false);
    let rounds = AtomicU64::new(0);
    let mut writer = Redis::connect(site.cluster.redis_address(1));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_stopped.load(Ordering::SeqCst) && rounds.load(Ordering::SeqCst) < 20_000 {
                let round = rounds.fetch_add(1, Ordering::SeqCst);
                writer.must(&format!("MSET live:{round} 1 temp:{round} 1"));
                writer.must(&format!("DEL temp:{round}"));
            }
        });
        wait_for("it writes", || rounds.load(Ordering::SeqCst) > 2);
        site.redis.must("FLUSHALL");
        let flushed_in = rounds.load(Ordering::SeqCst);
        wait_for("it writes again", || rounds.load(Ordering::SeqCst) > flushed_in + 2);
        is_stopped.store(true, Ordering::SeqCst);
    });

    let page = include_str!("../../../docs/history.md");
    let command = page.lines().find_map(|line| line.strip_prefix("$ ")).expect("the page begins with it");
    site.run(command).reports(0, "keys of database 0 at 20");
    assert_eq!([site.count("job:"), site.count("live:")], [2_500, rounds.into_inner()]);
    assert!(site.count("temp:") <= 1, "only the one that existed at the flush may return");
    assert_eq!(site.items("saved"), "a b");
    site.run(command).reports(0, "nothing to undo");
}

#[test]
fn earlier_flush_is_named_by_the_log() {
    let mut site = Site::start(&[]);
    site.run("synod undo --flush").reports(1, "no flush is known");
    let before = site.write(&["SET order 1", "SELECT 1", "SET page old"]);
    site.write(&["FLUSHALL", "SET other new", "FLUSHDB"]);
    site.cluster.wait_for_line(&[&format!("synod undo --flush={before}")]);

    assert_eq!(actions(&site.run("synod undo --flush --dry-run").ok().stdout), ["restore __db1__:other"]);
    let named = format!("synod undo --flush={before} --dry-run");
    assert_eq!(actions(&site.run(&named).ok().stdout), ["restore __db1__:page", "restore order"]);
    site.run("synod undo --flush=1 --from db=0").reports(2, "no flush after revision 1");

    site.write(&["SET other newer", "FLUSHDB"]);
    assert_eq!(actions(&site.run(&named).ok().stdout), ["restore __db1__:page", "restore order"]);

    // No status shows that these are the first flushes of their database.
    site.write(&["SELECT 2", "SET page 1", "FLUSHDB", "SET page 2", "FLUSHDB"]);
    site.run(&named).reports(1, "database 2 was flushed several times");
    assert_eq!(actions(&site.run(&format!("{named} --from db=0")).ok().stdout), ["restore order"]);
    let from_files = site.run(&format!("{named} {}", site.data_dir())).ok();
    assert_eq!(actions(&from_files.stdout), ["restore __db1__:page", "restore order"]);
}

#[test]
fn half_a_flush_changes_nothing() {
    // The history lacks the first strings, or the list.
    for (strings, items) in [(3_000, 1), (1, 12)] {
        let mut site = Site::start(&["--history-bytes", "1MiB"]);
        site.fill("result:", strings, 1_000);
        site.push_large("queue", items);
        site.write(&["FLUSHALL"]);

        for flags in ["", "--partial", "--force", "--into db=5"] {
            site.run(&format!("synod undo --flush {flags}")).reports(1, "--data-dir DIR").reports(1, "--archive");
        }
        assert_eq!(site.count(""), 0);
        assert_eq!(site.run("synod history --prefix ''").ok().stderr.contains("--archive"), strings > 1);
    }
}

#[test]
fn some_revisions_of_a_flush_need_partial() {
    let mut site = Site::start(&[]);
    site.fill("a:", 400, 1);
    let before = site.fill("b:", 800, 1);
    site.write(&["FLUSHALL"]);

    let first = format!("synod undo {}", before + 1);
    for flags in ["", "--force", "--prefix b:"] {
        site.run(&format!("{first} {flags}")).reports(1, &format!("`synod undo --flush={before}`"));
    }
    assert_eq!(site.count(""), 0);
    site.run(&format!("{first} --prefix a: --dry-run")).reports(0, "would change 400 keys");
    site.run(&format!("{first} --partial")).reports(1, "changed 500 keys").reports(1, "takes back only a part");
}

#[test]
fn part_of_a_flush_is_noticed_after_later_flushes() {
    let mut site = Site::start(&[]);
    let before = site.fill("a:", 1_200, 1);
    site.write(&["FLUSHALL"]);
    let deleted = site.write(&["SET single 1", "DEL single"]);
    site.write(&["SET b 1", "FLUSHALL", "SET c 1", "FLUSHALL"]);

    site.run(&format!("synod undo {}", before + 1)).reports(1, &format!("`synod undo --flush={before}`"));
    assert_eq!(site.count(""), 0);
    site.run(&format!("synod undo {deleted}")).reports(0, "changed 1 key");
    site.run(&format!("synod undo --flush={before}")).reports(0, "changed 1200 keys");
}

#[test]
fn part_of_a_flush_is_noticed_by_the_user_of_a_prefix() {
    let secured = Secured::start(1, &["owner write", "shop write=shop/"], &[]);
    let mut owner = secured.redis("owner", 1);
    owner.must_call(&["EVAL", "for key = 1, 800 do redis.call('set', 'shop/' .. key, '') end", "0"]);
    let written = secured.synod("shop", "put shop/last 1 --output json").run().json();
    let first = written["revision"].as_u64().expect("a number") + 1;
    owner.must("FLUSHALL");

    secured.synod("shop", &format!("undo {first} --prefix shop/")).run().reports(1, "only a part of a flush");
    let whole = format!("undo {first}..{} --prefix shop/", first + 1);
    secured.synod("shop", &whole).run().reports(0, "changed 801 keys");
}

#[test]
fn conflict_names_three_ways_on() {
    for (flag, code, expected) in [("--force", 0, "old 1"), ("--partial", 1, "new 1"), ("--into db=5", 0, "new")] {
        let mut site = Site::start(&[]);
        site.write(&["RPUSH queue old", "SET count 1", "FLUSHALL"]);
        let revision = site.write(&["RPUSH queue new"]);

        let refused = site.run("synod undo --flush").reports(1, "nothing was changed");
        assert!(refused.stderr.contains(flag.trim_end_matches('5')), "{refused:?}");
        assert_eq!(actions(&refused.stdout), ["conflict queue"]);
        assert_eq!(site.revision(), revision);

        site.run(&format!("synod undo --flush {flag}")).reports(code, "changed");
        let found = site.run("{ synod get queue --elements; synod get count || true; } | xargs").ok().stdout;
        assert_eq!(found.trim(), expected, "{flag}");
    }
}

#[test]
fn into_takes_one_database_to_an_empty_one_once() {
    let mut site = Site::start(&[]);
    site.write(&["RPUSH queue a", "SET token 1 EX 5000", "SELECT 1", "SET page 1", "FLUSHALL", "SET page 2"]);
    site.run("synod undo --flush --into db=5").reports(2, "--from db=N");
    site.run("synod undo --flush --from db=0 --into db=1").reports(1, "database 1 is not empty");
    site.run("synod undo --flush --into 5").reports(2, "db=0 to db=15");

    let command = "synod undo --flush --from db=0 --into db=5";
    assert_eq!(actions(&site.run(command).ok().stdout), ["restore __db5__:queue", "restore __db5__:token"]);
    site.write(&["SELECT 5"]);
    assert!(site.redis.ask("TTL token").starts_with(":49") || site.redis.ask("TTL token") == ":5000");

    site.write(&["LPOP queue", "DEL token"]);
    site.run(command).reports(1, "would run twice");
    site.run(&format!("{command} --force")).reports(0, "changed 2 keys");
}

#[test]
fn jobs_return_before_their_queue_and_without_receipts() {
    let mut site = Site::start(&[]);
    site.write(&["RPUSH a:queue 1", "HSET b:job f 1", "SET c:job 1", "HSET __popped__ id job"]);
    let flushed = site.write(&["FLUSHALL"]);
    site.run("synod undo --flush").shows(0, "leave\t__popped__");

    let written = site.run(&format!("synod history --prefix '' --keys-only --from {flushed} | cut -f3 | xargs"));
    assert_eq!(written.ok().stdout.trim(), "c:job b:job a:queue");
}

#[test]
fn forced_undo_outruns_a_busy_key() {
    let mut site = Site::start(&[]);
    site.write(&["SET count 7", "RPUSH queue old", "FLUSHALL", "INCR count"]);
    let mut writer = Redis::connect(site.cluster.redis_address(1));
    let words = ["--flush".into(), "--force".into()];
    super::undo_beside(&site.cluster, &words, move || {
        writer.must("INCR count");
        writer.must("RPUSH queue new");
    })
    .ok();
    assert_eq!([site.run("synod get count").stdout.trim(), &site.items("queue")], ["7", "old"]);
}

#[test]
fn collections_come_from_the_nodes_that_have_not_restarted() {
    let mut cluster = start_cluster(3, &REDIS_FLAGS);
    let leader = cluster.wait_for_leader();
    let restarted = leader % 3 + 1;
    let mut redis = Redis::connect(cluster.redis_address(leader));
    redis.must("RPUSH queue a b");
    redis.must("FLUSHALL");

    cluster.wait_until_settled();
    cluster.synod(["debug", &restarted.to_string(), "snapshot"]).run().ok();
    cluster.wait_for_status(restarted, |status| status["snapshot_slot"].is_u64());
    cluster.kill_node(restarted);
    cluster.start_node(restarted).expect("it can be run");
    cluster.wait_for("it leads", |cluster| {
        cluster.synod(["members", "leader", &restarted.to_string()]).run().code == Some(0)
    });
    cluster.synod(["undo", "--flush"]).run().shows(0, "restore\tqueue");
}

#[test]
fn only_readers_of_all_keys_see_flushes() {
    let secured = Secured::start(1, &["owner write", "shop write=shop/"], &[]);
    let mut owner = secured.redis("owner", 1);
    owner.must("SET shop/a 1");
    owner.must("FLUSHALL");

    secured.synod("shop", "undo --flush --prefix shop/").run().reports(3, "the right to read all keys");
    secured.synod("owner", "undo --flush").run().reports(0, "by \"owner\"");
}

#[test]
fn into_does_not_repeat_a_queue_that_was_restored_in_place() {
    let mut site = Site::start(&[]);
    site.write(&["RPUSH queue a b", "FLUSHALL"]);
    site.run("synod undo --flush").ok();
    let apart = "synod undo --flush --into db=5";
    site.run(apart).shows(1, "would run twice");

    // Only the files have the version that the workers have edited.
    site.write(&["LPOP queue", "LPOP queue"]);
    site.run(&format!("{apart} {}", site.data_dir())).shows(1, "would run twice");
    site.run(&format!("{apart} --dry-run")).shows(0, "run twice if");
}

#[test]
fn new_value_of_an_expired_key_is_left() {
    let mut site = Site::start(&[]);
    site.write(&["SET beat old PX 2000", "FLUSHALL", "SET clock 1 PX 2000", "SET beat new"]);
    wait_for("the TTLs end", || site.redis.ask("EXISTS clock") == ":0");
    for flag in ["", "--force"] {
        assert_eq!(actions(&site.run(&format!("synod undo --flush {flag}")).ok().stdout), ["leave beat"]);
    }
}

#[test]
fn flush_within_a_transaction_is_the_last_flush() {
    let mut site = Site::start(&[]);
    site.write(&["SET session stolen", "FLUSHDB", "MSET order chair count 7"]);
    site.redis.must("MULTI");
    site.write(&["FLUSHDB", "SET count 0"]);
    site.redis.whole_reply(&["EXEC"]);

    for source in [String::new(), site.data_dir()] {
        let planned = site.run(&format!("synod undo --flush --dry-run {source}")).shows(1, "changed again");
        assert_eq!(actions(&planned.stdout), ["conflict count", "restore order"]);
    }
}

#[test]
fn into_passes_over_the_flush_of_its_target() {
    let mut site = Site::start(&[]);
    site.write(&["SELECT 5", "SET leftover 1", "SELECT 0", "RPUSH queue job", "FLUSHDB", "SELECT 5", "FLUSHDB"]);
    assert_eq!(actions(&site.run("synod undo --flush --into db=5").ok().stdout), ["restore __db5__:queue"]);
}

#[test]
fn repeat_revives_no_used_token() {
    let mut site = Site::start(&[]);
    site.write(&["MSET token 8 cached old", "FLUSHALL", "SET cached other", "DEL cached"]);
    site.run("synod undo --flush").reports(0, "changed 2 keys");
    site.write(&["DEL token"]);

    assert_eq!(actions(&site.run("synod undo --flush").shows(1, "its old value again").stdout), ["conflict token"]);
    site.run("synod undo --flush --force").reports(0, "changed 1 key");
}
