//! What the page remembers from one trace to the next, and what it says about the times between them.

use super::{FOLLOWED, alter_traces, follow, toggle_pause, wait_for_role, watch};
use crate::page::browser::Browser;
use crate::page::keys::{API, wait_for_text};
use crate::page::{ask, open};
use crate::support::{TestCluster, start_cluster};
use serde_json::{Value, json};
use std::time::Duration;

/// Heartbeats displace so few events within seconds.
const FEW_EVENTS: u64 = 200;

/// A browser whose pages get only [`FEW_EVENTS`] of each node.
fn start_forgetful_browser() -> Browser {
    let mut browser = Browser::start(&[]);
    let source = format!(
        "{{ const send = fetch; fetch = (path, options) => send(path.replace(/events=\\d+/, 'events={FEW_EVENTS}'), options); }}"
    );
    browser.call("Page.addScriptToEvaluateOnNewDocument", json!({ "source": source }));
    browser
}

/// Waits until such a browser would get none of the leader's present events, except those of writes.
fn wait_until_forgotten(cluster: &mut TestCluster) {
    let leader = cluster.wait_for_leader();
    let count = |cluster: &TestCluster| {
        let reply = cluster.ask(leader, "json report 1").ok()?;
        serde_json::from_str::<Value>(reply.lines().next()?).ok()?["events_missed"].as_u64()
    };
    let enough = count(cluster).expect("the leader reports") + FEW_EVENTS;
    cluster.wait_for("heartbeats have displaced the events", |cluster| count(cluster) > Some(enough));
}

/// The diagram has the request `put KEY` and its ACCEPT.
fn assert_drawn(browser: &mut Browser, key: &str) {
    follow(browser, &format!("put {key}"));
    let labels =
        browser.eval("[...document.querySelectorAll('#drawing .pill-text')].map((label) => label.textContent)");
    assert!(labels.to_string().contains(&format!("{key}=")), "{labels}");
}

#[test]
fn write_during_a_pause_appears() {
    let mut cluster = start_cluster(3, &["--allow-faults"]);
    let mut browser = start_forgetful_browser();
    open(&mut browser, &cluster, 1);
    wait_for_text(&mut browser, "map-caption", "leads at");
    toggle_pause(&mut browser);
    cluster.rest(Duration::from_secs(1));
    ask(&mut cluster, "put color blue");
    wait_until_forgotten(&mut cluster);

    toggle_pause(&mut browser);
    assert_drawn(&mut browser, "color");
    assert_eq!(browser.eval(FOLLOWED), json!(["put color"]));
}

#[test]
fn last_write_of_a_silent_node_appears_when_it_answers() {
    let mut cluster = start_cluster(3, &["--allow-faults"]);
    let leader = cluster.wait_for_leader();
    let follower = leader % 3 + 1;
    let mut browser = watch(&cluster, leader);
    toggle_pause(&mut browser);
    cluster.rest(Duration::from_secs(1));
    cluster.ask(follower, "put color blue").expect("it is written");
    cluster.ask(follower, "fault pause 4s").expect("it runs");
    cluster.rest(Duration::from_millis(500));

    toggle_pause(&mut browser);
    wait_for_role(&mut browser, follower, "no answer");
    assert_drawn(&mut browser, "color");
    assert_eq!(browser.eval(FOLLOWED), json!(["put color"]));
}

