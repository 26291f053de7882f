//! The key browser.

mod conflicts;
mod deleted;
mod drafts;
mod presses;
mod risks;

use super::browser::Browser;
use super::{KEY, ask};
use crate::support::process::Process;
use crate::support::redis::Redis;
use crate::support::run::Run;
use crate::support::{TestCluster, client, start_default_cluster};
use serde_json::json;
use std::process::{Command, Stdio};
use std::time::Duration;
use synod_cluster::local::{API_ADDRESS, REDIS_ADDRESS};

pub(super) const API: [&str; 2] = ["--api-listen", API_ADDRESS];
const API_AND_REDIS: [&str; 4] = [API[0], API[1], "--redis-listen", REDIS_ADDRESS];
const ROWS: &str = "[...document.querySelectorAll('#tree .name')].map((name) => name.textContent)";

pub(super) fn start(flags: &[&str]) -> (TestCluster, Browser) {
    let cluster = start_default_cluster(1, flags);
    let mut browser = Browser::start(&[]);
    browser.open(&format!("http://{}/#keys", cluster.nodes.debug_address(1)));
    browser.wait_for("document.getElementById('keys').checkVisibility()");
    (cluster, browser)
}

/// An expression that is true when the tree has exactly these rows.
pub(super) fn rows_are(names: &[&str]) -> String {
    format!("JSON.stringify({ROWS}) === JSON.stringify({})", json!(names))
}

pub(super) fn click_row(browser: &mut Browser, name: &str) {
    let row =
        format!("[...document.querySelectorAll('#tree .name')].find((name) => name.textContent.startsWith({name:?}))");
    browser.wait_for(&format!("{row} !== undefined"));
    browser.eval(&format!("{row}.click()"));
}

pub(super) fn click(browser: &mut Browser, id: &str) {
    let button = format!("document.getElementById({id:?})");
    browser.wait_for(&format!("{button}.checkVisibility() && !{button}.disabled && !{button}.ariaDisabled"));
    browser.eval(&format!("{button}.click()"));
}

pub(super) fn wait_for_text(browser: &mut Browser, id: &str, text: &str) {
    let element = format!("document.getElementById({id:?})");
    browser.wait_for(&format!(
        "{element}.checkVisibility() && ({element}.value ?? {element}.innerText).includes({text:?})"
    ));
}

/// Selects a key, and waits until it is read.
fn select(browser: &mut Browser, key: &str) {
    browser.eval(&format!("location.hash = '#keys/{key}'"));
    browser.wait_for(&format!(
        "document.getElementById('key-name').textContent === {key:?} && !document.getElementById('value').readOnly"
    ));
}

/// Runs `synod` with these words, and returns its output.
fn synod(cluster: &TestCluster, line: &str) -> String {
    cluster.synod(line.split(' ')).run().ok().stdout
}

/// Holds back the page's writes until it calls `release()`. `writes` counts them.
fn delay_writes(browser: &mut Browser) {
    browser.eval(
        "{ const send = fetch, released = new Promise((resolve) => (window.release = resolve));
           window.writes = 0;
           fetch = async (path, options) => {
               if (options.method !== undefined) {
                   writes += 1;
                   await released;
               }
               return send(path, options);
           }; true }",
    );
}

