//! `synod undo` of Redis collections, and the warnings about those that it cannot restore.

use super::{Site, actions, on_terminal, undo_beside};
use crate::support::redis::Redis;
use crate::support::run::{Run, at_terminal};
use crate::support::secured::Secured;
use crate::support::wait_for;

const WARNING: &str = "`synod undo` cannot restore";
/// A Unix time in the year 2100.
const DATE: u64 = 4_102_444_800;

impl Site {
    /// What `del --prefix` says before its question, and after the delete.
    fn delete(&self, prefix: &str) -> (String, String) {
        let line = format!("synod del --prefix {prefix}");
        let said = at_terminal(&line).envs(self.cluster.variables()).run_with("y\n").ok().stdout;
        let (before, after) = said.split_once("[y/N]").expect("it asks");
        (before.into(), after.into())
    }
}

#[test]
fn flush_is_taken_back_with_groups_and_dates() {
    let mut site = Site::start(&[]);
    site.push_large("large", 4);
    site.write(&[
        "HSET hash a 1",
        "RPUSH list b a b",
        "SADD set a b",
        "ZADD zset 2.5 a -inf b",
        "XADD stream 1-1 f v",
        "XADD stream 2-1 f w",
        "XGROUP CREATE stream group 0",
        "XDEL stream 2-1",
        "SELECT 2",
        "RPUSH list other",
        "SELECT 0",
    ]);
    site.redis.whole_reply(&["XREADGROUP", "GROUP", "group", "ann", "STREAMS", "stream", ">"]);
    let saved = site.run("synod export").ok().stdout;

    site.write(&["HSET timed/key a 1", &format!("EXPIREAT timed/key {DATE}"), "HSET timed/field kept 1"]);
    site.write(&[&format!("HSETEX timed/field EXAT {DATE} FIELDS 1 dated 2")]);
    let flush = site.write(&["FLUSHALL"]);
    site.run(&format!("synod undo {flush}")).reports(0, "changed 9 keys");
    for read in ["EXPIRETIME timed/key", "HEXPIRETIME timed/field FIELDS 1 dated"] {
        let reply = site.redis.whole_reply(&Vec::from_iter(read.split(' ')));
        let date: u64 = reply.trim_end().rsplit(':').next().and_then(|date| date.parse().ok()).expect("a date");
        assert!(date.abs_diff(DATE) <= 5, "{read}: {date}");
    }

    let restored = site.revision();
    site.run(&format!("synod undo {flush}")).reports(0, "nothing to undo");
    assert_eq!(site.revision(), restored);
    site.write(&["DEL timed/key timed/field"]);
    assert!(site.run("synod export").ok().stdout == saved);
}

#[test]
fn expired_fields_stay_gone() {
    let mut site = Site::start(&[]);
    site.write(&["HSET part kept 1"]);
    let deleted = site.write(&[
        "HSETEX part PX 2000 FIELDS 1 brief 2",
        "HSETEX whole PX 2000 FIELDS 1 brief 2",
        "DEL part whole",
    ]);
    site.write(&["SET clock 1 PX 2000"]);
    wait_for("the TTLs end", || site.redis.ask("EXISTS clock") == ":0");

    assert_eq!(actions(&site.run(&format!("synod undo {deleted}")).ok().stdout)[0], "restore part");
    assert_eq!(site.run("synod list").ok().stdout, "part\n");
    assert_eq!(site.items("part"), "kept 1");
}

#[test]
fn repeat_leaves_an_emptied_queue_empty() {
    // A queue with one job ends as a whole, and a longer one is edited first.
    for jobs in ["a", "a b"] {
        let mut site = Site::start(&[]);
        let deleted = site.write(&[&format!("RPUSH queue {jobs}"), "DEL queue"]);
        site.run(&format!("synod undo {deleted}")).ok();
        let emptied = site.write(&["LPOP queue", "LPOP queue"]);

        for words in [deleted.to_string(), format!("--to {} --key queue --yes", deleted - 1)] {
            site.run(&format!("synod undo {words}")).shows(1, "it held elements again");
            assert_eq!(site.revision(), emptied);
        }
    }
}

#[test]
fn queue_returns_after_another_job_has_passed() {
    let mut site = Site::start(&[]);
    let deleted = site.write(&["RPUSH queue a b", "DEL queue"]);
    site.write(&["RPUSH queue new", "LPOP queue"]);
    site.run(&format!("synod undo {deleted}")).ok();
    assert_eq!(site.items("queue"), "a b");
}

