//! An undo takes back both sides of a move or neither, and reads little of other keys.

use super::{Site, actions};
use crate::support::run::Run;
use crate::support::secured::Secured;

#[test]
fn one_side_of_a_revision_is_a_conflict() {
    let mut site = Site::start(&[]);
    for source in [String::new(), site.data_dir()] {
        let renamed = site.write(&["SET draft letter", "DEL final", "RENAME draft final"]);
        let undo = |flags: &str| site.run(&format!("synod undo {renamed} {source} {flags}"));
        undo("--key final").shows(1, &format!("revision {renamed} also changed a key"));
        assert_eq!(site.revision(), renamed);

        // Restoring alone destroys nothing.
        undo("--key draft --dry-run").ok();
        undo("--key final --force --dry-run").ok();
        undo("").reports(0, "changed 2 keys");
    }
}

#[test]
fn key_of_an_import_or_pipeline_is_taken_back_alone() {
    let mut site = Site::start(&[]);
    let address = site.cluster.redis_address(1);
    let pipeline = |commands: &str| {
        format!(
            "exec 3<>/dev/tcp/{}/{}; printf '{commands}' >lines; cat lines >&3; head -n 3 <&3",
            address.ip(),
            address.port()
        )
    };
    for write in [
        r#"printf '{"key":"%s","value":"new"}\n' a b c >lines; synod import lines"#.to_owned(),
        pipeline(r"SET a new\r\nSET b new\r\nSET c new\r\n"),
        pipeline(r"SET a new EX 999\r\nDEL b\r\nSET c new\r\n"),
    ] {
        for source in [String::new(), site.data_dir()] {
            let written = site.write(&["MSET a old b old c old"]) + 1;
            site.run(&write).ok();
            assert_eq!(site.write(&["SET b later"]), written + 1, "they share a revision: {write}");

            let undo = |key: &str| site.run(&format!("synod undo {written} {source} --key {key}"));
            undo("a").reports(0, "changed 1 key");
            undo("b").shows(1, "changed again");
            assert_eq!(site.run("synod get a b c").stdout, "a\told\nb\tlater\nc\tnew\n");
        }
    }
}

#[test]
fn confined_undo_logs_no_refusal() {
    let mut secured = Secured::start(1, &["shop write=shop/"], &[]);
    secured.redis("shop", 1).must("SET shop/text a");
    secured.synod("shop", "undo 1 --prefix shop/").run().reports(0, "changed 1 key");

    // This refusal is logged after any of the undo.
    secured.synod("shop", "get other").run().reports(3, "may not read");
    secured.cluster.wait_for_line(&["may not read"]);
    assert_eq!(secured.cluster.count_lines(&["may not read all keys"]), 0);
}

#[test]
fn transfer_is_not_taken_back_for_one_account() {
    let mut site = Site::start(&[]);
    let transfer = site.write(&["MSET ann 100 bob 100", "MSET ann 70 bob 130"]);
    site.write(&["INCRBY bob 5"]);
    assert_eq!(
        actions(&site.run(&format!("synod undo {transfer}")).shows(1, "changed again").stdout),
        ["conflict bob"]
    );
    assert_eq!(site.run("synod get ann").stdout, "70\n");
}

#[test]
fn user_who_cannot_see_the_other_side_needs_force_to_delete_a_collection() {
    let secured = Secured::start(1, &["shop write=shop/"], &[]);
    let mut redis = secured.redis("shop", 1);
    redis.must("RPUSH shop/draft a");
    redis.must("RENAME shop/draft shop/list");
    redis.must("SET shop/text a");

    let undo = |words: &str| secured.synod("shop", &format!("undo --prefix shop/ {words}")).run();
    undo("2").shows(1, "a key that you may not read");
    undo("3").ok();
    undo("2 --force").reports(0, "changed 2 keys");
}

#[test]
fn missing_right_is_found_before_the_first_write() {
    let secured = Secured::start(1, &["owner write", "shop read write=a/"], &[]);
    let mut owner = secured.redis("owner", 1);
    for command in ["SET a/text 1", "RPUSH b/list x", "DEL a/text b/list"] {
        owner.must(command);
    }

    secured.synod("shop", "undo 3").run().reports(1, "--partial skips such keys");
    assert_eq!(owner.ask("DBSIZE"), ":0");
}

#[test]
fn busy_bitmap_is_not_downloaded() {
    let mut site = Site::start(&[]);
    let edit = |site: &mut Site| {
        for bit in 0..100 {
            site.redis.must(&format!("SETBIT seen {} 1", 9_999_999 - bit));
        }
    };

    // The bitmap lies between the two keys, and between their changes.
    let deleted = site.write(&["MSET config a user ann", "DEL config user"]);
    edit(&mut site);
    site.write(&["MSET config b user bob"]);
    let (undo, bytes) = site.undo_measured(&format!("{deleted} --force"));
    undo.reports(0, "changed 2 keys");
    assert!(bytes < 40 << 20, "{bytes} bytes, and the edits have 250 MB");

    let listed = site.run("synod history seen --keys-only --long | tail -n 1").ok().stdout;
    assert_eq!(listed, format!("{}\t-\t-\tput\tseen\n", deleted + 100));
    let watched = site.run("synod --output json watch seen --keys-only --initial | head -n 1").ok().json();
    assert!(watched["key"] == "seen" && watched.get("value").is_none(), "{watched}");
}
