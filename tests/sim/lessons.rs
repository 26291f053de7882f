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
        (&["never x"; 11].join("; "), "a script has at most 10 `never` commands"),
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