/// Passes the undo command that the element with this id shows to a shell. `synod` is a command whose variables it gets.
pub(super) fn run_shown_undo(browser: &mut Browser, id: &str, synod: &Command) {
    let shown = browser.wait_for(&format!("document.getElementById({id:?}).innerText.match(/run synod (undo .*)/)[1]"));
    let mut shell = Command::new("bash");
    shell.arg("-c").arg(format!(r#""$0" {}"#, shown.as_str().expect("text"))).arg(synod.get_program());
    for (name, value) in synod.get_envs() {
        match value {
            Some(value) => shell.env(name, value),
            None => shell.env_remove(name),
        };
    }
    shell.run().ok();
}

#[test]
fn without_the_api_it_names_the_flag() {
    let (_cluster, mut browser) = start(&[]);
    wait_for_text(&mut browser, "api-off", "--api-listen");
    assert_eq!(browser.eval("document.getElementById('tree').checkVisibility()"), false);
}

#[test]
fn sizes_lead_from_the_quota_warning_to_the_largest_key() {
    let (mut cluster, mut browser) = start(&[API[0], API[1], "--quota", "256KiB"]);
    for (key, bytes, ttl) in [("app/<b>/big", 150_000, ""), ("app/cache:1", 50_000, "--ttl 1h"), ("zone", 20_000, "")] {
        ask(&mut cluster, &format!("put {key} {} {ttl}", "x".repeat(bytes)));
    }
    wait_for_text(&mut browser, "quota", "84% of the 256 KiB memory quota of n1");
    click(&mut browser, "show-sizes");
    wait_for_text(&mut browser, "sizes-bars", "2 keys, 75% without TTL");
    let widths = "[...document.querySelector('.size-bar').children].map((part) => parseInt(part.style.width))";
    assert_eq!(browser.eval(widths), json!([68, 22]));
    for (id, text) in
        [("sizes-outcome", "196 KiB in 2 keys"), ("sizes-outcome", "147 KiB in 1 key"), ("key-name", "app/<b>/big")]
    {
        browser.eval("document.querySelector('#sizes-bars button').click()");
        wait_for_text(&mut browser, id, text);
    }
    browser.eval("location.hash = '#cluster'");
    wait_for_text(&mut browser, "map-caption", "Node 1 leads");
    wait_for_text(&mut browser, "quota", "84%");
    ask(&mut cluster, "del app/<b>/big");
    browser.wait_for("document.getElementById('quota').hidden");
}

#[test]
fn sizes_join_a_group_that_spans_two_pages() {
    let (mut cluster, mut browser) = start(&API);
    for batch in 0..202 {
        let puts = Vec::from_iter((0..50).map(|at| format!("put <b>session{:05} v", batch * 50 + at)));
        ask(&mut cluster, &format!("txn {}", puts.join("; ")));
    }
    ask(&mut cluster, "put zone 1");
    click(&mut browser, "show-sizes");
    wait_for_text(&mut browser, "sizes-bars", "<b>session (common prefix)\n10,100 keys");
    wait_for_text(&mut browser, "sizes-bars", "In no folder");
    browser.eval("document.querySelector('#sizes-bars button').click()");
    wait_for_text(&mut browser, "sizes-title", "Sizes in <b>session");
}

#[test]
fn a_member_appears_beside_the_keys_only_with_a_problem() {
    let mut cluster = start_default_cluster(3, &API);
    let mut browser = Browser::start(&[]);
    browser.open(&format!("http://{}/#keys", cluster.nodes.debug_address(1)));
    click(&mut browser, "show-members");
    wait_for_text(&mut browser, "members", "Node 3");
    browser.wait_for("!document.getElementById('holders').checkVisibility()");
    cluster.nodes.kill_node(3);
    wait_for_text(&mut browser, "unsettled-members", "Node 3");
}

#[test]
fn bar_is_not_live_without_a_majority() {
    let mut cluster = start_default_cluster(3, &[API[0], API[1], "--request-timeout", "1s"]);
    let mut browser = Browser::start(&[]);
    browser.open(&format!("http://{}/#keys", cluster.nodes.debug_address(1)));
    wait_for_text(&mut browser, "state-text", "Live");

    cluster.nodes.kill_node(2);
    cluster.nodes.kill_node(3);
    wait_for_text(&mut browser, "state-text", "Not up to date");
    // That is long enough for several rounds of reads.
    let is_live_again = "new Promise((resolve) => {
        const check = () => document.body.dataset.state === 'live' && resolve(true);
        new MutationObserver(check).observe(document.body, { attributes: true });
        setTimeout(() => resolve(false), 8000);
    })";
    assert_eq!(browser.eval(is_live_again), false);
    wait_for_text(&mut browser, "unsettled-members", "No leader");

    cluster.nodes.start_node(2).expect("it starts");
    wait_for_text(&mut browser, "state-text", "Live");
}

#[test]
fn enter_in_a_new_name_leads_to_the_value() {
    let (cluster, mut browser) = start(&API);
    click(&mut browser, "new-key");
    browser.type_into("key-input", "color");
    browser.call("Input.dispatchKeyEvent", json!({ "type": "keyDown", "key": "Enter", "text": "\r" }));
    assert_eq!(browser.eval("document.activeElement.id"), "value");
    assert_eq!(browser.eval("document.getElementById('value').value"), "");
    assert_eq!(synod(&cluster, "list"), "");
}

#[test]
fn tree_opens_for_a_new_key() {
    let (_cluster, mut browser) = start(&API);
    click(&mut browser, "new-key");
    browser.type_into("key-input", "app/db/host");
    browser.type_into("value", "one");
    click(&mut browser, "save");
    browser.wait_for(&rows_are(&["app/", "db/", "host"]));
}

/// A form has a property for the id of each of its fields.
#[test]
fn no_field_hides_a_property_of_its_form() {
    let (_cluster, mut browser) = start(&API);
    let hiding = "[...document.forms].flatMap((form) => [...form.elements])
        .map((field) => field.id).filter((id) => id in HTMLFormElement.prototype)";
    assert_eq!(browser.eval(hiding), json!([]));
}

