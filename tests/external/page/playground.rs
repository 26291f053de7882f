//! The playground, used as a learner would: by mouse, keyboard and touch.

mod explanations;
mod phone;
mod places;

use super::browser::Browser;
use crate::support::process::Process;
use crate::support::run::synod;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use synod_lab::playground::catalog::{CHALLENGES, EXERCISES, script_of};
use synod_lab::playground::script::Script;
use synod_sim::lessons::LESSONS;

/// The button of the planned move.
const HIGHLIGHTED: &str = "document.querySelector('#nodes .primary, #network .primary')";
/// The names of the controls that can be seen.
const CONTROLS: &str = "[...document.querySelectorAll('a[href]:not(.skip), button, select, input')]
    .filter((it) => it.checkVisibility()).map((it) => it.localName === 'button' ? it.textContent : it.id)";

/// Maximum number of controls that an exercise, a challenge or a lesson shows unasked.
const CONTROLS_MAX: usize = 20;

/// A browser that shows the playground.
struct Playground {
    /// `synod playground`, unless the page is a file.
    server: Option<Process>,
    browser: Browser,
}

impl Playground {
    fn start(arguments: &[&str]) -> Playground {
        let (server, url) = serve(0, arguments);
        Playground::open(&url, Some(server))
    }

    /// The page in `docs`, without a server.
    fn from_file() -> Playground {
        Playground::open(concat!("file://", env!("CARGO_MANIFEST_DIR"), "/../../docs/learn-paxos.html"), None)
    }

    fn open(url: &str, server: Option<Process>) -> Playground {
        let mut playground = Playground { server, browser: Browser::start(&[]) };
        playground.browser.resize(1366, 768);
        playground.set_motion("reduce");
        playground.browser.open(url);
        playground.browser.wait_for("document.body.dataset.kind");
        playground
    }

    fn set_motion(&mut self, preference: &str) {
        let features = json!([{ "name": "prefers-reduced-motion", "value": preference }]);
        self.browser.call("Emulation.setEmulatedMedia", json!({ "features": features }));
    }

    fn assert_few_controls(&mut self) {
        let controls = self.browser.eval(CONTROLS);
        assert!(controls.as_array().expect("a list").len() <= CONTROLS_MAX, "{controls}");
    }

    /// Delays each request, or lets none through.
    fn set_link(&mut self, latency_ms: Option<u32>) {
        let link = json!({
            "offline": latency_ms.is_none(), "latency": latency_ms.unwrap_or(0),
            "downloadThroughput": -1, "uploadThroughput": -1,
        });
        self.browser.call("Network.enable", json!({}));
        self.browser.call("Network.emulateNetworkConditions", link);
    }

    fn wait(&mut self) {
        self.browser.wait_for("document.getElementById('main').ariaBusy !== 'true'");
    }

    fn select(&mut self, id: &str, value: &str) {
        let select = format!("document.getElementById({id:?})");
        self.browser.eval(&format!("{select}.value = {value:?}; {select}.dispatchEvent(new Event('change'))"));
        self.wait();
    }

    /// Clicks where the element is, without scrolling. So it must be in view, and nothing may cover it.
    fn click(&mut self, element: &str) {
        let center = format!(
            "(({{ x, y, width, height }}) => [x + width / 2, y + height / 2])({element}.getBoundingClientRect())"
        );
        let point = self.browser.eval(&center);
        for kind in ["mousePressed", "mouseReleased"] {
            let event = json!({ "type": kind, "x": point[0], "y": point[1], "button": "left", "clickCount": 1 });
            self.browser.call("Input.dispatchMouseEvent", event);
        }
        self.wait();
    }

    fn press(&mut self, within: &str, name: &str) {
        self.click(&format!(
            "[...document.querySelectorAll('{within} button')].find((it) => it.textContent.includes({name:?}))"
        ));
    }

    fn key(&mut self, key: &str) {
        self.browser.press_key(key);
        self.wait();
    }

    /// The text of an element; empty if it is hidden.
    fn text(&mut self, selector: &str) -> String {
        let text = self.browser.eval(&format!(
            "((it) => it.checkVisibility() ? it.textContent : '')(document.querySelector({selector:?}))"
        ));
        text.as_str().expect("text").into()
    }

    fn assert_shows(&mut self, selector: &str, part: &str) {
        let text = self.text(selector);
        assert!(text.contains(part), "{selector}: {part:?} is not in {text:?}");
    }

    /// Presses buttons of nodes, such as `(1, "Write")`.
    fn press_at_nodes(&mut self, moves: &[(u16, &str)]) {
        for (node, name) in moves {
            self.press(&format!("[data-node=\"{node}\"]"), name);
        }
    }

