//! An undo that stops halfway, its saved file, and `--resume`.

use super::{Site, actions};
use crate::support::redis::Redis;
use crate::support::run::{Ran, Run};
use crate::support::secured::Secured;
use crate::support::wait_for;
use std::os::unix::fs::PermissionsExt;

/// The command that a stopped undo has printed, up to its flag.
fn finishing_command(undo: &Ran) -> String {
    let (_, command) = undo.stderr.rsplit_once("synod undo --resume ").unwrap_or_else(|| panic!("{undo:?}"));
    format!("synod undo --resume {}", command.split_whitespace().next().expect("a file"))
}

/// Flushes jobs and two queues, and stops their undo by a new job in the second queue.
fn stop_at_second_queue(site: &mut Site, value_bytes: usize) -> String {
    site.fill("job:", 1_500, value_bytes);
    site.write(&["RPUSH first old", "RPUSH second old", "FLUSHALL"]);
    let mut producer = Redis::connect(site.cluster.redis_address(1));
    let undo = site.undo_beside("--flush", move || producer.must("RPUSH second new"));

    let undo = undo.shows(4, "conflict\tsecond\t").reports(4, "stopped after 1501 of 1502 keys");
    finishing_command(&undo)
}

#[test]
fn conflict_halfway_is_finished_without_a_repeated_job() {
    // A small undo saves its file only when it stops.
    for (value_bytes, flag, code, second) in [(1, "--partial", 1, "new"), (1_000, "--force", 0, "old")] {
        let mut site = Site::start(&[]);
        let resume = stop_at_second_queue(&mut site, value_bytes);
        let [file] = &site.saved_files()[..] else { panic!("there is one file") };
        assert_eq!(std::fs::metadata(file).expect("it exists").permissions().mode() & 0o777, 0o600);

        site.write(&["LPOP first"]);
        assert_eq!(actions(&site.run(&resume).reports(4, "--force").stdout), ["conflict second"]);
        assert_eq!(site.run(&format!("{resume} {flag}")).code, Some(code));
        assert_eq!([site.redis.ask("EXISTS first"), site.items("second")], [":0", second]);
        assert_eq!(site.saved_files(), [""; 0]);
    }
}

#[test]
fn repeated_undo_deletes_the_file_of_its_first_run() {
    let mut site = Site::start(&[]);
    stop_at_second_queue(&mut site, 1);

    let other = site.write(&["SET other 1"]);
    site.run(&format!("synod undo {other}")).ok();
    site.run("synod undo --flush").shows(1, "conflict\tsecond\t");
    assert_eq!(site.saved_files().len(), 1, "neither has finished that undo");

    site.run("synod undo --flush --force").ok();
    assert_eq!(site.saved_files(), [""; 0]);
}

#[test]
fn resumed_undo_revives_nothing_that_has_expired() {
    let mut site = Site::start(&[]);
    site.write(&["MSET a 1 b 1", "HSET part kept 1", "HSETEX part PX 5000 FIELDS 1 brief 1"]);
    site.write(&["HSET taken f 1", "RPUSH list a", "PEXPIRE list 5000", "FLUSHALL", "SET clock 1 PX 5000"]);
    let mut other = Redis::connect(site.cluster.redis_address(1));
    let undo = site.undo_beside("--flush", move || other.must("HSET taken f 2"));

    wait_for("the TTLs end", || site.redis.ask("EXISTS clock") == ":0");
    site.run(&format!("{} --partial", finishing_command(&undo))).reports(1, "1 key cannot be restored");
    assert_eq!([site.redis.ask("EXISTS list"), site.items("part")], [":0", "kept 1"]);
}

#[test]
fn killed_undo_is_finished_without_its_source() {
    let mut site = Site::start(&["--allow-faults"]);
    site.fill("job:", 4_000, 1_000);
    site.write(&["HSET hash f 1", "RPUSH queue a b"]);
    let saved = site.run("synod export").ok().stdout;
    site.write(&["FLUSHALL"]);

    let killed = site.run(
        "synod debug 1 fault slow-sync 200ms 1m; synod undo --flush >/dev/null &
         until [ $(synod list --count) != 0 ]; do sleep 0.02; done; kill -9 $!; synod debug 1 fault clear",
    );
    assert!(site.count("") < 4_002);
    site.restart_from_snapshot();

    // Without a history, nothing shows that a transaction which was sent has not run.
    let resumed = site.run(&format!("{} --yes", finishing_command(&killed)));
    if resumed.code != Some(0) {
        resumed.shows(4, "an earlier run may have restored it");
        site.run(&format!("{} --force", finishing_command(&killed))).ok();
    }
    assert!(site.run("synod export").ok().stdout == saved);
    assert_eq!(site.saved_files(), [""; 0]);
}

