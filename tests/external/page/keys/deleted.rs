//! The ways back to a deleted key: from a search to its history, and by the undo that the page shows.

use super::risks::{ask_to_delete_prefix, restore};
use super::{API, API_AND_REDIS, click, run_shown_undo, select, start, synod, wait_for_text};
use crate::page::browser::Browser;
use crate::support::redis::Redis;
use crate::support::{PATIENCE, client};
use serde_json::{Value, json};

fn deleted_keys(browser: &mut Browser) -> Value {
    browser.press_key("Enter");
    click(browser, "show-deleted");
    browser.wait_for("document.getElementById('deleted-outcome').className === 'done'");
    browser.eval("[...document.querySelectorAll('#deleted-keys button')].map((link) => link.textContent)")
}

#[test]
fn search_leads_to_a_deleted_key() {
    let (cluster, mut browser) = start(&API);
    for key in ["h/Gone", "h/back", "h/lost", "x/gone"] {
        synod(&cluster, &format!("put {key} precious"));
        synod(&cluster, &format!("del {key}"));
    }
    synod(&cluster, "put h/back again");
    synod(&cluster, "put unrelated 1");

    browser.type_into("prefix", "h/");
    assert_eq!(deleted_keys(&mut browser), json!(["h/lost", "h/Gone"]));
    browser.type_into("contains", "gone");
    assert_eq!(deleted_keys(&mut browser), json!(["h/Gone"]));

    browser.eval("document.querySelector('#deleted-keys button').click()");
    wait_for_text(&mut browser, "changes", "precious");
    restore(&mut browser);
    wait_for_text(&mut browser, "outcome", "Restored");
    assert_eq!(synod(&cluster, "get h/Gone"), "precious\n");
    assert_eq!(browser.complaints(), [""; 0]);
}

/// A flush makes all keys absent at once, but their deletes follow in several revisions.
#[test]
fn late_key_of_a_flush_is_restored() {
    let (cluster, mut browser) = start(&API_AND_REDIS);
    let mut redis = Redis::connect(cluster.redis_address(1));
    for batch in 0..4 {
        let pairs = Vec::from_iter((0..400).map(|at| format!("k{:04} old", batch * 400 + at)));
        redis.must(&format!("MSET {}", pairs.join(" ")));
    }
    redis.must("FLUSHALL");

    browser.type_into("prefix", "k");
    assert_eq!(deleted_keys(&mut browser).as_array().map(Vec::len), Some(100));
    for key in ["k0000", "k1599"] {
        select(&mut browser, key);
        restore(&mut browser);
        wait_for_text(&mut browser, "outcome", "Restored");
        assert_eq!(synod(&cluster, &format!("get {key}")), "old\n");
    }
}

#[test]
fn empty_history_has_a_reason() {
    let (cluster, mut browser) = start(&[&API[..], &["--history-bytes", "64KiB"]].concat());
    synod(&cluster, "put gone precious");
    synod(&cluster, "del gone");
    let mut client = client(&cluster.addresses(), PATIENCE);
    for _ in 0..20 {
        client.put("filler", vec![b'x'; 10_000]).expect("it is written");
    }

    select(&mut browser, "gone");
    click(&mut browser, "show-changes");
    wait_for_text(&mut browser, "changes-note", "0 changes");
    wait_for_text(&mut browser, "history", "no longer has the values");
}

#[test]
fn history_of_a_deleted_collection_shows_its_undo() {
    let (cluster, mut browser) = start(&API_AND_REDIS);
    let mut redis = Redis::connect(cluster.redis_address(1));
    redis.must("RPUSH jobs one");
    redis.must("DEL jobs");

    select(&mut browser, "jobs");
    click(&mut browser, "show-changes");
    run_shown_undo(&mut browser, "changes", &cluster.synod([""; 0]));
    assert_eq!(redis.whole_reply(&["LINDEX", "jobs", "0"]), "$3\r\none\r\n");
}

#[test]
fn large_prefix_delete_shows_its_undo() {
    let (cluster, mut browser) = start(&API_AND_REDIS);
    let mut redis = Redis::connect(cluster.redis_address(1));
    for batch in 0..3 {
        let pairs = Vec::from_iter((0..400).map(|at| format!("k/{:04} old", batch * 400 + at)));
        redis.must(&format!("MSET {}", pairs.join(" ")));
    }

    ask_to_delete_prefix(&mut browser, "k/");
    click(&mut browser, "confirm-yes");
    wait_for_text(&mut browser, "prefix-outcome", "Deleted 1,200 keys");
    run_shown_undo(&mut browser, "prefix-outcome", &cluster.synod([""; 0]));
    assert_eq!(synod(&cluster, "list k/").lines().count(), 1_200);
}

#[test]
fn shown_undo_quotes_its_key() {
    let (cluster, mut browser) = start(&API);
    let mut client = client(&cluster.addresses(), PATIENCE);
    let keys: [(&[u8], &str); 3] =
        [(b"-a  'b' $c\\", "-a%20%20'b'%20$c%5c"), (b"b'\n\xffa", "b'%0a%ffa"), (b"c\0d", "c%00d")];
    for (key, address) in keys {
        let version = client.put(key, "old").expect("it is written");
        browser.eval(&format!("location.hash = {}", json!(format!("#keys/{address}"))));
        wait_for_text(&mut browser, "key-facts", &format!("created at {version}"));
        click(&mut browser, "delete");
        wait_for_text(&mut browser, "outcome", if key.contains(&0) { "--prefix" } else { "--key" });
        run_shown_undo(&mut browser, "outcome", &cluster.synod([""; 0]));
        assert_eq!(client.get(key).expect("it is read").expect("it is back").value, "old");
    }
}
