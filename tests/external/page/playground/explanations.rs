//! Verdicts, reasons and pictures say what the nodes have done.

use super::Playground;
use synod_sim::lessons::LESSONS;

/// The labels of the arrows and the notes in the diagram, one in each line.
const DRAWN: &str = "[...document.querySelectorAll('#drawing .choice')]
    .map((it) => [...it.querySelectorAll('text')].map((line) => line.textContent).join(' ')).join('\\n')";

impl Playground {
    /// Challenge 2, after nodes 1 and 2 have accepted x=1. Node 1 has not got the vote yet.
    fn with_accepted_write() -> Playground {
        let mut playground = Playground::start(&[]);
        playground.select("scenario", "challenge/adoption");
        playground.press_at_nodes(&[(1, "Write")]);
        playground.press_for_message("1→2 ACCEPT", "Deliver");
        playground
    }

    fn write_at_new_leader(&mut self, write: &str) {
        self.press_at_nodes(&[(1, "Cut off"), (3, "Timeout")]);
        self.press("#network", "Deliver all");
        self.browser.type_into("write", write);
        self.press_at_nodes(&[(3, "Write")]);
    }

    /// Plays a lesson to its end, in a window that has space for its whole diagram. Returns the diagram's texts.
    fn play_lesson(&mut self, name: &str) -> String {
        self.browser.resize(1600, 2400);
        self.select("scenario", &format!("lesson/{name}"));
        while self.step_of_lesson() {}
        self.drawn()
    }

    fn drawn(&mut self) -> String {
        self.browser.eval(DRAWN).as_str().expect("text").into()
    }
}

#[test]
fn two_chosen_values_solve_a_challenge_before_any_node_knows() {
    let mut playground = Playground::with_accepted_write();
    playground.write_at_new_leader("x=2");
    assert_eq!(playground.text("#verdict"), "");

    playground.press_for_message("3→2 ACCEPT", "Deliver");
    assert_eq!(
        playground.text("#verdict"),
        "Solved: Two values are chosen for slot 1: x=1 at ballot 1.1, and x=2 at ballot 2.3."
    );
}

#[test]
fn one_value_that_is_chosen_twice_solves_no_challenge() {
    let mut playground = Playground::with_accepted_write();
    playground.press("#network", "Deliver all");
    playground.write_at_new_leader("x=1");
    playground.press("#network", "Deliver all");

    assert_eq!(playground.text("#verdict"), "");
    assert!(playground.drawn().contains("it is chosen again"), "{}", playground.drawn());
}

#[test]
fn late_message_of_a_crashed_node_is_refused_for_its_ballot() {
    let mut playground = Playground::start(&[]);
    for kind in ["PREPARE", "ACCEPT"] {
        playground.select("scenario", "three-nodes");
        playground.press("#tools", "Start");
        playground.press_at_nodes(&[(2, "Timeout")]);
        if kind == "ACCEPT" {
            playground.press("#network", "Deliver all");
            playground.press_at_nodes(&[(2, "Write")]);
        }
        let late = format!("2→1 {kind}");
        playground.press_for_message(&late, "Delay");
        playground.press_at_nodes(&[(2, "Crash"), (3, "Timeout")]);
        playground.press_for_message("3→1 PREPARE", "Deliver");

        playground.press_for_message(&late, "Release");
        playground.press_for_message(&late, "Deliver");
        playground.assert_shows("#happened", ".3, and 1.2 is lower. Its NACK is lost");
    }
}

#[test]
fn leader_that_hears_every_node_has_a_message_from_each() {
    let mut playground = Playground::from_file();
    playground.play_lesson("more-than-majority");
    playground.assert_shows("#verdict", "hears every node");
    assert_eq!(
        playground.browser.eval("document.querySelectorAll('#drawing .token').length"),
        0,
        "nothing is in flight"
    );
}

#[test]
fn vote_for_two_slots_names_both() {
    let drawn = Playground::from_file().play_lesson("sync-covers-its-unit");
    assert!(drawn.contains("ACCEPTED 1.1 slots 1–2"), "{drawn}");
}

#[test]
fn node_without_a_disk_does_not_restart_from_it() {
    let mut playground = Playground::from_file();
    let drawn = playground.play_lesson("recover-before-votes");
    assert!(drawn.contains("starts with an empty disk") && !drawn.contains("from its disk"), "{drawn}");

    let drawn = playground.play_lesson("sync-before-promise");
    assert!(drawn.contains("restarts from its disk"), "{drawn}");
}

#[test]
fn cards_show_the_data_that_differs() {
    let mut playground = Playground::from_file();
    playground.play_lesson("expire-by-log-time");
    let data = |playground: &mut Playground, node: u16| playground.text(&format!("[data-node=\"{node}\"] .facts"));
    assert!(data(&mut playground, 1).contains("token=abc"));
    assert!(!data(&mut playground, 3).contains("token"));
}

