//! The history of a key in the key browser.

use super::KEY;
use super::browser::Browser;
use super::keys::{API, click, click_row, start, wait_for_text};
use crate::support::redis::Redis;
use crate::support::run::Run;
use crate::support::{PATIENCE, TestCluster, client};
use serde_json::json;
use synod_cluster::local::REDIS_ADDRESS;

/// Writes these values to a new key, and opens its history. Returns the rows of each change, the oldest first. They have a
/// sign as in a patch, and marks in «».
fn differences(cluster: &TestCluster, browser: &mut Browser, key: &'static str, values: &[&[u8]]) -> Vec<Vec<String>> {
    let mut client = client(&cluster.addresses(), PATIENCE);
    for value in values {
        client.put(key, value.to_vec()).expect("it is written");
    }
    click_row(browser, key);
    click(browser, "show-changes");
    wait_for_text(browser, "changes-note", &format!("{} changes", values.len()));
    let rows = browser.eval(
        "[...document.querySelectorAll('#changes > li')].reverse().map((change) =>
            [...change.querySelectorAll('.difference > *')].map((row) =>
                ({ del: '-', ins: '+' }[row.localName] ?? ' ') + [...row.childNodes]
                    .map((part) => (part.localName === 'mark' ? `«${part.textContent}»` : part.textContent)).join('')))",
    );
    serde_json::from_value(rows).expect("texts")
}

#[test]
fn the_history_shows_times_and_restores_a_version_with_its_expiry() {
    let (cluster, mut browser) = start(&API);
    let synod = |line: &str| cluster.synod(line.split(' ')).run().ok().stdout;
    synod("put color red --ttl 1h");
    synod("put color blue");
    click_row(&mut browser, "color");
    wait_for_text(&mut browser, "key-facts", " UTC");
    click(&mut browser, "show-changes");
    wait_for_text(&mut browser, "changes", " UTC");
    browser.eval("document.querySelector('#changes button').click()");
    wait_for_text(&mut browser, "outcome", "Restored as version 3");
    assert_eq!(synod("get color"), "red\n");
    assert!(synod("ttl color").starts_with("5"));
    click(&mut browser, "newer-changes");
    wait_for_text(&mut browser, "changes", "Revision 3: changed");
    assert_eq!(browser.complaints(), [""; 0]);
}

