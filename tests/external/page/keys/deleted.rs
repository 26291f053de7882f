//! The way from a search to the history of a deleted key.

use super::risks::restore;
use super::{API, API_AND_REDIS, click, select, start, synod, wait_for_text};
use crate::page::browser::Browser;
use crate::support::redis::Redis;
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
