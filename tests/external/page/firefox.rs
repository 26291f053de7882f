//! The main paths of all three pages in a second browser: `make test-firefox`.

use super::browser::Browser;
use super::keys::{API, click, click_row, rows_are, wait_for_text};
use super::{ask, open, press};
use crate::support::process::Process;
use crate::support::run::synod;
use crate::support::start_cluster;
use serde_json::json;
use std::io::{BufRead, BufReader};
use std::process::Stdio;

#[test]
fn cluster_view_follows_a_write_and_an_election() {
    let mut cluster = start_cluster(3, &["--allow-faults"]);
    let leader = cluster.wait_for_leader();
    let mut browser = Browser::start_firefox();
    open(&mut browser, &cluster, leader % 3 + 1);
    wait_for_text(&mut browser, "health", "Healthy");

    press(&mut browser, 1);
    wait_for_text(&mut browser, "detail", "put color");
    let labels = "[...document.querySelectorAll('#drawing .pill-text')].map((label) => label.textContent)";
    browser.wait_for(&format!("{labels}.some((text) => text.endsWith('color=blue'))"));
    browser.wait_for("document.querySelector('#slots .cell.applied:not(.noop, .config)').click() ?? true");
    wait_for_text(&mut browser, "detail", "color=blue");
    browser.press_key("Home");
    wait_for_text(&mut browser, "detail", "Slot 1");

    click(&mut browser, "zoom-out");
    cluster.nodes.kill_node(leader);
    wait_for_text(&mut browser, "health", &format!("Needs attention: no answer from node {leader}."));
    wait_for_text(&mut browser, "map-caption", "leads at");
    browser.eval("document.getElementById('diagram').focus()");
    browser.press_key("End");
    browser.wait_for(&format!("{labels}.some((text) => text.startsWith('PROMISE'))"));

    let overflow = "document.documentElement.scrollWidth - document.documentElement.clientWidth";
    assert_eq!(browser.eval(overflow), 0);
    assert_eq!(browser.complaints(), [""; 0]);
}

#[test]
fn key_browser_edits_restores_and_deletes() {
    let mut cluster = start_cluster(1, &API);
    ask(&mut cluster, "put color red");
    let mut browser = Browser::start_firefox();
    browser.open(&format!("http://{}/#keys", cluster.debug_address(1)));
    browser.wait_for(&rows_are(&["color"]));
    ask(&mut cluster, "put zone 1");
    browser.wait_for(&rows_are(&["color", "zone"]));

    click_row(&mut browser, "color");
    wait_for_text(&mut browser, "value", "red");
    browser.type_into("value", "blue");
    click(&mut browser, "save");
    wait_for_text(&mut browser, "outcome", "Saved");
    assert!(ask(&mut cluster, "get color").contains("blue"));

    click(&mut browser, "show-changes");
    wait_for_text(&mut browser, "changes-note", "2 changes");
    browser.eval("document.querySelector('#changes button').click()");
    wait_for_text(&mut browser, "outcome", "Restored");
    assert!(ask(&mut cluster, "get color").contains("red"));

    wait_for_text(&mut browser, "value", "red");
    click(&mut browser, "delete");
    browser.wait_for(&rows_are(&["zone"]));
    assert_eq!(browser.complaints(), [""; 0]);
}

#[test]
fn story_leads_to_a_lesson_and_an_exercise() {
    let mut server = Process::spawn(synod(["playground", "--port", "0"]).stdout(Stdio::piped()));
    let mut line = String::new();
    BufReader::new(server.0.stdout.take().expect("a pipe")).read_line(&mut line).expect("synod prints its address");
    let mut browser = Browser::start_firefox();
    browser.open(line.split(' ').nth(1).expect("an address"));
    wait_for_text(&mut browser, "story-text", "consensus");

    // Each screen has either a question or the button Next.
    let place = "document.getElementById('story-place').textContent";
    while browser.eval("document.getElementById('lessons').checkVisibility()") == false {
        let before = browser.eval(place);
        browser.eval(
            "[...document.querySelectorAll('#answers button, #story-next')].find((it) => it.checkVisibility()).click()",
        );
        browser.wait_for(&format!("{place} !== {before}"));
    }

    browser.eval("location.hash = '#lesson/majority'");
    wait_for_text(&mut browser, "position-text", "step 0 of");
    browser.press_key("ArrowRight");
    wait_for_text(&mut browser, "position-text", "step 1 of");

    browser.eval("location.hash = '#one-value'");
    wait_for_text(&mut browser, "position-text", "step 0 of");
    let steps = browser.eval("Number(document.getElementById('position-text').textContent.split(' ').at(-1))");
    for step in 1..=steps.as_u64().expect("a number") {
        browser.wait_for("document.getElementById('main').ariaBusy !== 'true'");
        browser.eval("document.querySelector('#nodes .primary, #network .primary').click()");
        wait_for_text(&mut browser, "position-text", &format!("step {step} of"));
    }
    browser.wait_for("document.querySelector('#task.finished')");
    assert_ne!(browser.eval("document.querySelectorAll('#drawing .arrow').length"), json!(0));
    assert_eq!(browser.complaints(), [""; 0]);
}
