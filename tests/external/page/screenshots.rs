//! The scenes of the manual's screenshots, which `RECORD=1 make test-page` records. The tests of the rescue and of the story's
//! chapters take two more.

use super::browser::Browser;
use super::keys::{API, click, wait_for_text};
use super::{ask, open, press};
use crate::support::process::Process;
use crate::support::{PATIENCE, client, start_default_cluster};
use serde_json::json;
use std::process::Stdio;

#[test]
fn the_tour_follows_a_write() {
    let mut cluster = start_default_cluster(3, &["--allow-faults", "--election-timeout", "2s"]);
    let follower = cluster.wait_for_leader() % 3 + 1;
    let mut browser = Browser::start(&[]);
    browser.resize(1366, 768);
    open(&mut browser, &cluster, follower);
    wait_for_text(&mut browser, "health", "Healthy");
    press(&mut browser, 1);
    wait_for_text(&mut browser, "detail", "put color");
    // The sparklines need a few samples.
    browser.wait_for("document.querySelector('.plots path').getAttribute('d').split('L').length > 4");
    browser.screenshot("page-write.png");
}

#[test]
fn the_value_and_its_history_have_most_of_the_window() {
    let mut cluster = start_default_cluster(1, &API);
    let mut client = client(&cluster.addresses(), PATIENCE);
    for (items, timeout, currencies) in [
        (20, "60s", json!(["EUR", "USD"])),
        (50, "60s", json!(["EUR", "GBP", "USD"])),
        (50, "30s", json!(["EUR", "GBP", "USD"])),
    ] {
        let limits = json!({
            "cart_items_max": items, "checkout_timeout": timeout, "currencies": currencies, "free_shipping_from": 40,
            "payment": { "provider": "cards", "retries": 3 },
        });
        client.put("config/shop/limits", limits.to_string()).expect("it is written");
    }
    for line in ["put config/shop/theme dark", "put config/mail/host mail1", "put config/maintenance on --ttl 1h"] {
        ask(&mut cluster, line);
    }
    let mut browser = Browser::start(&[]);
    browser.resize(1366, 768);
    browser.open(&format!("http://{}/#keys/config/shop/limits", cluster.nodes.debug_address(1)));
    let mut contenders = Vec::new();
    for (holder, shown) in [("db1", "Held by db1"), ("db2", "db2 waits")] {
        let mut synod = cluster.synod(["lock", "nightly", "--holder", holder, "--wait", "60s", "--", "cat"]);
        contenders.push(Process::spawn(synod.stdin(Stdio::piped())));
        wait_for_text(&mut browser, "locks", shown);
    }
    wait_for_text(&mut browser, "tree", "lock-queue/");
    click(&mut browser, "show-changes");
    wait_for_text(&mut browser, "changes-note", "3 changes");
    let boxes =
        "['value', 'changes', 'key-name', 'delete'].map((id) => document.getElementById(id).getBoundingClientRect())";
    let sizes = browser.eval(&format!("{boxes}.slice(0, 2).flatMap((box) => [box.width, box.height])"));
    assert!(sizes.as_array().expect("a list").iter().all(|size| size.as_f64() > Some(450.0)), "{sizes}");
    browser.screenshot("page-keys.png");

    browser.resize(390, 844);
    assert_eq!(browser.eval("document.documentElement.scrollWidth"), 390);
    assert_eq!(browser.eval(&format!("{boxes}[3].top < {boxes}[2].bottom")), true, "Delete is beside the key's name");
}
