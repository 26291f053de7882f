//! When the key browser asks before a change, when it refuses one, and whether `synod undo` agrees.

use super::{API, API_AND_REDIS, click, rows_are, run_shown_undo, select, start, synod, wait_for_text};
use crate::page::browser::Browser;
use crate::support::process::Process;
use crate::support::redis::Redis;
use crate::support::run::Run;
use crate::support::{PATIENCE, TestCluster, client};
use std::process::Stdio;

const BREAKS_LOCK: &str = "This breaks the lock";
const NO_UNDO: &str = "synod undo cannot";

/// Waits for the question, and returns its text.
pub(super) fn question(browser: &mut Browser) -> String {
    browser.wait_for("document.getElementById('confirm').open");
    browser.eval("document.getElementById('confirm-text').textContent").as_str().expect("text").into()
}

/// Waits for a question with this warning, and presses the button with this id.
fn answer(browser: &mut Browser, warning: &str, button: &str) {
    let text = question(browser);
    assert!(text.contains(warning), "{text}");
    click(browser, button);
}

pub(super) fn ask_to_delete_prefix(browser: &mut Browser, prefix: &str) -> String {
    browser.type_into("prefix", prefix);
    browser.press_key("Enter");
    click(browser, "delete-prefix");
    question(browser)
}

/// Presses *Restore* at the newest change that has it.
pub(super) fn restore(browser: &mut Browser) {
    click(browser, "show-changes");
    wait_for_text(browser, "changes", "Restore version");
    browser.eval("document.querySelector('#changes button').click()");
}

/// Runs `synod undo` for the revision at the end of the outcome's first sentence.
fn undo_outcome(cluster: &TestCluster, browser: &mut Browser) {
    let revision = browser.eval(r"document.getElementById('outcome').value.match(/(\d+)\./)[1]");
    synod(cluster, &format!("undo {}", revision.as_str().expect("digits")));
}

/// Holds the lock `job` or waits for it, until the page shows `state`. The command ends with its input.
fn contend(cluster: &TestCluster, browser: &mut Browser, holder: &str, state: &str) -> Process {
    let mut synod = cluster.synod(["lock", "job", "--holder", holder, "--wait", "60s", "--", "cat"]);
    let contender = Process::spawn(synod.stdin(Stdio::piped()));
    wait_for_text(browser, "locks", state);
    contender
}

/// Takes the lock `job` with the lease `lock/job/1`, as an HTTP client would.
fn take_lock(cluster: &TestCluster) {
    synod(cluster, "lease grant 1h --id lock/job/1");
    synod(cluster, "put lock/job ann --lease lock/job/1");
}

fn ask_to_revoke_lease_of(browser: &mut Browser, key: &str) -> String {
    select(browser, key);
    browser.eval("document.querySelector('#key-facts button').click()");
    click(browser, "revoke");
    question(browser)
}

#[test]
fn reversible_changes_ask_nothing() {
    let (cluster, mut browser) = start(&API_AND_REDIS);
    let mut redis = Redis::connect(cluster.redis_address(1));
    redis.must("HSET hash field old");
    synod(&cluster, "put count 1");

    select(&mut browser, "hash");
    click(&mut browser, "delete");
    wait_for_text(&mut browser, "outcome", "Deleted");
    undo_outcome(&cluster, &mut browser);
    assert_eq!(redis.whole_reply(&["HGET", "hash", "field"]), "$3\r\nold\r\n");

    select(&mut browser, "count");
    browser.type_into("ttl", "1h");
    for (button, outcome) in [("expire", "expires in"), ("persist", "does not expire"), ("increment", "Incremented")] {
        click(&mut browser, button);
        wait_for_text(&mut browser, "outcome", outcome);
    }
    wait_for_text(&mut browser, "value", "2");
    click(&mut browser, "delete");
    wait_for_text(&mut browser, "outcome", "Deleted");
    undo_outcome(&cluster, &mut browser);
    assert_eq!(synod(&cluster, "get count"), "2\n");
}

