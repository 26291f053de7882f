//! The cluster view.

mod links;
mod log;
mod members;
mod record;
mod tour;

use super::browser::Browser;
use super::{KEY, ask, open, press};
use crate::support::{TestCluster, start_cluster, start_default_cluster};
use serde_json::{Value, json};
use std::process::Command;
use std::time::Duration;

/// The second lines of all labels in the diagram.
const VALUES: &str = "[...document.querySelectorAll('#drawing .pill-text.value')].map((line) => line.textContent)";

/// The requests under *Follow*, the newest first, without their durations.
const FOLLOWED: &str =
    "[...document.querySelectorAll('#requests option')].slice(1).map((option) => option.textContent.split(',')[0])";

/// A browser that shows the page of a node, once that has a leader.
fn watch(cluster: &TestCluster, node: u16) -> Browser {
    let mut browser = Browser::start(&[]);
    open(&mut browser, cluster, node);
    browser.wait_for("document.getElementById('map-caption').textContent.includes('leads at')");
    browser
}

/// Runs these statements on each `trace` before the page gets it. They may `await`.
fn alter_traces(browser: &mut Browser, statements: &str) {
    browser.eval(&format!(
        "window.realJson ??= Response.prototype.json;
        Response.prototype.json = async function () {{
            const trace = await realJson.call(this);
            if (trace.viewpoint) {{ {statements} }}
            return trace;
        }}; true"
    ));
}

/// Presses *Pause* or *Resume*.
fn toggle_pause(browser: &mut Browser) {
    browser.eval("document.getElementById('pause').click()");
}

/// Waits until the card of a node names this role.
fn wait_for_role(browser: &mut Browser, node: u16, role: &str) {
    browser.wait_for(&format!("document.querySelector('[data-node=\"{node}\"] .role').textContent === {role:?}"));
}

/// Selects a request under *Follow*, such as `put color`.
fn follow(browser: &mut Browser, name: &str) {
    browser.wait_for(&format!(
        "{FOLLOWED}.includes({name:?}) && ((list) => {{
            list.selectedIndex = 1 + {FOLLOWED}.indexOf({name:?});
            return list.dispatchEvent(new Event('change'));
        }})(document.getElementById('requests'))"
    ));
    browser.wait_for(&format!("document.querySelector('#detail h2').textContent === {name:?}"));
}

/// An expression for the fields of the detail panel, by name.
const FIELDS: &str = "Object.fromEntries([...document.querySelectorAll('#detail dt')]
    .map((name) => [name.textContent, name.nextSibling.textContent]))";

