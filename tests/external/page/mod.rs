//! The page of the debug port in a real browser: `make test-page`.

mod browser;
mod foreign_sites;
mod playground;

use crate::support::{TLS, TestCluster, start_cluster};
use browser::Browser;
use serde_json::{Value, json};
use std::process::Command;
use std::time::Duration;

/// A key that would change the title of the page if it were read as HTML.
const KEY: &str = "<img src=x onerror=document.title='broken'>";

fn open(browser: &mut Browser, cluster: &TestCluster, node: u16) {
    browser.open(&format!("http://{}/", cluster.nodes.debug_address(node)));
}

/// The reply of node 1, which may take some tries on a busy machine.
fn ask(cluster: &mut TestCluster, line: &str) -> String {
    let mut reply = None;
    cluster.wait_until(Duration::from_secs(30), |nodes| {
        reply = nodes.ask(1, line).ok();
        reply.is_some()
    });
    reply.expect("the node answers")
}

/// Presses a button of the tour.
fn press(browser: &mut Browser, name: &str) {
    let button =
        format!("[...document.querySelectorAll('#try button')].find((button) => button.textContent === {name:?})");
    browser.wait_for(&format!("{button}.checkVisibility() && !{button}.disabled"));
    browser.eval(&format!("{button}.click()"));
}

#[test]
fn the_page_shows_the_leader_and_follows_a_write_and_a_dead_node() {
    let mut cluster = start_cluster(3, &["--allow-faults"]);
    let leader = cluster.wait_for_leader();
    let node = if leader == 1 { 2 } else { 1 };
    let mut browser = Browser::start(&[]);
    open(&mut browser, &cluster, node);
    browser.wait_for(&format!(
        "document.getElementById('map-caption').textContent.startsWith('Node {leader} leads')"
    ));

    // The write goes from the client to a follower, to the leader, and to all others.
    browser.eval(&format!("document.getElementById('field-0-key').value = {KEY:?}"));
    press(&mut browser, "Write");
    browser.wait_for(&format!(
        "document.querySelector('#detail h3').textContent === {:?}",
        format!("put {KEY}")
    ));
    let drawn = browser.eval(
        "[...document.querySelectorAll('#drawing .choice:not(.dim) .pill-text')]
            .sort((a, b) => a.getBoundingClientRect().y - b.getBoundingClientRect().y)
            .map((label) => label.textContent.split(' ')[0])",
    );
    let names: Vec<&str> = drawn
        .as_array()
        .expect("labels")
        .iter()
        .filter_map(Value::as_str)
        .collect();
    let (steps, votes) = names.split_at(names.len().min(3));
    assert_eq!(steps, ["put", "FORWARD", "ACCEPT"], "{names:?}");
    assert_eq!(votes.iter().filter(|name| **name == "ACCEPTED").count(), 2, "{names:?}");
    assert!(votes.contains(&"FORWARD_REPLY"), "{names:?}");

    assert_eq!(
        browser.eval("[document.title, document.images.length]"),
        json!(["Synod", 0])
    );
    assert_eq!(browser.complaints(), [""; 0]);

    cluster.nodes.kill_node(node);
    let address = browser.wait_for("document.querySelector('#gone:not([hidden]) a').href");
    browser.open(address.as_str().expect("a link"));
    browser.wait_for("document.getElementById('state-text').textContent.startsWith('Seen from node')");
    browser.wait_for(&format!("document.querySelector('[data-node=\"{node}\"].down')"));
}