    /// Presses a button for the message in flight whose name begins with `message`, such as `1→2 ACCEPT`.
    fn press_for_message(&mut self, message: &str, name: &str) {
        let option =
            format!("[...document.getElementById('waiting').options].find((it) => it.text.startsWith({message:?}))");
        let id = self.browser.eval(&format!("{option}.value"));
        self.select("waiting", id.as_str().expect("a number as text"));
        self.press("#message-moves", name);
    }

    fn step(&mut self, count: usize) {
        for _ in 0..count {
            self.browser.eval("document.getElementById('step').click()");
            self.wait();
        }
    }

    /// Takes the next step of a recorded lesson. False if it is at its end.
    fn step_of_lesson(&mut self) -> bool {
        let has_next = self.browser.eval("document.getElementById('step').disabled") == false;
        if has_next {
            self.step(1);
        }
        has_next
    }

    /// Presses the highlighted button until the script is at its end.
    fn follow(&mut self, script: &str) {
        let steps = steps_of(script);
        for step in 0..steps {
            assert_eq!(self.text("#position-text"), format!("step {step} of {steps}"));
            assert_ne!(self.text("#task"), "");
            // This exercise goes on for one step, so that the leader learns what is chosen.
            let is_broken = self.text("#task").contains("y=2 is chosen, too");
            assert_eq!(self.text("#verdict").is_empty(), !is_broken);
            self.assert_few_controls();
            self.click(HIGHLIGHTED);
        }
        assert_ne!(self.text("#task.finished"), "");
    }

    fn load(&mut self, path: &std::path::Path) {
        let input = json!({ "expression": "document.getElementById('file')" });
        let input = self.browser.call("Runtime.evaluate", input);
        let files = json!({ "files": [path], "objectId": input["result"]["objectId"] });
        self.browser.call("DOM.setFileInputFiles", files);
        let name = path.file_name().expect("a name");
        self.browser.wait_for(&format!("document.getElementById('guide').innerText.includes({name:?})"));
    }
}

/// Starts `synod playground` at this port, or at any with 0. Returns it, and its address.
fn serve(port: u16, arguments: &[&str]) -> (Process, String) {
    let mut command = synod(["playground", "--port", &port.to_string()]);
    let mut server = Process::spawn(command.args(arguments).stdout(Stdio::piped()));
    let output = server.0.stdout.take();
    let mut line = String::new();
    let read = BufReader::new(output.expect("a pipe")).read_line(&mut line);
    read.expect("synod prints its address");
    (server, line.split(' ').nth(1).expect("an address").into())
}

/// The number of steps after the one that creates the cluster.
fn steps_of(script: &str) -> usize {
    Script::parse(script.as_bytes()).expect("a script").commands().len() - 1
}

#[test]
fn the_file_in_docs_tells_the_story_and_all_lessons_on_a_phone_without_a_network() {
    let mut playground = Playground::from_file();
    playground.browser.resize(360, 740);
    playground.assert_shows("#story-text", "consensus");
    playground.set_link(None);
    let mut outcomes = Vec::new();
    let mut verdicts = Vec::new();
    while playground.text("#lessons").is_empty() {
        assert_eq!(playground.browser.eval("document.documentElement.scrollWidth"), 360);
        outcomes
            .extend(playground.text("#outcome").split(' ').next_back().filter(|it| !it.is_empty()).map(String::from));
        let place = playground.text("#story-place");
        if playground.text("#question").is_empty() {
            playground.press("#story-turn", "Next");
        } else {
            playground.click("document.querySelector('#answers button')");
            verdicts.push(playground.text("#story-verdict strong"));
        }
        assert_ne!(playground.text("#story-place"), place);
    }
    assert_eq!(outcomes.join(" "), "twice once sold once twice once twice once twice once once once once");
    assert_eq!(verdicts[..2], ["Right:", "Not quite. The answer:"]);
    playground.assert_shows("#story-more", "make playground");

    playground.press("#story-turn", "lesson 1");
    for (number, lesson) in (1..).zip(LESSONS) {
        playground.assert_shows("#intro", lesson.rule);
        let script = Script::parse(script_of(lesson).as_bytes()).expect("a script");
        for command in &script.commands()[1..] {
            assert!(!playground.text("#task").contains(command), "{}: {command}", lesson.name);
            playground.browser.eval("document.getElementById('step').click()");
        }
        let run = script.play().expect("a run");
        assert_eq!(Some(&*playground.text("#verdict")), run.conflict());
        assert_eq!(playground.browser.eval("document.documentElement.scrollWidth"), 360);
        playground.assert_few_controls();
        playground.press("#offers", if number < LESSONS.len() { "Next" } else { "All lessons" });
    }
    playground.assert_shows("#topics", "Less than a majority");
    assert_eq!(playground.browser.complaints(), [""; 0]);
}

