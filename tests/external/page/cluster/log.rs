//! The log and the cards claim only what the nodes know.

use super::{FIELDS, FOLLOWED, follow, wait_for_role, watch};
use crate::page::browser::Browser;
use crate::page::{ask, open};
use crate::support::run::Run;
use crate::support::secured::Secured;
use crate::support::{TestCluster, connect, directory, start_cluster};
use serde_json::{Value, json};
use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

/// Selects the cell of a slot in the row of a node, once it has this state.
fn select(browser: &mut Browser, slot: &Value, node: u16, state: &str) {
    let cell = format!("document.querySelector('[aria-label=\"slot {slot}, node {node}: {state}\"]')");
    browser.wait_for(&format!("{cell}.click() ?? true"));
}

/// An expression for the states in the row of a node, each once.
fn states_of(node: u16) -> String {
    format!(
        "[...new Set([...document.querySelectorAll('#slots [aria-label*=\"node {node}:\"]')]
            .map((cell) => cell.ariaLabel.split(': ')[1]))].join()"
    )
}

/// Cuts off the leader of three nodes, which votes for four writes, until the others have chosen another write.
/// Returns the slot of that write, and the connections that wait for the four.
fn outvote(cluster: &mut TestCluster, old_leader: u16) -> (Value, Vec<TcpStream>) {
    let other = old_leader % 3 + 1;

    // These writes reach no other node. They take one slot each, unless a busy node puts two into one batch.
    cluster.ask(old_leader, "fault isolate 10m").expect("it runs");
    let mut waiting = Vec::new();
    for _ in 0..4 {
        let mut connection = connect(cluster.debug_address(old_leader));
        connection.write_all(b"put lost 1\n").expect("the node reads");
        waiting.push(connection);
        cluster.rest(Duration::from_millis(100));
    }

    let mut slot = Value::Null;
    cluster.wait_for("another node leads", |cluster| {
        let reply = cluster.ask(other, "json put kept 2").unwrap_or_default();
        slot =
            serde_json::from_str::<Value>(reply.lines().next().unwrap_or_default()).unwrap_or_default()["slot"].take();
        slot.is_u64()
    });
    (slot, waiting)
}

#[test]
fn lost_write_is_only_a_vote() {
    let mut cluster = start_cluster(3, &["--allow-faults"]);
    let old_leader = cluster.wait_for_leader();
    let other = old_leader % 3 + 1;
    let mut browser = watch(&cluster, old_leader);
    let old_ballot = cluster.status(old_leader).expect("it runs")["ballot"].take();
    let old_ballot = old_ballot.as_str().expect("a ballot");

    let (slot, _waiting) = outvote(&mut cluster, old_leader);
    select(&mut browser, &slot, other, "applied");
    browser.wait_for(&format!("!{FIELDS}['proposal of n{old_leader}']"));
    let fields = browser.eval(FIELDS);
    assert_eq!(fields["writes"], "not known to this page's node", "{fields}");
    let vote = fields[format!("vote of n{old_leader}")].as_str().unwrap_or_default();
    assert!(vote.split(", ").all(|write| write == "lost=1"), "{fields}");
    assert_eq!(fields[format!("accepted at {old_ballot}")], format!("n{old_leader}"), "{fields}");
    assert_eq!(fields["accepted"], Value::Null, "{fields}");

    cluster.ask(old_leader, "fault clear").expect("it runs");
    browser.wait_for(&format!("{FIELDS}.writes === 'kept=2' && {FIELDS}.applied === 'n1 n2 n3'"));
    assert_eq!(browser.eval(&format!("JSON.stringify({FIELDS}).includes('lost')")), false);
}