/// Makes a write, and then adds 15,000 messages of this kind to the page's record.
fn flood_after_a_write(kind: &str) -> (TestCluster, Browser) {
    let mut cluster = start_cluster(3, &["--allow-faults"]);
    let mut browser = watch(&cluster, 1);
    ask(&mut cluster, "put color blue");
    browser.wait_for(&format!("{FOLLOWED}.includes('put color')"));
    cluster.rest(Duration::from_secs(1));

    let flood = format!(
        "window.traces = (window.traces ?? 0) + 1;
        for (let at = 0; at < 5000 && traces <= 3; at += 1) {{
            const us = trace.now_us - 500_000 + at;
            const message = {{ ballot: null, slot: null, request: at, sent_us: us, received_us: us, state: 'ok' }};
            trace.messages.push({{ ...message, from: 1, to: 2, kind: {kind:?} }});
        }}
        trace.messages.sort((a, b) => (a.sent_us ?? a.received_us) - (b.sent_us ?? b.received_us));"
    );
    alter_traces(&mut browser, &flood);
    browser.wait_for("traces > 5");
    (cluster, browser)
}

#[test]
fn heartbeats_displace_no_write() {
    let (_cluster, mut browser) = flood_after_a_write("HEARTBEAT");
    assert_drawn(&mut browser, "color");
}

#[test]
fn full_record_keeps_the_writes_that_a_reload_would_show() {
    let (_cluster, mut browser) = flood_after_a_write("FETCH");
    assert_drawn(&mut browser, "color");
    assert_eq!(browser.eval(FOLLOWED), json!(["put color"]));
}

#[test]
fn forgotten_election_is_a_gap() {
    let mut cluster = start_cluster(3, &["--allow-faults"]);
    let leader = cluster.wait_for_leader();
    // The key's expiry takes a no-op, of which the nodes keep the sync but not the messages.
    ask(&mut cluster, "put first 1 --ttl 1s");
    cluster.rest(Duration::from_secs(2));
    cluster.ask(leader, "fault pause 5s").expect("it runs");
    cluster.wait_for("another node leads", |cluster| {
        cluster.status(leader % 3 + 1).is_some_and(|status| status["has_quorum"] == true && status["leader"] != leader)
    });
    ask(&mut cluster, "put last 2");
    wait_until_forgotten(&mut cluster);

    let mut browser = start_forgetful_browser();
    browser.resize(1366, 4000);
    open(&mut browser, &cluster, 1);
    follow(&mut browser, "put last");
    let items = "[...document.querySelectorAll('#drawing .choice')].map((choice) => choice.item)";
    let last = format!("{items}.find((item) => item.requests?.[0].key === 'last')");
    let seconds = browser.eval(&format!(
        "[...document.querySelectorAll('.quiet-text')].filter((row) => row.getAttribute('y') < {last}.y1)
            .map((row) => row.textContent).filter((text) => text.includes(' s '))"
    ));
    assert!(seconds.to_string().contains("gap") && !seconds.to_string().contains("quiet"), "{seconds}");

    let lonely_syncs = format!(
        "{items}.filter(({{ sync, from }}) => sync && from < {last}.from &&
            !{items}.some((other) => other.message && Math.abs(other.from - from) < 600_000)).length"
    );
    assert_eq!(browser.eval(&lonely_syncs), 0);
}

#[test]
fn complete_record_has_no_gap() {
    let mut cluster = start_cluster(3, &[]);
    let mut browser = watch(&cluster, 1);
    ask(&mut cluster, "put first 1");
    cluster.rest(Duration::from_secs(3));
    ask(&mut cluster, "put last 2");
    follow(&mut browser, "put last");

    let request =
        "[...document.querySelectorAll('#drawing .choice')].find(({ item }) => item.requests?.[0].key === 'last')";
    let row = browser.eval(&format!(
        "[...document.querySelectorAll('.quiet-text')].findLast((row) => row.getAttribute('y') < {request}.item.y1).textContent"
    ));
    assert!(row.to_string().contains("quiet"), "{row}");
}