#[test]
fn restored_queue_wakes_a_blocked_worker() {
    let mut site = Site::start(&[]);
    let deleted = site.write(&["RPUSH queue job", "DEL queue"]);
    let mut worker = Redis::connect(site.cluster.redis_address(1));
    let popped = std::thread::spawn(move || worker.whole_reply(&["BLPOP", "queue", "0"]));
    wait_for("it blocks", || site.redis.whole_reply(&["INFO", "clients"]).contains("blocked_clients:1"));
    site.run(&format!("synod undo {deleted}")).ok();
    assert!(popped.join().expect("it gets a reply").contains("job"));
}

#[test]
fn live_queue_is_spared() {
    let mut site = Site::start(&[]);
    let before = site.write(&["RPUSH queue a"]);
    let deleted = site.write(&["RPUSH queue b", "DEL queue"]);
    let created = site.write(&["RPUSH queue new"]);

    let spans = [format!("{deleted}..{created}"), format!("{}..{deleted}", before + 1), deleted.to_string()];
    for words in spans.into_iter().chain([format!("--to {before} --key queue --yes")]) {
        site.run(&format!("synod undo {words}")).shows(1, "conflict\tqueue\t");
        assert_eq!(site.items("queue"), "new", "{words}");
    }
    site.run(&format!("synod undo {deleted} --into db=1")).ok();
    assert_eq!([site.items("queue"), site.items("__db1__:queue")], ["new", "a b"]);
}

#[test]
fn only_a_whole_write_of_a_named_revision_is_replaced() {
    let mut site = Site::start(&[]);
    let before = site.write(&["SADD from new", "SADD to old"]);
    let renamed = site.write(&["RENAME from to"]);
    let to_before = format!("synod undo --to {before} --key to --yes");
    site.run(&to_before).shows(1, "conflict\tto\trevision 3 also changed a key");
    site.run(&format!("synod undo {renamed}")).ok();
    assert_eq!([site.items("from"), site.items("to")], ["new", "old"]);

    let edited = site.write(&["SADD to more"]);
    site.run(&format!("synod undo {edited} --force")).shows(1, "keeps no single edits");
    let replaced = site.write(&["SUNIONSTORE to from"]);
    site.write(&["SADD to later"]);
    site.run(&format!("synod undo {replaced}")).shows(1, "changed again");
    assert_eq!(site.items("to"), "later new");
    site.run(&format!("synod undo {replaced} --force")).ok();
    assert_eq!(site.items("to"), "more old");
}

#[test]
fn mistakes_are_undone_newest_first() {
    let mut site = Site::start(&[]);
    site.push_large("list", 3);
    let saved = site.run("synod export").ok().stdout;
    let overwritten = site.write(&["SET list text"]);
    let line = r#"echo '{"key":"list","type":"set","elements":["a"]}' | synod import -"#;
    let (said, import) = on_terminal(&site.cluster, line);
    assert!(!said.contains("collection"), "{said}");
    let deleted = site.write(&["DEL list"]);

    site.run(&format!("synod undo {deleted}; {}; synod undo {overwritten}", import.expect("a command"))).ok();
    assert!(site.run("synod export").ok().stdout == saved);

    // The undo itself can be undone, and its staging key does not come back.
    site.run(&format!("synod undo {}", site.revision())).reports(0, "changed 1 key");
    assert_eq!(site.run("synod list --values").ok().stdout, "list\ttext\n");
}

#[test]
fn renamed_collection_stays_if_its_old_key_cannot_return() {
    let mut site = Site::start(&["--history-bytes", "1MiB"]);
    site.push_large("from", 12);
    let renamed = site.write(&["RENAME from to"]);
    let undo = site
        .run(&format!("synod undo {renamed} --partial"))
        .shows(1, "have not kept this list")
        .reports(1, "--data-dir");
    assert_eq!(actions(&undo.stdout), ["skip from", "skip to"]);
}

