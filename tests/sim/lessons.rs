//! The scripts of the lessons. `mod.rs` checks that the simulator finds each broken rule without them.
//!
//! `synod lesson NAME` plays a script from `src/lab/playground/scripts/lessons`, or the solution of the challenge of
//! that name. A script has at most 40 moves. It must break agreement or its own `never` command, and must pass when the
//! rule is kept.

use synod_lab::playground::catalog::script_of;
use synod_lab::playground::lesson::Played;
use synod_lab::playground::script::Script;
use synod_sim::lessons::LESSONS;

#[test]
fn every_lesson_fails_at_its_last_step_and_only_with_its_rule_broken() {
    for lesson in LESSONS {
        let name = lesson.name;
        let played = Played::new(lesson).unwrap_or_else(|error| panic!("{name}: {error}"));
        let is_sentence = |verdict: &str| verdict.ends_with('.') && !verdict.contains("must never happen");
        assert!(played.broken.conflict().is_some_and(is_sentence), "{name}: {}", played.broken.text);
        assert_eq!(played.kept.conflict(), None, "{name}: {}", played.kept.text);

        let (earlier, _) = script_of(lesson).rsplit_once("\n> ").expect("a last step");
        let run = Script::parse(earlier.as_bytes()).and_then(|script| script.play()).expect("a script");
        assert_eq!(run.conflict(), None, "{name}");

        let lines = |is_whole| played.story(is_whole).lines().count();
        assert!(lines(false) <= 45 && lines(true) <= 300, "{name}: {} and {} lines", lines(false), lines(true));
    }
}

#[test]
fn every_lesson_has_at_most_40_moves_and_explains_each_step() {
    for lesson in LESSONS {
        let name = lesson.name;
        let lines = Vec::from_iter(script_of(lesson).lines());
        let steps = lines.iter().filter(|line| line.starts_with('>'));
        assert!(steps.flat_map(|line| line.split(';')).count() <= 40, "{name}");
        for pair in lines.windows(2).filter(|pair| pair[1].starts_with('>')) {
            assert!(pair[0].starts_with('#'), "{name}: {}", pair[1]);
        }
        assert!(lines.last().is_some_and(|line| line.starts_with('#')), "{name} has no conclusion");
    }
}

#[test]
fn the_moves_of_lessons_refuse_what_is_impossible() {
    let crowd = Vec::from_iter((0..10).map(|number| format!("lock n1 p{number} 1s"))).join("; ");
    for (commands, cause) in [
        ("never", "there is no command \"never\""),
        ("foreign n1", "n1 is running"),
        ("crash n1; forbid n1", "n1 is down"),
        ("lock n1 alice 0s", "a lock's TTL is at least 1ms"),
        (&crowd, "at most 9 processes ask for the lock"),
        ("wake alice", "alice has not asked for the lock"),
        ("lock n1 alice 1s; wake alice", "alice has no answer to read"),
    ] {
        let script = format!("> cluster 3 led by n1\n> {commands}\n");
        let error = Script::parse(script.as_bytes()).and_then(|script| script.play()).err().expect("it is refused");
        assert_eq!(error.to_string(), format!("line 2: {cause}"));
    }
}

/// The verdict after the first `steps` steps of a lesson, and then these moves.
fn verdict_after(name: &str, steps: usize, moves: &str) -> Option<String> {
    let lesson = LESSONS.iter().find(|lesson| lesson.name == name).expect("a lesson");
    let script = Script::parse(script_of(lesson).as_bytes()).expect("a script");
    let commands = script.commands();
    let text = String::from_iter(commands[..=steps].iter().chain([&moves]).map(|line| format!("> {line}\n")));
    let run = Script::parse(text.as_bytes()).and_then(|script| script.play());
    run.unwrap_or_else(|error| panic!("{name}: {error}")).conflict().map(String::from)
}

#[test]
fn harmless_moves_off_the_plan_get_no_verdict() {
    for (name, steps, moves) in [
        ("backoff", 1, "settle; timeout n3; settle; timeout n1; settle; timeout n3; settle; timeout n1; settle"),
        ("pre-vote", 1, "heal n3; cut n1; timeout n2; settle; heal n1; timeout n2; settle"),
        ("recover-before-reads", 2, "put n1 x=old; settle; get n1 x; settle"),
        ("permit-by-present-file", 1, "put n1 password=new"),
        ("match-data-to-cluster", 1, "get n3 k0; settle"),
        ("upgrade-with-all", 2, "crash n2; crash n3; run 500ms"),
    ] {
        assert_eq!(verdict_after(name, steps, moves), None, "{name}");
    }
}

#[test]
fn a_leader_without_a_majority_may_step_down() {
    let text = "> cluster 3 led by n1; never needless-resignation\n> crash n2; crash n3; run 2s\n";
    let run = Script::parse(text.as_bytes()).and_then(|script| script.play()).expect("it plays");
    assert_eq!(run.conflict(), None);
}

#[test]
fn a_failure_off_the_plan_gets_its_verdict() {
    for (name, steps, moves, verdict) in [
        ("confirm-reads", 3, "put n2 pet=cat; settle; get n1 pet", "Node 1 returns no value"),
        ("ask-for-position", 0, "put n1 y=1; run 50ms; put n1 y=2; settle; get n3 y", "Node 3 returns the old value"),
        // A new leader counts every node as heard, which is one too many for the broken rule.
        ("more-than-majority", 0, "crash n3; elect n1; run 1s", "The leader steps down"),
        ("pre-vote", 0, "timeout n2; settle", "Node 2 deposes node 1"),
        ("permit-by-present-file", 3, "put n1 password=abc", "The user sees password=abc"),
        ("apply-without-holes", 4, "run 100ms", "Nodes 1 and 2 have applied"),
        ("upgrade-with-all", 3, "crash n2", "The cluster stops"),
    ] {
        let found = verdict_after(name, steps, moves).unwrap_or_default();
        assert!(found.starts_with(verdict), "{name}: {found}");
    }
}

#[test]
fn an_unknown_failure_is_refused_with_the_known_ones() {
    let error = Script::parse(b"> cluster 1; never x").and_then(|script| script.play()).err().expect("it is refused");
    assert!(error.to_string().starts_with("line 1: there is no failure \"x\", only stale-read, "), "{error}");
}
