//! The story, exercises, challenges and lessons. Each is a golden script in `scripts`, so a test notices if the nodes stop
//! doing what its comments say.
//!
//! The first line of a script is its title, and the rest of that comment introduces it. The comment before a command is the
//! instruction for it, and the last comment is the conclusion. The commands of a challenge are its solution, and a line of
//! its introduction that begins with `Hint:` is shown on request.

use super::script::Script;
use super::story::{self, View};
use serde_json::{Value, json};
use synod_gateway::trace::words;
use synod_sim::lessons::{LESSONS, Lesson};

macro_rules! scripts {
    ($($name:literal),*) => {
        &[$(($name, include_str!(concat!("scripts/", $name, ".script")))),*]
    };
}

/// The names and scripts of the story's chapters, in order.
pub const STORY: &[(&str, &str)] = scripts![
    "story/alone",
    "story/majority",
    "story/tie",
    "story/ballots",
    "story/race",
    "story/promises",
    "story/overwrite",
    "story/adoption",
    "story/reports",
    "story/highest",
    "story/why",
    "story/words",
    "story/log"
];

/// The names and scripts of the exercises. The rescue and the duel have two parts.
pub const EXERCISES: &[(&str, &str)] =
    scripts!["one-value", "acceptors-fail", "rescue", "rescue-ignored", "duel", "duel-with-backoff", "partition"];

/// The names and scripts of the challenges. Each has the name of the rule that it switches off.
pub const CHALLENGES: &[(&str, &str)] = scripts![
    "majority",
    "adoption",
    "count-votes-once",
    "promise-survives-restart",
    "sync-before-promise",
    "sync-before-own-vote",
    "compare-ballots",
    "highest-ballot-wins"
];

/// The scripts of the lessons that have no challenge.
const LESSON_SCRIPTS: &[(&str, &str)] = scripts![
    "lessons/more-than-majority",
    "lessons/use-ballots-once",
    "lessons/apply-without-holes",
    "lessons/backoff",
    "lessons/pre-vote",
    "lessons/sync-covers-its-unit",
    "lessons/recover-before-votes",
    "lessons/recover-from-the-whole",
    "lessons/drop-forgotten-votes",
    "lessons/match-data-to-cluster",
    "lessons/confirm-reads",
    "lessons/recover-before-reads",
    "lessons/ask-for-position",
    "lessons/wait-for-leases",
    "lessons/run-writes-once",
    "lessons/keep-client-records",
    "lessons/expire-by-log-time",
    "lessons/watch-without-gaps",
    "lessons/lock-from-sending",
    "lessons/permit-by-present-file",
    "lessons/alpha-window",
    "lessons/upgrade-with-all"
];

/// The script of a lesson: its own, or the solution of the challenge that breaks the same rule.
pub fn script_of(lesson: &Lesson) -> &'static str {
    let found =
        LESSON_SCRIPTS.iter().chain(CHALLENGES).find(|(name, _)| name.trim_start_matches("lessons/") == lesson.name);
    found.expect("a test plays every lesson").1
}

fn parsed(text: &str) -> Script {
    Script::parse(text.as_bytes()).expect("a test plays it")
}

/// The chapters of the story, with their runs.
pub(super) fn story() -> Vec<Value> {
    let view = |name: &str| match name {
        "story/why" => View::Ballots,
        "story/words" => View::NamedMessages,
        "story/log" => View::Log,
        _ => View::Messages,
    };
    STORY.iter().map(|(name, text)| story::chapter(&parsed(text), view(name))).collect()
}

/// The lessons as JSON. `describe` converts the script of each.
pub(super) fn lessons(describe: fn(&Script) -> Value) -> Vec<Value> {
    let lesson = |lesson: &Lesson| {
        let mut described = describe(&parsed(script_of(lesson)));
        described["name"] = lesson.name.into();
        described["topic"] = lesson.topic.into();
        described["rule"] = lesson.rule.into();
        described
    };
    LESSONS.iter().map(lesson).collect()
}

/// All that the served page needs at its start.
pub(super) fn to_json() -> Value {
    let outlines = |scripts: &[(&str, &str)]| {
        let outline = |(name, text): &(&str, &str)| {
            let mut outline = parsed(text).outline();
            outline["name"] = (*name).into();
            outline
        };
        Vec::from_iter(scripts.iter().map(outline))
    };

    json!({
        "story": story(),
        "exercises": outlines(EXERCISES),
        "challenges": outlines(CHALLENGES),
        "lessons": lessons(Script::outline),
        "words": words::to_json(),
        "script_bytes_max": super::script::BYTES_MAX,
    })
}
