//! The learner's place survives Back, a reload and a look at the solution.

use super::{Playground, serve};
use crate::support::ports::Ports;
use serde_json::json;

impl Playground {
    fn reload(&mut self) {
        self.browser.reload();
        self.browser.wait_for("document.body.dataset.kind");
        self.wait();
    }

    /// Presses the browser's Back, and waits until `selector` shows `text`.
    fn back_to(&mut self, selector: &str, text: &str) {
        self.browser.back();
        let element = format!("document.querySelector({selector:?})");
        self.browser.wait_for(&format!("{element}.checkVisibility() && {element}.textContent.includes({text:?})"));
    }
}

#[test]
fn back_leads_through_lessons_and_screens_but_not_steps() {
    let mut playground = Playground::from_file();
    playground.press("#story-turn", "Next");
    playground.select("scenario", "lesson/majority");
    playground.step(9);
    playground.press("#offers", "Next");
    playground.step(2);

    playground.back_to("#title", "Less than a majority");
    playground.assert_shows("#position-text", "step 9 of 9");
    playground.back_to("#story-place", "2 of");
    playground.back_to("#story-place", "1 of");
    assert_eq!(playground.browser.complaints(), [""; 0]);
}

#[test]
fn reload_keeps_the_step_of_a_lesson() {
    let mut playground = Playground::from_file();
    playground.select("scenario", "lesson/majority");
    playground.step(4);
    playground.reload();
    playground.assert_shows("#position-text", "step 4 of 9");
    playground.assert_shows("[data-node=\"5\"]", "candidate");
}

#[test]
fn reload_keeps_free_play() {
    let mut playground = Playground::start(&[]);
    playground.select("scenario", "three-nodes");
    playground.press_at_nodes(&[(1, "Timeout")]);
    playground.press("#network", "Deliver all");
    playground.press_at_nodes(&[(1, "Write"), (2, "Crash")]);
    playground.press("#tools", "Back");
    let cards = playground.text("#nodes");

    playground.reload();
    playground.assert_shows("#position-text", "step 3 of 4");
    assert_eq!(playground.text("#nodes"), cards);
    assert_eq!(playground.browser.eval("document.getElementById('write').value"), "x=2");
    assert_eq!(playground.browser.complaints(), [""; 0]);
}

#[test]
fn reload_keeps_a_loaded_script() {
    let directory = crate::support::directory();
    let path = directory.path().join("my run.script");
    std::fs::write(&path, "> cluster 3 plain led by n1\n> put n1 x=7\n> settle\n").expect("a file can be written");
    let mut playground = Playground::start(&[]);
    playground.load(&path);
    playground.press("#tools", "Back");

    playground.reload();
    playground.assert_shows("#title", "my run.script");
    playground.assert_shows("#position-text", "step 1 of 2");
    playground.back_to("#story-place", "1 of");
}

#[test]
fn steps_that_cannot_be_played_again_get_a_notice() {
    let mut playground = Playground::start(&[]);
    playground.select("scenario", "three-nodes");
    playground.press_at_nodes(&[(1, "Timeout")]);
    playground.browser.eval(
        "sessionStorage['course three-nodes'] = sessionStorage['course three-nodes'].replace('timeout', 'explode')",
    );

    playground.reload();
    playground.assert_shows("#problem", "begins again");
    playground.assert_shows("#position-text", "step 0 of 0");
}

#[test]
fn a_look_at_the_solution_keeps_own_moves() {
    let mut playground = Playground::start(&[]);
    playground.select("scenario", "challenge/adoption");
    playground.press_at_nodes(&[(1, "Write"), (3, "Timeout")]);
    let cards = playground.text("#nodes");

    playground.press("#offers", "Show a solution");
    playground.step(3);
    playground.reload();
    playground.press("#offers", "Return to your moves");
    playground.assert_shows("#position-text", "step 2 of 2");
    assert_eq!(playground.text("#nodes"), cards);
}

#[test]
fn unknown_address_gets_a_notice() {
    let mut playground = Playground::from_file();
    let notices = "[...document.querySelectorAll('[role=alert]')].filter((it) => it.checkVisibility())
        .map((it) => it.textContent).join()";
    assert_eq!(playground.browser.eval(notices), "");

    for (id, lists_lessons) in [("lesson/typo", true), ("story/99", false), ("100%", false)] {
        playground.browser.eval(&format!("location.hash = {id:?}"));
        playground.browser.wait_for(&format!("{notices}.includes({id:?})"));
        assert_eq!(
            playground.browser.eval("document.getElementById('topics').checkVisibility()"),
            json!(lists_lessons)
        );
    }

    playground.press("#story-turn", "Next");
    assert_eq!(playground.browser.eval(notices), "");
}

#[test]
fn menu_returns_to_own_moves() {
    let mut playground = Playground::start(&[]);
    playground.select("scenario", "challenge/adoption");
    playground.press_at_nodes(&[(1, "Write"), (3, "Timeout")]);
    let cards = playground.text("#nodes");

    playground.select("scenario", "rescue");
    playground.select("scenario", "challenge/adoption");
    playground.assert_shows("#position-text", "step 2 of 2");
    assert_eq!(playground.text("#nodes"), cards);

    playground.press("#offers", "Start again");
    playground.assert_shows("#position-text", "step 0 of 2");
}

#[test]
fn reload_keeps_a_wrong_answer() {
    let mut playground = Playground::start(&[]);
    while !playground.text("#story-verdict").contains("Not quite") {
        let button =
            "document.querySelector('#question:not([hidden]) button') ?? document.getElementById('story-next')";
        playground.browser.eval(&format!("({button}).click()"));
    }
    playground.reload();
    playground.assert_shows("#story-verdict", "Not quite");
}

#[test]
fn link_to_a_lesson_works_after_a_restart() {
    let ports = Ports::reserve();
    let (server, url) = serve(ports.base, &[]);
    let mut playground = Playground::open(&url, Some(server));
    playground.click("document.querySelector('#chapters a:last-child')");
    playground.browser.wait_for("document.getElementById('lessons').checkVisibility()");
    let link = "document.querySelector('#suggested a')";

    playground.server = None;
    playground.click(link);
    playground.browser.wait_for("document.getElementById('state').textContent.includes('does not answer')");
    playground.wait();

    playground.server = Some(serve(ports.base, &[]).0);
    playground.click(link);
    playground.browser.wait_for("document.body.dataset.kind === 'lesson'");
}
