//! An action on a key that has changed since the user saw it, and one whose outcome is unknown.

use super::risks::question;
use super::{API, API_AND_REDIS, click, delay_writes, select, start, synod, wait_for_text};
use crate::page::browser::Browser;
use crate::support::TestCluster;
use crate::support::redis::Redis;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::Duration;

/// Repeats a Redis command until the result is dropped.
fn keep_busy(cluster: &TestCluster, line: &'static str) -> Sender<()> {
    let mut redis = Redis::connect(cluster.redis_address(1));
    redis.must(line);
    let (stop, stopped) = mpsc::channel();
    std::thread::spawn(move || {
        while stopped.recv_timeout(Duration::from_millis(50)) == Err(RecvTimeoutError::Timeout) {
            redis.must(line);
        }
    });
    stop
}

/// Presses a button, and agrees to all questions until the outcome appears.
fn insist(browser: &mut Browser, button: &str, outcome: &str) {
    click(browser, button);
    browser.eval("window.answers = 0");
    browser.wait_for(&format!(
        "if (document.getElementById('confirm').open) {{
            answers += 1;
            document.getElementById('confirm-yes').click();
        }}
        document.getElementById('outcome').value.includes({outcome:?})"
    ));
    // A writer that stalls on a slow machine costs a second question.
    assert_eq!(browser.eval("answers <= 2"), true);
}

#[test]
fn busy_queue_is_deleted() {
    let (cluster, mut browser) = start(&API_AND_REDIS);
    let _producer = keep_busy(&cluster, "RPUSH jobs job");
    select(&mut browser, "jobs");
    // The next read shows a version that is outdated at once.
    wait_for_text(&mut browser, "elements", "9\tjob");
    insist(&mut browser, "delete", "Deleted in revision");
}

#[test]
fn busy_counter_takes_every_action() {
    let (cluster, mut browser) = start(&API_AND_REDIS);
    let _counter = keep_busy(&cluster, "INCR count");
    select(&mut browser, "count");
    browser.type_into("ttl", "1h");
    insist(&mut browser, "expire", "expires in");
    insist(&mut browser, "persist", "does not expire");

    browser.type_into("value", "-1000000");
    insist(&mut browser, "overwrite", "Saved");
    assert!(synod(&cluster, "get count").starts_with('-'));
    insist(&mut browser, "delete", "Deleted in revision");
    assert_eq!(browser.complaints(), [""; 0]);
}

#[test]
fn delete_shows_each_change_before_it_goes_ahead() {
    let (cluster, mut browser) = start(&API);
    synod(&cluster, "put color red");
    select(&mut browser, "color");
    delay_writes(&mut browser);
    click(&mut browser, "delete");
    browser.wait_for("writes === 1");
    synod(&cluster, "put color green");
    browser.eval("release()");

    assert!(!question(&mut browser).contains("keeps changing"));
    wait_for_text(&mut browser, "confirm", "green");
    synod(&cluster, "put color blue");
    click(&mut browser, "confirm-yes");
    wait_for_text(&mut browser, "confirm", "blue");
    assert!(question(&mut browser).contains("keeps changing"));
    click(&mut browser, "confirm-no");
    assert_eq!(synod(&cluster, "get color"), "blue\n");
}

#[test]
fn restore_shows_a_change_that_the_history_lacks() {
    let (cluster, mut browser) = start(&API);
    synod(&cluster, "put color red");
    synod(&cluster, "put color green");
    select(&mut browser, "color");
    click(&mut browser, "show-changes");
    wait_for_text(&mut browser, "changes-note", "2 changes");
    synod(&cluster, "put color theirs");
    wait_for_text(&mut browser, "value", "theirs");

    browser.eval("document.querySelector('#changes button').click()");
    wait_for_text(&mut browser, "confirm", "theirs");
    assert_eq!(synod(&cluster, "get color"), "theirs\n");
    click(&mut browser, "confirm-yes");
    wait_for_text(&mut browser, "outcome", "Restored");
    assert_eq!(synod(&cluster, "get color"), "red\n");
}

#[test]
fn cut_answer_leaves_the_outcome_open() {
    let (cluster, mut browser) = start(&API);
    synod(&cluster, "put count 41");
    select(&mut browser, "count");
    browser.eval(
        "{ const send = fetch;
           fetch = async (path, options) => {
               const response = await send(path, options);
               return options.method === 'POST' ? new Response('{', response) : response;
           }; true }",
    );
    click(&mut browser, "increment");
    wait_for_text(
        &mut browser,
        "outcome",
        "It is unknown whether this was incremented: the node's answer was cut off.",
    );
    assert_eq!(synod(&cluster, "get count"), "42\n");
}

#[test]
fn failure_before_a_write_says_that_nothing_was_written() {
    let (mut cluster, mut browser) = start(&API);
    synod(&cluster, "put app/count 41");
    browser.type_into("prefix", "app/");
    select(&mut browser, "app/count");
    cluster.nodes.kill_node(1);

    for (button, output) in [("delete", "outcome"), ("delete-prefix", "prefix-outcome")] {
        click(&mut browser, button);
        wait_for_text(&mut browser, output, "Not deleted: the node does not answer.");
    }
}