#[test]
fn the_page_shows_the_leader_and_follows_a_write_and_a_dead_node() {
    let mut cluster = start_default_cluster(3, &["--allow-faults"]);
    let leader = cluster.wait_for_leader();
    let node = if leader == 1 { 2 } else { 1 };
    let mut browser = Browser::start(&[]);
    open(&mut browser, &cluster, node);
    browser.wait_for(&format!("document.getElementById('map-caption').textContent.startsWith('Node {leader} leads')"));

    // The write goes from the client to a follower, to the leader, and to all others.
    browser.eval(&format!("document.getElementById('field-0-key').value = {KEY:?}"));
    press(&mut browser, 1);
    browser.wait_for(&format!("document.querySelector('#detail h2').textContent === {:?}", format!("put {KEY}")));
    let drawn = browser.eval(
        "[...document.querySelectorAll('#drawing .choice:not(.dim) .pill-text:not(.value)')]
            .sort((a, b) => a.getBoundingClientRect().y - b.getBoundingClientRect().y)
            .map((label) => label.textContent.split(' ')[0])",
    );
    let names: Vec<&str> = drawn.as_array().expect("labels").iter().filter_map(Value::as_str).collect();
    let (steps, votes) = names.split_at(names.len().min(3));
    assert_eq!(steps, ["put", "FORWARD", "ACCEPT"], "{names:?}");
    assert_eq!(votes.iter().filter(|name| **name == "ACCEPTED").count(), 2, "{names:?}");
    assert!(votes.contains(&"FORWARD_REPLY"), "{names:?}");

    assert_eq!(browser.eval("[document.title, document.images.length]"), json!(["Synod", 0]));
    assert_eq!(browser.complaints(), [""; 0]);

    // A candidate that hears the leader is not cut off. In a real duel, the page would see that state only by chance.
    let status = format!("trace.nodes.find(({{ id }}) => id === {node}).status");
    alter_traces(&mut browser, &format!("Object.assign({status}, {{ role: 'candidate', has_quorum: false }})"));
    wait_for_role(&mut browser, node, "candidate");
    alter_traces(&mut browser, "");

    // The diagram leaves the write for an election, here that of a node which misses the leader.
    assert!(cluster.nodes.ask(node, "fault isolate 60s").is_ok());
    browser.wait_for("document.querySelector('#detail h2') === null");
    browser
        .wait_for(&format!("document.querySelector('[data-node=\"{node}\"].warning .role').textContent === 'cut off'"));

    cluster.nodes.kill_node(node);
    let address = browser.wait_for("document.querySelector('#gone:not([hidden]) a').href");
    browser.open(address.as_str().expect("a link"));
    browser.wait_for("document.getElementById('state-text').textContent.startsWith('Seen from node')");
    browser.wait_for(&format!("document.querySelector('[data-node=\"{node}\"].down')"));
}

#[test]
fn page_draws_a_write_that_heartbeats_have_long_followed() {
    let mut cluster = start_cluster(3, &["--heartbeat", "10ms"]);
    ask(&mut cluster, "put color blue");
    // The page asks for 1,000 events of each node at first.
    cluster.wait_until(Duration::from_secs(120), |nodes| {
        (1..=3).all(|node| nodes.ask(node, "tail 1000").is_ok_and(|events| !events.contains("ACCEPT")))
    });

    let mut browser = Browser::start(&[]);
    open(&mut browser, &cluster, 1);
    let labels = "[...document.querySelectorAll('#drawing .pill-text')].map((label) => label.textContent)";
    browser.wait_for(&format!("{labels}.some((text) => text.endsWith(': put color'))"));
    let drawn: Vec<String> = serde_json::from_value(browser.eval(labels)).expect("texts");
    let slot = drawn.iter().find_map(|label| label.strip_suffix(": put color")?.rsplit(' ').next()).expect("a slot");
    let is_vote = |label: &String| label.starts_with("ACCEPTED") && label.ends_with(&format!("slot {slot}"));
    assert!(drawn.iter().any(is_vote) && drawn.contains(&"put color".into()), "{drawn:?}");
    assert_eq!(browser.complaints(), [""; 0]);
}

#[test]
fn the_page_fits_a_phone_and_the_keyboard_and_changes_nothing_without_permission() {
    let mut cluster = start_default_cluster(3, &[]);
    let mut browser = Browser::start(&[]);
    browser.resize(360, 740);
    open(&mut browser, &cluster, 1);
    browser.wait_for("document.querySelector('#no-faults:not([hidden])').textContent.includes('--allow-faults')");
    assert_eq!(browser.eval("document.querySelectorAll('#try form button:enabled').length"), 0);
    assert_eq!(browser.eval("document.documentElement.scrollWidth"), 360);

    ask(&mut cluster, "put color blue");
    browser.wait_for(&format!("{FOLLOWED}.includes('put color')"));
    browser.wait_for(&format!("{VALUES}.some((text) => text.endsWith('put color'))"));
    let has_value = "fetch('/trace.json').then((response) => response.text()).then((text) => text.includes('blue'))";
    assert_eq!(browser.eval(has_value), false, "no flag lets this page read values");

    browser.eval("document.getElementById('diagram').focus()");
    browser.press_key("ArrowUp");
    browser.wait_for("document.querySelector('#detail h2').textContent");
    let chosen = browser.eval("document.querySelector('#chosen[role=option]').getAttribute('aria-label')");
    assert_eq!(chosen, browser.eval("document.querySelector('#detail h2').textContent"));
}