#[test]
fn older_vote_outlasts_a_proposal_that_is_not_accepted() {
    let mut cluster = start_cluster(3, &["--allow-faults"]);
    let old_leader = cluster.wait_for_leader();
    let mut browser = watch(&cluster, old_leader);
    let (kept, _waiting) = outvote(&mut cluster, old_leader);
    let open = json!(kept.as_u64().expect("a slot") + 1);
    select(&mut browser, &open, old_leader, "accepted");

    // The new leader proposes the next slot to two nodes that ignore it.
    let others = [old_leader % 3 + 1, (old_leader + 1) % 3 + 1];
    let leads = cluster.status(others[0]).expect("it runs")["role"] == "leader";
    let [leader, follower] = if leads { others } else { [others[1], others[0]] };
    let mut writer = connect(cluster.debug_address(leader));
    for (node, fault) in [(follower, "acceptor down 10m"), (old_leader, "clear"), (old_leader, "acceptor down 10m")] {
        cluster.ask(node, &format!("fault {fault}")).expect("it runs");
    }
    writer.write_all(b"put open 3\n").expect("the node reads");

    select(&mut browser, &open, leader, "accepted");
    select(&mut browser, &open, old_leader, "older vote");
}

#[test]
fn failed_acceptors_have_accepted_nothing() {
    let mut cluster = start_cluster(3, &["--allow-faults"]);
    let leader = cluster.wait_for_leader();
    let mut browser = watch(&cluster, leader);
    let followers = [leader % 3 + 1, (leader + 1) % 3 + 1];
    for node in followers {
        cluster.ask(node, "fault acceptor down 10m").expect("it runs");
    }
    let mut waiting = connect(cluster.debug_address(leader));
    waiting.write_all(b"put color blue\n").expect("the node reads");

    browser.wait_for(&format!("{}.endsWith('accepted')", states_of(leader)));
    for node in followers {
        assert_eq!(browser.eval(&states_of(node)), "applied,empty");
    }
}

#[test]
fn dead_nodes_do_not_look_live() {
    let mut cluster = start_cluster(3, &[]);
    let leader = cluster.wait_for_leader();
    let follower = leader % 3 + 1;
    let mut browser = watch(&cluster, leader);
    browser.wait_for(&format!("{} === 'applied'", states_of(follower)));

    cluster.nodes.kill_node(follower);
    wait_for_role(&mut browser, follower, "no answer");
    assert_eq!(browser.eval(&states_of(follower)), "unknown");

    cluster.nodes.kill_node(leader);
    browser.wait_for("!document.getElementById('gone').hidden");
    wait_for_role(&mut browser, leader, "was leader");
    assert_eq!(browser.eval("document.querySelectorAll('#nodes > li:not(.stale), .place.leader').length"), 0);
    assert_eq!(browser.eval("document.getElementById('map-caption').textContent.includes('leads')"), false);

    cluster.nodes.start_node(leader).expect("it starts");
    browser.wait_for("document.getElementById('gone').hidden && !document.querySelector('#nodes > li.stale')");
}

#[test]
fn keyboard_jumps_and_clears_the_selection() {
    let mut cluster = start_cluster(1, &[]);
    ask(&mut cluster, "put color blue");
    ask(&mut cluster, "put color red");
    let mut browser = watch(&cluster, 1);
    select(&mut browser, &json!(1), 1, "applied");
    let title = "document.querySelector('#detail h2')?.textContent";

    browser.press_key("End");
    let slot = browser.eval(&format!("Number({title}.split(' ')[1])"));
    assert!(slot.as_u64() >= Some(3), "slot {slot} is not the last");
    browser.press_key("Home");
    assert_eq!(browser.eval(title), "Slot 1");
    browser.press_key("Escape");
    assert_eq!(browser.eval(title), Value::Null);
}