#[test]
fn the_story_suggests_three_lessons() {
    let mut playground = Playground::from_file();
    playground.click("document.querySelector('#chapters a:last-child')");
    playground.browser.wait_for("document.getElementById('lessons').checkVisibility()");
    let links = "[...document.querySelectorAll('#lessons a')].filter((it) => it.checkVisibility()).length";
    assert_eq!(playground.browser.eval(links), 3);
    playground.click("document.querySelector('#all-lessons summary')");
    assert_eq!(playground.browser.eval(links), 3 + LESSONS.len());
    playground.click("document.querySelector('#suggested a:last-child')");
    playground.browser.wait_for("document.body.dataset.kind === 'lesson'");
    playground.assert_shows("#title", "A deposed leader answers a read");
}

#[test]
fn the_skip_link_stays_in_the_lesson() {
    let mut playground = Playground::from_file();
    playground.select("scenario", "lesson/majority");
    playground.key("ArrowRight");
    playground.browser.eval("document.querySelector('.skip').click()");
    let place = playground.browser.eval("[location.hash, document.activeElement.id]");
    assert_eq!(place, json!(["#lesson/majority", "diagram"]));
    playground.assert_shows("#position-text", "step 1 of");
}

#[test]
fn the_story_and_the_lessons_share_their_title_and_type() {
    let mut playground = Playground::from_file();
    let look = |playground: &mut Playground, title: &str, text: &str| {
        playground.assert_shows("h1", "Paxos, one rule at a time");
        playground.browser.eval(&format!(
            "[{title:?}, {text:?}].map((selector) => document.querySelector(selector))
                .map((it) => [getComputedStyle(it).font, it.getBoundingClientRect().x < 100])"
        ))
    };
    let story = look(&mut playground, "#story-title", "#story-text p");
    let captions = "[...document.querySelectorAll('#chapters .rule small')].map((it) => it.textContent).join()";
    assert_eq!(playground.browser.eval(captions), "Rule 1,Rule 2,Rule 3,Rule 4,Rule 5");
    playground.select("scenario", "lesson/majority");
    assert_eq!(look(&mut playground, "#title", "#intro p"), story);
}

#[test]
fn a_lesson_shows_a_row_once_it_is_used() {
    let mut playground = Playground::from_file();
    let rows = "[...document.querySelectorAll('[data-node=\"3\"] dt')].map((it) => it.textContent).join()";
    playground.select("scenario", "lesson/majority");
    assert_eq!(playground.browser.eval(rows), "promised");
    for _ in 0..3 {
        playground.key("ArrowRight");
    }
    assert_eq!(playground.browser.eval(rows), "promised,votes,data,slot 1");
    playground.select("scenario", "lesson/backoff");
    playground.assert_shows("#nodes", " ms");
}

#[test]
fn the_first_lesson_says_how_to_begin_and_clips_no_timer() {
    let mut playground = Playground::start(&["--lesson", "majority"]);
    playground.press("#offers", "Show all controls");
    playground.assert_shows("#nodes", " ms");
    let clipped =
        "[...document.querySelectorAll('#nodes .facts dd')].filter((it) => it.scrollWidth > it.clientWidth).length";
    for width in [1280, 1100] {
        playground.browser.resize(width, 768);
        assert_eq!(playground.browser.eval(clipped), 0, "at {width} pixels");
    }
    let has_hint = "getComputedStyle(document.getElementById('paper'), '::after').content.includes('Press Step')";
    assert_eq!(playground.browser.eval(has_hint), true);
    playground.key("ArrowRight");
    assert_eq!(playground.browser.eval(has_hint), false);
}