#[test]
fn queue_of_an_unknown_write_is_not_restored_twice() {
    let mut site = Site::start(&["--allow-faults"]);
    site.write(&["RPUSH queue a b", "FLUSHALL"]);
    let stall = site.cluster.synod(["debug", "1", "fault", "slow-sync", "4s", "1m"]);
    let undo = site.undo_beside("--flush --timeout 2s", move || {
        let mut stall = stall;
        stall.output().expect("it runs");
    });
    site.run("synod debug 1 fault clear").ok();
    let resume = finishing_command(&undo.reports(4, "stopped after 0 of 1 key"));

    wait_for("the write takes effect", || site.redis.ask("EXISTS queue") == ":1");
    site.write(&["LPOP queue", "LPOP queue"]);
    site.run(&resume).shows(4, "an earlier run may have restored it");
    assert_eq!(site.redis.ask("EXISTS queue"), ":0");
}

#[test]
fn token_of_an_unknown_write_is_not_restored_twice() {
    let mut site = Site::start(&["--allow-faults"]);
    site.write(&["MSET token 1 kept 1", "FLUSHALL"]);
    let mut stall = site.cluster.synod(["debug", "1", "fault", "slow-sync", "4s", "1m"]);
    let undo = site.undo_beside("--flush --timeout 2s --output json", move || drop(stall.output()));
    site.run("synod debug 1 fault clear").ok();
    let resume = finishing_command(&undo.shows(4, r#""saved":"/"#));

    wait_for("the write takes effect", || site.redis.ask("EXISTS token") == ":1");
    site.write(&["DEL token"]);
    assert_eq!(actions(&site.run(&resume).shows(4, "may have restored it").stdout), ["conflict token"]);
    assert_eq!(site.count(""), 1);
    site.run(&format!("{resume} --force")).reports(0, "changed 1 key");
}

#[test]
fn token_that_another_undo_has_restored_is_not_restored_twice() {
    let mut site = Site::start(&[]);
    site.fill("job:", 1_500, 1);
    site.write(&["MSET taken 1 token 1", "FLUSHALL"]);
    let mut other = Redis::connect(site.cluster.redis_address(1));
    let undo = site.undo_beside("--flush", move || other.must("SET taken 2"));

    site.run("synod undo --flush --key token; synod del token").reports(0, "changed 1 key");
    let resumed = site.run(&format!("{} --partial", finishing_command(&undo))).reports(1, "cannot be restored");
    assert_eq!(actions(&resumed.stdout), ["skip taken", "skip token"]);
    assert_eq!([site.count("job:"), site.count("token")], [1_500, 0]);
}

#[test]
fn resume_without_history_revives_no_token_unasked() {
    let mut site = Site::start(&[]);
    site.fill("job:", 1_500, 1);
    site.write(&["MSET taken 1 token 1", "FLUSHALL"]);
    let mut other = Redis::connect(site.cluster.redis_address(1));
    let undo = site.undo_beside("--flush", move || other.must("SET taken 2"));
    let resume = format!("{} --partial", finishing_command(&undo));

    site.run("synod undo --flush --key token; synod del token").reports(0, "changed 1 key");
    site.restart_from_snapshot();
    let revision = site.revision();
    site.run(&resume).reports(4, "add --yes");
    assert_eq!([site.revision(), site.count("token")], [revision, 0]);

    site.run(&format!("{resume} --yes")).reports(1, "1 key cannot be restored");
    assert_eq!(site.count("job:"), 1_500);
}

#[test]
fn resumed_undo_remembers_the_conflicts_of_its_plan() {
    let mut site = Site::start(&["--allow-faults"]);
    site.write(&["MSET a 1 b 1", "FLUSHALL", "SET b 2"]);
    let mut stall = site.cluster.synod(["debug", "1", "fault", "slow-sync", "4s", "1m"]);
    let undo = site.undo_beside("--flush --partial --timeout 2s", move || drop(stall.output()));
    site.run("synod debug 1 fault clear").ok();
    site.run(&finishing_command(&undo)).reports(1, "1 key cannot be restored");
}

#[test]
fn large_undo_needs_a_place_for_its_file() {
    let mut site = Site::start(&[]);
    site.fill("job:", 1_500, 1_000);
    site.write(&["FLUSHALL"]);

    site.run("TMPDIR=absent synod undo --flush").reports(3, "set TMPDIR");
    site.run("TMPDIR=absent synod undo --flush --dry-run").ok();
    assert_eq!(site.count(""), 0);
    site.run("TMPDIR=absent synod undo --flush --key job:7").reports(0, "changed 1 key");
}

#[test]
fn undo_that_exceeds_the_quota_changes_nothing() {
    // The old and the new keys each take 55% of the quota. Of small keys, that is mostly their overhead.
    for (keys, value_bytes) in [(1_050, 1_000), (13_000, 1)] {
        let mut site = Site::start(&["--quota", "2MiB"]);
        site.fill("old:", keys, value_bytes);
        site.write(&["FLUSHALL"]);
        site.fill("new:", keys, value_bytes);

        site.run("synod undo --flush").reports(3, "raise --quota");
        assert_eq!(site.count("old:"), 0);
    }
}

#[test]
fn undo_that_exceeds_a_limit_changes_nothing() {
    let mut site = Site::start(&[]);
    site.fill("other/", 3_000, 100);
    site.fill("shop/", 3_000, 100);
    site.write(&["FLUSHALL"]);
    site.run("synod settings set limit=shop/:400KiB,db=2:400KiB,unused/:1KiB").ok();

    for flags in ["--dry-run", ""] {
        site.run(&format!("synod undo --flush {flags}")).reports(3, "for shop/ does not have free");
    }
    site.run("synod undo --flush --into db=2").reports(3, "for db=2 does not have free");
    assert_eq!(site.count(""), 0);
    site.run("synod settings set limit=shop/:700KiB; synod undo --flush").reports(0, "changed 6000 keys");
}

#[test]
fn limit_is_checked_for_the_user_of_a_prefix() {
    let secured = Secured::start(1, &["shop own=shop/"], &[]);
    let mut shop = secured.redis("shop", 1);
    let value = "v".repeat(2_000);
    shop.must_call(&["SET", "shop/text", &value]);
    shop.must_call(&["RPUSH", "shop/list", &value]);
    shop.must("DEL shop/text shop/list");
    secured.cluster.synod(["settings", "set", "limit=shop/:3KiB"]).run().ok();

    secured.synod("shop", "undo 3 --prefix shop/").run().reports(3, "for shop/ does not have free");
    assert_eq!(shop.ask("EXISTS shop/text shop/list"), ":0");
}

#[test]
fn quota_counts_what_a_replacement_adds() {
    let site = Site::start(&["--quota", "4MiB"]);
    let large = site.fill("key:", 2_500, 1_000);
    site.fill("key:", 2_500, 1);
    let last = site.fill("new:", 2_000, 1_000);
    let undo = format!("synod undo --to {large} --prefix key: --yes");

    site.run(&undo).reports(3, "raise --quota");
    assert_eq!(site.revision(), last);
    site.run(&format!("synod del --prefix new: --yes; {undo}")).reports(0, "changed 2500 keys");
}

#[test]
fn failure_halfway_does_not_exit_with_not_done() {
    let mut site = Site::start(&["--quota", "4MiB"]);
    site.fill("old:", 2_500, 1_000);
    site.write(&["FLUSHALL"]);
    site.fill("new:", 2_500, 1_000);

    let undo = site.run("synod undo --flush --partial --timeout 5s").reports(4, "has stopped after");
    assert!(site.count("old:") > 0);
    site.run(&format!("synod del --prefix new: --yes; {}", finishing_command(&undo))).ok();
    assert_eq!(site.count("old:"), 2_500);
}

#[test]
fn wrong_file_is_refused() {
    let mut site = Site::start(&[]);
    let resume = stop_at_second_queue(&mut site, 1);
    Site::start(&[]).run(&resume).reports(6, "another cluster");

    let file = &site.saved_files()[0];
    let mut bytes = std::fs::read(file).expect("it can be read");
    *bytes.last_mut().expect("it is not empty") ^= 1;
    std::fs::write(file, bytes).expect("it can be written");
    site.run(&format!("{resume} --force")).reports(4, "damaged");
    site.run("echo text >other; synod undo --resume other").reports(2, "not a complete file");
    assert_eq!(site.items("second"), "new");
}

mod slow {
    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    #[ignore = "make test-slow"]
    fn large_files_go_to_var_tmp_unless_it_is_read_only() {
        let site = Site::start(&[]);
        site.fill("job:", 1_500, 1_000);
        site.run("synod backup saved").ok();
        let refused_in_var_tmp = |ran: Ran| assert!(ran.code != Some(0) && ran.stderr.contains("/var/tmp"), "{ran:?}");
        let with_mount = |options: &str, line: &str| {
            let line = format!("mount -t tmpfs -o {options} none /var/tmp && {line}");
            site.run(&format!("env -u TMPDIR unshare --map-root-user --mount sh -c '{line}'"))
        };

        refused_in_var_tmp(with_mount("size=4k", "cat saved | synod export --backup -"));
        refused_in_var_tmp(with_mount("size=4k", "synod backup - >copy"));
        Redis::connect(site.cluster.redis_address(1)).must("FLUSHALL");
        refused_in_var_tmp(with_mount("size=4k", "synod undo --flush"));
        with_mount("ro", "synod undo --flush").reports(0, "changed 1500 keys");
    }
}
