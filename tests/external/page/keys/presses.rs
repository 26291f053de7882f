//! A button acts once for each press, and stays under the pointer.

use super::risks::question;
use super::{API, API_AND_REDIS, click, delay_writes, select, start, synod, wait_for_text};
use crate::page::browser::Browser;
use crate::support::redis::Redis;
use serde_json::json;

/// Double-clicks a button. The second click comes when the output with this id has the outcome of the first.
fn double_click(browser: &mut Browser, button: &str, output: &str, outcome: &str) {
    browser.wait_for(&format!("!{button}.disabled"));
    let has_ended = format!("document.getElementById({output:?}).value.includes({outcome:?})");
    browser.double_click(button, &format!("{has_ended} && !{button}?.ariaDisabled"));
    assert_eq!(browser.eval(&has_ended), true, "the second click has started something");
}

fn by_id(id: &str) -> String {
    format!("document.getElementById({id:?})")
}

#[test]
fn double_click_acts_once() {
    let (cluster, mut browser) = start(&API);
    synod(&cluster, "put count 41 --ttl 1h");
    select(&mut browser, "count");
    delay_writes(&mut browser);
    browser.eval("release()");

    double_click(&mut browser, &by_id("persist"), "outcome", "does not expire");
    double_click(&mut browser, &by_id("increment"), "outcome", "Incremented");
    browser.type_into("ttl", "1h");
    double_click(&mut browser, &by_id("expire"), "outcome", "expires in");
    click(&mut browser, "show-changes");
    double_click(&mut browser, "document.querySelector('#changes button')", "outcome", "Restored");

    assert_eq!(browser.eval("writes"), 4);
    assert_eq!(synod(&cluster, "get count"), "42\n");
    assert_eq!(browser.complaints(), [""; 0]);
}

#[test]
fn button_waits_for_its_action() {
    let (cluster, mut browser) = start(&API);
    delay_writes(&mut browser);
    click(&mut browser, "new-lease");
    browser.type_into("lease-ttl", "1h");
    click(&mut browser, "grant");
    browser.wait_for("writes === 1");

    browser.eval("document.getElementById('grant').click()");
    browser.press_key("Enter");
    assert_eq!(browser.eval("release(); writes"), 1);
    wait_for_text(&mut browser, "lease-outcome", "Granted");
    assert_eq!(synod(&cluster, "lease list").lines().count(), 1);
}

#[test]
fn held_enter_acts_once() {
    let (cluster, mut browser) = start(&API);
    synod(&cluster, "put count 41");
    select(&mut browser, "count");
    browser.type_into("ttl", "1h");
    browser.press_key("Enter");
    wait_for_text(&mut browser, "outcome", "expires in");
    browser.wait_for("!document.getElementById('expire').ariaDisabled");

    browser.call("Input.dispatchKeyEvent", json!({ "type": "keyDown", "key": "Enter", "autoRepeat": true }));
    assert_eq!(browser.eval("document.getElementById('outcome').value"), "The key expires in 1h.");
}

#[test]
fn double_click_asks_once() {
    let (cluster, mut browser) = start(&API);
    for line in ["lease grant 1h --id web", "put address 10.0.0.1 --lease web", "put app/mode fast"] {
        synod(&cluster, line);
    }
    select(&mut browser, "address");
    browser.eval("document.querySelector('#key-facts button').click()");
    browser.type_into("prefix", "app/");

    for (id, output, outcome) in
        [("revoke", "lease-outcome", "Revoked"), ("delete-prefix", "prefix-outcome", "Deleted 1")]
    {
        let button = by_id(id);
        browser.wait_for(&format!("{button}.checkVisibility() && !{button}.disabled"));
        // Both clicks come before the question.
        browser.eval(&format!("{button}.click(); {button}.click()"));
        question(&mut browser);
        click(&mut browser, "confirm-yes");
        wait_for_text(&mut browser, output, outcome);
        assert_eq!(browser.eval("document.getElementById('confirm').open"), false);
    }
    assert_eq!(browser.eval("document.getElementById('late-failure').hidden"), true);
}

#[test]
fn buttons_keep_their_places() {
    let (cluster, mut browser) = start(&API_AND_REDIS);
    let places = "['new-key', 'count', 'show-deleted', 'delete-prefix', 'show-changes', 'delete', 'save', 'discard',
            'increment', 'expire', 'persist']
        .map((id) => [id, document.getElementById(id).getBoundingClientRect()])
        .map(([id, box]) => `${id} ${Math.round(box.x + scrollX)} ${Math.round(box.y + scrollY)}`)";

    for (width, key) in [(1280, "wide"), (375, "narrow")] {
        browser.resize(width, 800);
        synod(&cluster, &format!("put {key} 41 --ttl 1h"));
        select(&mut browser, key);
        let first = browser.eval(places);
        let expect = |browser: &mut Browser, id: &str, text: &str| {
            wait_for_text(browser, id, text);
            assert_eq!(browser.eval(places), first, "with {text:?}");
        };

        click(&mut browser, "persist");
        expect(&mut browser, "key-facts", "none");
        browser.type_into("value", "mine");
        synod(&cluster, &format!("put {key} theirs"));
        expect(&mut browser, "conflict", "theirs");
        click(&mut browser, "discard");
        click(&mut browser, "delete");
        expect(&mut browser, "key-facts", "does not exist");

        Redis::connect(cluster.redis_address(1)).must(&format!("RPUSH {key} one"));
        expect(&mut browser, "elements", "one");
        synod(&cluster, &format!("put lock/{key} ann"));
        expect(&mut browser, "locks", key);
    }
}