#[test]
fn lock_with_seats_names_its_holders() {
    let (cluster, mut browser) = start(&API);
    let mut holders = Vec::new();
    for (holder, shown) in [("ann", "Seat 1: Held by ann, token"), ("zoe", "Seat 2: Held by zoe, token")] {
        let mut synod = cluster.synod(["lock", "job", "--holders", "2", "--holder", holder, "--", "cat"]);
        holders.push(Process::spawn(synod.stdin(Stdio::piped())));
        wait_for_text(&mut browser, "locks", shown);
    }
    wait_for_text(&mut browser, "locks", "Admits 2 holders");
    wait_for_text(&mut browser, "leases", "zoe, 1 key");
    assert_eq!(browser.eval("document.querySelectorAll('#locks > li').length"), 1);
    assert_eq!(browser.eval("document.getElementById('holders').innerText.includes('holders=')"), false);
}

#[test]
fn a_key_is_found_by_keyboard_and_changed_only_in_the_version_that_was_seen() {
    let (mut cluster, mut browser) = start(&API);
    for line in ["put app/db/host one --ttl 1h", "put app/mode fast", "put zone 1"] {
        ask(&mut cluster, line);
    }
    browser.wait_for(&rows_are(&["app/", "zone"]));
    browser.eval("document.getElementById('tree').focus()");
    browser.press_key("ArrowRight");
    browser.wait_for(&rows_are(&["app/", "db/", "mode", "zone"]));
    browser.press_key("ArrowDown");
    browser.press_key("ArrowRight");
    browser.wait_for(&rows_are(&["app/", "db/", "host", "mode", "zone"]));
    browser.press_key("ArrowDown");
    browser.press_key("Enter");
    wait_for_text(&mut browser, "value", "one");
    wait_for_text(&mut browser, "key-facts", "string, 3 bytes");

    // The stored value follows another writer, and a draft does not.
    ask(&mut cluster, "put app/db/host two --ttl 1h");
    wait_for_text(&mut browser, "value", "two");
    browser.type_into("value", "mine");
    ask(&mut cluster, "put app/db/host theirs --ttl 1h");
    browser.eval("document.getElementById('save').click()");
    wait_for_text(&mut browser, "conflict", "theirs");
    assert!(ask(&mut cluster, "get app/db/host").contains("theirs"));
    click(&mut browser, "overwrite");
    wait_for_text(&mut browser, "outcome", "Saved");
    assert!(ask(&mut cluster, "get app/db/host").contains("mine"));
    wait_for_text(&mut browser, "key-facts", "59m");

    click(&mut browser, "delete");
    browser.wait_for(&rows_are(&["app/", "mode", "zone"]));

    click(&mut browser, "new-key");
    browser.type_into("key-input", "zone");
    browser.type_into("value", "2");
    click(&mut browser, "save");
    wait_for_text(&mut browser, "outcome", "exists already");
    browser.type_into("key-input", "..");
    click(&mut browser, "save");
    browser.wait_for(&rows_are(&["app/", "mode", "..", "zone"]));

    browser.resize(360, 740);
    assert_eq!(browser.eval("document.documentElement.scrollWidth"), 360);
}

#[test]
fn keys_and_values_stay_text_and_keep_their_bytes() {
    let (cluster, mut browser) = start(&API);
    let mut client = client(&cluster.addresses(), Duration::from_secs(20));
    let binary_key = b"\xff\x00?a=%2f+\\\xe2\x80\xae".as_slice();
    let all_bytes: Vec<u8> = (0..=255).chain(*b"\xef\xbb\xbf\r\n\\x41").collect();
    client.put(KEY, KEY).expect("it is written");
    client.put(binary_key, all_bytes.clone()).expect("it is written");
    browser.wait_for(&rows_are(&[KEY, r"\xff\x00?a=%2f+\\\xe2\x80\xae"]));

    click_row(&mut browser, "<img");
    wait_for_text(&mut browser, "value", KEY);
    browser.type_into("prefix", KEY);
    click(&mut browser, "delete-prefix");
    wait_for_text(&mut browser, "confirm-key", KEY);
    click(&mut browser, "confirm-no");
    assert_eq!(browser.eval("[document.title, document.images.length]"), json!(["Synod", 0]));
    browser.type_into("prefix", "");

    click_row(&mut browser, r"\xff");
    wait_for_text(&mut browser, "value", r"\x00\x01");
    let shown = browser.eval("document.getElementById('value').value");
    let shown = shown.as_str().expect("text");
    browser.type_into("value", &format!("{shown}\\q"));
    click(&mut browser, "save");
    wait_for_text(&mut browser, "outcome", "A backslash must");
    browser.type_into("value", &format!("{shown}é\\x00"));
    click(&mut browser, "save");
    wait_for_text(&mut browser, "outcome", "Saved");
    let stored = client.get(binary_key).expect("it is read").expect("it exists");
    assert_eq!(stored.value, [&all_bytes[..], "é\0".as_bytes()].concat());

    client.put(vec![b'k'; 1024], b"longest".to_vec()).expect("it is written");
    click_row(&mut browser, "kkkk");
    wait_for_text(&mut browser, "value", "longest");
    assert_eq!(browser.complaints(), [""; 0]);
}