#[test]
fn json_is_compared_by_line() {
    let (cluster, mut browser) = start(&API);
    let values = [
        r#"{"a":"60s","b":1,"c":2}"#,
        r#"{"a":"30s","b":1,"new":true,"c":2}"#,
        r#"{"a":"30s","b":1,"new":true,"c": 2}"#,
    ];
    let changes = differences(&cluster, &mut browser, "limits", &values.map(str::as_bytes));
    let rows = [
        " {",
        r#"-  "a": "«60s»","#,
        r#"+  "a": "«30s»","#,
        r#"   "b": 1,"#,
        r#"+  "new": true,"#,
        r#"   "c": 2"#,
        " }",
    ];
    assert_eq!(changes[1], rows);
    assert_eq!(changes[2][1], r#"+{"a":"30s","b":1,"new":true,"c":« 2»}"#, "indenting would hide this difference");
}

#[test]
fn small_mistakes_are_visible() {
    let (cluster, mut browser) = start(&API);
    let [long_1, long_9] = [1, 9].map(|digit| format!("{digit} {} {digit}!", "x".repeat(3_000)));
    let values = [r#"{"a":1}"#, "{\"a\":2}\r\n", r#"{"a":2}"#, r#"{"a":2,}"#, "admin", "ad\u{ad}min", &long_1, &long_9];
    let changes = differences(&cluster, &mut browser, "typos", &values.map(str::as_bytes));
    assert!(changes[1].concat().contains(r"\x0d"), "{:?}", changes[1]);
    assert_eq!(changes[3][1], r#"+{"a":«2,»}"#);
    assert_eq!(changes[5][1], r"+ad\u{ad}min");
    assert!(changes[7][1].starts_with("+«9 x") && changes[7][1].ends_with("x 9»!"), "{}", changes[7][1]);
}

#[test]
fn long_line_shows_a_change_in_its_middle() {
    let (cluster, mut browser) = start(&API);
    let filler = "some filler ".repeat(300);
    let [old, new] = ["old", "new"].map(|age| format!("first_{age} {filler}middle_{age} {filler}last_{age}"));
    let changes = differences(&cluster, &mut browser, "long", &[old.as_bytes(), new.as_bytes()]);
    for word in ["first_new", "middle_new", "last_new"] {
        assert!(changes[1][1].contains(word), "{}", changes[1][1]);
    }
    assert!(changes[1][1].len() < 2_000, "{}", changes[1][1]);
}

#[test]
fn large_write_is_one_change() {
    let (cluster, mut browser) = start(&[API[0], API[1], "--redis-listen", REDIS_ADDRESS]);
    let mut redis = Redis::connect(cluster.redis_address(1));
    redis.must("SET color red");
    let script = "redis.call('SET', 'color', 'halfway')
        for number = 1, 1500 do redis.call('SET', 'z/' .. number, 1) end
        return redis.call('SET', 'color', 'blue')";
    redis.must_call(&["EVAL", script, "0"]);

    click_row(&mut browser, "color");
    click(&mut browser, "show-changes");
    wait_for_text(&mut browser, "changes-note", " changes");
    let shown = "[...document.querySelectorAll('#changes :is(del, ins)')].map((line) => line.textContent)";
    assert_eq!(browser.eval(shown), json!(["red", "blue", "red"]));
    browser.eval("document.querySelector('#changes button').click()");
    wait_for_text(&mut browser, "outcome", "Restored");
    assert_eq!(redis.whole_reply(&["GET", "color"]), "$3\r\nred\r\n");
}

#[test]
fn differences_stay_text_and_keep_whole_characters() {
    let (cluster, mut browser) = start(&API);
    let [old, new] = ["é", "è"].map(|letter| format!("{KEY}\n<b>{letter}</b>"));
    let values: [&[u8]; 5] = [old.as_bytes(), new.as_bytes(), b"a \\x00", b"a \x00", b"a \x00"];
    let changes = differences(&cluster, &mut browser, "text", &values);
    assert_eq!(changes[1], [&format!(" {KEY}"), "-<b>«é»</b>", "+<b>«è»</b>"]);
    assert_eq!(changes[3], [r"-a «\\x00»", r"+a «\x00»"]);
    assert_eq!(changes[4], [""; 0]);
    wait_for_text(&mut browser, "changes", "Revision 5: kept the value");
    assert_eq!(
        browser.eval("[document.title, document.querySelectorAll('#keys :is(b, img)').length]"),
        json!(["Synod", 0])
    );
    assert_eq!(browser.complaints(), [""; 0]);
}

#[test]
fn large_values_have_short_differences() {
    let (cluster, mut browser) = start(&API);
    let lines = |line: fn(u32) -> String| Vec::from_iter((0..100_000).map(line)).join("\n");
    let all = lines(|number| number.to_string());
    let two_changed = all.replace("\n10\n", "\nten\n").replace("\n99990\n", "\n");
    // No line is left, so a search without a limit would take 200,000 rounds.
    let all_changed = lines(|number| format!("x{number}"));
    let [long, longer] = ["a", "b c"].map(|end| format!("{} {end}", "x".repeat(1_000_000)));
    let values = [&all, &two_changed, &all_changed, &long, &longer, "end"].map(str::as_bytes);
    let changes = differences(&cluster, &mut browser, "large", &values);
    let rows =
        " 7 unchanged lines| 7| 8| 9|-10|+ten| 11| 12| 13| 99,973 unchanged lines| 99987| 99988| 99989|-99990| 99991";
    assert_eq!(changes[1][..15].join("|"), rows);
    assert!(changes[2][0].contains("Too much has changed"), "{:?}", changes[2]);
    assert_eq!(changes[2].last().expect("rows"), " 99,950 more added lines");
    assert_eq!(changes[4][1], format!("+…{} «b c»", "x".repeat(199)));
    for rows in changes {
        assert!(rows.len() < 200 && rows.concat().len() < 20_000, "{} rows", rows.len());
    }
}
