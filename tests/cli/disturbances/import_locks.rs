//! `synod import` of keys below `lock/` and `lock-queue/`, while locks are held or being taken.

use super::gate;
use super::site::Site;
use crate::support::run::Run;
use crate::support::secured::Secured;
use crate::support::{self, PATIENCE};
use serde_json::{Value, json};
use std::time::Duration;
use synod_client::blocking::Client;
use synod_proto::kv::{Action, Txn};

const LEFT_OUT: &str = "left out 1 key of held locks";
/// Every value and element in the files has this text.
const SAVED: &str = "saved";

/// A line for each way in which the import writes a key.
fn lines(key: &str) -> [Value; 6] {
    let long = SAVED.repeat(60_000);
    [
        json!({ "key": key, "value": SAVED, "ttl_ms": 900_000 }),
        json!({ "key": key, "value": long }),
        json!({ "key": key, "type": "set", "elements": [SAVED] }),
        json!({ "key": key, "type": "hash", "elements": [["field", SAVED, 900_000]] }),
        json!({ "key": key, "type": "list", "elements": [SAVED] }),
        json!({ "key": key, "type": "list", "elements": [long, long] }),
    ]
}

fn client(site: &Site) -> Client {
    support::client(&site.cluster.addresses(), PATIENCE)
}

fn hold(client: &mut Client, key: &'static str) {
    let actions = [Action::grant(key, Duration::from_secs(900)), Action::put_with_lease(key, "holder", key)];
    client.txn(Txn::default().then(actions)).expect("the cluster answers");
}

#[track_caller]
fn assert_held(site: &Site, key: &str) {
    assert_eq!(site.run(&format!("synod get {key}")).stdout, "holder\n");
    site.run(&format!("synod lease keys {key}")).shows(0, key);
}

fn is_saved(frame: &[u8]) -> bool {
    frame.windows(SAVED.len()).any(|bytes| bytes == SAVED.as_bytes())
}

#[test]
fn held_lock_is_left_out() {
    let site = Site::start(1, &[]);
    hold(&mut client(&site), "lock/job");
    for line in lines("lock/job") {
        for flags in ["", "--if-absent", "--merge"] {
            let ran = site.shell(&format!("synod import {flags} -")).run_with(line.to_string());
            ran.reports(0, LEFT_OUT).shows(0, "imported 0 lines, kept 1 existing key");
        }
    }
    assert_held(&site, "lock/job");
}

#[test]
fn key_of_a_dump_does_not_replace_a_lock() {
    let site = Site::start(1, &[]);
    hold(&mut client(&site), "lock/job");
    // One string, and a checksum of 0, which is not checked.
    let dump = b"REDIS0009\x00\x08lock/job\x05saved\xff\0\0\0\0\0\0\0\0";
    site.shell("synod import -").run_with(dump).reports(0, LEFT_OUT);
    assert_held(&site, "lock/job");
}

#[test]
fn export_comes_back_without_holders_and_waiters() {
    let site = Site::start(1, &[]);
    for key in ["lock/job", "lock-queue/job/1", "session"] {
        hold(&mut client(&site), key);
    }
    let ran =
        site.run("synod export | sed s/holder/saved/ | synod import --output json -").reports(0, "left out 2 keys");
    assert_eq!([&ran.json()["count"], &ran.json()["lock_keys_left_out"]], [1, 2]);
    assert_eq!(site.run("synod get session").stdout, "saved\n");
    assert_held(&site, "lock/job");
    assert_held(&site, "lock-queue/job/1");
}

#[test]
fn key_without_a_lease_is_written() {
    let site = Site::start(1, &[]);
    // The first line finds no key, the second one a key with a TTL, and the others what their predecessor has left.
    for line in lines("lock/job") {
        let ran = site.shell("synod import -").run_with(line.to_string()).shows(0, "imported 1 line\n");
        assert_eq!(ran.stderr, "");
        site.run("synod stat lock/job").shows(0, line["type"].as_str().unwrap_or("string"));
    }

    let line = lines("lock/job")[0].to_string();
    assert_eq!(site.shell("synod import --if-absent -").run_with(line).shows(0, "kept 1 existing key").stderr, "");
}

#[test]
fn lock_taken_after_the_look_is_left_out() {
    let site = Site::start(1, &[]);
    let [string, ..] = lines("lock/job");
    let cases = lines("lock/job").map(|line| ("synod del lock/job", line));
    for (before, line) in cases.into_iter().chain([("synod put lock/job done", string)]) {
        site.run(before);
        let mut holder = Some(client(&site));
        let proxy = gate::filter(site.cluster.address(1), move |frame| {
            if let Some(mut holder) = holder.take_if(|_| is_saved(frame)) {
                hold(&mut holder, "lock/job");
            }
            true
        });

        site.shell(&format!("synod --endpoints {proxy} import -")).run_with(line.to_string()).reports(0, LEFT_OUT);
        assert_held(&site, "lock/job");
        site.run("synod lease revoke lock/job").ok();
    }
}

#[test]
fn key_that_keeps_changing_is_left_out() {
    let site = Site::start(1, &[]);
    let mut other = client(&site);
    let proxy = gate::filter(site.cluster.address(1), move |_| other.put("lock/job", "busy").is_ok());
    let line = lines("lock/job")[0].to_string();
    site.shell(&format!("synod --endpoints {proxy} import -")).run_with(line).reports(0, LEFT_OUT);
}

#[test]
fn look_needs_only_the_right_to_write_the_key() {
    let secured = Secured::start(1, &["shop write=lock/a write=lock/c"], &[]);
    let lease = secured.cluster.synod(["lease", "grant", "15m"]).run().ok().stdout;
    secured.cluster.synod(["put", "lock/a", "holder", "--lease", lease.trim()]).run().ok();

    let file = format!("{}\n{}\n", lines("lock/a")[0], lines("lock/c")[0]);
    let ran = secured.synod("shop", "--timeout 30s import -").run_with(file);
    ran.reports(0, LEFT_OUT).shows(0, "imported 1 line, kept 1 existing key");
    assert_eq!(secured.synod("shop", "get lock/a").run().stdout, "holder\n");
}