#[test]
fn statuses_from_before_an_election_do_not_pass_for_current() {
    let mut cluster = start_cluster(3, &["--allow-faults"]);
    let leader = cluster.wait_for_leader();
    let follower = leader % 3 + 1;
    let mut browser = watch(&cluster, follower);

    // The first trace without the leader waits for it. Here it takes until another node leads. A second one is fetched at
    // once, because the connection to the leader may be closed by then.
    alter_traces(
        &mut browser,
        "const silent = trace.nodes.find((node) => !node.up);
        if (silent) window.problems ??= fetch(this.url)
            .then((response) => realJson.call(response))
            .then((second) => [silent.problem, second.nodes.find((node) => !node.up).problem]);
        if (silent) await (window.election ??= new Promise((go) => (window.release = go)));",
    );
    cluster.ask(leader, "fault pause 30s").expect("it runs");
    browser.wait_for("window.release !== undefined");
    cluster.wait_for("another node leads", |cluster| {
        cluster.status(follower).is_some_and(|status| status["has_quorum"] == true && status["leader"] != leader)
    });

    browser.eval(
        "{ const caption = document.getElementById('map-caption');
           new MutationObserver(() => (window.next ??= caption.textContent)).observe(caption, { childList: true });
           release(); }",
    );
    let caption = browser.wait_for("window.next");
    assert!(caption.to_string().contains(" leads at "), "{caption}");
    let problems = browser.eval("problems");
    assert_eq!(problems, json!(["no answer within 1s", "an earlier request is still unanswered"]));
}

#[test]
fn restart_during_a_pause_keeps_the_time_of_day() {
    let mut cluster = start_cluster(1, &[]);
    let mut browser = watch(&cluster, 1);
    toggle_pause(&mut browser);
    cluster.rest(Duration::from_secs(1));
    let uptime = cluster.status(1).expect("it runs")["uptime_ms"].as_u64();

    cluster.nodes.kill_node(1);
    cluster.nodes.start_node(1).expect("it starts");
    cluster.wait_for_status(1, |status| status["uptime_ms"].as_u64() > uptime && status["has_quorum"] == true);
    let before = browser.eval("Date.now()");
    ask(&mut cluster, "put color blue");
    let after = browser.eval("Date.now()");

    toggle_pause(&mut browser);
    follow(&mut browser, "put color");
    let request = "[...document.querySelectorAll('#drawing .choice')].find(({ item }) => item.requests)";
    let shown = browser.eval(&format!(
        "new Date({before}).setHours(...[...document.querySelectorAll('#drawing .clock')]
            .findLast((clock) => clock.getAttribute('y') < {request}.item.y1).textContent.split(/[:.]/))"
    ));
    // The row above the request may belong to the connection's first request, a moment earlier.
    let [before, shown, after] = [before, shown, after].map(|time| time.as_i64().expect("a time"));
    assert!((before - 100..=after + 100).contains(&shown), "{shown} is not between {before} and {after}");
}

#[test]
fn follow_omits_the_reads_of_the_key_browser() {
    let mut cluster = start_cluster(1, &API);
    let mut browser = watch(&cluster, 1);
    ask(&mut cluster, "put lock/nightly db1");
    browser.eval("location.hash = '#keys'");
    wait_for_text(&mut browser, "locks", "db1");
    browser.eval("fetch('v1/keys/color', { method: 'PUT', body: 'blue' }).then(() => (location.hash = '#cluster'))");
    ask(&mut cluster, "get color");

    browser.wait_for(&format!("{FOLLOWED}.includes('get color')"));
    assert_eq!(browser.eval(FOLLOWED), json!(["get color", "put color", "put lock/nightly"]));
}

#[test]
fn follow_grows_while_it_has_the_focus() {
    let mut cluster = start_cluster(1, &[]);
    let mut browser = watch(&cluster, 1);
    ask(&mut cluster, "put first 1");
    browser.eval("document.getElementById('requests').focus()");
    follow(&mut browser, "put first");

    ask(&mut cluster, "put last 2");
    browser.wait_for(&format!("{FOLLOWED}.includes('put last')"));
    let selected = browser.eval("document.getElementById('requests').selectedOptions[0].textContent.split(',')[0]");
    assert_eq!(selected, "put first");
}