#[test]
fn broken_json_needs_a_second_button() {
    let (cluster, mut browser) = start(&API);
    let mut client = client(&cluster.addresses(), Duration::from_secs(20));
    for (key, old) in [("indented", "{\n  \"a\": 1\n}\n"), ("windows", "\u{feff}[\r\n  \"b\"\r\n]")] {
        client.put(key, old).expect("it is written");
        browser.eval(&format!("location.hash = '#keys/{key}'"));
        wait_for_text(&mut browser, "key-facts", &format!("{} bytes", old.len()));
        browser.wait_for("!document.getElementById('value').readOnly");
        browser.type_into("value", "[1 2]");
        click(&mut browser, "save");
        wait_for_text(&mut browser, "outcome", "yours is not");
        browser.wait_for("!document.getElementById('value').readOnly");
        assert_eq!(client.get(key).expect("it is read").expect("it exists").value, old);
        click(&mut browser, "save-anyway");
        wait_for_text(&mut browser, "outcome", "Saved");
        assert_eq!(client.get(key).expect("it is read").expect("it exists").value, "[1 2]");
    }
}

#[test]
fn a_link_opens_a_key_with_its_elements_its_json_and_its_ttl() {
    let (cluster, mut browser) = start(&API_AND_REDIS);
    let mut client = client(&cluster.addresses(), Duration::from_secs(20));
    let mut redis = Redis::connect(cluster.redis_address(1));
    let mut stored = |key: &'static str| client.get(key).expect("it is read").expect("it exists").value;
    redis.call(&["SET", "a/b/é %#?", r#"{"id": 12345678901234567890, "2":[{},"a, \"b\""],"1":1.0}"#]);
    redis.ask(&format!("RPUSH jobs {}", Vec::from_iter((0..101).map(|n| format!("job{n}"))).join(" ")));
    redis.call(&["HSET", "hash", KEY, KEY]);
    redis.call(&["XADD", "stream", "1-1", KEY, KEY]);
    redis.call(&["ZADD", "zset", "inf", KEY]);

    let link = "#keys/a/b/%c3%a9%20%25%23%3f";
    browser.open("about:blank");
    browser.wait_for("location.href === 'about:blank'");
    browser.open(&format!("http://{}/{link}", cluster.nodes.debug_address(1)));
    browser.wait_for(&rows_are(&["a/", "b/", "é %#?", "hash", "jobs", "stream", "zset"]));
    let indented =
        "{\n  \"id\": 12345678901234567890,\n  \"2\": [\n    {},\n    \"a, \\\"b\\\"\"\n  ],\n  \"1\": 1.0\n}";
    wait_for_text(&mut browser, "value", indented);
    browser.type_into("value", "{");
    click(&mut browser, "save");
    wait_for_text(&mut browser, "outcome", "Turn off Format JSON");

    // A new TTL is no conflict for the draft.
    browser.type_into("value", &indented.replace("1.0", "2.0"));
    for (ttl, id, text) in [("90", "outcome", "with its unit"), ("1h30m", "key-facts", "1h29m left")] {
        browser.type_into("ttl", ttl);
        browser.wait_for("!document.getElementById('expire').ariaDisabled");
        browser.press_key("Enter");
        wait_for_text(&mut browser, id, text);
    }
    click(&mut browser, "save");
    wait_for_text(&mut browser, "outcome", "Saved");
    assert_eq!(stored("a/b/é %#?"), r#"{"id": 12345678901234567890, "2":[{},"a, \"b\""],"1":2.0}"#);
    browser.wait_for("!document.getElementById('value').readOnly");
    click(&mut browser, "persist");
    wait_for_text(&mut browser, "key-facts", "none");

    click_row(&mut browser, "jobs");
    wait_for_text(&mut browser, "elements-note", "1 to 100 of 101");
    click(&mut browser, "elements-next");
    wait_for_text(&mut browser, "elements", "100\tjob100");
    redis.ask("LTRIM jobs 98 -1");
    wait_for_text(&mut browser, "elements", "0\tjob98");
    assert_eq!(browser.eval("location.hash"), "#keys/jobs");
    browser.eval("history.back()");
    wait_for_text(&mut browser, "value", "2.0");
    assert_eq!(browser.eval("location.hash"), link);

    for (key, row) in [("hash", "KEY\tKEY"), ("stream", "1-1\tKEY: KEY"), ("zset", "inf\tKEY")] {
        click_row(&mut browser, key);
        wait_for_text(&mut browser, "elements", &row.replace("KEY", KEY));
    }
    redis.ask("HSETEX hash EX 5400 FIELDS 1 token secret");
    click_row(&mut browser, "hash");
    wait_for_text(&mut browser, "elements", "token\tsecret\t1h29m left");
    wait_for_text(&mut browser, "key-facts", "fields expire");
    redis.ask("HPEXPIRE hash 1 FIELDS 1 token");
    wait_for_text(&mut browser, "elements-note", "1 element");

    browser.resize(360, 740);
    let page = browser.eval("[document.title, document.images.length, document.documentElement.scrollWidth]");
    assert_eq!(page, json!(["Synod", 0, 360]));
    assert_eq!(browser.complaints(), [""; 0]);
}

#[test]
fn many_keys_come_in_pages_and_a_burst_costs_a_few_reads() {
    let (mut cluster, mut browser) = start(&API);
    browser.type_into("prefix", "k/");
    wait_for_text(&mut browser, "tree-note", "No key");

    // 6,000 keys in 120 revisions.
    browser.eval("window.calls = 0; const plain = fetch; window.fetch = (...call) => (calls += 1, plain(...call))");
    let began = crate::support::now();
    for batch in 0..120 {
        let puts: Vec<String> = (0..50).map(|at| format!("put k/{:04} v", batch * 50 + at)).collect();
        ask(&mut cluster, &format!("txn {}", puts.join("; ")));
    }
    browser.wait_for(&format!("{ROWS}.length === 101"));
    let calls = browser.eval("calls").as_u64().expect("a number");
    let seconds = (crate::support::now() - began).as_secs() + 2;
    assert!(calls <= 6 * seconds, "{calls} requests in {seconds} s");

    click_row(&mut browser, "Page 2");
    browser.wait_for(&format!("{ROWS}.length === 102 && {ROWS}[1] === '0100'"));
    ask(&mut cluster, "del k/0100");
    browser.wait_for(&format!("{ROWS}[1] === '0101'"));
    click_row(&mut browser, "← Back");
    browser.wait_for(&format!("{ROWS}[0] === '0000'"));

    browser.type_into("contains", "999");
    browser.wait_for(&rows_are(&["k/0999", "k/1999", "k/2999", "k/3999", "k/4999", "k/5999"]));
    wait_for_text(&mut browser, "tree-note", "6 found in all 5,999 keys");
}

#[test]
fn it_shows_who_holds_a_lock_who_waits_and_the_keys_of_a_lease() {
    let (mut cluster, mut browser) = start(&API);
    let mut contenders = Vec::new();
    for (holder, shown) in [("ann", "Held by ann"), ("zoe", "1. zoe waits"), ("bob", "2. bob waits")] {
        // Each ends when its input does, even if this test fails.
        let mut synod = Command::new(env!("CARGO_BIN_EXE_synod"));
        synod.args(["lock", "jobs/nightly", "--holder", holder, "--wait", "60s", "--", "cat"]);
        contenders.push(synod.envs(cluster.variables()).stdin(Stdio::piped()).spawn().expect("synod runs"));
        wait_for_text(&mut browser, "locks", shown);
    }
    wait_for_text(&mut browser, "leases", "ann, 1 key");
    wait_for_text(&mut browser, "leases", "zoe, who waits");
    for (mut contender, next) in contenders.into_iter().zip(["Held by zoe", "Held by bob", ""]) {
        assert!(contender.wait().expect("it ends").success());
        browser.wait_for(&format!("document.getElementById('locks').textContent.includes({next:?})"));
    }
    browser.wait_for("!document.getElementById('holders').checkVisibility()");

    ask(&mut cluster, "lease grant 1h --id web/1");
    ask(&mut cluster, "put address 10.0.0.1 --lease web/1");
    click_row(&mut browser, "address");
    wait_for_text(&mut browser, "key-facts", "web/1");
    browser.eval("document.querySelector('#key-facts button').click()");
    wait_for_text(&mut browser, "lease", "address");
    ask(&mut cluster, "lease revoke web/1");
    wait_for_text(&mut browser, "lease", "has ended");
}
