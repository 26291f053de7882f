//! The experiments under *Try it*.

use super::{FIELDS, FOLLOWED, alter_traces, wait_for_role, watch};
use crate::page::browser::Browser;
use crate::page::{ask, press};
use crate::support::start_cluster;
use serde_json::{Value, json};
use std::time::Duration;

const FLAGS: [&str; 3] = ["--allow-faults", "--election-timeout", "700ms"];
const OUTPUT: &str = "document.querySelector('#steps details[open] output').textContent";

/// Presses the second button of a step.
fn press_second(browser: &mut Browser, step: usize) {
    let step = format!("document.querySelector('#steps > li:nth-child({step}) details')");
    browser.eval(&format!("{step}.open = true; {step}.querySelectorAll('form button')[1].click()"));
}

/// Waits for the result of the last button.
pub(super) fn result(browser: &mut Browser) -> String {
    let text = browser.wait_for(&format!("!{OUTPUT}.endsWith('…') && {OUTPUT}"));
    text.as_str().expect("a text").into()
}

/// Presses *Show* in a line of the open step, counted from 0. Returns the title and the fields of what it selects.
fn show(browser: &mut Browser, line: usize) -> (String, Value) {
    let button = format!("document.querySelectorAll('#steps details[open] .show')[{line}]");
    browser.wait_for(&format!("!{button}.hidden"));
    let title = browser.eval(&format!("{button}.click(); document.querySelector('#detail h2').textContent"));
    (title.as_str().expect("a title").into(), browser.eval(FIELDS))
}

#[test]
fn write_beside_a_cut_link_of_the_own_node() {
    let mut cluster = start_cluster(3, &FLAGS);
    let leader = cluster.wait_for_leader();
    let node = leader % 3 + 1;
    let mut browser = watch(&cluster, node);
    browser.eval(&format!("document.getElementById('field-2-node').value = {node}"));
    press(&mut browser, 3);
    assert_eq!(result(&mut browser), "The fault has begun.");
    // On a busy machine, the rest takes longer than the step's fault lasts.
    cluster.ask(leader, &format!("fault drop {node} 10m")).expect("it runs");
    wait_for_role(&mut browser, node, "cut off");

    press_second(&mut browser, 3);
    let text = result(&mut browser);
    let slot = text.strip_prefix("Written in slot ").unwrap_or_else(|| panic!("{text}")).trim_end_matches('.');
    let (title, fields) = show(&mut browser, 0);
    assert!(title.starts_with("ACCEPT ") && title.ends_with(&format!("to node {node}")), "{title}");
    assert_eq!(fields["slot"], slot);
}

#[test]
fn write_waits_for_a_majority() {
    let mut cluster = start_cluster(3, &[&FLAGS[..], &["--request-timeout", "7s"]].concat());
    let leader = cluster.wait_for_leader();
    let followers = [leader % 3 + 1, (leader + 1) % 3 + 1];
    let mut browser = watch(&cluster, followers[0]);
    for node in followers {
        cluster.ask(node, "fault acceptor down 10m").expect("it runs");
    }
    browser.wait_for("document.getElementById('map-caption').textContent === 'No node leads.'");
    cluster.wait_for_status(followers[0], |status| status["leader"].is_null());

    press_second(&mut browser, 2);
    cluster.rest(Duration::from_millis(500));
    assert_eq!(browser.eval(OUTPUT), "…");
    for node in followers {
        cluster.ask(node, "fault clear").expect("it runs");
    }
    let text = result(&mut browser);
    assert!(text.starts_with("Written in slot "), "{text}");
}

#[test]
fn show_skips_a_noop() {
    let mut cluster = start_cluster(3, &["--allow-faults"]);
    let leader = cluster.wait_for_leader();
    let mut browser = watch(&cluster, leader);
    // The key's expiry takes a no-op, which the failed acceptor gets before the write.
    ask(&mut cluster, "put brief 1 --ttl 2s");
    press(&mut browser, 2);
    result(&mut browser);
    cluster.rest(Duration::from_millis(2500));

    press_second(&mut browser, 2);
    assert_eq!(show(&mut browser, 0).1["entry"], "color=blue");
}

#[test]
fn show_skips_a_ballot_that_lost() {
    let mut cluster = start_cluster(3, &FLAGS);
    let leader = cluster.wait_for_leader();
    let mut browser = watch(&cluster, leader % 3 + 1);
    // Two nodes campaign at once only by chance, so each PREPARE gets a rival just before it.
    alter_traces(
        &mut browser,
        "trace.messages = trace.messages.flatMap((message) =>
            message.kind === 'PREPARE' ? [{ ...message, ballot: '1.9', sent_us: message.sent_us - 1 }, message] : [message]);",
    );
    press(&mut browser, 4);

    let (_, fields) = show(&mut browser, 1);
    let ballot = fields["ballot"].as_str().expect("a ballot");
    assert_ne!(ballot, "1.9");
    let winner = ballot.rsplit('.').next().expect("a node");
    let (title, _) = show(&mut browser, 0);
    assert!(title.starts_with(&format!("PREVOTE from node {winner} ")), "{title}");
}

#[test]
fn keys_and_values_are_never_options() {
    let cluster = start_cluster(1, &["--allow-faults"]);
    let mut browser = watch(&cluster, 1);
    browser.type_into("field-0-key", "--stale");
    browser.type_into("field-0-value", "--ttl");
    press(&mut browser, 1);
    let text = result(&mut browser);
    assert!(text.starts_with("Written in slot "), "{text}");

    press_second(&mut browser, 1);
    assert_eq!(result(&mut browser), "The value is --ttl");
}

#[test]
fn double_click_writes_once() {
    let mut cluster = start_cluster(3, &FLAGS);
    let leader = cluster.wait_for_leader();
    let mut browser = watch(&cluster, leader % 3 + 1);
    press(&mut browser, 5);
    press(&mut browser, 5);

    browser.wait_for(&format!("{OUTPUT}.startsWith('Written in slot') && {FOLLOWED}.includes('put color')"));
    cluster.rest(Duration::from_secs(1));
    let found = ask(&mut cluster, "json get color");
    let found: Value = serde_json::from_str(found.lines().next().expect("a line")).expect("JSON");
    assert_eq!([&found["value"], &found["version"]], [&json!("green"), &found["created"]]);
}