#[test]
fn five_nodes_fit_a_laptop_and_the_tour_rescues_an_accepted_write() {
    let mut cluster = start_default_cluster(5, &["--allow-faults", "--election-timeout", "700ms"]);
    let leader = cluster.wait_for_leader();
    let mut browser = Browser::start(&[]);
    browser.resize(1366, 768);
    open(&mut browser, &cluster, leader % 5 + 1);
    browser.wait_for("document.getElementById('map-caption').textContent.includes('leads at')");
    let size = "[document.documentElement.scrollWidth, document.documentElement.scrollHeight]";
    assert_eq!(browser.eval(size), json!([1366, 768]));
    let height = browser.eval("document.getElementById('diagram').clientHeight");
    assert!(height.as_u64() >= Some(320), "{height} pixels of the diagram");
    let width = browser.eval("Math.min(...[...document.querySelectorAll('.plots svg')].map((it) => it.clientWidth))");
    assert!(width.as_u64() >= Some(60), "a sparkline is {width} pixels wide");
    browser
        .wait_for("[...document.querySelectorAll('.plots path')].some((it) => it.getBoundingClientRect().width >= 60)");

    // Each command takes longer than an election.
    browser.eval(
        "{ const send = fetch, late = (path) => new Promise((go) => setTimeout(go, path === 'do' ? 2000 : 0));
           fetch = (path, options) => late(path).then(() => send(path, options)); true }",
    );
    press(&mut browser, 5);
    browser.wait_for("document.querySelector('#steps details[open] output').textContent.includes(' rescued it: ')");
    let buttons = "document.querySelectorAll('#steps details[open] .show:not([hidden])')";
    browser.wait_for(&format!("{buttons}.length === 3"));
    let mut show = |line: usize, kind: &str| {
        browser.eval(&format!("{buttons}[{line}].click()"));
        browser.wait_for(&format!("document.querySelector('#detail h2').textContent.startsWith('{kind} ')"));
        let fields = browser.eval("[...document.querySelectorAll('#detail dd')].map((field) => field.textContent)");
        serde_json::from_value::<Vec<String>>(fields).expect("texts")
    };
    let [lost, promise, accept] = [show(0, "ACCEPTED"), show(1, "PROMISE"), show(2, "ACCEPT")];
    let old_ballot = &lost[0];
    let slot = &lost[1];
    assert_eq!(promise[1], format!("color=green in slot {slot} at ballot {old_ballot}"));
    assert_eq!(accept[1..], [slot, "color=green"]);
    assert_ne!(&accept[0], old_ballot);

    let label = browser.eval(&format!("{VALUES}.includes('color=green at {old_ballot}')"));
    assert_eq!(label, true, "the arrow of the promise shows what it reports");
    let overlaps = "[...document.querySelectorAll('#drawing text.pill-text, #drawing text.note')]
        .map((text) => [text.textContent, text.getBoundingClientRect()])
        .flatMap(([name, a], at, all) => all.slice(0, at)
            .filter(([, b]) => a.left < b.right && b.left < a.right && a.top + 3 < b.bottom && b.top + 3 < a.bottom)
            .map(([other]) => [name, other]))";
    assert_eq!(browser.eval(overlaps), json!([]));
    browser.eval(&format!("{buttons}[1].click()"));
    browser.screenshot("page-election.png");
    assert_eq!(browser.complaints(), [""; 0]);
}