#[test]
fn later_steps_are_readable() {
    let mut cluster = start_cluster(3, &["--allow-faults"]);
    let leader = cluster.wait_for_leader();
    cluster.ask(leader % 3 + 1, "fault slow-sync 150ms 1m").expect("it runs");
    ask(&mut cluster, "put color blue");
    let mut browser = watch(&cluster, 1);
    follow(&mut browser, "put color");

    // The contrast ratio of WCAG 2.
    let contrast = "((text) => {
        const rgb = (color) => color.match(/\\d+/g).slice(0, 3).map((part) => part / 255);
        const paper = rgb(getComputedStyle(text.closest('.panel')).backgroundColor);
        const opacity = getComputedStyle(text).opacity * getComputedStyle(text.parentElement).opacity;
        const ink = rgb(getComputedStyle(text).color).map((part, at) => part * opacity + paper[at] * (1 - opacity));
        const linear = (part) => (part <= 0.04045 ? part / 12.92 : ((part + 0.055) / 1.055) ** 2.4);
        const light = (color) => [0.2126, 0.7152, 0.0722].reduce((sum, share, at) => sum + share * linear(color[at]), 0.05);
        return Math.max(light(ink) / light(paper), light(paper) / light(ink));
    })(document.querySelector('.late .when'))";
    for scheme in ["light", "dark"] {
        let features = json!([{ "name": "prefers-color-scheme", "value": scheme }]);
        browser.call("Emulation.setEmulatedMedia", json!({ "features": features }));
        let ratio = browser.eval(contrast);
        assert!(ratio.as_f64() >= Some(4.5), "{scheme}: {ratio}");
    }
}

/// An expression for what the detail panel says of each slot of node 1 that has writes.
fn all_writes() -> String {
    format!(
        "[...document.querySelectorAll('#slots [aria-label$=\"node 1: applied\"]')]
            .map((cell) => (cell.click(), {FIELDS}.writes)).filter(Boolean)"
    )
}

#[test]
fn writes_are_named_as_their_commands() {
    let mut cluster = start_cluster(1, &["--allow-faults"]);
    for line in ["put color blue --ttl 1h", "incr visits", "del --prefix col --yes"] {
        ask(&mut cluster, line);
    }
    let mut browser = watch(&cluster, 1);
    browser.wait_for(&format!("{}.join().includes('color=blue,incr visits,del prefix col')", all_writes()));
    browser.wait_for(&format!("{FOLLOWED}.join().includes('incr visits,put color')"));
}

#[test]
fn parts_of_a_large_write_are_one_write() {
    let mut cluster = start_cluster(1, &["--allow-faults"]);
    ask(&mut cluster, "put color blue");
    cluster.synod(["put", "large", "-"]).run_with("x".repeat(3_500_000)).ok();
    let mut browser = watch(&cluster, 1);

    browser.wait_for(&format!("/color=blue,part 1 of 4 .*,part 4 of 4 of a large write/.test({})", all_writes()));
}

#[test]
fn monitor_is_told_that_writes_are_hidden() {
    let secured = Secured::start(1, &["pager monitor"], &[]);
    secured.cluster.synod(["put", "color", "blue"]).run().ok();
    let mut browser = Browser::start(&[]);
    open(&mut browser, &secured.cluster, 1);
    browser.type_into("secret", secured.secret("pager"));
    browser.eval("document.querySelector('#door button').click()");

    let writes = browser.wait_for(&format!("{}.at(-1)", all_writes()));
    assert_eq!(writes, "hidden from this user, who may not read all keys");
}

#[test]
fn large_text_keeps_times_apart_from_their_steps() {
    let mut cluster = start_cluster(1, &[]);
    ask(&mut cluster, "put color blue");
    let mut browser = Browser::start_in(directory(), &[], &["--blink-settings=minimumFontSize=24"]);
    open(&mut browser, &cluster, 1);
    follow(&mut browser, "put color");

    let overflowing = "[...document.querySelectorAll('.when')].filter((it) => it.scrollWidth > it.clientWidth).length";
    assert_eq!(browser.eval(overflowing), 0);
}

#[test]
fn finger_selects_a_slot() {
    let cluster = start_cluster(3, &[]);
    let mut browser = Browser::start(&[]);
    browser.become_phone();
    open(&mut browser, &cluster, 1);
    let cell = "document.querySelector('[aria-label=\"slot 2, node 2: applied\"]')";
    browser.tap(cell);
    assert_eq!(browser.eval("document.querySelector('#detail h2').textContent"), "Slot 2");

    // The minimum size of a target in WCAG 2.2.
    let size = browser.eval(&format!("Math.min({cell}.offsetWidth, {cell}.offsetHeight)"));
    assert!(size.as_u64() >= Some(24), "{size} pixels");
}