#[test]
fn chapters_are_links_messages_move_and_the_story_leads_to_the_first_exercise() {
    let mut playground = Playground::start(&[]);
    let open_chapter = |playground: &mut Playground, name: &str| {
        playground.click(&format!(
            "[...document.querySelectorAll('#chapters a')].find((it) => it.lastChild.textContent === {name:?})"
        ));
        playground
            .browser
            .wait_for(&format!("document.querySelector('#chapters [aria-current] span').textContent === {name:?}"));
    };
    open_chapter(&mut playground, "Adoption");
    playground.assert_shows(".node.down .acceptor", "voted Ann");
    playground.assert_shows("#exchange .lost", "lost");
    let moves_after_next = "document.getElementById('story-next').click();
        document.getElementById('exchange').getAnimations({ subtree: true }).length > 0";
    assert_eq!(playground.browser.eval(moves_after_next), false);
    playground.assert_shows(".node:has(.shared) h3", "Node 2");
    playground.assert_shows(".majority.above", "chose Ann");
    playground.assert_shows(".majority.below", "2 reported Ann");
    playground.browser.screenshot("page-playground.png");
    playground.set_motion("no-preference");
    assert_eq!(playground.browser.eval(moves_after_next), true);
    playground.browser.wait_for("document.getElementById('picture').ariaBusy === 'false'");

    // The URL stores the position in the story, so a reload returns to it.
    playground.browser.eval("delete document.body.dataset.kind; location.reload()");
    playground.browser.wait_for("document.body.dataset.kind");
    playground.assert_shows("#story-text", "So it proposes Ann");
    open_chapter(&mut playground, "Why it works");
    playground.assert_shows("#ballots tr:has(.chosen)", "2.1no voteAnnchosen");
    open_chapter(&mut playground, "Words");
    playground.assert_shows(".node h3", "Node 1");
    playground.assert_shows("#exchange", "PREPARE 1.1");
    assert_eq!(playground.text("#ballots"), "");
    open_chapter(&mut playground, "A log");
    playground.key("ArrowRight");
    playground.browser.wait_for("document.getElementById('picture').ariaBusy === 'false'");
    playground.assert_shows(".node .acceptor", "slot 1: x=1");
    playground.assert_shows("#exchange", "ACCEPTED slot 1");
    open_chapter(&mut playground, "Lessons");
    playground.browser.resize(360, 740);
    playground.key("ArrowRight");
    let first = ["scenario", "← Back", "Step →", "Timeout", "Timeout", "Timeout", "Show all controls"];
    assert_eq!(playground.browser.eval(CONTROLS), json!(first));
    playground.follow(EXERCISES[0].1);
    assert_eq!(playground.browser.complaints(), [""; 0]);
}

#[test]
fn every_exercise_is_played_to_its_end_and_every_challenge_is_solved() {
    let mut playground = Playground::start(&[]);
    playground.select("scenario", EXERCISES[0].0);
    for (name, script) in EXERCISES {
        playground.follow(script);
        assert_eq!(playground.text("#verdict").is_empty(), *name != "rescue-ignored", "{name}");
        playground.press("#offers", "Next");
    }
    for (number, (_, script)) in (1..).zip(CHALLENGES) {
        playground.assert_shows("#kind", &format!("Challenge {number} of"));
        playground.assert_few_controls();
        assert_eq!(playground.browser.eval(HIGHLIGHTED), Value::Null, "the solution is hidden");
        playground.press("#offers", "Show a solution");
        playground.follow(script);
        playground.assert_shows("#verdict", "Solved: ");
        playground.press("#offers", "Next");
    }
    assert_eq!(playground.browser.complaints(), [""; 0]);
}

#[test]
fn a_learner_solves_a_challenge_in_another_way_saves_it_and_loads_it() {
    let mut playground = Playground::start(&[]);
    playground.select("scenario", "challenge/majority");
    playground.press("#offers", "Show all controls");
    playground.browser.eval("document.getElementById('write').value = 'x=<b><img>'");
    playground.press("[data-node=\"1\"]", "Write");
    playground.press("#network", "Deliver all");
    playground.press("#tools", "Back");
    playground.press("[data-node=\"3\"]", "Cut off");
    playground.assert_shows("#position-text", "step 2 of 2");
    playground.press_at_nodes(&[(4, "Cut off"), (4, "Reconnect"), (3, "Reconnect"), (5, "Crash")]);
    playground.press("#network", "Deliver all");
    playground.press("[data-node=\"1\"]", "Crash");
    playground.press("[data-node=\"2\"]", "Crash");
    playground.select("speed", "5");
    playground.press("#tools", "Play");
    playground
        .browser
        .wait_for("document.querySelector('#nodes .leader') && document.getElementById('play').textContent === 'Play'");
    playground.browser.eval("document.getElementById('write').value = 'x=2'");
    playground.press("#nodes .leader", "Write");
    playground.press("#network", "Deliver all");
    let verdict = playground.text("#verdict");
    assert!(verdict.starts_with("Solved: ") && verdict.contains("x=<b><img>"), "{verdict}");
    let layout = "[document.querySelectorAll('b, img').length, document.documentElement.scrollHeight,
        document.getElementById('diagram').clientHeight >= 280]";
    assert_eq!(playground.browser.eval(layout), json!([0, 768, true]));

    let directory = tempfile::tempdir().expect("the system has room for a directory");
    let downloads = json!({ "behavior": "allow", "downloadPath": directory.path() });
    playground.browser.call("Page.setDownloadBehavior", downloads);
    playground.press("#controls", "Save");
    let saved = directory.path().join("majority.script");
    let mut tries = (0..300).inspect(|_| std::thread::sleep(std::time::Duration::from_millis(50)));
    let text = tries.find_map(|_| std::fs::read_to_string(&saved).ok().filter(|text| !text.is_empty()));
    let text = text.expect("the browser saves the script");

    playground.select("scenario", "rescue");
    for (name, content, cause) in [
        ("damaged.script", text.replace("slot=1", "slot=2"), "The file is damaged"),
        ("long.script", text.repeat(1_000), "the script is too long"),
    ] {
        let path = directory.path().join(name);
        std::fs::write(&path, content).expect("a file can be written");
        playground.load(&path);
        playground.assert_shows("#problem", cause);
        playground.assert_shows("#title", "rescues");
    }
    playground.load(&saved);
    assert_eq!(playground.text("#verdict"), verdict.replace("Solved: ", ""));
    assert_eq!(playground.text("#problem"), "");
}