#[test]
fn requests_and_replies_are_whole_and_in_plain_words() {
    let mut playground = Playground::from_file();
    for (name, labels) in [
        ("watch-without-gaps", ["reports color=red", "reports no change"]),
        ("permit-by-present-file", ["reports password=old", "reports password=new"]),
        ("run-writes-once", ["done it is now 1", "done it is now 2"]),
        ("lock-from-sending", ["put job=alice for 3s if absent", "done"]),
        ("expire-by-log-time", ["put token=abc for 1m", "done"]),
        ("keep-client-records", ["did my write run?", "not done too late"]),
    ] {
        let drawn = playground.play_lesson(name);
        assert!(labels.iter().all(|label| drawn.lines().any(|line| line == *label)), "{name}: {drawn}");
        assert!(!drawn.contains('['), "{name}: {drawn}");
    }
}

#[test]
fn lesson_on_client_records_says_what_a_missing_one_means() {
    let mut playground = Playground::from_file();
    playground.play_lesson("keep-client-records");
    playground
        .assert_shows("#task", "Once the record is gone, a write that has run looks like one that never arrived.");
}

#[test]
fn every_step_of_a_lesson_changes_the_picture() {
    let mut playground = Playground::from_file();
    let mut unchanged = Vec::new();
    for lesson in LESSONS {
        playground.select("scenario", &format!("lesson/{}", lesson.name));
        let mut before = playground.text("#drawing") + &playground.text("#nodes");
        while playground.step_of_lesson() {
            let picture = playground.text("#drawing") + &playground.text("#nodes");
            if picture == before {
                unchanged.push(format!("{}, {}", lesson.name, playground.text("#position-text")));
            }
            before = picture;
        }
    }
    assert_eq!(unchanged, [""; 0]);
}

/// A lesson with all controls, after some of its steps.
fn changed_lesson(name: &str, steps: usize) -> Playground {
    let mut playground = Playground::start(&["--lesson", name]);
    playground.press("#offers", "Show all controls");
    playground.step(steps);
    playground
}

#[test]
fn elections_that_are_won_are_no_duel() {
    let mut playground = changed_lesson("backoff", 1);
    for node in [3, 1, 3, 1] {
        playground.press("#network", "Deliver all");
        playground.press_at_nodes(&[(node, "Timeout")]);
    }
    playground.assert_shows("#nodes", "5.1");
    assert_eq!(playground.text("#verdict"), "");
}

#[test]
fn leader_without_a_majority_may_step_down() {
    let mut playground = changed_lesson("pre-vote", 1);
    playground.press_at_nodes(&[(2, "Crash")]);
    while playground.text("[data-node=\"1\"] .role") == "leader" {
        playground.press_at_nodes(&[(1, "Timeout")]);
    }
    assert_eq!(playground.text("#verdict"), "");
}

#[test]
fn stale_read_by_hand_is_a_violation() {
    let mut playground = changed_lesson("confirm-reads", 4);
    playground.press_at_nodes(&[(3, "Crash"), (1, "Read")]);
    playground.assert_shows("#verdict", "Node 1 returns the old value");
}

#[test]
fn any_key_and_value_can_be_written() {
    let mut playground = Playground::start(&[]);
    playground.select("scenario", "three-nodes");
    playground.press_at_nodes(&[(1, "Timeout")]);
    for write in ["x=#1", "x=--ttl", "--stale=-", "#=@a"] {
        playground.press("#network", "Deliver all");
        playground.browser.type_into("write", write);
        playground.press_at_nodes(&[(1, "Write")]);
        playground.assert_shows("[data-node=\"1\"]", write);
        playground.press_at_nodes(&[(1, "Read")]);
        assert_eq!(playground.text("#problem"), "", "{write}");
    }
}

#[test]
fn lessons_use_no_unexplained_words() {
    let mut playground = Playground::from_file();
    let recording = playground.browser.eval("document.getElementById('recording').textContent");
    let (lessons, _meanings) = recording.as_str().and_then(|text| text.rsplit_once("\"words\":")).expect("a recording");
    for words in
        ["reacts to the", "takes the FORWARD", "takes the READ", "takes the RECOVER", "promise 0.0", "watermark"]
    {
        assert!(!lessons.contains(words), "{words}");
    }

    playground.select("scenario", "lesson/alpha-window");
    playground.assert_shows("#task", "2:1.1 is ballot 1.1 of configuration 2");
}

#[test]
fn lessons_on_reads_name_the_mistake_that_their_pictures_show() {
    let mut playground = Playground::from_file();
    for name in ["confirm-reads", "ask-for-position"] {
        playground.select("scenario", &format!("lesson/{name}"));
        let intro = playground.text("#intro");
        assert!(intro.contains(" wait") && !intro.contains("without asking"), "{intro}");
    }
}

#[test]
fn double_click_on_crash_does_not_restart() {
    let mut playground = Playground::start(&[]);
    playground.select("scenario", "three-nodes");
    let crash = "[...document.querySelectorAll('[data-node=\"2\"] button')].find((it) => it.textContent === 'Crash')";
    playground.browser.double_click(crash, "document.querySelector('#nodes .down')");
    playground.wait();
    playground
        .browser
        .double_click("document.getElementById('step')", "document.getElementById('position').value === '2'");
    playground.wait();
    assert_eq!(playground.browser.eval("document.getElementById('position').value"), "3");
}
