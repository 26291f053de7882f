//! The story, the exercises and the challenges. Each is a golden script in `scripts`, so a test notices if the nodes stop doing what
//! its comments say.
//!
//! The first line of a script is its title, and the rest of that comment introduces it. The comment before a command is the
//! instruction for it, and the last comment is the conclusion. The commands of a challenge are its solution, and a line of
//! its introduction that begins with `Hint:` is shown on request.

use super::script::Script;
use super::story;
use crate::sim::lessons::LESSONS;
use serde_json::{Value, json};
use synod_gateway::trace::words;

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
    "story/highest"
];

/// The same for the exercises. The rescue and the duel have two parts.
pub const EXERCISES: &[(&str, &str)] =
    scripts!["one-value", "acceptors-fail", "rescue", "rescue-ignored", "duel", "duel-with-backoff", "partition"];

/// The same for the challenges. Each has the name of the rule that it switches off.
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

/// All that the page needs at its start.
pub(super) fn to_json() -> Value {
    let outlines = |scripts: &[(&str, &str)]| {
        let outline = |(name, text): &(&str, &str)| {
            let mut outline = Script::parse(text.as_bytes()).expect("a test plays it").outline();
            outline["name"] = (*name).into();
            outline
        };
        Vec::from_iter(scripts.iter().map(outline))
    };
    let lessons = LESSONS.iter();
    let lessons = lessons.map(
        |lesson| json!({ "name": lesson.name, "rule": lesson.rule, "broken": lesson.broken, "topic": lesson.topic }),
    );
    let chapter = |(_, text): &(&str, &str)| story::chapter(&Script::parse(text.as_bytes()).expect("a test plays it"));
    json!({
        "story": Vec::from_iter(STORY.iter().map(chapter)),
        "exercises": outlines(EXERCISES),
        "challenges": outlines(CHALLENGES),
        "lessons": Vec::from_iter(lessons),
        "words": words::to_json(),
        "script_bytes_max": super::script::BYTES_MAX,
    })
}
