//! The story, the exercises and the lessons by touch, on a phone.

use super::{HIGHLIGHTED, Playground, steps_of};
use serde_json::json;
use synod_lab::playground::catalog::{CHALLENGES, EXERCISES};
use synod_sim::lessons::LESSONS;

/// The texts that a card of the story or of a run cuts off.
const CLIPPED: &str = "[...document.querySelectorAll('#nodes :is(dl, dd, .problem), .node')]
    .filter((it) => it.scrollWidth > it.clientWidth || it.scrollHeight > it.clientHeight + 1).map((it) => it.textContent)";

impl Playground {
    /// The browser's own bars leave 664 of the screen's 844 pixels.
    fn on_phone(mut self) -> Playground {
        self.browser.become_phone();
        self.browser.resize(390, 664);
        self
    }

    /// Whether the middle of an element is in the window, and nothing covers it.
    fn is_in_view(&mut self, element: &str) -> bool {
        let is_on_top = "(it) => {
            const { x, y, width, height } = it.getBoundingClientRect();
            return it.contains(document.elementFromPoint(x + width / 2, y + height / 2));
        }";
        let drawn = "new Promise((go) => requestAnimationFrame(() => requestAnimationFrame(go)))";
        self.browser.eval(&format!("{drawn}.then(() => ({is_on_top})({element}))")) == true
    }

    fn tap(&mut self, element: &str) {
        self.browser.tap(element);
        self.wait();
    }

    fn tap_offer(&mut self, name: &str) {
        self.tap(&format!(
            "[...document.querySelectorAll('#offers button')].find((it) => it.textContent.includes({name:?}))"
        ));
    }

    fn follow_by_touch(&mut self, name: &str, script: &str) {
        for step in 0..steps_of(script) {
            assert!(self.is_in_view(HIGHLIGHTED), "{name}, step {step}: the highlighted button is hidden");
            assert_eq!(self.browser.eval(CLIPPED), json!([]), "{name}, step {step}");
            self.tap(HIGHLIGHTED);
        }
        assert_ne!(self.text("#task.finished"), "", "{name}");
    }
}

#[test]
fn every_exercise_and_solution_is_played_by_touch() {
    let mut playground = Playground::start(&[]).on_phone();
    playground.select("scenario", EXERCISES[0].0);
    for (name, script) in EXERCISES {
        playground.follow_by_touch(name, script);
        playground.tap_offer("Next");
    }

    for (name, script) in CHALLENGES {
        playground.tap_offer("Show a solution");
        playground.follow_by_touch(name, script);
        playground.assert_shows("#verdict", "Solved: ");
        playground.tap_offer("Next");
    }
    assert_eq!(playground.browser.complaints(), [""; 0]);
}

#[test]
fn all_controls_include_the_value_of_a_write() {
    let mut playground = Playground::start(&[]).on_phone();
    playground.select("scenario", "partition");
    playground.tap_offer("Show all controls");
    assert!(playground.is_in_view("document.getElementById('write')"));

    playground.browser.type_into("write", "pet=cat");
    playground.tap("document.querySelector('[data-node=\"1\"] h2')");
    playground.tap("[...document.querySelectorAll('.picked button')].find((it) => it.textContent === 'Write')");
    playground.assert_shows("[data-node=\"1\"]", "pet=cat at 1.1");
}

#[test]
fn all_lessons_shows_the_list() {
    let mut playground = Playground::from_file().on_phone();
    playground.select("scenario", "lesson/majority");
    playground.tap_offer("All lessons");
    assert!(playground.is_in_view("document.querySelector('#topics a')"));
}

#[test]
fn every_screen_of_the_story_shows_its_newest_arrow_or_ballot() {
    let mut playground = Playground::from_file().on_phone();
    let newest = "document.querySelector('#ballot-rows > :last-child, #exchange > :last-child')";
    let mut hidden = Vec::new();
    while playground.text("#lessons").is_empty() {
        let place = playground.text("#story-place");
        if playground.browser.eval(&format!("{newest} !== null")) == true && !playground.is_in_view(newest) {
            hidden.push(place.clone());
        }
        assert_eq!(playground.browser.eval(CLIPPED), json!([]), "{place}");
        playground.tap("document.getElementById('story-next')");
    }
    assert_eq!(hidden, [""; 0]);
}

#[test]
fn cards_of_lessons_cut_nothing_off() {
    let mut playground = Playground::from_file().on_phone();
    for lesson in LESSONS {
        playground.select("scenario", &format!("lesson/{}", lesson.name));
        while playground.step_of_lesson() {
            assert_eq!(playground.browser.eval(CLIPPED), json!([]), "{}", lesson.name);
        }
    }
}

#[test]
fn arrows_cover_no_node_on_a_small_phone() {
    let mut playground = Playground::start(&[]).on_phone();
    playground.browser.resize(375, 553);
    let is_in_the_way = "[...document.querySelectorAll('#exchange, #ballots')].some((it) => it.checkVisibility() && (
        it.getBoundingClientRect().top < document.getElementById('story-nodes').getBoundingClientRect().bottom
            || it.scrollHeight > it.clientHeight + 1))";
    let mut covered = Vec::new();
    while playground.text("#lessons").is_empty() {
        if playground.browser.eval(is_in_the_way) == true {
            covered.push(playground.text("#story-place"));
        }
        playground.browser.eval("document.getElementById('story-next').click()");
    }
    assert_eq!(covered, [""; 0], "the arrows cover the nodes, or take a swipe for themselves");
}

#[test]
fn back_returns_to_the_place_in_the_list_of_lessons() {
    let mut playground = Playground::start(&["--lesson", "majority"]).on_phone();
    playground.tap_offer("All lessons");
    let link = "document.querySelector('#topics a[href$=\"alpha-window\"]')";
    playground.browser.eval(&format!("{link}.scrollIntoView({{ block: 'center' }})"));
    playground.tap(link);
    playground.browser.wait_for("document.body.dataset.kind === 'lesson'");

    playground.browser.back();
    playground.browser.wait_for("document.body.dataset.kind === 'story'");
    assert!(playground.is_in_view(link));
}

#[test]
fn step_stays_under_the_thumb() {
    let mut playground = Playground::start(&["--lesson", "confirm-reads"]).on_phone();
    let step = "document.getElementById('step')";
    let place = format!("(({{ x, y, height }}) => [x, y, height])({step}.getBoundingClientRect())");
    let first = playground.browser.eval(&place);
    assert!(first[2].as_f64() >= Some(44.0), "{first}");

    while playground.text("#verdict").is_empty() {
        playground.tap(step);
        assert_eq!(playground.browser.eval(&place), first);
    }
}