#[test]
fn strings_beyond_the_history_get_a_warning() {
    let (cluster, mut browser) = start(&[&API[..], &["--history-bytes", "256KiB"]].concat());
    let mut client = client(&cluster.addresses(), PATIENCE);
    for (prefix, count) in [("few", 20), ("many", 30)] {
        for number in 0..count {
            client.put(format!("{prefix}/{number}"), vec![b'x'; 10_000]).expect("it is written");
        }
    }

    assert!(!ask_to_delete_prefix(&mut browser, "few/").contains(NO_UNDO));
    click(&mut browser, "confirm-yes");
    wait_for_text(&mut browser, "prefix-outcome", "Deleted 20 keys");
    run_shown_undo(&mut browser, "prefix-outcome", &cluster.synod([""; 0]));
    assert_eq!(synod(&cluster, "list few/").lines().count(), 20);

    let last = client.put("marker", "2").expect("it is written");
    assert!(ask_to_delete_prefix(&mut browser, "many/").contains(NO_UNDO));
    click(&mut browser, "confirm-yes");
    wait_for_text(&mut browser, "prefix-outcome", "Deleted 30 keys");
    assert_eq!(browser.eval("document.getElementById('prefix-outcome').value.includes('undo')"), false);
    cluster.synod(["undo", &(last + 1).to_string()]).run();
    assert!(synod(&cluster, "list many/").lines().count() < 30, "the warning was false");
}

#[test]
fn without_a_history_every_loss_gets_a_warning() {
    let (cluster, mut browser) = start(&[&API[..], &["--history-bytes", "0"]].concat());
    select(&mut browser, "count");
    browser.type_into("value", "1");
    click(&mut browser, "save");
    wait_for_text(&mut browser, "outcome", "Saved");

    browser.type_into("ttl", "1h");
    for button in ["delete", "increment", "expire"] {
        click(&mut browser, button);
        answer(&mut browser, NO_UNDO, "confirm-no");
    }
    browser.type_into("value", "2");
    click(&mut browser, "save");
    answer(&mut browser, NO_UNDO, "confirm-no");
    assert_eq!(synod(&cluster, "get count"), "1\n");

    // The answer holds only for the version that the question was about.
    click(&mut browser, "discard");
    click(&mut browser, "delete");
    question(&mut browser);
    synod(&cluster, "put count newer");
    click(&mut browser, "confirm-yes");
    wait_for_text(&mut browser, "confirm", "newer");
    assert_eq!(synod(&cluster, "get count"), "newer\n");
    answer(&mut browser, NO_UNDO, "confirm-yes");
    browser.wait_for(&rows_are(&[]));
}

#[test]
fn collection_with_a_lease_gets_a_warning() {
    let (cluster, mut browser) = start(&API_AND_REDIS);
    Redis::connect(cluster.redis_address(1)).must("RPUSH jobs one");
    assert!(!ask_to_delete_prefix(&mut browser, "jo").contains(NO_UNDO));

    // A risk that arises while the question is open leads to another one.
    synod(&cluster, "lease grant 1h --id web");
    synod(&cluster, "lease attach web jobs");
    click(&mut browser, "confirm-yes");
    answer(&mut browser, NO_UNDO, "confirm-no");

    select(&mut browser, "jobs");
    click(&mut browser, "delete");
    answer(&mut browser, "cannot restore this list", "confirm-no");
}

#[test]
fn ttl_of_a_collection_gets_a_warning() {
    let (cluster, mut browser) = start(&API_AND_REDIS);
    Redis::connect(cluster.redis_address(1)).must("RPUSH jobs one");
    select(&mut browser, "jobs");
    browser.type_into("ttl", "1h");
    click(&mut browser, "expire");
    answer(&mut browser, NO_UNDO, "confirm-yes");
    wait_for_text(&mut browser, "key-facts", "59m");
    assert_ne!(cluster.synod(["undo", "2"]).run().parts().0, Some(0), "the warning was false");
}

#[test]
fn revoking_a_lease_gets_a_warning() {
    let (cluster, mut browser) = start(&API);
    synod(&cluster, "lease grant 1h --id web");
    synod(&cluster, "put address 10.0.0.1 --lease web");
    let text = ask_to_revoke_lease_of(&mut browser, "address");
    assert!(text.contains(NO_UNDO) && !text.contains("lock"), "{text}");
    click(&mut browser, "confirm-yes");
    wait_for_text(&mut browser, "lease-outcome", "deleted 1 key");
}

#[test]
fn restoring_a_string_over_a_hash_is_reversible() {
    let (cluster, mut browser) = start(&API_AND_REDIS);
    let mut redis = Redis::connect(cluster.redis_address(1));
    for line in ["SET key text", "DEL key", "HSET key field value"] {
        redis.must(line);
    }
    select(&mut browser, "key");
    restore(&mut browser);
    wait_for_text(&mut browser, "outcome", "Restored");
    assert_eq!(synod(&cluster, "get key"), "text\n");

    undo_outcome(&cluster, &mut browser);
    assert_eq!(redis.whole_reply(&["HGET", "key", "field"]), "$5\r\nvalue\r\n");
}