#[test]
fn one_line_says_whether_the_cluster_is_healthy() {
    let mut cluster = start_default_cluster(3, &["--allow-faults"]);
    let mut browser = Browser::start(&[]);
    open(&mut browser, &cluster, 1);
    let mut wait_for_line = |pattern: &str| {
        let line = "document.getElementById('health')";
        browser.wait_for(&format!("{line}.checkVisibility() && /^{pattern}/.test({line}.textContent)"));
    };
    wait_for_line("Healthy: node . leads, and all 3 nodes are up");
    cluster.nodes.kill_node(3);
    wait_for_line("Needs attention: no answer from node 3.$");
    cluster.nodes.kill_node(2);
    wait_for_line("Unavailable: no answer from nodes 2 and 3; no quorum at node 1");
    cluster.nodes.kill_node(1);
    wait_for_line("Unknown");
}

#[test]
fn sick_node_needs_attention() {
    let mut cluster = start_default_cluster(3, &["--allow-faults"]);
    let leader = cluster.wait_for_leader();
    let sick = leader % 3 + 1;
    let mut browser = Browser::start(&[]);
    open(&mut browser, &cluster, leader);
    let line = "document.getElementById('health').textContent";
    browser.wait_for(&format!("{line}.startsWith('Healthy')"));
    // The faults are at the other ends, because a node is named only for its first problem.
    let others = [leader, sick % 3 + 1];
    for node in others {
        cluster.ask(node, &format!("fault delay {sick} 100ms 2m")).expect("it runs");
    }
    browser.wait_for(&format!("/^Needs attention.*slow answers from node {sick}/.test({line})"));
    for node in others {
        cluster.ask(node, "fault clear").expect("it runs");
    }
    browser.wait_for(&format!("{line}.startsWith('Healthy')"));
    assert_eq!(browser.complaints(), [""; 0]);
}

#[test]
fn a_phone_clips_no_time_label() {
    let mut cluster = start_default_cluster(3, &["--allow-faults", "--election-timeout", "2s"]);
    let mut browser = Browser::start(&[]);
    browser.resize(390, 844);
    open(&mut browser, &cluster, 1);
    browser.wait_for("document.getElementById('map-caption').textContent.includes('leads at')");
    for node in 1..=3 {
        assert!(cluster.nodes.ask(node, "fault slow-sync 150ms 60s").is_ok());
    }
    let long_labels = "[...document.querySelectorAll('#drawing .tick')]
        .filter((tick) => tick.textContent.endsWith('s')).map((tick) => tick.getBBox().x)";
    let mut starts = json!([]);
    assert!(cluster.wait_until(Duration::from_secs(60), |nodes| {
        let is_written = nodes.ask(1, "put color blue").is_ok();
        starts = browser.eval(long_labels);
        is_written && starts != json!([])
    }));
    assert!(starts.as_array().expect("a list").iter().all(|x| x.as_f64() >= Some(0.0)), "{starts}");
}

#[test]
fn the_page_follows_a_change_of_members() {
    let mut cluster = start_default_cluster(3, &[]);
    let mut browser = Browser::start(&[]);
    open(&mut browser, &cluster, 1);
    ask(&mut cluster, "put color blue");
    browser.wait_for("document.querySelector('[data-node=\"3\"]')");
    let mut synod = Command::new(env!("CARGO_BIN_EXE_synod"));
    synod.args(["members", "remove", "3"]).envs(cluster.variables());
    // On a busy machine, a voter may not be current at the first try.
    assert!(cluster.wait_until(Duration::from_secs(30), |_| { synod.status().expect("synod runs").success() }));
    browser.wait_for("document.getElementById('map-caption').textContent.includes('at ballot 2:')");
    browser.wait_for("[...document.querySelectorAll('#nodes > li')].map((card) => card.dataset.node).join() === '1,2'");
    browser.wait_for(
        "[...document.querySelectorAll('[role=rowheader]')].map((row) => row.textContent).join() === 'n1,n2'",
    );
    assert_eq!(browser.eval("/NaN|undefined/.test(document.getElementById('drawing').innerHTML)"), false);
    assert_eq!(browser.complaints(), [""; 0]);
}
