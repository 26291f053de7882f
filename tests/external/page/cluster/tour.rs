//! The experiments under *Try it*.

use super::{FIELDS, FOLLOWED, alter_traces, follow, wait_for_role, watch};
use crate::page::browser::Browser;
use crate::page::{ask, press};
use crate::support::run::Run;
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

#[test]
fn rescued_write_is_one_request_with_a_marked_retry() {
    let mut cluster = start_cluster(3, &FLAGS);
    let leader = cluster.wait_for_leader();
    let mut browser = watch(&cluster, leader % 3 + 1);
    press(&mut browser, 5);
    browser.wait_for(&format!("{OUTPUT}.includes(' rescued it: ')"));

    // What the detail panel says of each slot that holds the write.
    let copies = format!(
        "[...document.querySelectorAll('#slots [aria-label$=\"node {leader}: applied\"]')]
            .map((cell) => (cell.click(), {FIELDS}.writes)).filter((writes) => writes?.includes('green'))"
    );
    browser.wait_for(&format!("{copies}.length === 2"));
    assert_eq!(browser.eval(&copies), json!(["color=green", "retry of color=green"]));

    follow(&mut browser, "put color");
    assert_eq!(browser.eval(&format!("{FOLLOWED}.filter((name) => name === 'put color').length")), 1);
    let detail = "document.getElementById('detail').textContent";
    browser.wait_for(&format!(
        "/Done in .*This is attempt .* has run once/.test({detail}) && !{detail}.includes('It saw')"
    ));
    browser.eval("document.querySelector('#detail .actions button').click()");
    browser.wait_for(&format!("{detail}.includes('It is unknown whether this attempt has run: the leader was lost')"));
    assert_eq!(browser.complaints(), [""; 0]);
}

#[test]
fn absent_key_is_an_answer() {
    let cluster = start_cluster(1, &["--allow-faults"]);
    let mut browser = watch(&cluster, 1);
    press_second(&mut browser, 1);
    assert_eq!(result(&mut browser), "There is no such key.");
}

#[test]
fn failure_says_whether_the_write_happened() {
    let mut cluster = start_cluster(3, &["--allow-faults", "--request-timeout", "1s"]);
    let leader = cluster.wait_for_leader();
    let mut browser = watch(&cluster, leader);

    // The leader proposes the write, and never hears the votes.
    cluster.ask(leader, "fault lose-votes 10m").expect("it runs");
    press(&mut browser, 1);
    let text = result(&mut browser);
    assert!(text.starts_with("It is unknown whether this was written: "), "{text}");
    let (_, token) = text.trim_end_matches('.').split_once("synod settle ").unwrap_or_else(|| panic!("{text}"));

    cluster.wait_for_status(leader, |status| status["role"] != "leader");
    press(&mut browser, 1);
    let refusal = result(&mut browser);
    assert!(refusal.starts_with("Not written: ") && !refusal.contains('_'), "{refusal}");
    press_second(&mut browser, 1);
    assert!(result(&mut browser).starts_with("Not read: "));

    cluster.ask(leader, "fault clear").expect("it runs");
    cluster.synod(["settle", token]).run().ok();

    cluster.nodes.kill_node(leader);
    press(&mut browser, 1);
    assert_eq!(result(&mut browser), "It is unknown whether this was written: this page's node does not answer.");
}

#[test]
fn end_of_all_faults_names_a_stopped_node() {
    let mut cluster = start_cluster(3, &["--allow-faults"]);
    let leader = cluster.wait_for_leader();
    let stopped = leader % 3 + 1;
    let mut browser = watch(&cluster, leader);
    let end_faults = |browser: &mut Browser| {
        browser.eval("document.getElementById('clear').click()");
        browser.wait_for("((text) => text !== '…' && text)(document.querySelector('.end output').textContent)")
    };
    assert_eq!(end_faults(&mut browser), "There are no faults.");

    cluster.ask(stopped, "fault pause 1m").expect("it runs");
    wait_for_role(&mut browser, stopped, "no answer");
    let text = end_faults(&mut browser).to_string();
    assert!(text.contains(&format!("There may still be a fault on node {stopped},")), "{text}");
}

#[test]
fn earlier_step_keeps_its_own_events() {
    let mut cluster = start_cluster(3, &FLAGS);
    let leader = cluster.wait_for_leader();
    let mut browser = watch(&cluster, leader % 3 + 1);
    press(&mut browser, 4);
    let shown = [0, 1, 2].map(|line| show(&mut browser, line));

    // A duel sends so many messages that the page drops its oldest records. These notes make sure of that.
    press(&mut browser, 6);
    show(&mut browser, 0);
    browser.eval("document.getElementById('newest').click(); window.floods = 0");
    alter_traces(
        &mut browser,
        "window.floods += 1;
        const note = (_, at) => ({ node: trace.viewpoint, at_us: trace.now_us - at, text: `${floods} ${at}` });
        if (floods <= 2) trace.notes.push(...Array.from({ length: 5100 }, note));",
    );
    browser.wait_for("floods > 4");

    browser.eval("document.querySelector('#steps > li:nth-child(4) details').open = true");
    assert_eq!([0, 1, 2].map(|line| show(&mut browser, line)), shown);
}

#[test]
fn single_node_offers_no_fault() {
    let cluster = start_cluster(1, &["--allow-faults"]);
    let mut browser = watch(&cluster, 1);
    let enabled = "[...document.querySelectorAll('#steps form button:enabled')].map((button) => button.textContent)";
    assert_eq!(browser.eval(enabled), json!(["Write", "Read"]));
    let reasons = "[...document.querySelectorAll('.caution:not([hidden])')].map((it) => it.textContent)";
    assert_eq!(browser.eval(reasons), json!(vec!["This step needs at least two voters that answer."; 5]));
}