#[test]
fn the_page_fits_a_phone_and_the_keyboard_and_changes_nothing_without_permission() {
    let mut cluster = start_cluster(3, &[]);
    let mut browser = Browser::start(&[]);
    let phone = json!({ "width": 360, "height": 740, "deviceScaleFactor": 2, "mobile": true });
    browser.call("Emulation.setDeviceMetricsOverride", phone);
    open(&mut browser, &cluster, 1);
    browser.wait_for("document.querySelector('#no-faults:not([hidden])').textContent.includes('--allow-faults')");
    assert_eq!(
        browser.eval("document.querySelectorAll('#try form button:enabled').length"),
        0
    );
    assert_eq!(browser.eval("document.documentElement.scrollWidth"), 360);

    ask(&mut cluster, "put color blue");
    browser.wait_for("document.querySelector('#requests option[value=\"0\"]')");
    browser.eval("document.getElementById('diagram').focus()");
    for kind in ["keyDown", "keyUp"] {
        browser.call(
            "Input.dispatchKeyEvent",
            json!({ "type": kind, "key": "ArrowUp", "code": "ArrowUp" }),
        );
    }
    browser.wait_for("document.querySelector('#detail h3').textContent");
    let chosen = browser.eval("document.querySelector('#chosen[role=option]').getAttribute('aria-label')");
    assert_eq!(chosen, browser.eval("document.querySelector('#detail h3').textContent"));
}

#[test]
fn with_users_the_page_asks_for_an_admin_and_keeps_the_secret_to_itself() {
    let directory = tempfile::tempdir().expect("the system has room for a directory");
    let users = directory.path().join("users");
    let add = |words: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_synod"));
        let output = command
            .args(["user", "add"])
            .args(words)
            .arg("--users")
            .arg(&users)
            .output();
        let output = output.expect("synod runs");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).expect("text").trim().to_owned()
    };
    add(&["--no-secret", "admin", "admin"]);
    let (shop, ops) = (add(&["shop", "write=shop/"]), add(&["ops", "admin"]));
    let cluster = start_cluster(1, &[TLS, "--users", users.to_str().expect("a path in text")]);
    let mut browser = Browser::start(&[]);
    open(&mut browser, &cluster, 1);
    let mut enter = |secret: &str, then: &str| {
        browser.wait_for("document.getElementById('secret').checkVisibility()");
        assert_eq!(browser.eval("document.getElementById('main').hidden"), true);
        browser.eval(&format!("document.getElementById('secret').value = {secret:?}"));
        browser.eval("document.querySelector('#door button').click()");
        browser.wait_for(then);
    };
    enter(
        &shop,
        "document.getElementById('door-problem').textContent.includes('admin')",
    );
    enter(&ops, "!document.getElementById('main').hidden");
    browser.wait_for("document.getElementById('map-caption').textContent.startsWith('Node 1 leads')");
    let kept = "[localStorage.length, sessionStorage.length, document.cookie, location.href.includes('syn_')]";
    assert_eq!(browser.eval(kept), json!([0, 0, "", false]));
}

#[test]
fn the_page_follows_a_change_of_members() {
    let mut cluster = start_cluster(3, &[]);
    let mut browser = Browser::start(&[]);
    open(&mut browser, &cluster, 1);
    ask(&mut cluster, "put color blue");
    browser.wait_for("document.querySelector('[data-node=\"3\"]')");
    let mut synod = Command::new(env!("CARGO_BIN_EXE_synod"));
    synod.args(["members", "remove", "3"]).envs(cluster.variables());
    // On a busy machine, a voter may not be current at the first try.
    assert!(cluster.wait_until(Duration::from_secs(30), |_| {
        synod.status().expect("synod runs").success()
    }));
    browser.wait_for("document.getElementById('map-caption').textContent.includes('at ballot 2:')");
    browser.wait_for("[...document.querySelectorAll('#nodes > li')].map((card) => card.dataset.node).join() === '1,2'");
    browser.wait_for(
        "[...document.querySelectorAll('[role=rowheader]')].map((row) => row.textContent).join() === 'n1,n2'",
    );
    assert_eq!(
        browser.eval("/NaN|undefined/.test(document.getElementById('drawing').innerHTML)"),
        false
    );
    assert_eq!(browser.complaints(), [""; 0]);
}