#[test]
fn the_keyboard_steps_explains_and_takes_another_course_on_a_phone_with_a_slow_link() {
    let mut playground = Playground::start(&[]);
    playground.browser.resize(360, 740);
    playground.select("scenario", "rescue");
    // The menu keeps the focus, and presses do not wait for answers.
    playground.set_link(Some(200));
    playground.browser.eval("document.getElementById('scenario').focus()");
    let right = json!({ "type": "rawKeyDown", "key": "ArrowRight", "code": "ArrowRight", "windowsVirtualKeyCode": 39 });
    for _ in 0..6 {
        playground.browser.call("Input.dispatchKeyEvent", right.clone());
    }
    playground.wait();
    playground.assert_shows("#position-text", "step 6 of 9");
    let are_in_view = "['[data-node=\"3\"]', '#waiting', '#network .primary', '#drawing .token'].every((selector) => {
        const { x, y, width, height } = document.querySelector(selector).getBoundingClientRect();
        const [view, bar] = [document.getElementById('diagram'), document.getElementById('below')];
        const bottom = view.contains(document.querySelector(selector)) ? bar.getBoundingClientRect().y : 740;
        return x >= 0 && y >= 0 && x + width <= 360 && y + height <= bottom && width > 50;
    })";
    playground.browser.wait_for(are_in_view);

    playground.browser.eval("document.getElementById('diagram').focus()");
    playground.key("End");
    playground.assert_shows("#detail", "slot 1: x=1 at 1.1");
    playground.key("Enter");
    playground.assert_shows("#detail .why", "so it proposes it again");
    playground.assert_shows("[data-node=\"3\"]", "x=1 at 2.3");

    // Node 2 crashes instead, and its promise is lost.
    playground.key("ArrowLeft");
    playground.browser.eval("document.querySelector('#offers button:last-child').click()"); // all controls
    playground.browser.eval(
        "[...document.querySelectorAll('[data-node=\"2\"] button')].find((it) => it.textContent === 'Crash').click()",
    );
    playground.wait();
    playground.assert_shows("#task", "another course");
    playground.key("ArrowLeft");
    playground.assert_shows("#task", "Think first");
    playground.assert_shows("#position-text", "step 6 of 9");
    assert_eq!(playground.browser.eval("document.documentElement.scrollWidth"), 360);
    assert_eq!(playground.browser.complaints(), [""; 0]);
}

#[test]
fn a_lesson_opens_at_once_and_can_be_changed() {
    let mut playground = Playground::start(&["--lesson", "confirm-reads"]);
    playground.assert_shows("#intro", "The rule: ");
    while playground.browser.eval("document.getElementById('task').className") != "finished" {
        assert_eq!(playground.text("#problem"), "");
        playground.press("#tools", "Step");
    }
    assert_ne!(playground.text("#verdict"), "");
    playground.assert_shows("#title", "A deposed leader answers a read");
    playground.press("#tools", "Back");
    playground.press("#offers", "Show all controls");
    playground.press("[data-node=\"3\"]", "Crash");
    playground.assert_shows("#task", "another course");
    assert_eq!(playground.browser.complaints(), [""; 0]);
}