#[test]
fn renamed_collection_stays_if_its_old_key_is_taken_meanwhile() {
    let mut site = Site::start(&[]);
    // The undo would delete `live`, or replace it. A large `tmp` is staged, as a replacement is, and follows it in key order.
    for before in ["DEL live", "SET live text", "SADD live old"] {
        for items in [1, 3] {
            site.write(&["DEL tmp live", before]);
            site.push_large("tmp", items);
            let renamed = site.write(&["RENAME tmp live"]);

            let mut producer = Redis::connect(site.cluster.redis_address(1));
            let undo = undo_beside(&site.cluster, &[renamed.to_string(), "--partial".into()], move || {
                producer.must("RPUSH tmp new")
            });
            assert_eq!(site.redis.ask("LLEN live"), format!(":{items}"), "{before}: {undo:?}");
            undo.shows(1, "skip\tlive\t").reports(1, "2 keys cannot be restored");
        }
    }
}

#[test]
fn moved_job_stays_if_its_queue_cannot_get_it_back() {
    let mut site = Site::start(&[]);
    let moved = site.write(&["RPUSH queue a b", "LMOVE queue processing LEFT RIGHT"]);
    let undo = site.run(&format!("synod undo {moved} --partial")).shows(1, "was edited");
    assert_eq!(actions(&undo.stdout), ["skip processing", "skip queue"]);

    // The job moves on, and `other` has nothing to do with it.
    let last = site.write(&["LMOVE processing done LEFT RIGHT", "SET other x"]);
    let undo = site.run(&format!("synod undo {moved}..{last} --partial"));
    assert_eq!(actions(&undo.stdout), ["skip done", "delete other", "skip queue"]);
    assert_eq!(site.items("done"), "a");
}

#[test]
fn edit_after_an_export_is_no_whole_write() {
    let mut site = Site::start(&[]);
    // The node pins a version of several pages for its reader.
    site.push_large("list", 12);
    site.run("synod export").ok();
    let edited = site.write(&["RPUSH list new"]);
    site.run(&format!("synod undo {edited}")).shows(1, "keeps no single edits");
    assert_eq!(site.redis.ask("LLEN list"), ":13");
}

#[test]
fn key_that_changes_after_the_plan_is_not_overwritten() {
    let mut site = Site::start(&[]);
    site.push_large("large", 3);
    let first = site.write(&["SADD small x", "SADD replaced x", "DEL small large"]);
    let last = site.write(&["SET replaced text"]);

    let mut other = Redis::connect(site.cluster.redis_address(1));
    let take_locks = move || other.must("MSET small lock large lock replaced lock");
    let undo = undo_beside(&site.cluster, &[format!("{first}..{last}"), "--partial".into()], take_locks);
    undo.reports(1, "3 keys cannot be restored");
    assert_eq!(site.run("synod list --values").ok().stdout, "large\tlock\nreplaced\tlock\nsmall\tlock\n");
}

#[test]
fn forced_undo_leaves_a_held_lock() {
    let mut site = Site::start(&[]);
    let deleted = site.write(&["SADD lock/job x", "DEL lock/job"]);
    let undo = site.run(&format!("synod lock job -- synod undo {deleted} --force")).ok();
    assert_eq!(actions(&undo.stdout), ["leave lock/job"]);
}

#[test]
fn user_restores_within_their_prefix() {
    let secured = Secured::start(1, &["shop write=shop/"], &[]);
    let shop = |line: &str| secured.synod("shop", &format!("--timeout 30s {line}"));
    let list = serde_json::json!({ "key": "shop/list", "type": "list", "elements": vec!["x".repeat(200_000); 2] });
    shop("import -").run_with(list.to_string()).ok();
    let saved = shop("export shop/").run().ok().stdout;

    let said = shop("del --prefix shop/ --yes").run().ok().stderr;
    let revision = said.strip_prefix("to take it back: synod undo ").and_then(|rest| rest.split(' ').next());
    shop(&format!("undo {} --prefix shop/", revision.expect("it warns of nothing"))).run().ok();
    assert!(shop("export shop/").run().ok().stdout == saved);
}