#[test]
fn changes_of_a_held_lock_get_a_warning() {
    let (cluster, mut browser) = start(&API);
    let _ann = contend(&cluster, &mut browser, "ann", "Held by ann");
    select(&mut browser, "lock/job");
    browser.type_into("value", "mine");
    for button in ["save", "delete"] {
        click(&mut browser, button);
        answer(&mut browser, BREAKS_LOCK, "confirm-no");
    }
    click(&mut browser, "discard");

    assert!(ask_to_revoke_lease_of(&mut browser, "lock/job").contains(BREAKS_LOCK));
    click(&mut browser, "confirm-no");
    assert!(ask_to_delete_prefix(&mut browser, "lo").contains(BREAKS_LOCK));
    click(&mut browser, "confirm-no");
    assert!(synod(&cluster, "get lock/job").starts_with("ann"));
}

#[test]
fn prefix_without_a_held_lock_breaks_none() {
    let (cluster, mut browser) = start(&API);
    take_lock(&cluster);
    synod(&cluster, "put lock/notes text");
    assert!(!ask_to_delete_prefix(&mut browser, "lock/n").contains(BREAKS_LOCK));
}

#[test]
fn revoking_a_waiter_breaks_no_lock() {
    let (cluster, mut browser) = start(&API);
    take_lock(&cluster);
    // The lease of an HTTP client is named like that of the holder while it waits.
    synod(&cluster, "lease grant 1h --id lock/job/2");
    synod(&cluster, "put lock-queue/job/2 zoe --lease lock/job/2");
    let text = ask_to_revoke_lease_of(&mut browser, "lock-queue/job/2");
    assert!(text.contains("loses its place") && !text.contains(BREAKS_LOCK), "{text}");
}

#[test]
fn ttl_of_a_held_lock_is_refused_at_once() {
    let (cluster, mut browser) = start(&API);
    take_lock(&cluster);
    select(&mut browser, "lock/job");
    click(&mut browser, "persist");
    wait_for_text(&mut browser, "outcome", "Not changed: only its owner");
}

#[test]
fn ended_lock_is_not_saved() {
    let (cluster, mut browser) = start(&API);
    take_lock(&cluster);
    select(&mut browser, "lock/job");
    browser.type_into("value", "mine");
    synod(&cluster, "lease revoke lock/job/1");
    click(&mut browser, "overwrite");
    wait_for_text(&mut browser, "outcome", "would block everyone");
    assert_eq!(synod(&cluster, "list lock/"), "");
}

#[test]
fn restoring_a_lock_is_refused_at_once() {
    let (cluster, mut browser) = start(&API);
    take_lock(&cluster);
    synod(&cluster, "del lock/job");
    select(&mut browser, "lock/job");
    restore(&mut browser);
    wait_for_text(&mut browser, "outcome", "Not restored: only its holder");
}

#[test]
fn plain_key_among_the_locks_is_restored() {
    let (cluster, mut browser) = start(&API);
    for (key, change) in [("lock/changed", "put lock/changed new"), ("lock/deleted", "del lock/deleted")] {
        synod(&cluster, &format!("put {key} old"));
        synod(&cluster, change);
        select(&mut browser, key);
        restore(&mut browser);
        wait_for_text(&mut browser, "outcome", "Restored");
        assert_eq!(synod(&cluster, &format!("get {key}")), "old\n");
    }
}

#[test]
fn restoring_a_plain_key_over_a_held_lock_gets_a_warning() {
    let (cluster, mut browser) = start(&API);
    synod(&cluster, "put lock/job notes");
    take_lock(&cluster);
    select(&mut browser, "lock/job");
    restore(&mut browser);
    answer(&mut browser, BREAKS_LOCK, "confirm-no");
}

#[test]
fn restoring_an_ended_lease_is_refused_at_once() {
    let (cluster, mut browser) = start(&API);
    for line in ["lease grant 1h --id web", "put address 10.0.0.1 --lease web", "lease revoke web"] {
        synod(&cluster, line);
    }
    select(&mut browser, "address");
    restore(&mut browser);
    wait_for_text(&mut browser, "outcome", "Not restored: the lease of that version has ended");
}