#[test]
fn rights_bound_old_elements_and_their_undo() {
    let secured =
        Secured::start(1, &["owner write=shop/ write=bank/", "shop write=shop/", "audit read=bank/ write=shop/"], &[]);
    let run = |user: &str, line: &str| secured.synod(user, &format!("--timeout 30s {line}")).run();
    let revision = || {
        let stat = run("owner", "--output json put shop/mark 1").ok().json();
        stat["revision"].as_u64().expect("a revision")
    };
    let mut owner = secured.redis("owner", 1);
    owner.must("RPUSH shop/list pear");
    owner.must("RPUSH bank/list gold");
    let before = revision();
    owner.must("DEL shop/list bank/list");
    let deleted = before + 1;

    run("shop", &format!("get shop/list --elements --at {before}")).shows(0, "pear");
    run("shop", &format!("export shop/ --at {before}")).shows(0, "pear");
    run("audit", &format!("get bank/list --elements --at {before}")).shows(0, "gold");
    for line in [
        format!("get bank/list --elements --at {before}"),
        format!("export bank/ --at {before}"),
        format!("undo {deleted} --prefix bank/"),
        format!("undo {deleted}"),
    ] {
        let refused = run("shop", &line);
        assert!(refused.code != Some(0) && refused.stderr.contains("forbidden"), "{line}: {refused:?}");
        assert!(!refused.text().contains("gold"), "{line}: {refused:?}");
    }
    run("audit", &format!("undo {deleted} --prefix bank/")).shows(1, "conflict\tbank/list\t");
    run("shop", &format!("undo {deleted} --prefix shop/")).reports(0, "changed 1 key");
    assert_eq!(["LLEN shop/list", "LLEN bank/list"].map(|line| owner.ask(line)), [":1", ":0"]);
}

#[test]
fn delete_of_kept_collections_warns_of_nothing() {
    let mut site = Site::start(&[]);
    site.write(&["HSET a/hash f 1", "SET a/string 1", "SADD single x"]);
    let (before, after) = site.delete("a/");
    let (single, _) = on_terminal(&site.cluster, "synod del single");
    for said in [before, after, single] {
        assert!(!said.contains("collection") && !said.contains("not known"), "{said}");
    }
}

#[test]
fn delete_warns_of_each_kind_of_loss() {
    let mut site = Site::start(&["--history-bytes", "1MiB"]);
    site.push_large("huge/list", 12);
    site.push_large("many/1", 6);
    site.push_large("many/2", 6);
    site.write(&["SADD leased/set x"]);
    site.run("synod lease attach $(synod lease grant 1h) leased/set").ok();
    site.redis.must_call(&["FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function('f', function() end)"]);

    for (prefix, key, why) in [
        ("huge/", "huge/list", "--history-bytes"),
        ("many/", "many/1", "--history-bytes"),
        ("leased/", "leased/set", "lease"),
        ("__db__:", "__db__:functions", "functions"),
    ] {
        let (before, after) = site.delete(prefix);
        assert!(before.contains(WARNING), "{prefix}: {before}");
        assert!(after.contains(&format!("{WARNING} the Redis collection \"{key}\"")) && after.contains(why), "{after}");
        site.run(&format!("synod undo {}", site.revision())).shows(1, &format!("conflict\t{key}\t"));
    }

    for line in ["synod del huge", r#"echo '{"key":"huge","value":"1"}' | synod import -"#] {
        site.push_large("huge", 12);
        let (said, _) = on_terminal(&site.cluster, line);
        assert!(said.contains(WARNING), "{line}: {said}");
    }
}

/// Flushes 20,000 strings and a list, which comes last in the removal. Returns the revision before the flush.
fn flush_many_keys(site: &mut Site) -> u64 {
    for first in (0..20_000).step_by(1_000) {
        site.redis.must(&format!("MSET{}", String::from_iter((first..first + 1_000).map(|key| format!(" k{key} 1")))));
    }
    let before = site.write(&["RPUSH queue a b"]);
    site.redis.must("FLUSHALL");
    before
}

#[test]
fn undo_waits_for_the_deletes_of_a_flush() {
    let mut site = Site::start(&[]);
    let before = flush_many_keys(&mut site);
    site.run(&format!("synod undo --prefix q --to {before} --yes")).reports(0, "changed 1 key");
    assert_eq!(site.items("queue"), "a b");
}

#[test]
fn backup_from_within_a_removal_exports_no_flushed_key() {
    let mut site = Site::start(&[]);
    let before = flush_many_keys(&mut site);
    site.cluster.nodes.kill_node(1);

    let data = site.cluster.nodes.data_dir(1).display().to_string();
    let keys_and_advice = |revision: u64| {
        let line = format!("synod salvage - --force --data-dir {data} --at {revision} | synod export --backup -");
        let ran = site.run(&line).ok();
        (ran.stdout.lines().count(), ran.stderr.contains(&format!("use --at {before}\n")))
    };
    assert_eq!([before, before + 1].map(keys_and_advice), [(20_001, false), (0, true)]);
}
